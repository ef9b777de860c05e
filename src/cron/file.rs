//! Reads the crontab, and notices when it changes.
//!
//! It polls the content, because Kubernetes and many editors replace a file instead of writing to it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::CronArgs;
use punctual_calendar::ZoneData;
use punctual_crontab::{self as crontab, Dialect, Options, Plan};
use punctual_import::crontabs::{JOBS_MAX, compile, likely_mistakes, print_warnings};
use punctual_terminal::failure::Failure;
use punctual_terminal::input::read_bytes;
use punctual_terminal::output::Output;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The file's bytes, or the reason why it cannot be read.
type Content = Result<Vec<u8>, String>;

pub(super) struct CrontabFile<'a> {
    args: &'a CronArgs,
    /// Whether the file can be read again, which a pipe cannot.
    is_regular: bool,
    content: Content,
    /// The latest valid content.
    plan: Plan,
}

impl<'a> CrontabFile<'a> {
    pub(super) fn open(args: &'a CronArgs, output: &Output) -> Result<Self, Failure> {
        let bytes = read_bytes(&args.file)?;
        Ok(Self {
            args,
            is_regular: args.file.is_file(),
            plan: parse(args, &bytes, output)?,
            content: Ok(bytes),
        })
    }

    pub(super) const fn plan(&self) -> &Plan {
        &self.plan
    }

    fn read(&self) -> Content {
        match self.is_regular {
            true => read_bytes(&self.args.file).map_err(|why| why.lines().join("\n")),
            false => self.content.clone(),
        }
    }

    /// Waits until two polls in a row find the same new content, so that a file is not loaded while it is being written.
    pub(super) async fn changed(&self) {
        let mut previous = self.content.clone();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let current = self.read();
            if current != self.content && current == previous {
                return;
            }
            previous = current;
        }
    }

    pub(super) fn reload(&mut self, output: &Output) -> Result<(), Failure> {
        self.content = self.read();
        let bytes = self.content.as_ref().map_err(Failure::usage)?;
        // `generate > crontab` empties the file first. Deleting the jobs would lose their pauses and settings.
        if bytes.is_empty() && !self.plan.jobs.is_empty() {
            return Err(Failure::usage(format!(
                "{} is empty; to remove all jobs, leave a comment in it",
                self.args.file.display()
            )));
        }
        self.plan = parse(self.args, bytes, output)?;
        Ok(())
    }
}

/// Parses the crontab and prints its notes. The error lists every rejected line.
fn parse(args: &CronArgs, bytes: &[u8], output: &Output) -> Result<Plan, Failure> {
    let zones = ZoneData::bundled();
    let path = std::path::absolute(&args.file).unwrap_or_default();
    let time_zone = args
        .time_zone
        .clone()
        .map_or_else(punctual_import::machine_zone::name, Ok);
    let options = Options {
        user_column: args.user_column.into(),
        flavour: Some(args.flavour.into()),
        dialect: Dialect::Unix,
        path: path.to_str(),
        time_zone: time_zone.as_deref().unwrap_or_default(),
    };
    let file = args.file.display();
    // Replicas have no start that they share.
    let read = match args.name {
        None => crontab::plan_with_reboot,
        Some(_) => crontab::plan,
    };
    // Count first, because compiling the rules is slow.
    let count = read(bytes, &options, &|_, _| Ok(())).jobs.len();
    if count > JOBS_MAX {
        return Err(Failure::usage(format!(
            "{file} has {count} jobs, and the limit is {JOBS_MAX}; split it over several processes"
        )));
    }
    let mut plan = read(bytes, &options, &|cron, zone| {
        compile(cron, if zone.is_empty() { "UTC" } else { zone }, &zones).map(drop)
    });
    // Jobs with a `CRON_TZ` do not need the machine's zone.
    if plan.jobs.iter().any(|job| job.time_zone.is_empty()) {
        return Err(Failure::usage(time_zone.err().unwrap_or_else(|| {
            "--time-zone is empty; pass a name such as Europe/Berlin".into()
        })));
    }
    let rejected = plan.refusals.iter().map(|it| (it.line, it.reason.clone()));
    // `--test` may run as another user than the jobs will.
    let jobs = plan.jobs.iter().filter(|_| !args.test);
    let users = jobs.filter_map(|job| Some((job.line, super::jobs::other_user(job).err()?)));
    let errors: Vec<String> = rejected
        .chain(users)
        .map(|(line, why)| format!("{file} line {line}: {why}"))
        .collect();
    if !errors.is_empty() {
        return Err(Failure::usage(errors.join("\n")));
    }
    for note in &plan.notes {
        let note = match note.starts_with("MAILTO") {
            true => "MAILTO sends no mail; to report failures, pass --notify URL",
            false => note,
        };
        output.note(&format!("{file}: note: {note}"));
    }
    let mut mistakes = BTreeMap::new();
    for job in &plan.jobs {
        let found = mistakes
            .entry((&job.cron, &job.time_zone))
            .or_insert_with(|| {
                let rule = compile(&job.cron, &job.time_zone, &zones);
                rule.map_or(Vec::new(), |rule| {
                    likely_mistakes(&rule, punctual_import::server::now())
                })
            });
        plan.warnings
            .extend(found.iter().map(|it| (job.line, it.detail.clone())));
        for note in &job.notes {
            output.note(&format!("{file} line {}: note: {note}", job.line));
        }
    }
    print_warnings(&file.to_string(), &plan, output);
    Ok(plan)
}
