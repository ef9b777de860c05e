//! Implements `punctual completions`. Commands and flags are completed from the CLI's definition, and object names from
//! the server.
//!
//! The shell script gets names by calling the hidden command `punctual names -- WORDS…` with the line so far.
//!
//! Invariant: that command prints only names, never errors, and waits for at most a second.

use std::time::Duration;

use clap::{ArgMatches, Args, Command, CommandFactory, FromArgMatches};
use clap_complete::Shell;
use serde_json::Value;

use crate::Arguments;
use crate::args::Connection;
use crate::output::Output;
use punctual_client::{Call, Method};
use punctual_wire::Page;

/// A placeholder for the word being completed. Parsing the line shows which argument receives it.
const MARK: &str = "\u{1}";

const BASH: &str = r#"
_punctual_names() {
    COMPREPLY=($("$1" names -- "${COMP_WORDS[@]:0:COMP_CWORD+1}" 2>/dev/null))
    [ ${#COMPREPLY[@]} -gt 0 ] || _punctual "$@"
}
complete -F _punctual_names -o bashdefault -o default punctual
"#;
const ZSH: &str = r#"
_punctual_names() {
    local -a names=(${(f)"$($words[1] names -- "${(@)words[1,CURRENT]}" 2>/dev/null)"})
    if (( $#names )); then compadd -a names; else _punctual "$@"; fi
}
compdef _punctual_names punctual
"#;
const FISH: &str = r#"
function __punctual_names
    set -l word (commandline -ct)
    punctual names -- (commandline -opc) "$word" 2>/dev/null
end
complete -c punctual -a '(__punctual_names)'
complete -c punctual -l queue -l schedule -l tenant -x -a '(__punctual_names)'
"#;

pub(crate) fn script(shell: Shell, output: &Output) {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "punctual", &mut script);
    let names = match shell {
        Shell::Bash => BASH,
        Shell::Zsh => ZSH,
        Shell::Fish => FISH,
        _ => "",
    };
    script.extend(names.as_bytes());
    output.write_raw(false, &script);
}

/// Finds the argument that is being completed. Returns the API list that has its possible values, and the field that
/// holds each item's name.
fn wanted(matches: &ArgMatches, noun: &str) -> Option<(&'static str, &'static str)> {
    let is_marked = |id: &&str| {
        matches
            .try_get_raw(id)
            .ok()
            .flatten()
            .is_some_and(|mut values| values.any(|v| v == MARK))
    };
    match matches
        .ids()
        .map(clap::Id::as_str)
        .filter(|id| id.starts_with(char::is_lowercase))
        .find(is_marked)
    {
        Some("schedule" | "after_schedules") => Some(("schedules", "schedule_id")),
        Some("queue" | "queues" | "notify_queue") => Some(("queues", "queue")),
        Some("tenant") => Some(("tenants", "tenant")),
        Some("name") if noun == "tenant" => Some(("tenants", "tenant")),
        Some("worker") => Some(("workers", "worker_id")),
        Some("operation" | "made_by") => Some(("operations", "operation")),
        Some("token") => Some(("tokens", "token")),
        _ => wanted(matches.subcommand()?.1, noun),
    }
}

/// Returns the object names that complete the last of `words`. Schedules give up to 1,000 matches. Other lists are
/// searched only in their first 1,000 items.
pub(crate) async fn names(words: &[String]) -> Option<Vec<String>> {
    let (typed, before) = words.split_last()?;
    let line = before.iter().map(String::as_str).chain([MARK]);
    let matches = crate::help::guesses::with_aliases(Arguments::command())
        .ignore_errors(true)
        .try_get_matches_from(line)
        .ok()?;
    let (list, field) = wanted(&matches, matches.subcommand_name().unwrap_or_default())?;
    // clap fills in no defaults for an incomplete command line, so get them by parsing an empty one.
    let plain = Connection::augment_args(Command::new(""))
        .try_get_matches_from([""])
        .ok()?;
    let mut connection = Connection::from_arg_matches(&plain).ok()?;
    connection.update_from_arg_matches(&matches).ok()?;
    connection.use_saved_settings(&matches);
    connection.timeout = Duration::from_secs(1);
    let call = match list {
        "schedules" => Call::new(
            Method::Get,
            format!("/v1/tenants/{}/schedules", connection.tenant),
        )
        .query("prefix", Some(typed).filter(|typed| !typed.is_empty())),
        _ => Call::new(Method::Get, format!("/v1/{list}")),
    };
    let page = connection
        .client()
        .ok()?
        .call_once::<Page<Value>>(call.query("page_size", Some(1_000)))
        .await
        .ok()?;
    let all = page
        .value
        .items
        .iter()
        .filter_map(|item| item[field].as_str());
    // Workers choose their own names, so omit any name with characters that a shell would interpret.
    let is_plain = |name: &&str| {
        name.chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    };
    Some(
        all.filter(is_plain)
            .filter(|name| name.starts_with(typed))
            .map(str::to_owned)
            .collect(),
    )
}
