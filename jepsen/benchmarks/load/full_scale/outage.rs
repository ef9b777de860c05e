//! Lets every run of the `per-user` benchmark fail, and measures what an operator then sees.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::routing::post;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::Mission;
use super::schedule_set::{BURST_KIND, Burst, HOUR_MS};
use crate::bench::drain::{StopCondition, drain_to};
use crate::bench::load::rfc3339;
use crate::bench::report::millis;
use crate::bench::workloads::BATCHED;
use crate::http::Api;

/// Lets the hot tenant's channel reach the benchmark's own listener.
pub const SETTINGS: &str =
    "http_calls.allow = [\"127.0.0.1\"]\nhttp_calls.private_networks = true\n";
const TENANT: &str = "/v1/tenants/t0";
/// The kind and the queue of an unrelated job, which fails after the group.
const BACKUP: &str = "backup";
const PAGES: [&str; 7] = [
    "/",
    "/problems",
    "/t/t0/schedules",
    "/t/t0/schedules?schedule_group=burst",
    "/t/t0/schedules?schedule_key=user:0",
    "/t/t0/executions",
    "/t/t0/dead-letters",
];
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// A wait that covers one of the leader's regular searches for problems, unless those are slow.
const ROUND: Duration = Duration::from_secs(12);
const ALERT_WITHIN: Duration = Duration::from_secs(90);

/// The longest response time of `status` and of each page, in milliseconds.
pub(super) type Slowest = BTreeMap<&'static str, u64>;
type Inbox = Arc<Mutex<Vec<String>>>;

/// Starts a web server that keeps the bodies posted to it, and returns its URL.
async fn listen(inbox: Inbox) -> std::io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/", listener.local_addr()?);
    let receive = move |body: String| async move { inbox.lock().await.push(body) };
    let routes = axum::Router::new().route("/", post(receive));
    crate::spawn(axum::serve(listener, routes).into_future());
    Ok(url)
}

impl Mission {
    /// Runs `punctual status` and opens each page once.
    async fn look(&self, api: &Api, slowest: &mut Slowest) -> Result<(), String> {
        let mut note = |name, began: Instant| {
            let longest = slowest.entry(name).or_default();
            *longest = millis(began.elapsed()).max(*longest);
        };
        let (mut status, began) = (crate::cluster::command(), Instant::now());
        status.args(["status", "--server", &self.nodes.cluster.url(0)]);
        let output = tokio::process::Command::from(status).output().await;
        let output = output.map_err(|error| format!("cannot run status: {error}"))?;
        if output.stdout.is_empty() {
            return Err(format!(
                "status: {}",
                String::from_utf8_lossy(&output.stderr)
            ));
        }
        note("status", began);
        for path in PAGES {
            let began = Instant::now();
            let page = api.get(path).await?;
            note(path, began);
            page.success().map_err(|error| format!("{path}: {error}"))?;
        }
        Ok(())
    }

    /// Repeatedly times `punctual status` and the console's pages while the nodes' clocks are
    /// within `during`.
    pub(super) async fn keep_looking(
        &self,
        during: std::ops::Range<u64>,
    ) -> Result<Slowest, String> {
        let (api, mut slowest) = (self.api()?, Slowest::new());
        while self.nodes.now_ms() < during.end {
            if self.nodes.now_ms() >= during.start {
                self.look(&api, &mut slowest).await?;
            }
            let left = during.end.saturating_sub(self.nodes.now_ms());
            sleep(LOOK_EVERY.min(Duration::from_millis(left))).await;
        }
        Ok(slowest)
    }

    /// Lets an unrelated schedule fail. Returns how long the channel took to name it, if it did.
    async fn fail_backup(&self, api: &Api, inbox: &Inbox) -> Result<Option<u64>, String> {
        let now = self.nodes.now_ms();
        let name = format!("nightly-backup-{now}");
        let job = json!({"kind": BACKUP, "queue": BACKUP, "rule": {"at": rfc3339(now)}});
        let path = format!("{TENANT}/schedules/{name}");
        api.put(&path, &job).await?.success()?;
        let goal = StopCondition::Due {
            count: 1,
            within: rfc3339(now)..rfc3339(now + HOUR_MS),
            failing: Some(BACKUP),
        };
        drain_to(api, BACKUP, goal, BATCHED, ALERT_WITHIN).await?;
        let began = Instant::now();
        while began.elapsed() < ALERT_WITHIN {
            if inbox.lock().await.iter().any(|it| it.contains(&name)) {
                return Ok(Some(millis(began.elapsed())));
            }
            sleep(Duration::from_millis(100)).await;
        }
        Ok(None)
    }

    /// Measures the next day's `burst`, in which every run fails with an error that names its schedule.
    pub(super) async fn outage(&mut self, burst: Burst) -> Result<Value, String> {
        self.resume()?;
        self.nodes.restart().await?;
        let (api, inbox) = (self.api()?, Inbox::default());
        let url = listen(Arc::clone(&inbox))
            .await
            .map_err(|e| e.to_string())?;
        let channel = json!({"type": "webhook", "url": url});
        let (path, notify) = (format!("{TENANT}/channels/ops"), format!("{TENANT}/notify"));
        api.put(&path, &channel).await?.success()?;
        let wanted = json!({"channels": ["ops"], "on": ["problems", "recommended"]});
        api.put(&notify, &wanted).await?.success()?;
        let mut metrics = self.burst(burst, Some(BURST_KIND)).await?;

        let (api, mut slowest, mut backup_ms) = (self.api()?, Slowest::new(), None);
        self.nodes.evict()?;
        let afterwards = async {
            self.look(&api, &mut slowest).await?;
            backup_ms = self.fail_backup(&api, &inbox).await?;
            Ok(())
        };
        let mut peak = self.serving(afterwards).await?;
        // An open alert is updated at most hourly, so these steps bring out any further messages.
        for _ in 0..2 {
            let later = self.nodes.now_ms() + HOUR_MS + 60_000;
            self.nodes.skip_to(later)?;
            let round = async {
                sleep(ROUND).await;
                Ok(())
            };
            peak = peak.max(self.serving(round).await?);
        }
        let api = self.api()?;
        let problems = api.get("/v1/problems?tenant=t0").await?.success()?;
        let listed = problems["items"].as_array().into_iter().flatten();
        let own = listed.filter(|it| it["schedule_group"] == BURST_KIND && it["cause"] == "failed");
        metrics["problem_counts"] = own.map(|it| it["count"].clone()).collect();
        let messages = inbox.lock().await.clone();
        let about_group = messages.iter().filter(|it| !it.contains("nightly-backup"));
        metrics["messages"] = json!(about_group.count());
        metrics["other_failure_sent_ms"] = json!(backup_ms);
        let during = metrics["during_ms"].as_object().into_iter().flatten();
        let all = during.filter_map(|it| it.1.as_u64());
        let slowest_ms = all.chain(slowest.values().copied()).max();
        metrics["slowest_view_ms"] = json!(slowest_ms);
        metrics["afterwards_cold_ms"] = json!(slowest);
        metrics["peak_mib"] = json!(metrics["peak_mib"].as_u64().max(Some(peak)));
        // Remove the notification settings, because a later run listens at another address.
        api.put(&notify, &json!({})).await?.success()?;
        Ok(metrics)
    }
}

/// The limits for a result of the `per-user` benchmark, besides those of [`super::check`].
pub(super) fn limits(metrics: &Value) -> Result<Vec<(&'static str, u64)>, String> {
    let Some(counts) = metrics.get("problem_counts") else {
        return Ok(vec![
            ("/burst_lateness_ms/p95", 250),
            ("/steady_lateness_ms/p95", 250),
        ]);
    };
    if *counts != json!([metrics["items"]]) || metrics["messages"] == 0 {
        return Err(format!(
            "the failed runs are not one reported problem: {metrics}"
        ));
    }
    Ok(vec![
        ("/messages", 3),
        ("/slowest_view_ms", 2_000),
        ("/other_failure_sent_ms", millis(ALERT_WITHIN)),
    ])
}
