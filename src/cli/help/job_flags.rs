//! Arranges the many flags of the commands that define a job: `-h` shows the common ones, and `--help` all of them in groups.

use clap::{Arg, Command};

/// The flags that `-h` shows.
const COMMON: &[(&str, &str)] = &[
    (
        "punctual schedule put",
        "cron every at time-zone command host user get post queue payload max-attempts",
    ),
    (
        "punctual schedule set",
        "cron every time-zone command host user get post queue payload max-attempts unset",
    ),
    (
        "punctual execution submit",
        "delay due-at command host user get post kind queue payload max-attempts wait",
    ),
];

/// The headings in order, each with the flags that it gets besides those that are declared with it.
const GROUPS: &[(&str, &str)] = &[
    (
        "When to run",
        "cron dialect every at after-end time-zone start-at end-at jitter calendar roll delay due-at",
    ),
    ("Command", ""),
    ("HTTP job", ""),
    ("Job for your own worker", "kind queue payload payload-file"),
    (
        "Retries and timeouts",
        "max-attempts misfire attempt-timeout start-timeout",
    ),
    (
        "Concurrency and placement",
        "overlap concurrency-key key-slots priority requires prefers prefers-wait",
    ),
    (
        "Duplicates",
        "id unique-key on-conflict keep-latest max-wait",
    ),
    ("Notifications", ""),
    (
        "After other jobs",
        "after run-if otherwise sequence on-failure",
    ),
    ("Many jobs", "lines payload-lines idempotency-key"),
    ("After other schedules", ""),
    ("On every host", ""),
    ("Labels and history", "description label long-history"),
    (
        "One schedule for each user",
        "schedule-group schedule-key create-paused",
    ),
];

fn is_among(arg: &Arg, flags: &str) -> bool {
    flags.split(' ').any(|flag| arg.get_long() == Some(flag))
}

/// Arranges the flags of the command that is called with `words`, if it defines a job.
pub(super) fn arranged(mut command: Command, words: &str) -> Command {
    let Some((_, common)) = COMMON.iter().find(|(name, _)| *name == words) else {
        return command;
    };
    for (heading, flags) in GROUPS {
        let belongs = |arg: &&Arg| {
            arg.get_help_heading()
                .map_or_else(|| is_among(arg, flags), |own| own == *heading)
        };
        let members = command.get_arguments().filter(belongs);
        let ids: Vec<_> = members.map(|arg| arg.get_id().clone()).collect();
        // `mut_arg` moves a flag to the end, and clap orders the headings by their first flags.
        for id in ids {
            command = command.mut_arg(id, |arg| arg.help_heading(*heading));
        }
    }
    command.mut_args(|arg| {
        let is_rare = !arg.is_positional() && !is_among(&arg, common);
        arg.hide_short_help(is_rare)
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::COMMON;

    fn flags(help: &str) -> BTreeSet<&str> {
        let lines = help
            .lines()
            .filter_map(|line| line.strip_prefix("      --"));
        lines
            .filter_map(|line| line.split([' ', '[']).next())
            .collect()
    }

    #[test]
    fn the_short_help_has_the_common_flags_and_the_long_help_groups_all() {
        for (words, common) in COMMON {
            let [short, long] = ["-h", "--help"].map(|flag| {
                let parsed = crate::help::command(false)
                    .try_get_matches_from(words.split(' ').chain([flag]));
                parsed.unwrap_err().to_string()
            });
            assert_eq!(flags(&short), common.split(' ').collect(), "{short}");
            assert!(short.contains("see more with '--help'"), "{short}");
            let (ungrouped, grouped) = long.split_once("When to run:").unwrap();
            assert!(
                flags(ungrouped).len() <= 4,
                "add the new flag to GROUPS: {ungrouped}"
            );
            assert!(grouped.find("--command").unwrap() < grouped.find("--prefers-wait").unwrap());
        }
    }
}
