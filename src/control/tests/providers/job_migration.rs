//! Tests moving a job between Punctual and external schedulers. The job is due every minute, and each minute must run
//! in exactly one scheduler.

use super::*;
use punctual_base::time::Timestamp;

fn native() -> Value {
    json!({"kind": "Schedule", "name": "default/a", "spec": {"rule": {"cron": "* * * * *"}}})
}

/// A fake external scheduler that runs its job every minute, with or without a run history.
struct MigrationFixture {
    site: FakeProvider,
    has_history: bool,
    from: i64,
    ran: Vec<i64>,
}

impl MigrationFixture {
    /// Creates a job from the manifest `from`. Ten seconds after a run, applies the manifest `to`, which moves it to
    /// another scheduler.
    async fn moving(from: Value, to: Value, has_history: bool) -> Self {
        let mut this = Self {
            site: FakeProvider::with(json!([from])).await,
            has_history,
            from: 0,
            ran: Vec::new(),
        };
        this.site.work(0).await;
        this.from = this.minute() + 1;
        this.pass().await;
        this.site.admin.apply(json!([to]), &[]).await;
        this
    }

    fn minute(&self) -> i64 {
        self.site.admin.0.api.leader.now().millis() / 60_000
    }

    /// Advances the clock to ten seconds past the next minute, and runs the due jobs.
    async fn pass(&mut self) {
        let (minute, node) = (self.minute() + 1, &self.site.admin.0);
        node.wait(Timestamp::from_millis(minute * 60_000 + 10_000).since(node.api.leader.now()));
        node.settled().await;
        self.site.run_native("complete").await;
        self.ran.extend(
            self.site
                .jobs
                .get("a")
                .filter(|job| job["enabled"] == true)
                .map(|_| minute),
        );
        self.show_history();
    }

    fn show_history(&mut self) {
        if let Some((job, last)) = self
            .site
            .jobs
            .get_mut("a")
            .zip(self.ran.last())
            .filter(|_| self.has_history)
        {
            job["last_run_at"] = json!(Timestamp::from_millis(last * 60_000 + 3).to_rfc3339());
        }
    }

    /// Attempts one write to the external scheduler. The write and its response each take a minute, so the worker's
    /// lease expires.
    async fn slow_step(&mut self) {
        let Some(lease) = self.site.claim("sys.step").await else {
            return self.pass().await;
        };
        let call = self.site.report(&lease, Value::Null).await;
        self.pass().await;
        if !call.is_null() {
            self.site.write(&call);
            self.pass().await;
        }
    }

    async fn ends_as(&mut self, manifest: &Value, case: &str) {
        for _ in 0..14 {
            self.slow_step().await;
        }
        let (health, admin) = (self.site.health().await, &self.site.admin);
        assert_eq!(
            health["operation"]["status"], "succeeded",
            "{case}: {health:#}"
        );
        assert_eq!(
            admin.plan(json!([manifest]), &[]).await["status"],
            "empty",
            "{case}"
        );
        let is_here = admin.get("/v1/tenants/default/schedules/a").await["code"].is_null();
        assert_eq!(
            [is_here, self.site.jobs.is_empty()],
            [*manifest == native(); 2],
            "{case}"
        );
        let here = admin
            .get("/v1/tenants/default/executions?page_size=100")
            .await;
        let times = each(here["items"].as_array().unwrap(), "nominal_at");
        let mut all: Vec<_> = times
            .iter()
            .map(|at| Timestamp::parse_rfc3339(at).unwrap().millis() / 60_000)
            .chain(self.ran.clone())
            .collect();
        all.sort_unstable();
        assert_eq!(all, Vec::from_iter(self.from..=self.minute()), "{case}");
    }
}

fn directions() -> [(Value, Value); 2] {
    [(job("a", "x"), native()), (native(), job("a", "x"))]
}

#[tokio::test]
async fn every_minute_runs_once_however_slow_the_steps_are() {
    for has_history in [false, true] {
        for (from, to) in directions() {
            let mut running = MigrationFixture::moving(from.clone(), to.clone(), has_history).await;
            assert_eq!(
                running.site.admin.plan(json!([from]), &[]).await["code"],
                "resource_busy"
            );
            running.ends_as(&to, &to.to_string()).await;
            assert!(running.site.evidence().await.contains("move.cut"));
        }
    }
}

#[tokio::test]
async fn an_undo_in_any_step_brings_the_source_back_and_loses_no_minute() {
    for (from, to) in directions() {
        for attempts in 0..=7 {
            let mut running =
                MigrationFixture::moving(from.clone(), to.clone(), attempts % 2 == 0).await;
            for _ in 0..attempts {
                running.slow_step().await;
            }
            running.site.steer("undo").await;
            running
                .ends_as(&from, &format!("after {attempts} to {to}"))
                .await;
            assert_eq!(
                running.site.admin.plan(json!([to]), &[]).await["code"],
                "pinned"
            );
        }
    }
}

#[tokio::test]
async fn the_source_is_disabled_between_due_times_and_restored_if_the_target_rejects() {
    let mut running = MigrationFixture::moving(native(), job("a", "x"), false).await;
    running.site.work(45).await;
    assert_eq!(
        running.site.health().await["operation"]["blocked"],
        "due_time"
    );
    running.pass().await;
    running.site.step().await;
    running.pass().await;
    let (lease, call) = running.site.begin().await;
    assert_eq!(call["enabled"], true);
    running
        .site
        .report(&lease, json!({"outcome": "rejected"}))
        .await;
    running.ends_as(&native(), "rejected").await;
}

#[tokio::test]
async fn runs_missed_in_a_move_between_two_providers_are_counted() {
    let mut running = MigrationFixture::moving(job("a", "x"), job("b", "x"), false).await;
    let mut other = FakeProvider::of(running.site.admin.clone(), "other").await;
    other
        .admin
        .apply(
            json!([with(job("a", "x"), "provider", json!("other"))]),
            &[],
        )
        .await;
    other.work(0).await;
    running.site.work(0).await;
    other.work(120).await;
    other.work(121).await;
    running.site.work(0).await;
    assert!(other.jobs["a"]["enabled"] == true && !running.site.jobs.contains_key("a"));
    assert_eq!(other.health().await["operation"]["missed"], 2);
}

#[tokio::test]
async fn a_schedule_that_is_paused_during_its_move_starts_nowhere() {
    let MigrationFixture { mut site, .. } =
        MigrationFixture::moving(native(), job("a", "x"), false).await;
    let path = "/v1/tenants/default/schedules/a";
    site.admin
        .ask("POST", &format!("{path}:pause"), Value::Null)
        .await
        .must(200);
    site.work(0).await;
    assert!(site.jobs.is_empty());
    assert_eq!(site.admin.get(path).await["status"]["state"], "paused");
}
