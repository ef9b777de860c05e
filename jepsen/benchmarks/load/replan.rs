//! Benchmarks recomputing many schedules under a steady load, first after a new holiday and then after a time zone
//! update.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::bench::load::{rfc3339, wall_ms};
use crate::bench::report::{millis, not_doubled};
use crate::bench::workloads::{put_schedules, steady};
use crate::cluster::Cluster;
use crate::http::Api;
use crate::wait;

const CALENDAR: &str = "/v1/tenants/default/calendars/bank";
/// A base64-encoded time zone file (TZif) for UTC.
const UTC: &str = "VFppZjIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAQAAAAQAAAAAAABVVEMAVFppZjIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAQAAAAQAAAAAAABVVEMAClVUQzAK";
const DAY_MS: u64 = 86_400_000;
/// How long [`steady`] waits before its first execution.
const LEAD: Duration = Duration::from_secs(5);

/// Times the dry run and the replanning for a holiday and for a time zone update, and then times a forecast.
///
/// # Errors
/// Fails if a request fails, or a schedule is not listed or does not move. Also fails if replanning takes over a
/// minute, or more than doubles the lateness of other work.
pub async fn replan(cluster: &Cluster, count: usize) -> Result<(String, Value), String> {
    let api = cluster.api()?.with_timeout(wait::TIMEOUT);
    let now = wall_ms();
    let [holiday, day] = [3, 4].map(|days| {
        rfc3339(now + days * DAY_MS)
            .chars()
            .take(10)
            .collect::<String>()
    });
    api.put(CALENDAR, &json!({})).await?.success()?;
    let rule = json!({"cron": "0 12 * * *", "time_zone": "Asia/Tokyo", "calendars": ["bank"], "start_at": format!("{holiday}T00:00:00Z")});
    put_schedules(&api, "moved", count, move |_| rule.clone()).await?;
    // Run the steady load for as long as recomputing the schedules may take.
    let seconds = (count * 60 / 100_000).max(2);
    let mut metrics =
        json!({"lateness_quiet_ms": steady(cluster, 200, seconds).await?.1["lateness_ms"]});
    for (name, path, body, hour) in [
        (
            "holiday",
            CALENDAR,
            json!({"exclude_dates": [holiday]}),
            "03",
        ),
        (
            "tzdata",
            "/v1/tzdata",
            json!({"release": "bench", "zones": {"Asia/Tokyo": UTC}}),
            "12",
        ),
    ] {
        let began = Instant::now();
        let listed = listed(&api, path, &body).await?;
        let dry_run_ms = millis(began.elapsed());
        let (beside, replan_ms) =
            tokio::try_join!(steady(cluster, 200, seconds), change(&api, path, &body))?;
        // The holiday and the time zone update both move runs later, so checking the earliest run shows that all
        // schedules moved.
        let first = api.get("/v1/upcoming?count=1").await?.success()?;
        if listed != count
            || first["occurrences"][0]["next"]["nominal_at"] != format!("{day}T{hour}:00:00.000Z")
        {
            return Err(format!(
                "{name}: {listed} of {count} were listed, and next comes {first}"
            ));
        }
        not_doubled(&metrics["lateness_quiet_ms"], &beside.1["lateness_ms"])?;
        metrics[name] = json!({"dry_run_ms": dry_run_ms, "replan_ms": replan_ms, "lateness_beside_ms": beside.1["lateness_ms"]});
    }
    let began = Instant::now();
    api.get(&format!("/v1/forecast?start={day}T00:00:00Z"))
        .await?
        .success()?;
    metrics["forecast_ms"] = json!(millis(began.elapsed()));
    Ok((format!("{count} schedules replanned"), metrics))
}

/// Returns the status fields: nested under `status` for a calendar, and at the top level for time zone data.
fn status(answer: &Value) -> &Value {
    answer.get("status").unwrap_or(answer)
}

async fn listed(api: &Api, path: &str, body: &Value) -> Result<usize, String> {
    let (mut count, mut rest) = (0, Some(String::new()));
    while let Some(cursor) = rest {
        let answer = api
            .put(&format!("{path}?dry_run=true{cursor}"), body)
            .await?
            .success()?;
        let moves = &status(&answer)["moves"];
        count += moves["items"].as_array().map_or(0, Vec::len);
        rest = moves["next_cursor"]
            .as_str()
            .map(|next| format!("&cursor={next}"));
    }
    Ok(count)
}

async fn change(api: &Api, path: &str, body: &Value) -> Result<u64, String> {
    sleep(LEAD).await;
    let began = Instant::now();
    api.put(path, body).await?.success()?;
    wait::until("the end of replanning", Duration::from_secs(60), || async {
        sleep(Duration::from_millis(200)).await;
        (status(&api.get(path).await.ok()?.body)["replanning"] == false).then_some(())
    })
    .await?;
    Ok(millis(began.elapsed()))
}
