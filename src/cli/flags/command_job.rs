//! Defines the flags that describe a command job.

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{ArgMatches, Args, Command};
use serde_json::Value;

use crate::args::pair;
use crate::failure::Failure;
use crate::flags::request_body::Body;

const HEADING: &str = "Command";

/// The flags that describe a command, or change part of one.
#[derive(Debug, Args)]
#[group(conflicts_with_all = ["payload", "payload_file"])]
pub(crate) struct CommandArgs {
    /// Run this shell command, such as 'pg_dump shop > shop.sql'.
    #[arg(long, value_name = "LINE", help_heading = HEADING)]
    command: Option<String>,
    /// Run the command on this host. `punctual host list` shows the known hosts.
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    host: Option<String>,
    /// Run the command as this user. The packaged worker needs one.
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    user: Option<String>,
    /// Run the command in this directory (default: the user's home directory).
    #[arg(long, visible_alias = "cwd", value_name = "PATH", help_heading = HEADING)]
    directory: Option<String>,
    /// Set an environment variable. Repeatable.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair, help_heading = HEADING)]
    env: Vec<(String, String)>,
    /// Set an environment variable from a file in the worker's --command-secrets directory. Repeatable.
    #[arg(long, value_name = "NAME=SECRET", value_parser = pair, help_heading = HEADING)]
    secret_env: Vec<(String, String)>,
    /// Remove an environment variable. Repeatable.
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    unset_env: Vec<String>,
    /// Give the command this text as its standard input.
    #[arg(long, value_name = "TEXT", help_heading = HEADING)]
    stdin: Option<String>,
    /// Count these exit codes as success besides 0, such as 1,24.
    #[arg(long, alias = "success-code", value_name = "CODES", value_delimiter = ',', help_heading = HEADING)]
    success_codes: Option<Vec<u8>>,
    /// Run this program with these arguments, without a shell. Use it instead of --command.
    #[arg(last = true, value_name = "PROGRAM", conflicts_with = "command", help_heading = HEADING)]
    argv: Vec<String>,
}

/// Whether a request body is a whole job or a merge patch, which removes fields with `null`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BodyType {
    Whole,
    Patch,
}

impl CommandArgs {
    /// Sets the body's `command`. Call it before the flags that set the kind and the queue.
    pub(crate) fn apply_to(self, body: &mut Body, body_type: BodyType) -> Result<(), Failure> {
        let mut command = body.inner("command");
        let argv = (!self.argv.is_empty()).then_some(self.argv);
        if self.command.is_some() || argv.is_some() {
            command.remove("shell");
            command.remove("argv");
        }
        if self.host.is_some() {
            body.remove("queue");
        }
        command.set("shell", self.command);
        command.set("argv", argv);
        command.set("host", self.host);
        command.set("user", self.user);
        command.set("directory", self.directory);
        command.set("stdin", self.stdin);
        command.set("success_codes", self.success_codes);
        for (field, set, others) in [
            ("env", &self.env, &self.secret_env),
            ("secrets", &self.secret_env, &self.env),
        ] {
            for name in others.iter().map(|(name, _)| name).chain(&self.unset_env) {
                match body_type {
                    BodyType::Whole => command.drop_in(field, name),
                    BodyType::Patch => command.set_in(field, name, Some(Value::Null)),
                }
            }
            command.add_pairs(field, set);
        }
        if command.is_empty() {
            return Ok(());
        }
        if body_type == BodyType::Whole && !command.has("shell") && !command.has("argv") {
            return Err(Failure::usage(
                "the job has no command; add --command 'LINE', or use `punctual schedule set` to change part of a schedule",
            ));
        }
        body.set_object("command", command);
        Ok(())
    }
}

/// Parses a rejected command line again, with the first word after `--` as the missing name instead of the program.
/// Scripts write `schedule trigger -- "$name"` so that no name is taken for a flag.
pub(crate) fn parse_name_after_dashes(
    error: clap::Error,
    words: &[OsString],
) -> Result<ArgMatches, clap::Error> {
    fn relaxed(command: Command) -> Command {
        command
            .mut_args(|arg| {
                if arg.get_id() == "argv" {
                    arg.last(false)
                } else {
                    arg
                }
            })
            .mut_subcommands(relaxed)
    }
    // In `-- vacuumdb --all`, the user has forgotten the name.
    let mut rest = words.iter().skip_while(|word| *word != "--").skip(1);
    let has_name = rest.next().is_some()
        && rest
            .next()
            .is_none_or(|program| !program.as_encoded_bytes().starts_with(b"-"));
    if !has_name
        || !matches!(
            error.kind(),
            ErrorKind::MissingRequiredArgument | ErrorKind::ArgumentConflict
        )
    {
        return Err(error);
    }
    relaxed(crate::help::command(false))
        .try_get_matches_from(words)
        .or(Err(error))
}
