//! Drives one chaos run through its phases: startup, faults, healing, draining, final reads, cleanup and checking.
//!
//! Invariant: cleanup is always attempted, and the history gets its `end` record only afterwards.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use futures::future::{join_all, try_join_all};
use serde_json::json;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::check::{self, Verdict};
use super::client::{ClusterApi, Request};
use super::deployed::{self, Case, LastingFault, Role, site};
use super::history::{self, History, MS};
use super::nemesis::{self, Nemesis, name};
use super::nodes::{CLOCK_LEAP_MS, Nodes};
use super::workloads::{Workload, WorkloadRunner};
use super::{
    ChaosResult, JsonFields, edn_export, execute, reorder, report, require, sleep_ms, soak,
    wait_for,
};
use crate::cluster::{TOKEN, binary};

/// Parses a duration into seconds. The text is a number with an optional suffix `s`, `m` or `h`.
///
/// # Errors
/// Returns a message with the expected format.
pub fn seconds(text: &str) -> Result<i64, &'static str> {
    let mut units = [("h", 3600), ("m", 60), ("s", 1), ("", 1)].into_iter();
    let found = units.find_map(|(unit, size)| {
        Some(i64::from(text.strip_suffix(unit)?.parse::<u16>().ok()?) * size)
    });
    found.ok_or("write a time such as 60s, 10m or 2h")
}

#[derive(Debug, Args)]
pub struct Options {
    /// The client workloads to run in parallel, separated by commas
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "targets,lease,register",
        default_value_if("reorder", "true", "register")
    )]
    pub workload: Vec<Workload>,
    /// The faults to inject, separated by commas
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "all",
        default_value_if("reorder", "true", "none")
    )]
    pub nemesis: Vec<Nemesis>,
    /// How long to inject faults
    #[arg(long, default_value = "60s", default_value_if("reorder", "true", "20s"), value_parser = seconds)]
    pub time: i64,
    /// Decides the faults and the clients' choices
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Size of the cluster that is started
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=5))]
    pub nodes: u8,
    /// Test the running cluster at these URLs instead of starting one; needs its admin token in PUNCTUAL_TOKEN
    #[arg(long, value_delimiter = ',', value_name = "URL", conflicts_with_all = ["nodes", "proxy"])]
    pub servers: Vec<String>,
    /// Shell command that breaks node $NODE (1, 2, …) at $NODE_URL
    #[arg(long, requires = "heal", value_name = "COMMAND")]
    pub r#break: Option<String>,
    /// Shell command that undoes the --break command
    #[arg(long, requires = "break", value_name = "COMMAND")]
    pub heal: Option<String>,
    /// Factor by which to multiply the clients' request rates
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(i64).range(1..=100))]
    pub speed: i64,
    /// Also judge lateness, availability and the time to recover; needs an idle machine
    #[arg(long)]
    pub timing: bool,
    /// Put the nodes behind a proxy even where network namespaces are allowed
    #[arg(long)]
    pub proxy: bool,
    /// With --proxy: the round-trip time between the nodes in milliseconds, for the whole run
    #[arg(long, requires = "proxy", value_name = "MS")]
    pub round_trip: Option<u64>,
    /// Edit schedules and queues with the shipped clients, over links that deliver requests after later ones
    #[arg(long, conflicts_with_all = ["servers", "lasting"])]
    pub reorder: bool,
    /// Run the shipped clients against a cluster with host names, TLS and load balancers, while this one fault lasts
    #[arg(long, value_name = "FAULT", conflicts_with_all = ["workload", "nemesis", "time", "seed", "servers", "break", "speed", "proxy"])]
    pub lasting: Option<LastingFault>,
    /// The role of the node that the lasting fault hits
    #[arg(
        long,
        default_value = "leader",
        requires = "lasting",
        value_name = "ROLE"
    )]
    pub on: Role,
    /// With --lasting: let the nodes serve HTTP instead of HTTPS
    #[arg(long, requires = "lasting")]
    pub plain: bool,
    /// A new directory for history, logs and report [default: one in target/chaos]
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    #[arg(long, hide = true)]
    pub isolated: bool,
}

pub(super) fn names(of: &[impl ValueEnum]) -> String {
    of.iter().map(name).collect::<Vec<_>>().join(",")
}

impl Options {
    pub(super) fn workloads(&self) -> Vec<Workload> {
        if self.lasting.is_some() {
            return vec![Workload::Applications];
        }
        let has_all = self.workload.contains(&Workload::All);
        let is_plain = |w: &Workload| {
            w.nemesis().is_none() && (self.servers.is_empty() || *w != Workload::Feed)
        };
        let is_wanted = |w: &Workload| self.workload.contains(w) || (has_all && is_plain(w));
        let by_name = [Workload::Sequences, Workload::Deletes];
        let selectable = Workload::each().into_iter().chain(by_name);
        selectable.filter(is_wanted).collect()
    }

    /// The faults that the selected workloads need in order to test anything.
    fn implied(&self) -> Vec<Nemesis> {
        self.workloads()
            .iter()
            .filter_map(|w| w.nemesis())
            .collect()
    }

    pub(super) fn nemeses(&self) -> Vec<Nemesis> {
        if self.lasting.is_some() {
            return Vec::new();
        }
        let mut all = [self.nemesis.clone(), self.implied()].concat();
        if all.contains(&Nemesis::All) {
            let is_possible = |n: &Nemesis| self.servers.is_empty() || !n.needs_machines();
            all.extend(Nemesis::ordinary().into_iter().filter(is_possible));
        }
        all.extend(self.heal.as_ref().map(|_| Nemesis::Command));
        all.retain(|nemesis| *nemesis > Nemesis::None);
        all.sort();
        all.dedup();
        all
    }

    fn replay(&self) -> String {
        let (workload, nemesis) = (names(&self.workload), names(&self.nemesis));
        let mut line = format!(
            "scripts/chaos --workload {workload} --nemesis {nemesis} --time {}s --seed {}",
            self.time, self.seed
        );
        if let Some(fault) = self.lasting {
            line = format!(
                "scripts/chaos --lasting {} --on {}",
                name(&fault),
                name(&self.on)
            );
        }
        let quoted = |text: &Option<String>| text.as_deref().unwrap_or("").replace('\'', r"'\''");
        for (is_given, words) in [
            (self.nodes != 3, format!(" --nodes {}", self.nodes)),
            (self.speed != 1, format!(" --speed {}", self.speed)),
            (
                !self.servers.is_empty(),
                format!(" --servers {}", self.servers.join(",")),
            ),
            (
                self.heal.is_some(),
                format!(
                    " --break '{}' --heal '{}'",
                    quoted(&self.r#break),
                    quoted(&self.heal)
                ),
            ),
            (self.timing, " --timing".to_owned()),
            (self.proxy, " --proxy".to_owned()),
            (
                self.round_trip.is_some(),
                format!(" --round-trip {}", self.round_trip.unwrap_or(0)),
            ),
            (self.reorder, " --reorder".to_owned()),
            (self.plain, " --plain".to_owned()),
        ] {
            line.extend(is_given.then_some(words));
        }
        line
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Faults,
    /// Faults have stopped. Clients continue until each workload has done enough to be a meaningful test.
    Healing,
    /// Only the workers continue, and they no longer misbehave.
    Draining,
    Over,
}

pub(super) struct ChaosRun {
    pub(super) options: Options,
    pub(super) history: History,
    pub(super) servers: ClusterApi,
    /// The nodes that this run started, or `None` if `--servers` names an existing cluster.
    pub(super) nodes: Option<Nodes>,
    /// The index of the node that was last seen as leader.
    pub(super) leader: Cell<usize>,
    /// The latest term that had a leader, and when that was first seen.
    pub(super) elected: Cell<(i64, i64)>,
    /// Number of leases that workers have mishandled during the current `workers` fault, or `None` outside that fault.
    pub(super) mishandled: Cell<Option<u32>>,
    /// The wall-clock time at which the run's history begins, in Unix milliseconds.
    pub(super) epoch_ms: i64,
    phase: watch::Sender<Phase>,
    processes: Cell<i64>,
}

impl ChaosRun {
    pub(super) fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    pub(super) fn is_over(&self) -> bool {
        self.phase() == Phase::Over
    }

    fn enter(&self, phase: Phase) {
        self.phase.send_replace(phase.max(self.phase()));
    }

    pub(super) async fn end_of(&self, phase: Phase) {
        let _never_closed = self
            .phase
            .subscribe()
            .wait_for(|now| *now > phase)
            .await
            .is_ok();
    }

    pub(super) async fn sleep_during(&self, phase: Phase, ms: i64) {
        tokio::select! { () = sleep_ms(ms) => {}, () = self.end_of(phase) => {} }
    }

    pub(super) fn next_process(&self) -> i64 {
        self.processes.replace(self.processes.get() + 1)
    }

    pub(super) fn wall_ms(&self) -> i64 {
        self.epoch_ms + self.history.now() / MS
    }

    #[allow(clippy::print_stderr, reason = "progress for whoever watches")]
    pub(super) fn say(&self, what: &str) {
        eprintln!("{:>4} s  {what}", self.history.now() / MS / 1000);
    }

    pub(super) fn record_error(&self, result: ChaosResult) {
        if let Err(error) = result {
            self.history
                .note("", "trouble", json!({"problem": error.to_string()}));
            self.enter(Phase::Healing);
        }
    }

    /// Starts the nodes that are down, and waits until each has served a linearizable read.
    pub(super) async fn settle(&self) -> ChaosResult {
        let serves = async |place| {
            if let Some(nodes) = &self.nodes {
                (0..nodes.all.len()).try_for_each(|place| nodes.start(place))?;
            }
            self.servers
                .at(place, &Request::get("/v1/queues?page_size=1"))
                .await
        };
        for place in 0..self.servers.urls.len() {
            wait_for("a node that serves", async || serves(place).await).await?;
        }
        Ok(())
    }

    /// Records a node's view of the cluster status once a second.
    async fn observe(&self, place: usize) {
        let request = Request::get("/v1/cluster?consistency=stale");
        while !self.is_over() {
            if let Some(nodes) = &self.nodes {
                nodes.reap(&self.history);
            }
            if let Ok(mut view) = self.servers.at(place, &request).await {
                if view["in_office"] == true {
                    self.leader.set(place);
                    if view.int("term") > self.elected.get().0 {
                        self.elected.set((view.int("term"), self.history.now()));
                    }
                }
                view["place"] = (place + 1).into();
                self.history.note("", "view", view);
            }
            let before = self.history.now();
            self.sleep_during(Phase::Draining, 1000).await;
            let late_ms = (self.history.now() - before) / MS - 1000;
            if place == 0 && late_ms > 100 {
                self.history
                    .note("", "starved", json!({"late_ms": late_ms}));
            }
        }
    }

    async fn faults(&self) -> ChaosResult {
        let interrupted = interruption()?;
        let timer = async {
            tokio::select! {
                () = self.sleep_during(Phase::Faults, self.options.time * 1000) => {}
                () = interrupted => self.say("interrupted: healing first"),
            }
            self.enter(Phase::Healing);
        };
        let priority = async |is_network| {
            self.record_error(nemesis::fault_loop(self, is_network, self.options.implied()).await)
        };
        let since = self.history.now();
        self.servers.timeout.set(Duration::from_secs(4));
        tokio::join!(timer, priority(false), priority(true));
        self.servers.timeout.set(ClusterApi::NORMAL_TIMEOUT);
        self.history.note("", "healed", json!({"since": since}));
        Ok(())
    }

    async fn recover(&self, stages: &[WorkloadRunner<'_>]) -> ChaosResult {
        self.say("healed; draining");
        self.settle().await?;
        self.history.note("", "serving", json!({}));
        let is_shown = || {
            stages
                .iter()
                .all(|s| s.workload.missing(self.history.so_far().iter()).is_empty())
        };
        let _judged_as_vacuous = wait_for("", async || require(is_shown(), "")).await;
        self.enter(Phase::Draining);
        try_join_all(stages.iter().map(WorkloadRunner::finish)).await?;
        Ok(())
    }

    /// Waits for the cluster to recover, records its final state, and ends the run.
    pub(super) async fn finish(&self, stages: &[WorkloadRunner<'_>]) {
        let problem = self.recover(stages).await.err().map(|e| e.to_string());
        self.history
            .note("", "recovery", json!({"problem": problem}));
        self.enter(Phase::Over);
    }

    async fn run_workloads(&self, stages: &[WorkloadRunner<'_>]) -> ChaosResult {
        self.settle().await?;
        try_join_all(stages.iter().map(WorkloadRunner::prepare)).await?;
        if let Some(fault) = self.options.lasting {
            let case = Case {
                fault,
                on: self.options.on,
                is_timed: self.options.timing,
            };
            return Box::pin(deployed::perform(self, case, stages)).await;
        }
        let direct = async {
            let edits = async {
                if self.options.reorder {
                    self.record_error(Box::pin(reorder::perform(self)).await);
                }
            };
            self.record_error(tokio::join!(self.faults(), edits).0);
            self.finish(stages).await;
        };
        tokio::join!(
            direct,
            join_all(stages.iter().map(WorkloadRunner::run_clients))
        );
        Ok(())
    }

    async fn perform(&self) {
        let workloads = self.options.workloads().into_iter();
        let stages: Vec<_> = workloads
            .map(|workload| WorkloadRunner::new(self, workload))
            .collect();
        let conduct = async {
            self.record_error(self.run_workloads(&stages).await);
            self.enter(Phase::Over);
        };
        tokio::join!(
            conduct,
            join_all((0..self.servers.urls.len()).map(|place| self.observe(place)))
        );
        match &self.nodes {
            Some(nodes) => self.record_error(nodes.verify(&self.history).await),
            None => self.record_error(
                try_join_all(stages.iter().map(WorkloadRunner::remove))
                    .await
                    .map(drop),
            ),
        }
    }
}

/// Catches SIGINT and SIGTERM from now on. The future ends at the first of them.
fn interruption() -> ChaosResult<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    Ok(async move {
        tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} }
    })
}

/// A name for a new directory of results.
pub(super) fn fresh_dir() -> PathBuf {
    let now = jiff::Timestamp::now().strftime("%Y%m%d-%H%M%S");
    PathBuf::from(format!("target/chaos/{now}-{}", std::process::id()))
}

async fn cluster(options: &Options, dir: &Path) -> ChaosResult<(ClusterApi, Option<Nodes>)> {
    let nemeses = options.nemeses();
    if options.servers.is_empty() {
        let found = execute(Command::new(binary()).arg("--version")).await;
        found.map_err(|e| format!("{e} (build it, or set PUNCTUAL_BIN)"))?;
        let nodes = Nodes::prepare(options, dir).await?;
        for node in &nodes.all {
            node.version
                .set(nemeses.contains(&Nemesis::Upgrade).then_some("before"));
        }
        let urls = nodes.all.iter().map(|node| node.url.clone()).collect();
        let mut servers = ClusterApi::new(urls, Some(TOKEN.to_owned()))?;
        if options.lasting.is_some() {
            servers = servers.trusting(&fs::read(nodes.scratch().join("ca.pem"))?)?;
        }
        return Ok((servers, Some(nodes)));
    }
    if let Some(nemesis) = nemeses.iter().find(|nemesis| nemesis.needs_machines()) {
        let fix = "with --servers use transfer, workers, or --break and --heal";
        return Err(format!(
            "the nemesis {} needs the nodes' machines: {fix}",
            name(nemesis)
        )
        .into());
    }
    let token = std::env::var_os("PUNCTUAL_TOKEN").and_then(|token| token.into_string().ok());
    let urls = options
        .servers
        .iter()
        .map(|url| url.trim_end_matches('/').to_owned());
    let servers = ClusterApi::new(urls.collect(), token)?;
    for place in 0..servers.urls.len() {
        servers.at(place, &Request::get("/v1/cluster")).await?;
    }
    Ok((servers, None))
}

/// Performs one chaos run. Returns the verdict and the text report.
///
/// # Errors
/// Fails if the run cannot start, or its files cannot be written.
pub async fn run(options: Options) -> ChaosResult<(Verdict, String)> {
    require(
        !options.workload.contains(&Workload::Applications),
        "use --lasting to run the applications",
    )?;
    require(
        !options.reorder || options.workloads().contains(&Workload::Register),
        "--reorder needs the workload register",
    )?;
    if options.lasting.is_none() {
        return run_to_end(options).await;
    }
    if let Some(why) = site::missing_support() {
        return Err(why.into());
    }
    require(options.isolated, "--lasting could not enter its namespaces")?;
    require(options.nodes >= 3, "--lasting needs at least three nodes")?;
    site::programs()?;
    // Nothing needs healing: dropping the run kills its processes and removes its data.
    tokio::select! {
        () = interruption()? => Err("interrupted".into()),
        judged = run_to_end(options) => judged,
    }
}

async fn run_to_end(options: Options) -> ChaosResult<(Verdict, String)> {
    let dir = options.out.clone().unwrap_or_else(fresh_dir);
    fs::create_dir_all(&dir)?;
    require(
        fs::read_dir(&dir)?.next().is_none(),
        "--out: the directory is not empty",
    )?;
    let (servers, nodes) = cluster(&options, &dir).await?;
    let has_wrong_clocks = options
        .nemeses()
        .iter()
        .any(|n| matches!(n, Nemesis::ClockJump | Nemesis::ClockDrift));
    // The cluster's time may differ from the harness's by `max_clock_skew`, plus `max_clock_leap` if clocks may be
    // wrong.
    let skew_ms = 500
        + if nodes.is_none() {
            60_000
        } else {
            CLOCK_LEAP_MS * i64::from(has_wrong_clocks)
        };
    let network = match (&nodes, options.isolated) {
        (None, _) => "their own network",
        (_, true) => "network namespaces",
        (_, false) => "a proxy",
    };
    let history = History::create(&dir)?;
    let epoch_ms = jiff::Timestamp::now().as_millisecond() - history.now() / MS;
    let setting = json!({
        "command": options.replay(), "workloads": names(&options.workloads()), "nodes": servers.urls.len(),
        "network": network, "epoch_ms": epoch_ms, "skew_ms": skew_ms, "timing": options.timing,
    });
    let mut run = ChaosRun {
        options,
        history,
        servers,
        nodes,
        epoch_ms,
        leader: Cell::new(0),
        elected: Cell::default(),
        mishandled: Cell::new(None),
        phase: watch::channel(Phase::Faults).0,
        processes: Cell::new(0),
    };
    run.say(&format!(
        "{} nodes with {network}; workloads: {}",
        setting["nodes"],
        setting.text("workloads")
    ));
    run.history.note("", "setting", setting);
    Box::pin(run.perform()).await;
    if let Some(nodes) = run.nodes.take() {
        run.record_error(
            nodes
                .remove()
                .await
                .map_err(|e| format!("clean-up: {e}").into()),
        );
    }
    require(
        !run.history.write_failed.get(),
        "the history could not be written",
    )?;
    run.history.note("", "end", json!({}));
    check_run(&dir)
}

/// Checks the history in `dir`, and writes the report, the summary and an export for Jepsen's checkers there.
///
/// # Errors
/// When files cannot be read or written.
pub fn check_run(dir: &Path) -> ChaosResult<(Verdict, String)> {
    let calls = history::load(dir)?;
    let facts = check::HistoryView::of(&calls, None);
    let rows = check::all(&calls);
    let summary = soak::summary(&facts, &rows);
    edn_export::export(&calls, dir)?;
    fs::write(dir.join("summary.json"), format!("{summary}\n"))?;
    let page = std::path::absolute(dir.join("report.html"))?;
    fs::write(&page, report::page(&calls, &rows, &summary))?;
    let text = format!(
        "{}report: {}",
        report::text(&rows, &summary),
        page.display()
    );
    Ok((check::verdict(&rows), text))
}
