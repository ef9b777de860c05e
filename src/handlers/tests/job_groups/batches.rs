//! Tests batches: adding jobs, follow-up jobs that run when a batch ends, retries, cancellation and expiry.

use serde_json::{Value, json};

use super::{ClusterFixture, GUIDE, TENANT, text};
use crate::testing::each;
use crate::tests::operations::example;

/// Creates the user guide's example batch, and adds one member through each submit endpoint. Returns the batch id.
async fn guide_batch(site: &ClusterFixture) -> String {
    let batch = site.post("batches", example(GUIDE, "Over HTTP")).await;
    let id = text(&batch["batch_id"]);
    let member = site
        .post(&format!("executions?batch={id}"), json!({"kind": "resize"}))
        .await;
    assert_eq!(
        (text(&member["queue"]), text(&member["batch_id"])),
        ("images", id)
    );
    let items = json!({"items": [{"kind": "resize"}]});
    site.post(&format!("executions:batch?batch={id}"), items)
        .await;
    id.to_owned()
}

#[tokio::test(start_paused = true)]
async fn a_member_adds_to_a_sealed_batch_and_the_follow_up_waits_for_it() {
    let site = ClusterFixture::new(3320).await;
    let id = guide_batch(&site).await;
    let sealed = site.post(&format!("batches/{id}:seal"), Value::Null).await;
    assert_eq!(
        (text(&sealed["state"]), &sealed["counts"]["open"]),
        ("running", &json!(2))
    );
    let (job, items) = (
        json!({"kind": "late"}),
        json!({"items": [{"kind": "late"}]}),
    );
    for (path, body) in [("executions", &job), ("executions:batch", &items)] {
        let response = site
            .ask("POST", &format!("{path}?batch={id}"), body.clone())
            .await;
        assert_eq!(response.must(409).code(), "batch_closed");
    }
    let leases = site.claim(json!({})).await;
    assert_eq!(each(&leases, "batch_id"), [&id, &id]);
    let by = text(&leases[0]["execution_id"]);
    site.post(&format!("executions?batch={id}&added_by={by}"), job)
        .await;
    for lease in &leases {
        site.complete(lease, Value::Null).await;
    }
    site.complete(&site.only("late").await, Value::Null).await;

    let follow_up = site.only("publish").await;
    assert_eq!(follow_up["queue"], "images");
    let batch = site.get(&format!("batches/{id}")).await;
    assert_eq!(follow_up["batch"], batch);
    assert_eq!(
        (text(&batch["state"]), &batch["counts"]["succeeded"]),
        ("succeeded", &json!(3))
    );
    let submitted = each(batch["follow_ups"].as_array().unwrap(), "execution_id");
    assert_eq!(submitted, [text(&follow_up["execution_id"]), ""]);
    assert_eq!(site.0.execution(submitted[0]).await["follow_up_of"], id);
    site.0.cluster.check();
}

#[tokio::test(start_paused = true)]
async fn failed_members_are_listed_and_retried() {
    let site = ClusterFixture::new(3321).await;
    let id = guide_batch(&site).await;
    site.post(&format!("batches/{id}:seal"), Value::Null).await;
    let leases = site.claim(json!({})).await;
    site.complete(&leases[0], Value::Null).await;
    site.fail(&leases[1]).await;
    site.complete(&site.only("alert").await, Value::Null).await;
    assert_eq!(
        each(&site.items("batches?state=failed").await, "batch_id"),
        [&id]
    );
    assert!(site.items("batches?state=open,running").await.is_empty());
    let failed = site
        .items(&format!("batches/{id}/members?state=failed"))
        .await;
    assert_eq!(
        each(&failed, "execution_id"),
        [text(&leases[1]["execution_id"])]
    );
    let first = site.get(&format!("batches/{id}/members?page_size=1")).await;
    let rest = format!(
        "batches/{id}/members?cursor={}",
        text(&first["next_cursor"])
    );
    assert_eq!(site.items(&rest).await, failed);

    site.post(&format!("batches/{id}:retry?reason=fixed"), Value::Null)
        .await;
    site.complete(&site.only("resize").await, Value::Null).await;
    site.only("publish").await;
    let audit = site
        .0
        .good("GET /v1/audit?object=batch", &Value::Null)
        .await;
    let record = &audit["items"][0];
    let shown = ["action", "tenant", "id", "reason"].map(|field| text(&record[field]));
    assert_eq!(shown, ["batch.retry", "default", &id, "fixed"]);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_batch_has_no_follow_up_and_an_unsealed_one_expires() {
    let site = ClusterFixture::new(3322).await;
    let id = guide_batch(&site).await;
    site.post(&format!("batches/{id}:cancel"), json!({})).await;
    let batch = site.get(&format!("batches/{id}")).await;
    assert_eq!(
        (text(&batch["state"]), &batch["counts"]["cancelled"]),
        ("cancelled", &json!(2))
    );

    let short = json!({"expires_after": "5s", "on_end": {"kind": "tidy"}});
    let id = site.post("batches", short).await["batch_id"].clone();
    site.0.cluster.pass(6_000).await;
    assert_eq!(site.only("tidy").await["batch"]["state"], "expired");
    let late = site
        .ask("POST", &format!("batches/{}:seal", text(&id)), Value::Null)
        .await;
    assert!(text(&late.must(409).body["detail"]).contains("longer expires_after"));
}

#[tokio::test(start_paused = true)]
async fn idempotency_keys_belong_to_one_batch_and_outlast_its_seal() {
    let site = ClusterFixture::new(3323).await;
    let keyed = async |path: &str, key: Option<&str>, body: Value| {
        site.0
            .keyed(1, "POST", &format!("{TENANT}/{path}"), &body, key)
            .await
    };
    let mut ids = Vec::new();
    for key in ["one", "one", "two"] {
        let created = keyed("batches", Some(key), json!({})).await.must(201);
        ids.push(text(&created.body["batch_id"]).to_owned());
    }
    assert_eq!(ids[0], ids[1]);
    for id in &ids {
        keyed(
            &format!("executions?batch={id}"),
            Some("row-1"),
            json!({"kind": "k"}),
        )
        .await
        .must(201);
        let items = json!({"items": [{"kind": "k"}, {"kind": "k"}], "idempotency_keys": ["row-1", "row-2"]});
        keyed(&format!("executions:batch?batch={id}"), None, items)
            .await
            .must(200);
        let sealed = site.post(&format!("batches/{id}:seal"), Value::Null).await;
        assert_eq!(sealed["counts"]["total"], 2);
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_requests_name_the_field() {
    let site = ClusterFixture::new(3324).await;
    let large = json!({"on_end": {"kind": "k", "payload": "x".repeat(70_000)}});
    for (path, body, status, pointer) in [
        (
            "batches",
            json!({"on_success": {}}),
            422,
            "/on_success/kind",
        ),
        (
            "batches",
            json!({"on_failure": {"kind": "k", "delay": "1h"}}),
            422,
            "/on_failure/delay",
        ),
        ("batches", large, 422, "/on_end/payload"),
        (
            "executions?added_by=e",
            json!({"kind": "k"}),
            400,
            "query:added_by",
        ),
    ] {
        assert_eq!(
            site.ask("POST", path, body).await.must(status).pointer(),
            pointer
        );
    }
    let unknown = site
        .ask("POST", "executions?batch=nope", json!({"kind": "k"}))
        .await;
    assert_eq!(unknown.must(404).code(), "batch_not_found");
    let dry = site
        .ask("POST", "batches?dry_run", Value::Null)
        .await
        .must(200);
    assert_eq!(dry.body["batch_id"], "");
    assert!(site.items("batches").await.is_empty());
}
