//! Tests that `purge_after` removes a problem's error text with its job, and leaves the problem open.

use super::*;

/// Fails a run of the schedule and a one-time job, and returns their paths.
async fn fail_both(site: &Site) -> [String; 2] {
    site.post("schedules/s:trigger").await;
    let job = json!({"queue": "q", "kind": "k", "retry": {"max_attempts": 1}});
    site.send("POST executions", job).await;
    [site.work("fail").await, site.work("fail").await]
}

/// Whether each problem shows its error.
async fn errors_shown(site: &Site) -> Vec<bool> {
    let problems = site.problems().await;
    Vec::from_iter(problems.iter().map(|it| it.to_string().contains("refused")))
}

#[tokio::test(start_paused = true)]
async fn an_error_goes_when_its_job_is_deleted_or_expires() {
    for is_deleted in [true, false] {
        let site = Site::with(rarely()).await;
        fail_both(&site).await;
        let latest = fail_both(&site).await;
        site.pass(10 * 24 * 60).await;
        assert!(site.node.find_purgeable().is_empty());
        if is_deleted {
            for job in latest {
                site.send(&format!("DELETE {job}"), Value::Null).await;
            }
        } else {
            site.pass(100 * 24 * 60).await;
        }
        assert_eq!(errors_shown(&site).await, [true; 2]);
        site.node.purge(site.node.find_purgeable()).await;
        assert_eq!(errors_shown(&site).await, [false; 2]);
        assert!(site.node.find_purgeable().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn the_advice_changes_when_dead_letters_expire() {
    let site = Site::with(rarely()).await;
    let advises_submitting = async || {
        let problems = json!(site.problems().await);
        problems.to_string().contains("submit the work again")
    };
    fail_both(&site).await;
    assert!(!advises_submitting().await);
    site.pass(100 * 24 * 60).await;
    assert!(advises_submitting().await);
    site.node.purge(site.node.find_purgeable()).await;
    assert!(advises_submitting().await);
}

#[tokio::test(start_paused = true)]
async fn a_failure_during_the_purge_keeps_its_error() {
    let site = Site::with(rarely()).await;
    fail_both(&site).await;
    site.pass(100 * 24 * 60).await;
    let commands = site.node.find_purgeable();
    assert_eq!(commands.len(), 2);
    fail_both(&site).await;
    site.node.purge(commands).await;
    assert_eq!(errors_shown(&site).await, [true; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_purged_problem_stays_acknowledged() {
    let site = Site::with(rarely()).await;
    site.post("schedules/s:trigger").await;
    let run = site.work("fail").await;
    site.acknowledge().await;
    site.send(&format!("DELETE {run}"), Value::Null).await;
    let commands = site.node.find_purgeable();
    assert_eq!(commands.len(), 1);
    site.node.purge(commands).await;
    assert_eq!(site.causes().await, NONE);
}
