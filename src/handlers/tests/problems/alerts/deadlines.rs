//! Tests who is warned of an upcoming expiry, such as a token's, and when that warning ends.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::{CLOSED, NONE, Site, ask, created, rarely};
use crate::testing::each;
use punctual_api::access::first_token::{BootstrapToken, maintain_access};
use punctual_base::limits::DEADLINE_SERIES;
use punctual_base::time::Millis;

const DAY: u64 = 24 * 60;
const EVERYTHING: [&str; 3] = ["problems", "cluster_problems", "recommended"];

impl Site {
    /// Creates a token for `tenant`, and uses it once.
    async fn used_token(&self, name: &str, tenant: &str, life: &str) -> String {
        let body =
            json!({"token": name, "roles": ["viewer"], "tenants": [tenant], "expires_in": life});
        let secret = created(&self.node, &self.root, &body.to_string()).await;
        assert!(self.accepts(&secret).await);
        let first = BootstrapToken {
            given: None,
            announce: Box::new(|_| {}),
        };
        let task = maintain_access(Arc::clone(&self.node.api), first);
        let _endless = tokio::time::timeout(Duration::from_secs(3), task).await;
        secret
    }

    async fn accepts(&self, secret: &str) -> bool {
        let own = ask(&self.node, secret, "GET", "/v1/tokens:self", "").await;
        own.status == 200
    }

    /// The names of the deadlines and problems that a token sees.
    async fn notices(&self, secret: &str) -> Vec<String> {
        let list = ask(&self.node, secret, "GET", "/v1/problems", "").await;
        let list = list.must(200).body;
        let overview = ask(&self.node, secret, "GET", "/v1/overview", "").await;
        assert_eq!(overview.body["deadlines"], list["deadlines"]);
        let all = [&list["deadlines"], &list["items"]];
        let all = all.into_iter().filter_map(Value::as_array);
        all.flat_map(|it| each(it, "name"))
            .map(str::to_owned)
            .collect()
    }

    fn series(&self) -> Vec<String> {
        let text = crate::metrics::metrics_text(&self.node.api, true).unwrap();
        let own = text
            .lines()
            .filter(|it| it.starts_with("punctual_deadline_left_seconds"));
        own.map(str::to_owned).collect()
    }

    /// Saves the calendar `bank`, whose dates end this many days from now.
    async fn put_calendar(&self, days: u64) -> Value {
        let last = self.node.api.leader.now().plus(Millis::days(days));
        let dates = [last.minus(Millis::days(300)), last].map(|it| it.to_string()[..10].to_owned());
        self.send("PUT calendars/bank", json!({"exclude_dates": dates}))
            .await
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_in_use_is_announced_until_it_is_renewed() {
    let site = Site::with(rarely()).await;
    let old = site.used_token("shop", "a-1", "20d").await;
    let other = site.used_token("other", "b-1", "400d").await;
    assert_eq!(site.notices(&site.root).await, NONE);
    site.pass(7 * DAY).await;
    assert_eq!(site.notices(&site.root).await, ["shop"]);
    assert_eq!(site.notices(&old).await, ["shop"]);
    assert_eq!(site.notices(&other).await, NONE);
    assert!(
        site.series()[0].contains(r#"kind="token",tenant="",name="shop"} 11"#),
        "{:?}",
        site.series()
    );

    site.pass(14 * DAY).await;
    // Writing a token deletes expired ones.
    site.used_token("third", "b-1", "400d").await;
    let list = site.send("GET /v1/problems", Value::Null).await;
    assert_eq!(list["deadlines"][0]["passed"], true, "{list}");
    let path = "/v1/tokens/shop:rotate";
    ask(&site.node, &site.root, "POST", path, "{}")
        .await
        .must(404);
    let renewed = site
        .send(&format!("POST {path}"), json!({"expires_in": "90d"}))
        .await;
    assert!(site.accepts(renewed["secret"].as_str().unwrap()).await);
    assert!(!site.accepts(&old).await);
    assert_eq!(renewed["token"]["created_by"], "root");
    assert_eq!(site.notices(&site.root).await, NONE);
    assert_eq!(site.series(), NONE);
}

#[tokio::test(start_paused = true)]
async fn a_new_expiry_prolongs_neither_the_old_secret_nor_derived_tokens() {
    for (life, new_life) in [("1h", "90d"), ("90d", "1h")] {
        let site = Site::with(rarely()).await;
        let old = site.used_token("shop", "a-1", life).await;
        let derived = ask(
            &site.node,
            &old,
            "POST",
            "/v1/tokens:mint",
            r#"{"token": "ci"}"#,
        )
        .await;
        let parent_end =
            site.send("GET /v1/tokens", Value::Null).await["items"][2]["expires_at"].clone();
        derived.must(201);
        let derived = site
            .send("POST /v1/tokens/ci:rotate", json!({"expires_in": "100d"}))
            .await;
        assert_eq!(derived["token"]["expires_at"], parent_end);
        let body = json!({"expires_in": new_life, "keep_old": "7d"});
        let new = site.send("POST /v1/tokens/shop:rotate", body).await;
        assert!(site.accepts(&old).await);
        site.pass(61).await;
        assert!(!site.accepts(&old).await);
        assert!(!site.accepts(derived["secret"].as_str().unwrap()).await);
        let is_valid = site.accepts(new["secret"].as_str().unwrap()).await;
        assert_eq!(is_valid, new_life == "90d");
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_is_sent_only_to_those_who_follow_the_cluster_with_the_recommended_rules() {
    for (own, others, is_sent) in [
        (&EVERYTHING[..], &["problems"][..], true),
        (&["problems", "recommended"], &EVERYTHING, false),
        (&["problems", "cluster_problems"], &EVERYTHING, false),
    ] {
        let site = Site::followed(rarely()).await;
        site.follow(own).await;
        // The other tenant has the subscription, but no message reaches its channel.
        let channel = json!({"type": "webhook", "url": "https://example.com/"});
        site.send("PUT /v1/tenants/b-1/channels/off", channel).await;
        site.send(
            "POST /v1/tenants/b-1/channels/off:mute",
            json!({"duration": "7d"}),
        )
        .await;
        site.send(
            "PUT /v1/tenants/b-1/notify",
            json!({"channels": ["off"], "on": others}),
        )
        .await;
        site.used_token("shop", "a-1", "1h").await;
        let (opened, closed): (&[&str], &[&str]) = match is_sent {
            // The second message says that the token has expired.
            true => (&["token: token shop"; 2], &[CLOSED]),
            false => (&[], &[]),
        };
        assert_eq!(site.idle(3, 30).await, opened, "{own:?}");
        assert_eq!(site.causes().await, ["token"]);
        site.send("DELETE /v1/tokens/shop", Value::Null).await;
        assert_eq!(site.idle(1, 10).await, closed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_calendar_that_runs_out_warns_its_schedules_and_its_tenant() {
    for is_recommended in [false, true] {
        let site = Site::followed(rarely()).await;
        if is_recommended {
            site.follow(&["problems", "recommended"]).await;
        }
        let stranger = site.used_token("other", "b-1", "400d").await;
        let saved = site.put_calendar(5).await;
        assert_eq!(saved["status"]["warnings"][0]["code"], "holidays_end");
        site.send("PUT calendars/bank", saved).await;
        assert_eq!(site.notices(&site.root).await, NONE, "no schedule uses it");
        let rule = json!({"cron": "0 9 1 1 *", "time_zone": "UTC", "calendars": ["bank"]});
        site.put("s", json!({"rule": rule})).await;
        let is_warned = async || {
            let schedule = site.send("GET schedules/s", Value::Null).await;
            schedule["status"]["warnings"]
                .to_string()
                .contains("holidays_end")
        };
        assert!(is_warned().await);
        assert_eq!(site.notices(&site.root).await, ["bank"]);
        assert_eq!(site.notices(&stranger).await, NONE);
        assert_eq!(site.problems().await.len(), usize::from(is_recommended));
        assert_eq!(
            site.messages().await == ["holidays: calendar bank"],
            is_recommended
        );
        assert_eq!(site.put_calendar(370).await["status"].get("warnings"), None);
        assert!(!is_warned().await);
        assert_eq!(site.idle(1, 10).await == [CLOSED], is_recommended);
    }
}

#[tokio::test(start_paused = true)]
async fn old_zone_data_is_a_problem_only_under_the_recommended_rules() {
    let site = Site::followed(rarely()).await;
    site.follow(&["problems", "cluster_problems"]).await;
    let bundled = punctual_calendar::ZoneData::bundled();
    site.pass(20 * 365 * DAY).await;
    assert_eq!(site.notices(&site.root).await, [bundled.release()]);
    assert_eq!(site.messages().await, NONE);
    site.follow(&EVERYTHING).await;
    assert_eq!(
        site.messages().await,
        [format!("tzdata: tzdata {}", bundled.release())]
    );
    site.acknowledge().await;
    assert_eq!(site.notices(&site.root).await, NONE);
}

#[tokio::test(start_paused = true)]
async fn deadlines_beyond_the_limits_are_still_counted() {
    let (site, limit) = (Site::with(rarely()).await, DEADLINE_SERIES.longest());
    for number in 0..=limit {
        site.used_token(&format!("t{number}"), "a-1", "9d").await;
    }
    let list = site.send("GET /v1/problems", Value::Null).await;
    assert_eq!(list["more_deadlines"], 1);
    let series = site.series();
    assert_eq!(series.len(), limit + 1);
    assert!(series.concat().contains(r#"name="_other""#));
}

#[tokio::test(start_paused = true)]
async fn saving_a_rare_schedule_hints_at_long_history() {
    let site = Site::with(rarely()).await;
    let has_hint = |response: Value| response.to_string().contains("short_history");
    let monthly = json!({"cron": "0 9 1 * *"});
    for (body, is_hinted) in [
        (json!({"rule": monthly}), true),
        (json!({"rule": {"cron": "0 9 1 1 *"}}), true),
        (json!({"rule": {"every": "30d"}}), true),
        (json!({"rule": {"cron": "0 9 1,15 * *"}}), false),
        (json!({"rule": {"cron": "0 9 * 6 *"}}), false),
        (rarely(), false),
        (json!({"rule": monthly, "long_history": true}), false),
        (json!({"rule": monthly, "long_history": false}), false),
        (
            json!({"rule": monthly, "command": {"shell": "true", "host": "db1"}}),
            false,
        ),
    ] {
        assert_eq!(
            has_hint(site.send("PUT schedules/r", body.clone()).await),
            is_hinted,
            "{body}"
        );
        assert!(!has_hint(site.send("GET schedules/r", Value::Null).await));
        let manifests = [json!({"kind": "Schedule", "name": "a-1/m", "spec": body})];
        let plan = json!({"collection": "ops", "manifests": manifests});
        assert_eq!(
            has_hint(site.send("POST /v1/plans?dry_run", plan).await),
            is_hinted,
            "{body}"
        );
        let mut item = body;
        item["schedule_id"] = "b".into();
        let batch = site
            .send("POST schedules:batch", json!({"items": [item]}))
            .await;
        assert_eq!(has_hint(batch), is_hinted, "{item}");
    }
    site.send(
        "PUT /v1/queues/kept",
        json!({"retention": {"succeeded": "400d"}}),
    )
    .await;
    let kept = site
        .send("PUT schedules/k", json!({"rule": monthly, "queue": "kept"}))
        .await;
    assert!(!has_hint(kept));
    let task = json!({"rule": monthly, "labels": {"punctual.app": "shop"}});
    assert!(!has_hint(site.send("PUT schedules/task", task).await));
}
