//! Tests the pg_cron provider on a real PostgreSQL server, with lost COMMITs, a late transaction, drift and 300
//! schedules.

use serde_json::{Value, json};
use tokio::time::Instant;

use super::fixture::{ProviderFixture, SECOND, job, policy, provider, size, until, with, within};
use super::postgres::Postgres;

const YEARLY: &str = "0 0 1 1 *";
/// A query that counts the jobs that match [`named`], and all jobs.
const COUNTS: &str = "select count(*) filter (where active and command = format('select %L', jobname)), count(*) from cron.job";
const BY_HAND: &str = "
    update cron.job set command = 'select 0' where jobname in ('edited', 'prod');
    update cron.job set active = false where jobname = 'disabled';
    update cron.job set database = 'template1' where jobname = 'elsewhere';
    select cron.schedule('twin', '0 0 1 1 *', 'select 0');
    alter role punctual bypassrls;
    set role punctual;
    select cron.unschedule('deleted'), cron.schedule('0 0 1 1 *', 'select 1'), cron.schedule('by hand', '0 0 1 1 *', 'select 1')";

fn named(name: &str, cron: &str) -> Value {
    job(
        "pg",
        name,
        json!({"cron": cron, "sql": format!("select '{name}'")}),
    )
}

async fn start(more: Value) -> Option<(Postgres, ProviderFixture)> {
    let postgres = Postgres::start().await?;
    let fixture =
        ProviderFixture::start(&postgres.config(""), &[provider("pg", "pg_cron", more)]).await;
    Some((postgres, fixture))
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_commits_leave_no_duplicate_lose_nothing_and_need_nobody() {
    let Some((postgres, fixture)) = start(json!({"max_in_flight": 8})).await else {
        return;
    };
    let count = size(8, 100);
    postgres.sql(
        "create table writes (name text);
         create function note() returns trigger language plpgsql security definer as 'begin insert into public.writes values (new.jobname); return new; end';
         create trigger note after insert or update on cron.job for each row execute function note()",
    );
    postgres.lose_commits(count);
    fixture
        .apply(&Vec::from_iter(
            (0..count).map(|i| named(&format!("j{i}"), YEARLY)),
        ))
        .await;
    let took = fixture.settled().await;
    assert_eq!(
        (postgres.commits_to_lose(), postgres.sql(COUNTS)),
        (0, format!("{count}|{count}"))
    );
    assert_eq!(
        postgres.sql("select count(*) from writes"),
        count.to_string(),
        "each is written once"
    );
    assert_eq!(fixture.evidence("step.verified").await, count);
    let (found, repeated) = (
        fixture.evidence("answer lost, effect observed").await,
        fixture.evidence("step.unapplied").await,
    );
    eprintln!("{count} lost COMMITs in {took:.1?}: {found} found applied, {repeated} sent again");
    assert!(found > 0 && repeated >= count / 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/acceptance providers"]
async fn a_late_transaction_is_stopped_by_the_fence() {
    let Some((postgres, mut fixture)) = start(Value::Null).await else {
        return;
    };
    let _late = fixture
        .overtake(
            postgres.trap("begin;"),
            [named("late", "2 0 1 1 *"), named("late", "3 0 1 1 *")],
        )
        .await;
    let log = || std::fs::read_to_string(postgres.dir.path().join("log")).unwrap();
    until("the fence refuses it", true, async || {
        log().contains("ERROR:  a later change")
    })
    .await;
    assert_eq!(postgres.sql("select schedule from cron.job"), "3 0 1 1 *");
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_by_sql_are_found_by_scans_and_treated_by_their_risk() {
    let Some((postgres, fixture)) = start(json!({"scan_every": "2s"})).await else {
        return;
    };
    let mut all = ["prod", "edited", "disabled", "deleted", "twin", "elsewhere"]
        .map(|name| named(name, YEARLY));
    all[0]["class"] = "prod".into();
    fixture.apply(&all).await;
    fixture.settled().await;
    let began = Instant::now();
    postgres.sql(BY_HAND);
    for (name, kind) in [
        ("prod", "modified"),
        ("deleted", "missing"),
        ("twin", "duplicate"),
    ] {
        fixture.shows(name, "/drift/kind", kind).await;
        assert_eq!(fixture.health(name).await["drift"]["class"], "approval");
    }
    within("drift is classed", began.elapsed(), 2 * 2 * SECOND);
    for name in ["edited", "disabled", "elsewhere"] {
        fixture.shows(name, "/operation/purpose", "repair").await;
        fixture.shows(name, "/sync", "in_sync").await;
    }
    assert_eq!(
        postgres.sql(&format!("{COUNTS} where database = 'postgres'")),
        "4|8"
    );
    let age = async || {
        fixture.get("/v1/drift:summary").await["drift_age_ms"]
            .as_u64()
            .unwrap()
    };
    let first = age().await;
    until("drift grows older", true, async || age().await > first).await;
    let is_shown = async || fixture.metric("punctual_drift_age_seconds").await > 0.0;
    until("the metric of its age", true, is_shown).await;

    fixture.steer("deleted", "repair").await;
    postgres.sql("select cron.unschedule('twin')");
    until("unmanaged jobs", 2, async || {
        fixture.provider().await["unmanaged"].take()
    })
    .await;
    let unmanaged = fixture.items("/v1/providers/pg/unmanaged?").await;
    let adopted = |(i, found): (usize, &Value)| {
        with(
            job("pg", &format!("old{i}"), found["spec"].clone()),
            json!({"external_name": found["name"]}),
        )
    };
    let manifests = Vec::from_iter(
        unmanaged
            .iter()
            .enumerate()
            .map(adopted)
            .chain([all[0].clone()]),
    );
    fixture.apply_with(&manifests, json!({"adopt": true})).await;
    fixture.settled().await;
    assert_eq!(
        postgres.sql(&format!("{COUNTS} join punctual.jobs on name = jobname")),
        "6|8"
    );
    assert_eq!(postgres.sql(COUNTS), "6|8", "an adoption adds no job");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/acceptance providers"]
async fn three_hundred_are_approved_applied_within_the_quota_and_fire() {
    let Some((postgres, fixture)) = start(json!({"rate": {"count": 5, "per": "1s", "burst": 1}, "send_deadline": "10s", "scan_every": "10s"})).await else { return };
    fixture
        .apply(&[policy(
            json!({"rules": {"approvers": {"allow_author": true}}}),
        )])
        .await;
    let own = |i| json!({"kind": "Schedule", "name": format!("default/own{i}"), "spec": {"rule": {"cron": "* * * * *"}}});
    let all = Vec::from_iter(
        (0..200)
            .map(|i| named(&format!("j{i}"), "* * * * *"))
            .chain((0..100).map(own)),
    );
    let began = Instant::now();
    let plan = fixture.plan(&all, Value::Null).await;
    let planned = began.elapsed();
    assert_eq!(plan["status"], "awaiting_approval");
    fixture.decide("approve", &plan).await;
    fixture.decide("apply", &plan).await;
    let applied = fixture.settled().await;
    assert_eq!(postgres.sql(COUNTS), "200|200");
    assert_eq!(fixture.plan(&all, Value::Null).await["change_count"], 0);
    let most = postgres.sql("select max(n) from (select count(*) over (order by changed_at range '10 s' preceding) n from punctual.jobs) x");
    eprintln!(
        "300 planned in {planned:.2?}; in sync after {applied:.1?}; at most {most} writes in 10 s at 5 a second"
    );
    // The rate limit applies to the start of each write, and four writes may already be in progress when the ten-second
    // window opens.
    assert!(most.parse::<u32>().unwrap() <= 51 + 4);
    let twice = "select count(*) from (select from cron.job_run_details where status = 'succeeded' group by jobid having count(*) > 1) x";
    until("each has run twice", "200", async || postgres.sql(twice)).await;
    let fired = fixture
        .items("/v1/tenants/default/executions?state=ready")
        .await;
    assert!((0..100).all(|i| {
        fired
            .iter()
            .filter(|run| run["schedule_id"] == format!("own{i}"))
            .count()
            >= 2
    }));
    assert!(planned < SECOND);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "scripts/acceptance providers"]
async fn a_running_job_is_not_cancelled_when_it_is_disabled() {
    let Some((postgres, fixture)) = start(Value::Null).await else {
        return;
    };
    let slow = job(
        "pg",
        "slow",
        json!({"cron": "* * * * *", "sql": "select pg_sleep(15)"}),
    );
    fixture.apply(std::slice::from_ref(&slow)).await;
    let status =
        async || postgres.sql("select status from cron.job_run_details order by runid limit 1");
    until("it runs", "running", status).await;
    fixture
        .apply(&[with(slow, json!({"disabled": true}))])
        .await;
    fixture.settled().await;
    assert_eq!([status().await, postgres.sql(COUNTS)], ["succeeded", "0|0"]);
}
