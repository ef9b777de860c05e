//! Tests that a channel hears of new failures however many problems are open, and the tools for many old problems.

use serde_json::{Value, json};

use super::{NONE, Site, ask, created, rarely};
use punctual_api::access::CallerPermissions;
use punctual_base::ids::TenantNo;
use punctual_problems::Described;
use punctual_state::problems::ProblemRow;

impl Site {
    /// Lets one job fail for each error.
    async fn fail_jobs(&self, queue: &str, kind: &str, errors: &[String]) {
        self.fail_copies(queue, json!({"kind": kind}), errors).await;
    }

    async fn fail_copies(&self, queue: &str, mut job: Value, errors: &[String]) {
        (job["queue"], job["retry"]) = (queue.into(), json!({"max_attempts": 1}));
        for some in errors.chunks(500) {
            let jobs = json!({"items": vec![&job; some.len()]});
            self.send("POST executions:batch", jobs).await;
            let mut errors = some.iter();
            while errors.len() > 0 {
                self.node.settled().await;
                let leases = self.claim_as(queue, "w", json!({})).await;
                let items = leases.iter().zip(errors.by_ref()).map(|(lease, error)| {
                    let mut item = crate::tests::two_nodes::reference(lease);
                    item["error"] = json!({"message": error});
                    item
                });
                let body = json!({"worker_id": "w", "leases": Vec::from_iter(items)});
                self.send("POST /v1/leases:fail", body).await;
            }
        }
    }

    /// Delivers the new messages, and returns their titles.
    async fn titles(&self) -> Vec<String> {
        let leases = self.deliveries().await;
        self.end("sender", &leases, "complete", json!({})).await;
        let title = |it: &Value| {
            it["payload"]["event"]["title"]
                .as_str()
                .unwrap_or("recovered")
                .to_owned()
        };
        leases.iter().map(title).collect()
    }

    fn heard_rows(&self) -> usize {
        let reader = self.node.api.replica.read();
        let tenant: TenantNo = reader.tenant_numbers["a-1"];
        reader
            .problem_names(tenant, ProblemRow::Heard, 9_999)
            .unwrap()
            .len()
    }

    async fn acknowledge_many(&self, filter: Value) -> [u64; 2] {
        let result = self.send("POST /v1/problems:acknowledge", filter).await;
        ["acknowledged", "more"].map(|field| result[field].as_u64().unwrap())
    }
}

/// Errors that are not grouped, because they differ in a word without digits.
fn mailboxes(count: usize) -> Vec<String> {
    let letter = |digit: u8| char::from(digit - b'0' + b'a');
    let word = |n: usize| String::from_iter(n.to_string().bytes().map(letter));
    (0..count)
        .map(|n| format!("mailbox {} is full", word(n)))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn old_problems_do_not_hide_a_new_failure_and_take_one_digest() {
    let site = Site::followed(rarely()).await;
    site.follow(&["problems", "recommended", "daily_digest"])
        .await;
    site.fail_jobs("mail", "send", &mailboxes(260)).await;
    // One claim cannot take them all.
    assert_eq!(site.idle(1, 0).await.len(), 256 + 2);
    site.pass(100 * 24 * 60).await;
    assert_eq!(site.titles().await, ["260 problems are still open"]);
    // Simulate a new leader, which starts without in-memory observations.
    *site.node.api.problems.observations.lock() = Default::default();
    assert_eq!(site.idle(2, 6).await, NONE);

    site.post("schedules/s:trigger").await;
    site.work("fail").await;
    assert_eq!(site.titles().await, ["s failed: Db: refused"]);
    site.fail_jobs("mail", "send", &["disk full".to_owned()])
        .await;
    assert_eq!(site.idle(1, 4).await, NONE);
    site.pass(1).await;
    assert_eq!(site.titles().await, ["send failed: disk full"]);
    assert_eq!((site.heard_rows(), site.causes().await.len()), (262, 100));

    site.send("PUT notify", json!({})).await;
    // With no channel subscribed, advancing the clock does not check for problems, so run the
    // watcher directly.
    let watch = crate::watch_problems(std::sync::Arc::clone(&site.node.api));
    let _two_rounds = tokio::time::timeout(std::time::Duration::from_secs(12), watch).await;
    assert_eq!(site.messages().await, NONE);
    assert_eq!(site.heard_rows(), 0);
}

#[tokio::test(start_paused = true)]
async fn another_kind_with_a_known_error_is_news_even_if_it_is_not_the_latest() {
    let site = Site::followed(rarely()).await;
    let error = ["timed out".to_owned()];
    site.fail_jobs("q", "mail", &error).await;
    assert_eq!(site.messages().await, ["failed: mail"]);
    for news in [&["backup failed: timed out"][..], &[]] {
        site.pass(10).await;
        site.fail_jobs("q", "backup", &error).await;
        site.fail_jobs("q", "mail", &error).await;
        assert_eq!(site.titles().await, news);
    }
}

#[tokio::test(start_paused = true)]
async fn another_program_or_status_is_news_once_even_if_it_is_not_the_latest() {
    let site = Site::followed(rarely()).await;
    let fail = async |program: &str, status: u8| {
        let job = json!({"kind": "command", "payload": {"argv": [program]}});
        site.fail_copies("q", job, &[format!("exit status {status}")])
            .await;
    };
    fail("send-mail", 1).await;
    assert_eq!(site.titles().await, ["send-mail failed: exit status 1"]);
    for (program, status, is_news) in [
        ("backup-db", 1, true),
        ("send-mail", 2, true),
        ("backup-db", 1, false),
    ] {
        site.pass(2 * 60).await;
        fail(program, status).await;
        fail("send-mail", 1).await;
        let news = is_news.then(|| format!("{program} failed: exit status {status}"));
        assert_eq!(site.titles().await, Vec::from_iter(news));
    }
    site.pass(2 * 60).await;
    fail("payroll", 1).await;
    assert_eq!(site.titles().await, ["payroll failed: exit status 1"]);
    // Retention removes the dead letters, and with them the programs' names.
    assert_eq!(site.idle(3, 50 * 24 * 60).await, NONE);
}

#[tokio::test(start_paused = true)]
async fn the_latest_failure_is_news_even_if_its_queue_is_not_searched() {
    let site = Site::followed(rarely()).await;
    for status in [500, 401] {
        for queue in 0..=10 {
            let error = [format!("HTTP {status}")];
            site.fail_jobs(&format!("q{queue}"), "api", &error).await;
        }
        let titles = site.titles().await;
        match status {
            500 => assert_eq!(titles.len(), 11),
            _ => assert_eq!(titles, ["api failed: HTTP 401 (and 10 more)"]),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_describes_only_the_problems_that_it_shows_and_counts_the_others() {
    let site = Site::with(rarely()).await;
    let errors = mailboxes(30);
    site.fail_jobs("mail", "send", &errors).await;
    site.fail_jobs("mail", "send", &errors[17..18]).await;
    for days in [0, 100] {
        site.pass(days * 24 * 60).await;
        let list = site.send("GET /v1/problems?limit=2", Value::Null).await;
        assert_eq!(
            (&list["items"][0]["count"], &list["more"]),
            (&json!(2), &json!(28))
        );
        assert_eq!(site.send("GET /v1/overview", Value::Null).await["more"], 10);
    }
    let rights = CallerPermissions::everything();
    let mut finder = crate::problems::finder(&site.node.api, &rights);
    finder.described = Described::First(2);
    assert_eq!(finder.all(&Default::default()).unwrap().len(), 2);
    assert_eq!(finder.only_counted(), 28);
}

#[tokio::test(start_paused = true)]
async fn problems_are_acknowledged_by_queue_cause_and_age() {
    let site = Site::with(rarely()).await;
    site.fail_jobs("mail", "send", &mailboxes(3)).await;
    site.pass(10 * 24 * 60).await;
    site.fail_jobs("mail", "send", &["new".to_owned()]).await;
    site.fail_jobs("other", "send", &mailboxes(2)).await;
    site.post("schedules/s:trigger").await;
    site.pass(10).await;
    let path = "/v1/problems:acknowledge";
    ask(&site.node, &site.root, "POST", path, "{}")
        .await
        .must(422);
    for scope in [r#""tenants": ["default"]"#, r#""queues": ["unused"]"#] {
        let token = format!(
            r#"{{"token": "t{}", "roles": ["operator"], {scope}}}"#,
            scope.len()
        );
        let token = created(&site.node, &site.root, &token).await;
        let result = ask(&site.node, &token, "POST", path, r#"{"all": true}"#).await;
        assert_eq!(result.must(200).body["acknowledged"], 0);
    }
    for (filter, count, left) in [
        (json!({"queue": "typo"}), 0, 7),
        (json!({"all": true, "tenant": "default"}), 0, 7),
        (json!({"queue": "mail", "cause": "no_worker"}), 0, 7),
        (json!({"older_than": "7d"}), 3, 4),
        (json!({"queue": "other"}), 2, 2),
        (json!({"cause": "no_worker"}), 1, 1),
        (json!({"all": true}), 1, 0),
    ] {
        assert_eq!(
            site.acknowledge_many(filter.clone()).await,
            [count, 0],
            "{filter}"
        );
        assert_eq!(site.causes().await.len(), left, "{filter}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_request_acknowledges_a_thousand_problems_and_counts_the_rest() {
    let site = Site::with(rarely()).await;
    site.fail_jobs("mail", "send", &mailboxes(1_001)).await;
    for result in [[1_000, 1], [1, 0]] {
        assert_eq!(
            site.acknowledge_many(json!({"cause": "failed"})).await,
            result
        );
    }
}
