//! Implements the `punctual` command-line tool. Most commands have the form `punctual NOUN VERB`, such as
//! `punctual schedule put`.
//!
//! Invariants:
//! 1. Only the `output` module prints. Other modules pass values to it.
//! 2. Every failure has an exit code from [`exit::Code`], and a message that says what is wrong and how to fix it.
//! 3. With `--output json`, standard output contains only JSON. A single object is printed exactly as the server sent
//!    it.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_possible_wrap,
        clippy::cast_sign_loss,
        clippy::needless_pass_by_value,
        reason = "test data is small, and test doubles take what their traits give"
    )
)]

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, FromArgMatches};

mod access;
mod args;
mod control;
mod display;
mod epoch_directory;
mod everyday;
mod flags;
mod help;
mod limits;
mod platform;
mod scheduling;
mod servers;
mod worker;

use access::{audit, feed, invite, login, tenant, token};
pub use args::Arguments;
use args::{CliCommand, Connection};
use display::newer_server;
use everyday::{batch, channel, execution, preview, problem, queue, schedule, shortcuts, status};
use failure::Failure;
use flags::{command_job, server_time};
use help::{completions, guesses};
use limits::{circuit_breaker, concurrency_key, job_kind, operation, throttle};
use output::Output;
use punctual_client::worker::process::exec_as;
pub use punctual_terminal::exit;
use punctual_terminal::{background_output, failure, output, suggestion};
use scheduling::{calendar, forecast, host, import, run_crontab, tzdata};
use servers::{backup, bench, cluster, config, restore, serve, store};

/// The read-only subcommands, which may be used with `--watch`.
const READS: &[&str] = &[
    "chain",
    "dead-letters",
    "explain",
    "generations",
    "evidence",
    "get",
    "health",
    "list",
    "members",
    "next",
    "occurrences",
    "show",
    "stats",
    "status",
];
const WATCH_PAUSE: Duration = Duration::from_secs(2);

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    run(&std::env::args_os().collect::<Vec<_>>())
}

fn run(words: &[OsString]) -> ExitCode {
    let parsed = help::command(words.len() <= 2).try_get_matches_from(words);
    let parsed = parsed.or_else(|error| command_job::parse_name_after_dashes(error, words));
    let parsed = parsed.map_err(|error| help::short::instead_of(error, words));
    let matches = match parsed.map_err(|error| guesses::with_tips(error, words)) {
        Ok(matches) => matches,
        Err(error) if error.use_stderr() && is_about_plan(words) => {
            let _usage_code = output::usage(&error);
            return exit::Code::Failed.into();
        }
        // clap also returns `--help` and `--version` as errors. `usage` prints those to standard output.
        Err(error) => return output::usage(&error),
    };
    loop {
        let mut arguments = match Arguments::from_arg_matches(&matches) {
            Ok(arguments) => arguments,
            Err(error) => return output::usage(&error),
        };
        // Without a named server, `punctual cron` runs its own node.
        if !matches!(arguments.noun, CliCommand::Cron(_)) {
            arguments.connection.use_saved_settings(&matches);
        }
        let uses_saved = arguments.connection.saved().is_some();
        let tenant = arguments.connection.tenant.clone();
        if server_time::adopt(&arguments.connection) {
            return run(words);
        }
        let runs_node = matches!(
            arguments.noun,
            CliCommand::Serve(_) | CliCommand::EmbeddedNode(_)
        );
        let follows =
            matches!(&arguments.noun, CliCommand::Batch(verb) if verb.has_own_watch_loop());
        let (is_watched, output) = (
            arguments.watch && !follows,
            Output::to_terminal(arguments.output, arguments.color),
        );
        let done = match is_watched {
            true if !READS.contains(&verb(&matches)) => Err(Failure::usage(
                "--watch works only with read-only commands, such as list, get and status",
            )),
            true => in_tenant(arguments, &matches)
                .and_then(|arguments| dispatch(arguments, output.clear_screen())),
            false => {
                in_tenant(arguments, &matches).and_then(|arguments| dispatch(arguments, &output))
            }
        };
        background_output::finish();
        // After a failure, scripts expect standard error to hold only the error.
        if let Some(warning) = guesses::timeout_warning(&matches).filter(|_| done.is_ok()) {
            output.note(&warning);
        }
        let tip = match &done {
            Err(Failure::Request(error)) if !output.is_json() => {
                punctual_join::SavedSettings::tip(error, uses_saved)
            }
            _ => None,
        };
        let code = done.unwrap_or_else(|failure| report(failure, words, &tenant, &output));
        if let Some(tip) = tip {
            output.note(&format!("  tip: {tip}"));
        }
        // A node that has stopped may have abandoned a thread that is still flushing to a slow disk.
        if runs_node {
            punctual_node::exit_at_once(code.number().into());
        }
        // With `--watch`, keep trying while the cluster is unavailable, so that the user sees it recover.
        if !is_watched
            || output.is_closed()
            || !matches!(code, exit::Code::Ok | exit::Code::Unavailable)
        {
            return code.into();
        }
        #[allow(
            clippy::disallowed_methods,
            reason = "no runtime lives between two looks"
        )]
        std::thread::sleep(WATCH_PAUSE);
    }
}

/// Prints a failure with its tips, and returns its exit code.
fn report(failure: Failure, words: &[OsString], tenant: &str, output: &Output) -> exit::Code {
    let failure = if output.is_json() {
        failure
    } else {
        failure.with_flags(words)
    };
    let failure = match is_about_plan(words) {
        true => control::with_plan_exit_code(failure),
        false => failure,
    };
    output.failure(&failure);
    if !output.is_json() {
        let options = suggestion::tenant_options(tenant);
        for tip in guesses::tips_after(&failure, words) {
            output.note(&format!("  tip: {tip}{options}"));
        }
    }
    failure.code()
}

/// If the token is limited to one tenant, selects that tenant, unless `--tenant` or `PUNCTUAL_TENANT` names one.
fn in_tenant(mut arguments: Arguments, matches: &ArgMatches) -> Result<Arguments, Failure> {
    let is_named = matches.value_source("tenant") != Some(ValueSource::DefaultValue);
    if let CliCommand::Cron(cron) = &mut arguments.noun {
        cron.note_sources(matches);
    }
    if !is_named && arguments.noun.uses_tenant() {
        // An import can be previewed offline.
        let needs_server = !matches!(arguments.noun, CliCommand::Import(_));
        block_on(arguments.connection.use_tenant_of_token(needs_server))?;
    }
    Ok(arguments)
}

/// Whether the command is `plan`, `apply` or another one with their exit codes, even if its arguments are invalid. For
/// these, a usage error must not exit with 2, which means "changes are pending".
fn is_about_plan(words: &[OsString]) -> bool {
    let lenient = help::command(false)
        .ignore_errors(true)
        .try_get_matches_from(words);
    match lenient.as_ref().ok().and_then(ArgMatches::subcommand_name) {
        Some(name) => control::PLAN_COMMANDS.contains(&name),
        None => words
            .iter()
            .any(|word| control::PLAN_COMMANDS.iter().any(|verb| word == verb)),
    }
}

/// Returns the name of the innermost subcommand.
fn verb(matches: &ArgMatches) -> &str {
    let below = std::iter::successors(matches.subcommand(), |(_, matches)| matches.subcommand());
    below.last().map_or("", |(name, _)| name)
}

fn dispatch(arguments: Arguments, output: &Output) -> Result<exit::Code, Failure> {
    let connection = arguments.connection;
    match arguments.noun {
        CliCommand::Completions { shell } => {
            completions::script(shell, output);
            Ok(exit::Code::Ok)
        }
        CliCommand::Names { words } => block_on(async {
            for name in completions::names(&words).await.unwrap_or_default() {
                output.line(&name);
            }
            Ok(exit::Code::Ok)
        }),
        CliCommand::Login(args) => block_on(login::login(&args, &connection, output)),
        CliCommand::Logout => block_on(login::logout(&connection, output)),
        CliCommand::Init(args) => {
            block_on(punctual_join::init(&args, output)).map(|()| exit::Code::Ok)
        }
        CliCommand::Join(args) => {
            block_on(punctual_join::join(&args, output)).map(|()| exit::Code::Ok)
        }
        CliCommand::Serve(serve) => serve::run(&serve, output),
        CliCommand::Cron(args) => block_on(platform::orphans::reaping(Box::pin(run_crontab::run(
            &args,
            &connection,
            output,
        )))),
        CliCommand::EmbeddedNode(args) => Ok(punctual_cron::run_node(args, output)),
        CliCommand::Config(verb) => config::run(&verb, output),
        CliCommand::Store(verb) => store::run(&verb, &connection, output),
        CliCommand::Backup(verb) => block_on(backup::run(verb, &connection, output)),
        CliCommand::Worker(words) => block_on(worker::commands::run(*words, &connection, output)),
        CliCommand::Provider(verb) => {
            block_on(control::run_provider::run(verb, &connection, output))
        }
        CliCommand::ExecAs { user, command } => {
            match exec_as(&user, &command).map_err(Failure::other)? {}
        }
        noun => block_on(run_with_client(noun, &connection, output)),
    }
}

async fn run_with_client(
    noun: CliCommand,
    connection: &Connection,
    output: &Output,
) -> Result<exit::Code, Failure> {
    let client = connection.client()?;
    let done = match noun {
        CliCommand::Schedule(verb) => schedule::run(verb, &client, output).await,
        CliCommand::Execution(verb) => execution::run(verb, &client, output).await,
        CliCommand::Shortcut(verb) => shortcuts::run(verb, &client, output).await,
        CliCommand::Batch(verb) => batch::run(verb, &client, output).await,
        CliCommand::Host(verb) => host::run(verb, &client, output).await,
        CliCommand::Operation(verb) => operation::run(verb, &client, output).await,
        CliCommand::Control(verb) => control::run(verb, &client, output).await,
        CliCommand::Queue(verb) => queue::run(verb, &client, output).await,
        CliCommand::Key(verb) => concurrency_key::run(verb, &client, output).await,
        CliCommand::Kind(verb) => job_kind::run(verb, &client, output).await,
        CliCommand::Throttle(verb) => throttle::run(verb, &client, output).await,
        CliCommand::Brake(verb) => circuit_breaker::run(verb, &client, output).await,
        CliCommand::Tenant(verb) => tenant::run(verb, &client, output).await,
        CliCommand::Problem(verb) => problem::run(verb, &client, output).await,
        CliCommand::Status => status::run(&client, output).await,
        CliCommand::Restore(verb) => restore::run(verb, &client, output).await,
        // Give the benchmark a write epoch (`X-Write-Epoch`) of its own. Other commands share theirs through files, and
        // those file operations would distort the measurement.
        CliCommand::Bench(bench) => {
            bench::run(&bench, &client.with_epoch_directory(None), output).await
        }
        CliCommand::Invite(verb) => {
            invite::run(verb, &client, output).await?;
            if let Some(saved) = connection.saved() {
                saved.refresh(&client).await;
            }
            Ok(exit::Code::Ok)
        }
        CliCommand::Token(verb) => token::run(verb, &client, output).await,
        CliCommand::Audit(verb) => audit::run(verb, connection, output).await,
        CliCommand::Feed(verb) => feed::run(verb, &client, output).await,
        CliCommand::Cluster(verb) => cluster::run(verb, connection, &client, output).await,
        CliCommand::Calendar(verb) => calendar::run(verb, &client, output).await,
        CliCommand::Channel(verb) => channel::run(verb, &client, output).await,
        CliCommand::Tzdata(verb) => tzdata::run(verb, &client, output).await,
        CliCommand::Forecast(args) => forecast::run(args, &client, output).await,
        CliCommand::Preview(rule) => preview::run(rule, &client, output).await,
        CliCommand::Import(what) => import::run(what, connection, output).await,
        // `dispatch` has already handled the remaining commands.
        _ => Ok(exit::Code::Ok),
    };
    newer_server::warn(&client, output);
    if done.is_ok() {
        output.release_warnings();
    }
    done
}

fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(|e| Failure::other(format!("cannot start the async runtime: {e}")))?;
    runtime.block_on(work)
}

#[cfg(test)]
mod tests;
