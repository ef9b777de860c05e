//! Implements `punctual worker run`, which runs a command or sends an HTTP request for each job.
//!
//! This module handles flags, signals and output. The client library's `worker` module does the rest.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use tokio::signal::unix::{SignalKind, signal};

use super::args::{Connection, pair, span};
use super::exit::Code;
use super::failure::Failure;
use super::output::Output;
use punctual_base::time::Millis;
use punctual_client::Authorities;
use punctual_client::worker::http::{self, HttpHandler};
use punctual_client::worker::process::{
    AsCron, Ending, Observer, ProcessHandler, Source, Stream, USER_LABEL,
};
use punctual_client::worker::{self, Handler, Outcome, Settings, Shutdown, Summary, Work, Worker};

/// The arguments of `punctual worker run`.
#[derive(Debug, Args)]
#[command(after_help = "\
The payload is the command's standard input; PUNCTUAL_EXECUTION_ID, _ATTEMPT, _FENCING_TOKEN, _NOMINAL_AT,
_DUE_AT, _DEADLINE_AT, _QUEUE, _KIND, _TENANT and _SCHEDULE_ID are in its environment.
Where they apply, so are PUNCTUAL_PARENTS (a JSON array with the result of each execution that it ran after),
PUNCTUAL_BATCH_ID, PUNCTUAL_HOST and, for a batch's follow-up, PUNCTUAL_ENDED_BATCH (the batch as JSON).
Exit code 0 means success, 75 requeues the job for later, and 65 fails it permanently. Any other code, or a signal, fails the attempt.
With --run-payload-commands every code but 0 is a failure, as under cron.
On SIGTERM or SIGINT the worker finishes its current jobs and exits. A second signal also stops the running commands.")]
pub(super) struct RunWorkerArgs {
    /// Queue to take jobs from. Repeat it in order of preference, or give '*' alone for all queues.
    #[arg(long = "queue", short, required = true, value_name = "QUEUE")]
    queues: Vec<String>,
    /// Number of commands to run at once. The default is 1, or 100 with --run-payload-commands.
    #[arg(
        long,
        default_value_t = 1,
        default_value_if("run_payload_commands", "true", "100"),
        hide_default_value = true
    )]
    #[arg(value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    slots: u32,
    /// Lease duration. The worker renews the lease after each third of it.
    #[arg(long, default_value = "30s", value_parser = span, value_name = "DURATION")]
    lease: Duration,
    /// Take only jobs of this kind (default: all kinds). Repeatable.
    #[arg(long = "kind", value_name = "KIND")]
    kinds: Vec<String>,
    /// Worker label, matched against a job's --requires and --prefers. Repeatable. To take part in schedules with
    /// --each host, pass `--label host=$(hostname)`.
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = pair)]
    labels: Vec<(String, String)>,
    /// Worker id, which must be unique for each process start (default: host name, process id and a random suffix).
    #[arg(long, value_name = "ID")]
    worker_id: Option<String>,
    /// Run CMD with /bin/sh instead of as a program with arguments.
    #[arg(long, requires = "command")]
    shell: bool,
    /// Run the command in each job's payload, as written by `import crontab`, in the user's home directory and with cron's
    /// environment. Anyone who can submit to the queue can then run any command as this user. A worker running as root
    /// switches to the user named in the payload.
    #[arg(long, conflicts_with_all = ["command", "shell"])]
    run_payload_commands: bool,
    /// Run commands as the current user, even if the payload names another user.
    #[arg(long, requires = "run_payload_commands", conflicts_with_all = ["command", "http"])]
    ignore_payload_user: bool,
    /// Give commands this worker's environment variables and directory, instead of cron's. Punctual's own tokens and secrets
    /// are left out.
    #[arg(long, requires = "run_payload_commands", conflicts_with_all = ["command", "http"])]
    inherit_environment: bool,
    /// Run only commands for these users, such as ann,www-data. '*' allows any named user.
    #[arg(long, value_delimiter = ',', requires = "run_payload_commands", conflicts_with_all = ["command", "http"])]
    users: Vec<String>,
    /// Mail each command's output to its MAILTO or its user with this program, such as /usr/sbin/sendmail.
    #[arg(long, value_parser = mail_program, value_name = "PROGRAM")]
    #[arg(requires = "run_payload_commands", conflicts_with_all = ["command", "http"])]
    mail_with: Option<String>,
    /// Run HTTP jobs, as created with `--post` and `--get`. See docs/reference/workers.md.
    #[arg(long, conflicts_with_all = ["command", "shell", "run_payload_commands", "kinds"])]
    http: bool,
    /// Host that HTTP jobs may contact, such as api.example.com or '*.example.com'. Without it, the tenant `default`
    /// may contact any host, and other tenants none. Repeatable.
    #[arg(long = "allow", requires = "http", conflicts_with_all = ["command", "run_payload_commands"], value_name = "HOST")]
    allowed: Vec<String>,
    /// Allow only public addresses, not loopback or private networks.
    #[arg(long, requires = "http", conflicts_with_all = ["command", "run_payload_commands"])]
    public_only: bool,
    /// Directory of secrets for HTTP jobs. Each file is one secret, named after the file.
    #[arg(long, requires = "http", conflicts_with_all = ["command", "run_payload_commands"], value_name = "DIR")]
    secrets: Option<PathBuf>,
    /// Fill a secret into a URL or body only if the job lists it with --secret. Recommended.
    #[arg(long, requires = "http", conflicts_with_all = ["command", "run_payload_commands"])]
    require_secret_list: bool,
    /// Send HTTP jobs through this forward proxy, such as "$HTTPS_PROXY". The target's address is still checked.
    #[arg(long, requires = "http", conflicts_with_all = ["command", "run_payload_commands"], value_name = "URL")]
    proxy: Option<String>,
    /// A host that bypasses the proxy, such as api.internal or '*.svc.cluster.local'. Repeatable.
    #[arg(long, requires = "proxy", conflicts_with_all = ["command", "run_payload_commands"], value_name = "HOST")]
    no_proxy: Vec<String>,
    /// Delay before retrying a command that exited with 75.
    #[arg(long, default_value = "30s", value_parser = span, value_name = "DURATION")]
    retry_later: Duration,
    /// Time between SIGTERM and SIGKILL when a job is cancelled.
    #[arg(long, default_value = "10s", value_parser = span, value_name = "DURATION")]
    kill_after: Duration,
    /// When draining, stop commands that are still running after this duration (default: wait for them).
    #[arg(long, value_parser = span, value_name = "DURATION")]
    drain_timeout: Option<Duration>,
    /// Serve GET /healthz (liveness) and /readyz (connected and not draining) at this address, such as 0.0.0.0:8081.
    #[arg(long, env = "PUNCTUAL_HEALTH_LISTEN", value_name = "HOST:PORT")]
    health_listen: Option<String>,
    /// Also copy each command's output to the worker's own output.
    #[arg(long)]
    pass_output: bool,
    /// Do not log a line for each command.
    #[arg(long)]
    quiet: bool,
    /// Program to run, and its arguments.
    #[arg(
        last = true,
        value_name = "CMD",
        required_unless_present_any = ["run_payload_commands", "http"]
    )]
    command: Vec<String>,
}

/// Checks at startup that the mail program exists, so that a typo is found before any mail is lost.
fn mail_program(text: &str) -> Result<String, &'static str> {
    let program = PathBuf::from(text.split_whitespace().next().unwrap_or_default());
    let is_there = program.is_absolute() && program.is_file();
    is_there
        .then(|| text.to_owned())
        .ok_or("give the absolute path of an existing program, such as /usr/sbin/sendmail")
}

/// Returns the command that runs this binary's `exec-as`. On Linux, `/proc/self/exe` still works after an upgrade has
/// replaced the file.
pub(super) fn switch_with() -> Vec<String> {
    let program = if cfg!(target_os = "linux") {
        Ok("/proc/self/exe".into())
    } else {
        std::env::current_exe()
    };
    let words = |path: PathBuf| {
        [&path.to_string_lossy(), "exec-as", "--"]
            .map(String::from)
            .into()
    };
    program.map(words).unwrap_or_default()
}

impl RunWorkerArgs {
    fn source(&self) -> Source {
        if self.run_payload_commands {
            Source::Payload(AsCron {
                ignore_user: self.ignore_payload_user,
                users: self.users.clone(),
                switch_with: switch_with(),
                mail_with: self
                    .mail_with
                    .iter()
                    .flat_map(|m| m.split_whitespace())
                    .map(String::from)
                    .collect(),
            })
        } else if self.shell {
            Source::Shell(self.command.join(" "))
        } else {
            Source::Argv(self.command.clone())
        }
    }

    fn settings(&self) -> Settings {
        let mut settings = Settings::for_queues(self.queues.clone());
        settings.slots = self.slots;
        settings.lease = self.lease;
        settings.kinds = (!self.kinds.is_empty()).then(|| self.kinds.clone());
        settings.labels = self.labels.iter().cloned().collect();
        settings.drain_timeout = self.drain_timeout;
        // Time between SIGTERM and SIGKILL when a job's lease ends. The worker also caps it at a fifth of the lease.
        settings.stop_grace = self.kill_after.min(Duration::from_secs(5));
        if let Some(id) = &self.worker_id {
            settings.worker_id.clone_from(id);
        }
        if self.http {
            http::claim_calls(&mut settings);
        }
        settings
    }

    fn process_handler(&self, watch: JobReporter) -> ProcessHandler {
        let mut handler = ProcessHandler::new(self.source());
        handler.retry_later = self.retry_later;
        handler.kill_after = self.kill_after;
        handler.inherit_environment = self.inherit_environment;
        handler.observer = Arc::new(watch);
        handler
    }

    fn http_handler(
        &self,
        connection: &Connection,
        watch: JobReporter,
    ) -> Result<ReportingHttpHandler, Failure> {
        let mut handler = HttpHandler::new(http::Settings {
            // Even if one host hangs, a quarter of the slots stay free for other hosts.
            per_host: self.slots - self.slots / 4,
            allowed: self.allowed.clone(),
            public_only: self.public_only,
            secrets: self.secrets.clone(),
            // Trust the system's CAs too, so that `--ca-file` does not break requests to public hosts.
            authorities: connection.authorities()?.map(Authorities::and_system),
        })?
        .require_secret_list(self.require_secret_list);
        if let Some(proxy) = &self.proxy {
            // Parse the proxy URL here rather than in clap, whose error message would print the URL's password.
            let proxy = proxy
                .parse()
                .map_err(|why| Failure::usage(format!("--proxy {why}")))?;
            handler = handler.with_proxy(&proxy, self.no_proxy.clone())?;
        }
        Ok(ReportingHttpHandler { handler, watch })
    }
}

pub(super) async fn run(
    args: RunWorkerArgs,
    connection: &Connection,
    output: &Output,
) -> Result<Code, Failure> {
    super::logging::to_stderr("warn", punctual_config::LogFormat::Text)?;
    let client = connection.client()?;
    let mut settings = args.settings();
    if let Source::Payload(cron) = args.source() {
        let users = cron
            .announced()
            .map_err(|why| Failure::usage(format!("--users: {why}")))?;
        settings.labels.entry(USER_LABEL.into()).or_insert(users);
    }
    // The handler owns the reporter, so the reporter needs its own output handle.
    let watch = JobReporter {
        output: output.for_worker(),
        quiet: args.quiet,
        pass_output: args.pass_output,
    };
    if !args.quiet {
        let queues = settings.queues.join(", ");
        output.note(&format!(
            "worker {} serves {queues} at {} with {} slot(s)",
            settings.worker_id, connection.server, settings.slots
        ));
    }
    let (shutdown, drain) = worker::shutdown();
    let signals = on_signals(shutdown, !args.quiet, output.for_worker())?;
    let health = args.health_listen.as_deref().filter(|it| !it.is_empty());
    let ended = match args.http {
        true => {
            let calls = args.http_handler(connection, watch)?;
            Worker::new(settings, client, calls)
                .health_listen(health)
                .without_prefetch()
                .run(drain)
                .await
        }
        false => {
            let processes = args.process_handler(watch);
            Worker::new(settings, client, processes)
                .health_listen(health)
                .without_prefetch()
                .run(drain)
                .await
        }
    };
    signals.abort();
    let summary = ended?;
    if output.is_json() {
        output.json(&as_json(&summary));
    } else if !args.quiet {
        output.note(&format!(
            "worker stopped: {} claimed, {} succeeded, {} failed, {} requeued, {} lost their lease",
            summary.claimed, summary.succeeded, summary.failed, summary.released, summary.lost
        ));
    }
    Ok(Code::Ok)
}

fn as_json(s: &Summary) -> serde_json::Value {
    serde_json::json!({
        "claimed": s.claimed, "succeeded": s.succeeded, "failed": s.failed,
        "released": s.released, "lost": s.lost,
    })
}

/// Handles SIGTERM and SIGINT. The first signal drains the worker, and the second stops its jobs.
#[allow(
    clippy::disallowed_methods,
    reason = "a worker runs on its own tokio, outside the simulation"
)]
pub(super) fn on_signals(
    shutdown: Shutdown,
    tell: bool,
    output: Output,
) -> Result<tokio::task::JoinHandle<()>, Failure> {
    let failed =
        |e: std::io::Error| Failure::other(format!("cannot install the signal handlers: {e}"));
    let mut term = signal(SignalKind::terminate()).map_err(failed)?;
    let mut int = signal(SignalKind::interrupt()).map_err(failed)?;
    Ok(tokio::spawn(async move {
        for n in 0.. {
            tokio::select! {
                _ = term.recv() => {}
                _ = int.recv() => {}
            }
            let what = if n == 0 {
                shutdown.drain();
                "draining: finishing the current jobs; a second signal stops them"
            } else {
                shutdown.stop();
                "stopping"
            };
            if tell {
                output.note(what);
            }
        }
    }))
}

/// Runs HTTP jobs, and prints the outcome of each.
struct ReportingHttpHandler {
    handler: HttpHandler,
    watch: JobReporter,
}

impl Handler for ReportingHttpHandler {
    async fn run(&self, work: Work) -> Outcome {
        let began = tokio::time::Instant::now();
        let outcome = self.handler.run(work.clone()).await;
        let ending = match &outcome {
            Outcome::Success { .. } => "succeeded",
            Outcome::Failure { error, .. } => error.message.as_deref().unwrap_or("failed"),
            Outcome::Release { reason, .. } => reason,
        };
        self.watch.print_end(&work, ending, began.elapsed());
        outcome
    }
}

/// Prints the start, output and end of each job.
pub(super) struct JobReporter {
    /// A handle from [`Output::for_worker`].
    pub(super) output: Output,
    pub(super) quiet: bool,
    pub(super) pass_output: bool,
}

impl Observer for JobReporter {
    fn started(&self, work: &Work, pid: u32) {
        if self.quiet || self.output.is_json() {
            return;
        }
        let lease = work.lease();
        let name = lease.schedule_id.as_deref().unwrap_or(&lease.kind);
        let nominal = super::rules_and_times::format_time(lease.nominal_at.or(lease.due_at));
        self.output.line(&format!(
            "started  {name}  {nominal}  attempt {}  token {}  {} pid {pid}",
            lease.attempt, lease.fencing_token, lease.execution_id
        ));
    }

    fn output(&self, _: &Work, stream: Stream, bytes: &[u8]) {
        if self.pass_output {
            self.output
                .write_raw(stream == Stream::Err || self.output.is_json(), bytes);
        }
    }

    fn ended(&self, work: &Work, ending: &Ending, took: Duration) {
        self.print_end(work, &ending.to_string(), took);
    }
}

impl JobReporter {
    fn print_end(&self, work: &Work, ending: &str, took: Duration) {
        let lease = work.lease();
        let took_ms = Millis::from(took).0;
        if self.output.is_json() {
            return self.output.json(&serde_json::json!({
                "execution_id": lease.execution_id, "schedule_id": lease.schedule_id,
                "attempt": lease.attempt, "fencing_token": lease.fencing_token,
                "nominal_at": lease.nominal_at, "ending": ending, "took_ms": took_ms,
            }));
        }
        if !self.quiet {
            let name = lease.schedule_id.as_deref().unwrap_or(&lease.kind);
            self.output.line(&format!(
                "ended    {name}  {ending}  after {}  {}",
                super::rules_and_times::millis(took_ms),
                lease.execution_id
            ));
        }
    }
}
