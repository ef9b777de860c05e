//! Implements `punctual import`, which converts another scheduler's jobs to schedules. It shows a preview, and saves
//! the schedules with `--apply`.
//!
//! The `crontab` and `import` crates parse the files. A dry run asks the server what would change, but also works
//! without a server.
//!
//! `files` reads the input, `server` reads and writes schedules, and `report` prints the result.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::args::Connection;
use crate::display::progress::Progress;
use crate::everyday::compare;
use crate::exit::Code;
use crate::failure::Failure;
use crate::output::Output;
use punctual_base::time::{Millis, Timestamp};
use punctual_calendar::ZoneData;
use punctual_client::{Client, Error};
use punctual_crontab::{self as crontab, Job, Known, Plan};
use punctual_import::crontabs::{WAIT_FOR_WORKER, check_job_limit, compile, print_warnings};
pub(crate) use punctual_import::server::{self, now};
use punctual_import::{self as import, Context, Entry, Format, Reading};
use punctual_wire::ScheduleResult;

mod args;
mod files;
mod legacy_imports;
mod low_disk;
mod report;

pub(crate) use args::ImportCommand;
use args::{CrontabArgs, ImportFileArgs, SourceHostArgs};
use files::InputFile;
use report::{ImportInputs, ImportReport};

/// How long a dry run looks for a server.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(2);

/// The schedules from earlier imports, keyed by their `origin` label, such as `host:/etc/crontab`.
type PreviousImports = BTreeMap<String, Vec<Known>>;

/// An input file, and the schedules parsed from it.
struct ParsedFile {
    name: String,
    origin: String,
    /// The detailed parse result, if the file is a crontab.
    plan: Option<Plan>,
    reading: Reading,
}

/// A previously imported schedule whose job is no longer in the input.
struct OrphanedSchedule {
    origin: String,
    known: Known,
    /// What the import does with the schedule: `stays`, `would be removed` or `removed`.
    outcome: &'static str,
}

pub(crate) async fn run(
    what: ImportCommand,
    connection: &Connection,
    output: &Output,
) -> Result<Code, Failure> {
    let args = what.files();
    let mut connection = connection.clone();
    if !args.apply {
        // A dry run also works without a server, so it does not wait long for one.
        connection.timeout = connection.timeout.min(DRY_RUN_TIMEOUT);
    }
    let client = connection.client()?;
    let zones = ZoneData::bundled();
    let found = files::read(&what)?;
    if let ImportCommand::Crontab(tab) = &what
        && tab.compare.is_some()
    {
        let files = crontabs(tab, args, found.sources, &PreviousImports::new(), &zones)?;
        return compare_file(&files, &zones, output);
    }
    let earlier = previous_imports(&what, &found.origins, &client).await?;
    let (reached, mut earlier) = (earlier.is_some(), earlier.unwrap_or_default());
    let now = match reached {
        true => server::time(&client).await,
        false => now(),
    };
    let mut files = read(&what, found.sources, &earlier, &zones, now)?;
    for file in &files {
        if let Some(plan) = &file.plan {
            print_warnings(&file.name, plan, output);
        }
    }
    if reached {
        legacy_imports::take_over(&mut files, &mut earlier, &args.queue, &client).await?;
    }
    if matches!(
        what,
        ImportCommand::Kubernetes {
            keep_active: true,
            ..
        }
    ) {
        keep_active(&mut files, &earlier);
    }
    let entries: Vec<&Entry> = files.iter().flat_map(|f| &f.reading.entries).collect();
    check_job_limit(entries.len())?;
    let mut low_disk = None;
    let outcomes = match reached {
        true => {
            let known: Vec<&Known> = earlier.values().flatten().collect();
            let mut changes =
                server::changes(&entries, &known, what.sets_wait(), args.apply, &client).await?;
            for change in changes.iter_mut().filter(|_| args.long_history) {
                change.schedule["long_history"] = true.into();
            }
            let notes = changes.iter().filter_map(server::Change::overwritten);
            notes.for_each(|note| output.note(&note));
            let sending = server::send(&changes, args.apply, &client, output);
            let look = async || (None, format!("sending {} schedules", entries.len()));
            match Progress::new(output).during(sending, look).await {
                // Removed lines must still stop. The dry run finds rejected lines, which prevent pruning.
                Err(Failure::Request(error)) if error.status() == Some(507) => {
                    let stored = known.iter().map(|it| it.schedule_id.clone()).collect();
                    low_disk = Some((error.clone(), stored));
                    server::send(&changes, false, &client, output)
                        .await
                        .map_err(|_| error)?
                }
                sent => sent?,
            }
        }
        false => Vec::new(),
    };
    // Pruning deletes the schedules that are no longer in the files, and any import error normally prevents it. An
    // error that only says that a manifest manages the schedule does not prevent it.
    let is_managed = |o: &ScheduleResult| o.result.problem.as_ref().is_some_and(server::is_managed);
    let refused = outcomes
        .iter()
        .any(|o| o.outcome.is_none() && !is_managed(o))
        || files.iter().any(|f| !f.reading.refusals.is_empty())
        || found.skipped.iter().any(|s| s.in_doubt);
    let mut gone = find_orphans(earlier, &entries);
    if let Some((_, stored)) = &low_disk {
        low_disk::keep_replaced(&files, stored, &mut gone, output);
    }
    // Do not prune if any line was rejected, because its schedule would wrongly look deleted.
    if args.prune && !refused {
        if entries.is_empty() && !gone.is_empty() {
            check_prune_all(&what)?;
        }
        prune(&mut gone, args.apply, &client).await?;
    }
    if let Some((error, _)) = low_disk {
        for OrphanedSchedule { known, .. } in gone.iter().filter(|_| args.prune && !refused) {
            output.note(&format!("deleted: {} ({})", known.schedule_id, known.cron));
        }
        return Err(error.into());
    }
    let inputs = ImportInputs {
        files: &files,
        skipped: &found.skipped,
        gone: &gone,
    };
    ImportReport::new(inputs, &outcomes, now, &zones, args.apply).print(output);
    Ok(if refused || outcomes.iter().any(is_managed) {
        Code::Unsuccessful
    } else {
        Code::Ok
    })
}

/// Keeps already imported, active schedules active, even if their CronJob now has `suspend` set. A CronJob that was
/// suspended at its first import stays paused.
fn keep_active(files: &mut [ParsedFile], earlier: &PreviousImports) {
    let active = earlier
        .values()
        .flatten()
        .filter(|it| it.paused_for.is_none());
    let active: BTreeSet<&str> = active.map(|it| it.schedule_id.as_str()).collect();
    for entry in files.iter_mut().flat_map(|it| &mut it.reading.entries) {
        entry.paused &= !active.contains(entry.id());
    }
}

fn compare_file(files: &[ParsedFile], zones: &ZoneData, output: &Output) -> Result<Code, Failure> {
    match files {
        [
            ParsedFile {
                plan: Some(plan), ..
            },
        ] => compare::crontab(plan, zones, output),
        _ => Err(Failure::usage("--compare works with exactly one file")),
    }
}

/// Fetches the schedules that were imported earlier from the sources in `origins`. Returns `None` if a dry run cannot
/// reach a server.
async fn previous_imports(
    what: &ImportCommand,
    origins: &[String],
    client: &Client,
) -> Result<Option<PreviousImports>, Failure> {
    let mut earlier = PreviousImports::new();
    for origin in origins {
        let known = match server::known(origin, what.source(), client).await {
            Err(Error::Unavailable { .. }) if !what.files().apply => return Ok(None),
            other => other?,
        };
        check_same_queue(what.files(), origin, &known)?;
        earlier.insert(origin.clone(), known);
    }
    Ok(Some(earlier))
}

fn read(
    what: &ImportCommand,
    sources: Vec<InputFile>,
    earlier: &PreviousImports,
    zones: &ZoneData,
    now: Timestamp,
) -> Result<Vec<ParsedFile>, Failure> {
    let (format, time_zone, machine) = match what {
        ImportCommand::Crontab(tab) => return crontabs(tab, what.files(), sources, earlier, zones),
        ImportCommand::Systemd { machine, .. } => {
            (Format::Systemd, zone_of(machine)?, Some(machine))
        }
        ImportCommand::Kubernetes { time_zone, .. } => {
            (Format::Kubernetes, time_zone.clone(), None)
        }
        ImportCommand::Eventbridge(_) => (Format::Eventbridge, "UTC".to_owned(), None),
    };
    let mut names = BTreeSet::new();
    let read = |source: InputFile| {
        let context = Context {
            path: source.path.as_deref(),
            origin: &source.origin,
            queue: &what.files().queue,
            time_zone: &time_zone,
            user: machine.and_then(|m| m.user.as_deref()),
            wait_for_worker: machine.map_or(Millis::ZERO, SourceHostArgs::wait),
            names_cronjobs: matches!(what, ImportCommand::Kubernetes { by_name: true, .. }),
            zones,
            now,
        };
        let reading = import::read(format, &source.bytes, context, &mut names);
        ParsedFile {
            name: source.name,
            origin: source.origin,
            plan: None,
            reading,
        }
    };
    Ok(sources.into_iter().map(read).collect())
}

fn crontabs(
    tab: &CrontabArgs,
    args: &ImportFileArgs,
    sources: Vec<InputFile>,
    earlier: &PreviousImports,
    zones: &ZoneData,
) -> Result<Vec<ParsedFile>, Failure> {
    tab.check_dialect()?;
    let time_zone = zone_of(&tab.machine)?;
    // Compiling is slow, and large files repeat their expressions.
    let checked = RefCell::new(BTreeMap::new());
    let check = |cron: &str, zone: &str| {
        let mut checked = checked.borrow_mut();
        let entry = checked.entry((cron.to_owned(), zone.to_owned()));
        entry
            .or_insert_with(|| compile(cron, zone, zones).map(drop))
            .clone()
    };
    let read = |source: &InputFile| {
        let mut plan = crontab::plan(
            &source.bytes,
            &tab.options(source.path.as_deref(), &time_zone),
            &check,
        );
        let own = files::own_user().filter(|_| source.path.is_none() && args.origin.is_none());
        plan.belongs_to(tab.machine.user.as_deref().or(own.as_deref()));
        if plan.flavour == crontab::Flavour::Supercronic {
            let note = "supercronic gives jobs its own environment and directory; for the same effect, start the worker there \
                with --run-payload-commands --inherit-environment";
            plan.notes.push(note.into());
        }
        plan
    };
    let mut plans: Vec<Plan> = sources.iter().map(read).collect();
    // Check the limit before naming the jobs, which takes quadratic time.
    check_job_limit(plans.iter().map(|p| p.jobs.len()).sum())?;
    let mut jobs: BTreeMap<&str, Vec<&mut Job>> = BTreeMap::new();
    for (source, plan) in sources.iter().zip(&mut plans) {
        jobs.entry(&source.origin)
            .or_default()
            .extend(&mut plan.jobs);
    }
    for (origin, mut jobs) in jobs {
        crontab::name(
            &mut jobs,
            origin,
            earlier.get(origin).map_or(&[], Vec::as_slice),
        );
    }
    let file = |(source, plan): (InputFile, Plan)| ParsedFile {
        reading: Reading::of_crontab(&plan, &args.queue, &source.origin, tab.machine.wait()),
        name: source.name,
        origin: source.origin,
        plan: Some(plan),
    };
    Ok(sources.into_iter().zip(plans).map(file).collect())
}

fn find_orphans(earlier: PreviousImports, entries: &[&Entry]) -> Vec<OrphanedSchedule> {
    let renamed = entries.iter().filter_map(|e| e.renamed_from.as_deref());
    let there: BTreeSet<&str> = entries.iter().map(|e| e.id()).chain(renamed).collect();
    let all = earlier.into_iter().flat_map(|(origin, known)| {
        known.into_iter().map(move |known| OrphanedSchedule {
            origin: origin.clone(),
            known,
            outcome: "stays",
        })
    });
    all.filter(|g| !there.contains(g.known.schedule_id.as_str()))
        .collect()
}

/// Rejects an import into another queue than before, unless `--origin` is given. Files from several machines are often
/// imported from the same path, and then only the queue tells them apart.
fn check_same_queue(args: &ImportFileArgs, origin: &str, known: &[Known]) -> Result<(), Failure> {
    let elsewhere = known.iter().find(|k| k.queue != args.queue);
    match elsewhere {
        Some(known) if args.origin.is_none() => Err(Failure::usage(format!(
            "{origin} was previously imported into the queue {:?}, but this import uses {:?}. If this file is from another machine or \
             user, give it its own name (--origin web2:/etc/crontab). To move the existing jobs, pass --origin {origin:?}",
            known.queue, args.queue
        ))),
        _ => Ok(()),
    }
}

/// Checks that an empty input is really meant to prune all schedules, because a failed export is empty too.
fn check_prune_all(what: &ImportCommand) -> Result<(), Failure> {
    let names = |name: &str| what.files().paths.iter().any(|p| p.as_os_str() == name);
    if names("/dev/null") || (matches!(what, ImportCommand::Crontab(_)) && !names("-")) {
        return Ok(());
    }
    Err(Failure::usage(
        "the file contains no jobs, which can mean that an export failed; to remove all schedules of an origin, import \
         /dev/null with --origin and --prune",
    ))
}

async fn prune(gone: &mut [OrphanedSchedule], apply: bool, client: &Client) -> Result<(), Failure> {
    let mut first_managed = None;
    for gone in gone {
        let id = &gone.known.schedule_id;
        if apply {
            match server::remove(id, client).await {
                Err(Failure::Request(Error::Problem(mut problem)))
                    if server::is_managed(&problem) =>
                {
                    problem.detail = format!(
                        "the other schedules were imported and pruned, but {id} stays: {}",
                        problem.detail
                    );
                    first_managed.get_or_insert(problem);
                }
                removed => removed?,
            }
        }
        gone.outcome = if apply { "removed" } else { "would be removed" };
    }
    first_managed.map_or(Ok(()), |problem| Err(Error::Problem(problem).into()))
}

/// Returns the time zone from `--time-zone`, or else this machine's.
fn zone_of(machine: &SourceHostArgs) -> Result<String, Failure> {
    let given = machine.time_zone.clone();
    given
        .map_or_else(import::machine_zone::name, Ok)
        .map_err(Failure::usage)
}
