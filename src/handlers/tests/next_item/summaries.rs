//! Tests that a response which shows only a part of a list says so.

use super::*;

fn has_note(explanation: &Value, text: &str) -> bool {
    explanation["notes"].to_string().contains(text)
}

#[tokio::test(start_paused = true)]
async fn a_thousand_and_one_tenants_are_counted_where_they_are_not_listed() {
    let site = Site::new().await;
    let explain = async || site.get("/v1/queues/q:explain").await;
    for n in 0..1_001 {
        let tenant = format!("/v1/tenants/t{n}");
        site.send("PUT", &tenant, json!({})).await;
        let job = json!({"kind": "k", "queue": "q", "payload": "broken"});
        site.send("POST", &format!("{tenant}/executions"), job)
            .await;
        if n == 19 || n == 20 {
            assert_eq!(has_note(&explain().await, "of 20 tenants"), n == 20);
        }
    }
    let stats = site.get("/v1/queues/q/stats").await;
    assert!(length(&stats["tenants"]) == 1_000 && stats["backlog"]["ready"] == 1_001);
    let own = site.get("/v1/queues/q/stats?tenant=t1000").await;
    assert_eq!(own["tenants"][0]["backlog"]["ready"], 1);

    site.fail(1_001).await;
    let mut series = site.series("punctual_problems").await;
    series.retain(|(labels, _)| labels.contains("\"failed\""));
    assert_eq!(series.iter().map(|(_, count)| count).sum::<u64>(), 1_001);
    assert!(series.len() <= 1_001 && series.iter().any(|it| it.0.contains("_other")));
}

#[tokio::test(start_paused = true)]
async fn an_explanation_says_what_it_leaves_out() {
    let site = Site::new().await;
    let job = |n| json!({"kind": format!("k{n}"), "queue": "q"});
    site.create("executions", 51, job).await;
    let queue = site.get("/v1/queues/q:explain").await;
    assert!(length(&queue["waiting"]) == 50 && has_note(&queue, "50 largest groups"));

    let job = |_| json!({"kind": "k", "queue": "long"});
    site.create("executions", 1_001, job).await;
    let group = site.get("/v1/queues/long:explain").await["waiting"][0].take();
    assert!(
        group["count"] == 1_000 && group["at_least"] == true,
        "{group}"
    );

    let schedule = json!({"rule": {"every": "1d"}, "queue": "runs"});
    site.send("PUT", "schedules/s", schedule).await;
    for open in 1..=101 {
        site.send("POST", "schedules/s:trigger", json!({})).await;
        if open == 10 || open == 11 {
            let schedule = site.get("schedules/s:explain").await;
            assert_eq!(length(&schedule["waiting"]), 10);
            assert_eq!(has_note(&schedule, "10 of its 11"), open == 11);
        }
    }
    let open = site.get("schedules/s").await["status"]["open"].take();
    assert!(open["total"] == 101 && open["ready"] == 100, "{open}");
}

#[tokio::test(start_paused = true)]
async fn schedules_that_a_summary_does_not_name_are_still_counted() {
    let site = Site::new().await;
    let hourly =
        |n| json!({"schedule_id": format!("s{n}"), "rule": {"cron": "30 * * * *"}, "queue": "q"});
    site.create("schedules", 500, hourly).await;
    let omitted = async || site.series("punctual_metrics_schedules_omitted").await;
    assert_eq!(omitted().await, [(String::new(), 0)]);
    site.create("schedules", 501, hourly).await;
    assert_eq!(omitted().await, [(String::new(), 1)]);
    let name = "punctual_schedule_last_success_timestamp_seconds";
    assert_eq!(site.series(name).await.len(), 500);

    let forecast = site.get("/v1/forecast?minutes=60").await;
    let minutes = forecast["minutes"].as_array().unwrap().iter();
    assert_eq!(minutes.filter_map(Value::as_u64).sum::<u64>(), 501);
    assert_eq!(length(&forecast["busiest"]), 100);

    site.pass(Millis::minutes(30)).await;
    assert!(site.claim("w").await.len() > 10);
    let activity = site.get("/v1/activity").await;
    assert!(length(&activity["running"]) == 10 && activity["has_more_running"] == true);
    assert!(length(&activity["schedules"]) <= 15 && activity["has_more_schedules"] == true);
}

#[tokio::test(start_paused = true)]
async fn a_chain_of_more_than_two_hundred_schedules_is_truncated_and_not_backfilled() {
    let site = Site::new().await;
    let root = json!({"rule": {"cron": "0 0 * * *"}});
    site.send("PUT", "schedules/s0", root).await;
    for n in 1..=200 {
        let child = json!({"after_schedules": [format!("s{}", (n - 1) / 20)]});
        site.send("PUT", &format!("schedules/s{n}"), child).await;
        if n >= 199 {
            let chain = site.get("schedules/s0/chain").await;
            assert_eq!(length(&chain["schedules"]), 200);
            assert_eq!(chain["truncated"] == true, n == 200);
            let range = json!({"from": "2026-01-01T00:00:00Z", "to": "2026-01-02T00:00:00Z", "chain": true});
            let path = format!("{SCHEDULES}/s0:backfill?dry_run=true");
            let backfill = site.0.ask("POST", &path, range).await.body.to_string();
            assert_eq!(backfill.contains("more than 200"), n == 200, "{backfill}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_preview_with_too_many_clock_changes_still_lists_every_time() {
    let site = Site::new().await;
    let body = json!({"rule": {"cron": "0 0 1 1 *", "time_zone": "Europe/Berlin"}, "count": 30});
    let preview = site.send("POST", "/v1/schedules:preview", body).await;
    assert_eq!(length(&preview["zone_changes"]), 20);
    assert_eq!(length(&preview["occurrences"]), 30);
}

#[tokio::test(start_paused = true)]
async fn queues_whose_oldest_job_is_not_looked_up_are_counted() {
    let site = Site::new().await;
    let omitted = async || site.series("punctual_metrics_ready_ages_omitted").await;
    let job = |n| json!({"kind": "k", "queue": format!("q{n}")});
    site.create("executions", 2_000, job).await;
    assert_eq!(omitted().await, [(String::new(), 0)]);
    site.send("POST", "executions", job(2_000)).await;
    assert_eq!(omitted().await, [(String::new(), 1)]);
}

#[tokio::test(start_paused = true)]
async fn an_error_lists_only_the_first_invalid_fields() {
    let site = Site::new().await;
    let long = map(30, "l", &json!("v".repeat(300)));
    let invalid = json!({"labels": long, "requires": long});
    for (mut body, listed) in [(map(21, "x", &json!(1)), 20), (invalid, 50)] {
        body["rule"] = json!({"every": "1h"});
        let response = site.0.ask("PUT", &format!("{SCHEDULES}/s"), body).await;
        assert_eq!(length(&response.must(422).body["errors"]), listed);
    }
}

#[tokio::test(start_paused = true)]
async fn the_oldest_ready_job_is_found_beyond_a_hundred_tenants_and_at_any_priority() {
    let site = Site::new().await;
    let submit = async |tenant: usize, priority: u8| {
        let job = json!({"kind": "k", "queue": "q", "priority": priority});
        let path = format!("/v1/tenants/t{tenant}/executions");
        site.send("POST", &path, job).await;
    };
    for n in 0..=100 {
        site.send("PUT", &format!("/v1/tenants/t{n}"), json!({}))
            .await;
    }
    submit(100, 4).await;
    site.pass(Millis::hours(1)).await;
    submit(100, 5).await;
    submit(100, 0).await;
    for n in 0..100 {
        submit(n, 9).await;
    }
    let stats = site.get("/v1/queues/q/stats").await;
    assert!(
        stats["oldest_wait_ms"].as_u64() >= Some(3_600_000),
        "{stats}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_hosts_activity_says_if_there_are_too_many_schedules_to_search() {
    let site = Site::new().await;
    site.claim("h").await;
    site.node().cluster.pass(20_000).await;
    let schedule = |n| json!({"schedule_id": format!("s{n}"), "rule": {"every": "1d"}, "queue": "q", "each": "host"});
    for count in [299, 301] {
        site.create("schedules", count, schedule).await;
        let hosts = site.get("hosts?activity=true").await;
        assert_eq!(hosts["items"][0]["activity"]["truncated"], count > 300);
    }
}
