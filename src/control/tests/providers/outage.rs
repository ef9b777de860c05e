//! Tests the problems that are listed while a provider is down.

use super::*;

#[tokio::test]
async fn every_problem_of_an_outage_leads_to_the_provider() {
    let site = FakeProvider::with(json!([job("a", "one")])).await;
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..12 {
        for (kind, call) in [("sys.scan", "scans:report"), ("sys.step", "steps:report")] {
            if let Some(lease) = site.claim(kind).await {
                site.send(call, &lease, json!({"error": "down"})).await;
            }
        }
        let problems = site.admin.get("/v1/problems").await;
        let all = problems["items"].as_array().unwrap().iter();
        for problem in all.filter(|it| it["tenant"] == "sys") {
            assert_eq!(
                problem["next_step"],
                "check provider pg and its worker; see `punctual provider list`"
            );
            assert!(
                !problem["detail"].to_string().contains("released"),
                "{problem}"
            );
            seen.insert(format!("{} {}", problem["cause"], problem["object"]));
        }
        site.wait(40);
    }
    for expected in [r#""retrying" "schedule""#, r#""retrying" "queue""#] {
        assert!(seen.contains(expected), "{seen:?}");
    }
    let providers = site.admin.get("/v1/providers").await;
    assert!(providers["items"][0]["action"].to_string().contains("down"));
}
