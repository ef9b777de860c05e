//! Builds the short help, which fits on one screen. It is shown for `punctual -h`, and when no command is given.

use std::ffi::OsString;

use clap::Command;
use clap::builder::{Resettable, StyledStr};
use clap::error::ErrorKind;

use super::guesses::Typed;
use super::{EVERYDAY, overview};

const GROUPS: [(&str, &str); 2] = [("Start Punctual", "cron serve init"), EVERYDAY];

/// Builds clap's template for the short help. The text is part of the template, because clap would
/// otherwise wrap it to more lines on a narrow terminal.
fn template(top: &Command) -> StyledStr {
    let groups = GROUPS.map(|(heading, names)| {
        let commands = names.split(' ').filter_map(|it| top.find_subcommand(it));
        (heading, commands.collect())
    });
    format!(
        "Punctual schedules cron jobs, delayed jobs and background tasks.\n\n{}\n\
         For all commands, global options and exit codes: punctual --help\n\
         For one command: punctual COMMAND -h\n",
        overview(top, groups.into(), &[". ", ": ", ", and "])
    )
    .into()
}

/// Replaces clap's `error` with the short help if the command line `words` is `punctual -h` or lacks a subcommand.
/// Otherwise, returns `error` unchanged.
pub(crate) fn instead_of(error: clap::Error, words: &[OsString]) -> clap::Error {
    let top = super::command(false);
    let typed = Typed::new(&top, words);
    let is_bare = typed.rest.is_empty() && typed.command.is_subcommand_required_set();
    let flag: &[&str] = match error.kind() {
        ErrorKind::DisplayHelp if typed.path.is_empty() && typed.rest.first() == Some(&"-h") => {
            &["-h"]
        }
        ErrorKind::MissingSubcommand => &[],
        _ if is_bare && error.use_stderr() => &[],
        _ => return error,
    };
    // Parse again without environment variables. Clap shows the help only if there are no arguments, and it counts a
    // variable such as `PUNCTUAL_SERVER` as an argument.
    let bare = top.clone().mut_args(|arg| arg.env(Resettable::Reset));
    let words = [&["punctual"][..], &typed.path, flag].concat();
    let parsed = bare
        .help_template(template(&top))
        .try_get_matches_from(words);
    parsed.err().unwrap_or(error)
}
