//! Helps users who type the words of other tools. A word with exactly the same meaning is an alias. Any other known
//! word adds a tip to the error.
//!
//! Invariant: a guess never changes the meaning of a command line that is valid without it.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};

use crate::failure::Failure;
use punctual_client::Error;

/// Subcommands and their aliases, which apply at every level.
const ALIASES: &[&str] = &[
    "schedule: schedules job jobs cronjob cronjobs",
    "execution: executions",
    "batch: batches",
    "calendar: calendars",
    "channel: channels",
    "host: hosts",
    "problem: problems",
    "queue: queues",
    "tenant: tenants",
    "token: tokens",
    "list: ls",
    "get: show describe inspect status",
    "set: edit update patch",
    "delete: rm remove",
    "pause: disable suspend",
    "resume: enable unpause",
    "trigger: run",
    "logs: log",
    "occurrences: history runs",
    "stop: kill abort cancel",
    "cancel: kill abort stop",
];

/// Subcommands and flags, and the words that only get a tip for them. For example, `create` is no alias of `put`,
/// because `put` replaces an existing object.
const SYNONYMS: &[&str] = &[
    "put: create add new",
    "create: put add new",
    "submit: create add new run start enqueue",
    "set: change modify",
    "get: cat view info",
    "delete: del destroy",
    "revoke: delete rm remove",
    "retire: delete rm remove",
    "replay: rerun restart",
    "serve: server daemon agent up",
    "worker: agent runner",
    "--command: --cmd --exec --exec-start --run --shell --script --entrypoint --executor --args -c",
    "--cron: --schedule --crontab --expression --on-calendar --when --time --daily --hourly --weekly",
    "--every: --interval --period",
    "--time-zone: --tz --timezone --zone",
    "--host: --node --hostname --machine --target --on --worker --agent -H",
    "--each: --all-hosts --hosts",
    "--requires: --tag --tags --node-selector",
    "--label: --tag --tags --selector -l",
    "--user: --as --run-as --su --uid --username -u",
    "--directory: --dir --workdir --working-dir --working-directory --chdir -w",
    "--env: --environment --setenv --var --env-file --param --params --arg --set -e",
    "--secret-env: --secrets --env-secret --env-from --env-file",
    "--payload: --data --json --param --params --input",
    "--stdin: --input",
    "--get: --url --http",
    "--post: --url --http",
    "--max-attempts: --retry --retries --max-retries --attempts --backoff-limit --restart",
    "--attempt-timeout: --time-limit --max-runtime --deadline --job-timeout --kill-after",
    "--overlap: --concurrency --concurrency-policy --no-overlap --singleton",
    "--misfire: --catch-up --catchup --persistent",
    "--due-at: --at",
    "--delay: --in",
    "--start: --at --from --time --since",
    "--minutes: --to --until --hours --for",
    "--until: --for --duration",
    "--for: --until",
    "--now: --force --signal -f -9",
    "--state: --status --running --failed",
    "--schedule: --job --name",
    "--contains: --search --grep --filter --name",
    "--limit: --tail --last -n",
    "--all: -a",
    "--to: --email --mailto --recipient",
    "--url: --smtp --smtp-host --host --webhook",
    "--output: --json --format",
    "--tenant: --namespace",
];

const TASKS: &str = include_str!("guesses/tasks.txt");
/// The top-level commands that work on jobs.
const JOB_COMMANDS: [&str; 5] = ["schedule", "execution", "run", "logs", "kill"];

/// The rows of a table, as pairs of Punctual's word and another word for it.
fn pairs(table: &'static [&'static str]) -> impl Iterator<Item = (&'static str, &'static str)> {
    let rows = table.iter().filter_map(|row| row.split_once(": "));
    rows.flat_map(|(name, others)| others.split(' ').map(move |other| (name, other)))
}

fn meanings(word: &str) -> impl Iterator<Item = &'static str> {
    pairs(SYNONYMS).filter_map(move |(name, other)| (other == word).then_some(name))
}

/// Adds each alias wherever its word is still free.
pub(crate) fn with_aliases(mut command: Command) -> Command {
    if !command.has_subcommands() {
        return command;
    }
    for (name, alias) in pairs(ALIASES) {
        if command.find_subcommand(alias).is_none()
            && let Some(below) = command.find_subcommand_mut(name)
        {
            *below = std::mem::take(below).alias(alias);
        }
    }
    command.mut_subcommands(with_aliases)
}

fn flag<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|arg| {
        let long = arg.get_long().map(|long| format!("--{long}"));
        let short = arg.get_short().map(|short| format!("-{short}"));
        long.into_iter().chain(short).any(|name| name == word)
    })
}

/// A command line, split after the last subcommand that exists.
pub(super) struct Typed<'a> {
    top: &'a Command,
    pub(super) command: &'a Command,
    pub(super) path: Vec<&'a str>,
    /// The remaining words, without global options.
    pub(super) rest: Vec<&'a str>,
}

impl<'a> Typed<'a> {
    pub(super) fn new(top: &'a Command, words: &'a [OsString]) -> Self {
        let (mut command, mut path, mut rest) = (top, Vec::new(), Vec::new());
        let mut words = words
            .iter()
            .skip(1)
            .map(|word| word.to_str().unwrap_or_default());
        while let Some(word) = words.next() {
            if let Some(global) = flag(top, word.split('=').next().unwrap_or(word)) {
                if global.get_action().takes_values() && !word.contains('=') {
                    words.next();
                }
            } else if let Some(below) = command.find_subcommand(word).filter(|_| rest.is_empty()) {
                command = below;
                path.push(below.get_name());
            } else {
                rest.push(word);
            }
        }
        Self {
            top,
            command,
            path,
            rest,
        }
    }

    /// The most specific tips for a word that the command does not accept.
    fn tips(&self, word: &str) -> Vec<String> {
        let in_job_commands = || {
            let nouns = ["schedule", "execution"]
                .into_iter()
                .filter(|_| self.is_about_jobs());
            let nouns = nouns.filter(|_| self.command.has_subcommands());
            let nouns = nouns.filter_map(|noun| self.top.find_subcommand(noun));
            nouns
                .flat_map(|noun| subcommand_tips(&[noun.get_name()], noun, word))
                .collect()
        };
        let candidates = [
            self.reversed().unwrap_or_default(),
            self.flag_tips(word),
            subcommand_tips(&self.path, self.command, word),
            self.task_tips(word.trim_start_matches('-')),
            in_job_commands(),
            self.task_tips(if word.starts_with('-') {
                word
            } else {
                "ARGUMENT"
            }),
        ];
        candidates
            .into_iter()
            .find(|tips| !tips.is_empty())
            .unwrap_or_default()
    }

    fn is_about_jobs(&self) -> bool {
        self.path
            .first()
            .is_none_or(|noun| JOB_COMMANDS.contains(noun))
    }

    /// Tips for a verb before its noun, as in `kubectl get jobs`.
    fn reversed(&self) -> Option<Vec<String>> {
        let (verb, noun) = match (self.path.as_slice(), self.rest.as_slice()) {
            ([], ["get" | "show", noun]) => ("list", noun),
            ([], [verb, noun, ..]) => (*verb, noun),
            _ => return None,
        };
        // `backup` is far more often the name of a schedule.
        let noun = self
            .top
            .find_subcommand(noun)
            .filter(|it| it.get_name() != "backup")?;
        Some(subcommand_tips(&[noun.get_name()], noun, verb))
    }

    fn flag_tips(&self, word: &str) -> Vec<String> {
        let tip = |name| {
            let arg = flag(self.command, name).or_else(|| flag(self.top, name))?;
            Some(format!("use {name}: {}", arg.get_help()?))
        };
        let mut tips: Vec<_> = meanings(word).filter_map(tip).collect();
        if matches!(word, "--name" | "--job" | "--id" | "--unit")
            && self
                .command
                .get_positionals()
                .any(|it| it.is_required_set() || it.get_id() == "schedule")
        {
            tips.push(format!(
                "leave out {word}: punctual {} NAME",
                self.path.join(" ")
            ));
        }
        tips
    }

    fn task_tips(&self, word: &str) -> Vec<String> {
        let applies = |key: &str| match key.split_once('/') {
            Some((scope, key)) => {
                key == word
                    && match scope {
                        "*" => true,
                        "" => self.path.is_empty(),
                        _ => self.path.starts_with(&scope.split('.').collect::<Vec<_>>()),
                    }
            }
            None => key == word && self.is_about_jobs(),
        };
        let matching = tasks().filter(|(keys, _)| keys.split(' ').any(applies));
        matching
            .flat_map(|(_, tips)| tips.lines())
            .map(str::to_owned)
            .collect()
    }
}

/// The keys and the tips of each task.
fn tasks() -> impl Iterator<Item = (&'static str, &'static str)> {
    TASKS
        .split("\n\n")
        .skip(1)
        .filter_map(|task| task.split_once('\n'))
}

fn subcommand_tips(path: &[&str], command: &Command, word: &str) -> Vec<String> {
    let tip = |name: &str| {
        let below = command.find_subcommand(name)?;
        let words = [path, &[below.get_name()]].concat().join(" ");
        Some(format!("use `punctual {words}`: {}", below.get_about()?))
    };
    tip(word).map_or_else(|| meanings(word).filter_map(tip).collect(), |tip| vec![tip])
}

/// Replaces clap's suggestions, which go by spelling, if the meaning of the rejected word is known.
pub(crate) fn with_tips(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    let rejected = match error.kind() {
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        _ => error.get(ContextKind::InvalidSubcommand),
    };
    let Some(ContextValue::String(word)) = rejected else {
        return error;
    };
    let tips = Typed::new(&crate::help::command(false), words).tips(word);
    if !tips.is_empty() {
        // The usage line would repeat clap's suggestion.
        for kind in [
            ContextKind::SuggestedArg,
            ContextKind::SuggestedSubcommand,
            ContextKind::Usage,
        ] {
            error.remove(kind);
        }
        let tips = tips.into_iter().map(Into::into).collect();
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
    error
}

/// Tips for a valid command that the server rejected, such as `execution cancel` with a schedule's name.
pub(crate) fn tips_after(failure: &Failure, words: &[OsString]) -> Vec<String> {
    match failure {
        Failure::Request(Error::Problem(problem)) => {
            Typed::new(&crate::help::command(false), words).task_tips(&problem.code)
        }
        _ => Vec::new(),
    }
}

/// Warns if `--timeout` may have been meant as a job's time limit.
pub(crate) fn timeout_warning(matches: &ArgMatches) -> Option<String> {
    let (noun, below) = matches.subcommand()?;
    let (verb, flags) = below.subcommand().unwrap_or(("", below));
    let fix = match (noun, verb) {
        ("schedule", "put" | "set") | ("execution", "submit") | ("batch", "add") => {
            "--attempt-timeout"
        }
        ("schedule", "trigger") | ("run" | "import", _) => {
            "`punctual schedule set NAME --attempt-timeout DURATION`"
        }
        _ => return None,
    };
    let is_given = matches.value_source("timeout") == Some(ValueSource::CommandLine);
    (is_given && !flags.ids().any(|id| id == "attempt_timeout")).then(|| {
        format!("warning: --timeout limits only the request to the server; to limit how long the job runs, use {fix}")
    })
}

#[cfg(test)]
mod tests;
