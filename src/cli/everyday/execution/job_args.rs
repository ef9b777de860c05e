//! Defines the flags that describe a job in `execution submit` and `batch add`.

use std::path::PathBuf;

use clap::Args;

use crate::args::pair;
use crate::failure::Failure;
use crate::flags::command_job::{BodyType, CommandArgs};
use crate::flags::http_job::HttpArgs;
use crate::flags::notify::NotifyArgs;
use crate::flags::request_body::{Body, PayloadArgs};
use crate::limits::concurrency_key::PlacementArgs;

#[derive(Debug, Args)]
pub(crate) struct JobArgs {
    /// Job kind, which selects the worker's handler.
    #[arg(long)]
    kind: Option<String>,
    /// Read the execution from a JSON file. `-` is standard input. Flags override the file.
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Queue to submit to.
    #[arg(long)]
    queue: Option<String>,
    #[command(flatten)]
    payload: PayloadArgs,
    #[command(flatten)]
    command: CommandArgs,
    #[command(flatten)]
    http: HttpArgs,
    #[command(flatten)]
    notify: NotifyArgs,
    /// Execution id, unique within the tenant (default: generated).
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Run after this delay, such as 10m.
    #[arg(long, value_name = "DURATION", conflicts_with = "due_at")]
    delay: Option<String>,
    /// Run at this timestamp.
    #[arg(long, value_name = "TIME")]
    due_at: Option<String>,
    /// Run after this execution has finished. Repeatable.
    #[arg(long, value_name = "EXECUTION")]
    after: Vec<String>,
    /// Required outcome of the --after executions: succeeded (default), failed or ended.
    #[arg(long, value_name = "END")]
    run_if: Option<String>,
    /// What happens to this job if its dependencies do not end as required: cancel (default) or dead_letter.
    #[arg(long, value_name = "POLICY")]
    otherwise: Option<String>,
    /// Priority from 0 (lowest) to 9 (highest).
    #[arg(long, value_name = "N")]
    priority: Option<u8>,
    /// Maximum number of attempts, including the first.
    #[arg(long, value_name = "N")]
    max_attempts: Option<u32>,
    #[command(flatten)]
    time_limit: crate::flags::time_limit::TimeLimitArgs,
    /// Allow only one unfinished execution with this key.
    #[arg(long, value_name = "KEY")]
    unique_key: Option<String>,
    /// What to do if the unique key is taken: reject (default), return_existing, replace, or buffer_one to run once more
    /// afterwards.
    #[arg(long, value_name = "WHAT")]
    on_conflict: Option<String>,
    #[command(flatten)]
    placement: PlacementArgs,
    /// Add a label. Repeatable.
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = pair)]
    labels: Vec<(String, String)>,
}

impl JobArgs {
    pub(crate) const fn has_file(&self) -> bool {
        self.file.is_some()
    }

    pub(crate) fn body(self) -> Result<Body, Failure> {
        self.http.require_url()?;
        let mut body = Body::from_file(self.file.as_deref())?;
        self.command.apply_to(&mut body, BodyType::Whole)?;
        body.set("kind", self.kind);
        body.set("queue", self.queue);
        body.set_json("payload", self.payload.read()?);
        self.http.apply_to(&mut body)?;
        self.notify.apply_to(&mut body);
        body.set("execution_id", self.id);
        body.set("delay", self.delay);
        body.set("due_at", self.due_at);
        body.set("after", (!self.after.is_empty()).then_some(self.after));
        body.set("run_if", self.run_if);
        body.set("otherwise", self.otherwise);
        body.set("priority", self.priority);
        body.set_in("retry", "max_attempts", self.max_attempts);
        body.set_in("unique", "key", self.unique_key);
        body.set_in("unique", "on_conflict", self.on_conflict);
        self.time_limit.apply_to(&mut body);
        self.placement.apply_to(&mut body);
        body.add_pairs("labels", &self.labels);
        Ok(body)
    }
}
