//! Customises `--help`: groups the commands, adds examples, and shows the global options only once.
//!
//! Invariant: every command has an example, either its own or one from `examples.txt`. Every line of that file parses.

pub(crate) mod completions;
pub(crate) mod guesses;
mod job_flags;
pub(crate) mod short;

use clap::builder::StyledStr;
use clap::{Command, CommandFactory};

use crate::Arguments;

const EXAMPLES: &str = include_str!("examples.txt");
pub(super) const GLOBAL: &str =
    "For global options (--server, --tenant, --output, --watch, …), see: punctual --help";

/// The examples that the top-level help starts with, each with its purpose.
const FIRST_STEPS: [(&str, &str); 3] = [
    (
        "Run a crontab, with a web console and the history of each job",
        "punctual cron ./crontab",
    ),
    (
        "Start a server for trying things out",
        "punctual serve --dev",
    ),
    (
        "Let that server call a URL every minute",
        "punctual schedule put ping --every 1m --get https://example.com/",
    ),
];

const EVERYDAY: (&str, &str) = (
    "Everyday",
    "status problem schedule run logs kill execution batch worker queue channel preview",
);

/// Headings of the top-level help, with the everyday commands first.
const GROUPS: &[(&str, &str)] = &[
    EVERYDAY,
    ("Schedules", "cron import calendar host forecast tzdata"),
    (
        "Limits and bulk changes",
        "operation throttle brake key kind",
    ),
    (
        "Schedules as code",
        "validate diff plan approve reject apply adopt rollback export plans policy",
    ),
    (
        "External jobs and drift",
        "provider resource drift quarantine move",
    ),
    ("Tenants and access", "login logout tenant token audit feed"),
    (
        "Servers",
        "init invite join serve config cluster backup restore store bench",
    ),
];

/// Builds the CLI's clap definition. The help lists the global options only if `at_top`, which means that no subcommand
/// was given.
pub(super) fn command(at_top: bool) -> Command {
    let mut command = crate::help::guesses::with_aliases(Arguments::command());
    if let Some(commit) = option_env!("PUNCTUAL_COMMIT") {
        let version = format!("{} ({commit})", env!("CARGO_PKG_VERSION"));
        command = command.long_version(&*version.leak());
    }
    let template = top_template(&command);
    let examples: Vec<&str> = EXAMPLES.lines().collect();
    command
        .help_template(template)
        .mut_args(|arg| arg.hide(!at_top))
        .mut_subcommands(|noun| with_examples(noun, "punctual", &examples))
}

/// The visible top-level commands by heading. A command that is in no group is listed under "Other".
pub(super) fn grouped(top: &Command) -> Vec<(&'static str, Vec<&Command>)> {
    let mut rest: Vec<_> = top.get_subcommands().filter(|c| !c.is_hide_set()).collect();
    let mut groups = Vec::new();
    for (heading, names) in GROUPS {
        let commands = names
            .split(' ')
            .filter_map(|name| top.find_subcommand(name));
        rest.retain(|command| !names.split(' ').any(|name| name == command.get_name()));
        groups.push((*heading, commands.collect()));
    }
    groups.push(("Other", rest));
    groups
}

/// Builds the template of the top-level `--help`. It contains the grouped list of commands, because clap would put them
/// all under one heading.
fn top_template(top: &Command) -> StyledStr {
    let header = top.get_styles().get_header();
    let start = overview(top, grouped(top), &[". "]);
    format!("{{about-with-newline}}\n{start}\n{header}Global options:{header:#}\n{{options}}{{after-help}}").into()
}

/// Builds the top-level help: examples, the usage and the `groups` of commands. Each command's description is cut off
/// at the first occurrence of any string in `ends`, such as `". "`.
fn overview(top: &Command, groups: Vec<(&str, Vec<&Command>)>, ends: &[&str]) -> String {
    let styles = top.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut text = format!("{header}Examples:{header:#}\n");
    for (purpose, line) in FIRST_STEPS {
        text += &format!("  # {purpose}\n  {literal}{line}{literal:#}\n");
    }
    text += "\n{usage-heading} {usage}\n";
    for (heading, commands) in groups {
        text += &format!("\n{header}{heading}:{header:#}\n");
        for command in commands {
            let about = command
                .get_about()
                .map(ToString::to_string)
                .unwrap_or_default();
            let summary = ends.iter().fold(about.as_str(), |text, end| {
                text.split(end).next().unwrap_or(text)
            });
            let name = command.get_name();
            text += &format!("  {literal}{name:12}{literal:#} {summary}");
            text.extend(
                command
                    .get_visible_aliases()
                    .map(|alias| format!(" (alias: {alias})")),
            );
            text.push('\n');
        }
    }
    text
}

/// Continues a long example with backslashes. Clap would wrap it without them, so that a copy runs half a command.
fn fitted(line: &str) -> String {
    /// Leaves space for the backslash in 80 columns.
    const WIDTH: usize = 78;
    if !line.starts_with("  punctual ") {
        return line.to_owned();
    }
    let mut parts = line.split(" --");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let used = text.lines().next_back().map_or(0, str::len);
        let fits = used + " --".len() + part.len() <= WIDTH;
        text += if fits { " --" } else { " \\\n    --" };
        text += part;
    }
    text
}

/// Each start of the program runs this for every command, so a command searches only its parent's `examples`.
fn with_examples(command: Command, above: &str, examples: &[&str]) -> Command {
    /// Maximum number of examples. For a command group, the first few are enough.
    const SHOWN: usize = 3;
    let words = format!("{above} {}", command.get_name());
    let own = command.get_after_help().map(|text| format!("{text}\n\n"));
    let mut text = own.unwrap_or_default();
    let is_of_it = |line: &&str| {
        line.strip_prefix(&words)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    let lines: Vec<&str> = examples.iter().copied().filter(is_of_it).collect();
    if !lines.is_empty() && !text.contains("Example") {
        let shown = lines.get(..SHOWN).unwrap_or(&lines);
        text += &format!("Examples:\n  {}\n\n", shown.join("\n  "));
    }
    let text: String = text.split_inclusive('\n').map(fitted).collect();
    job_flags::arranged(command, &words)
        .after_help(text + GLOBAL)
        .mut_subcommands(|verb| with_examples(verb, &words, &lines))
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
        for line in EXAMPLES.lines().chain(FIRST_STEPS.map(|(_, line)| line)) {
            let parsed = all.try_get_matches_from_mut(line.split(' '));
            assert!(parsed.is_ok(), "{line}: {}", parsed.unwrap_err());
        }
    }

    #[test]
    fn a_long_example_can_be_copied_from_a_narrow_terminal() {
        let parsed = command(false)
            .term_width(80)
            .try_get_matches_from(["punctual", "schedule", "put", "-h"]);
        let help = parsed.unwrap_err().to_string();
        let end = "--user postgres \\\n    --command 'pg_dump shop > shop.sql'\n";
        assert!(help.contains(end), "{help}");
    }

    #[test]
    fn the_top_level_help_lists_each_command_once_under_a_heading() {
        let mut top = command(true);
        for name in GROUPS.iter().flat_map(|(_, names)| names.split(' ')) {
            assert!(top.find_subcommand(name).is_some(), "{name}");
        }
        let help = top.clone().render_help().to_string();
        assert!(help.contains("Everyday:\n  status "), "{help}");
        let (start, _) = help.split_once("Usage:").unwrap();
        assert_eq!(start.matches("\n  punctual ").count(), 3, "{help}");
        assert!(help.contains("circuit-breaker"), "{help}");
        for below in top.get_subcommands_mut() {
            let lines = help.matches(&format!("\n  {} ", below.get_name())).count();
            assert_eq!(
                lines,
                usize::from(!below.is_hide_set()),
                "{}",
                below.get_name()
            );
        }
    }

    #[test]
    fn global_options_appear_only_in_the_top_level_help() {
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
