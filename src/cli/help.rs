//! What `--help` says beyond each command's own words: examples, and the options of all commands once.
//!
//! Callers: `cli::run`. Invariant: every command has an example, of its own or from `examples.txt`, whose lines all parse.

use clap::{Command, CommandFactory};

use super::Arguments;

const EXAMPLES: &str = include_str!("examples.txt");
const GLOBAL: &str =
    "Options of every command (--server, --tenant, --output, --watch, …): punctual --help";

/// The whole command line. The options of all commands are shown only `at_top`, where no command is named.
pub(super) fn command(at_top: bool) -> Command {
    let mut command = Arguments::command();
    if let Some(commit) = option_env!("PUNCTUAL_COMMIT") {
        let version = format!("{} ({commit})", env!("CARGO_PKG_VERSION"));
        command = command.long_version(&*version.leak());
    }
    command
        .mut_args(|arg| arg.hide(!at_top))
        .mut_subcommands(|noun| with_examples(noun, "punctual"))
}

fn with_examples(command: Command, above: &str) -> Command {
    /// Of a noun, the first ones are enough.
    const SHOWN: usize = 3;
    let words = format!("{above} {}", command.get_name());
    let own = command.get_after_help().map(|text| format!("{text}\n\n"));
    let mut text = own.unwrap_or_default();
    let is_of_it = |line: &&str| {
        line.strip_prefix(&words)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    let lines: Vec<&str> = EXAMPLES.lines().filter(is_of_it).take(SHOWN).collect();
    if !lines.is_empty() && !text.contains("Example") {
        text += &format!("Examples:\n  {}\n\n", lines.join("\n  "));
    }
    command
        .after_help(text + GLOBAL)
        .mut_subcommands(|verb| with_examples(verb, &words))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn without_example(command: &Command, above: &str) -> Vec<String> {
        let mut all = Vec::new();
        for below in command.get_subcommands().filter(|c| !c.is_hide_set()) {
            let words = format!("{above} {}", below.get_name());
            all.extend(without_example(below, &words));
            if !below
                .get_after_help()
                .unwrap()
                .to_string()
                .contains("Example")
            {
                all.push(words);
            }
        }
        all
    }

    #[test]
    fn every_command_has_an_example_and_those_of_the_list_parse() {
        assert_eq!(without_example(&command(false), ""), [""; 0]);
        let mut all = command(false);
        for line in EXAMPLES.lines() {
            let parsed = all.try_get_matches_from_mut(line.split(' '));
            assert!(parsed.is_ok(), "{line}: {}", parsed.unwrap_err());
        }
    }

    #[test]
    fn the_options_of_all_commands_are_told_once() {
        let help = |words: &[&str]| {
            command(words.len() <= 2)
                .try_get_matches_from(words)
                .unwrap_err()
                .to_string()
        };
        assert!(help(&["punctual", "--help"]).contains("--ca-file"));
        assert!(!help(&["punctual", "schedule", "put", "--help"]).contains("--ca-file"));
    }
}
