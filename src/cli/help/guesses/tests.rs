//! Tests that guesses work or name the right command, and that every tip is valid.

use super::*;
use crate::help;

/// Splits a command line at the spaces outside single quotes.
fn words(line: &str) -> Vec<OsString> {
    let mut is_quoted = false;
    let line = format!("punctual {line}");
    let words = line.split(|c| {
        is_quoted ^= c == '\'';
        c == ' ' && !is_quoted
    });
    words.map(|word| word.trim_matches('\'').into()).collect()
}

fn parse(line: &str) -> Result<ArgMatches, clap::Error> {
    help::command(false).try_get_matches_from(words(line))
}

#[test]
fn aliases_parse_as_their_commands() {
    for (guess, command) in [
        ("jobs ls", "schedule list"),
        ("job run a", "schedule trigger"),
        ("schedule kill a", "schedule stop"),
        ("schedule disable a", "schedule pause"),
        ("execution kill a", "execution cancel"),
        ("queues describe a", "queue get"),
        ("feed disable", "feed disable"),
    ] {
        let matches = parse(guess).unwrap();
        let noun = matches.subcommand_name().unwrap();
        assert_eq!(format!("{noun} {}", crate::verb(&matches)), command);
    }
}

#[test]
fn other_guesses_name_the_right_command() {
    for (guess, tip) in [
        ("create backup", "punctual schedule put NAME"),
        ("job create a", "`punctual schedule put`"),
        ("job submit", "`punctual execution submit`"),
        (
            "--tenant queue -o json get jobs",
            "`punctual schedule list`",
        ),
        ("describe queue a", "`punctual queue get`"),
        ("rm a", "`punctual schedule delete`"),
        ("stop a", "punctual kill NAME"),
        ("status a", "punctual schedule get NAME"),
        ("-l", "punctual schedule list"),
        ("schedule put a --schedule=@daily", "use --cron"),
        ("schedule put --name a", "leave out --name"),
        ("schedule put a @daily ls", "--command 'COMMAND'"),
        ("schedule put a --image b", "docker run"),
        ("tenant notify a --email b", "--type email"),
        ("queue pause a --for 1h", "use --until"),
        ("worker pause", "punctual queue pause"),
        ("forecast 02:00", "--start 02:00"),
        ("schedule list --json", "use --output"),
        ("dlq list", "punctual execution dead-letters"),
        ("quota", "punctual tenant set TENANT"),
        ("tenant quota a", "punctual tenant set TENANT"),
        ("sequence list", "--sequence KEY"),
        ("whoami", "punctual token show"),
        ("people", "punctual invite person"),
        ("policy create a", "manifest of kind Policy"),
        ("schedule put a --crom b", "'--cron'"),
    ] {
        let text = with_tips(parse(guess).unwrap_err(), &words(guess)).to_string();
        assert!(text.contains(tip), "{guess}: {text}");
    }
}

#[test]
fn every_tip_names_commands_and_flags_that_exist() {
    fn has(command: &Command, name: &str) -> bool {
        command.get_name() == name
            || flag(command, name).is_some()
            || command.get_subcommands().any(|below| has(below, name))
    }
    let top = help::command(false);
    let names = pairs(ALIASES).chain(pairs(SYNONYMS)).map(|(name, _)| name);
    let mut wrong: Vec<_> = names.filter(|name| !has(&top, name)).collect();
    wrong.dedup();
    let tips = tasks().flat_map(|(_, tips)| tips.lines());
    let lines = tips.map(|tip| tip.split_once(": punctual ").unwrap().1);
    wrong.extend(lines.filter(|line| parse(line).is_err_and(|error| error.use_stderr())));
    assert_eq!(wrong, [""; 0]);
}

#[test]
fn timeout_warns_only_where_it_can_be_mistaken_for_a_time_limit() {
    for (line, warns) in [
        ("schedule put a --timeout 1h", true),
        ("--timeout 1h job edit a", true),
        ("execution submit --kind a --timeout 1h", true),
        ("run a --timeout 1h", true),
        ("schedule put a", false),
        ("schedule put a --timeout 1m --attempt-timeout 1h", false),
        (
            "batch add b --kind a --timeout 1m --attempt-timeout 1h",
            false,
        ),
        ("schedule list --timeout 1h", false),
    ] {
        assert_eq!(
            timeout_warning(&parse(line).unwrap()).is_some(),
            warns,
            "{line}"
        );
    }
}
