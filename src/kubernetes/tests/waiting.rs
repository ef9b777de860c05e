//! Tests how long a Job may wait for its next pod, and for capacity.

use super::*;

const EVENT: &str = "/api/v1/namespaces/shop/events/one";

fn unschedulable() -> Value {
    json!({"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]})
}

fn waiting_for_capacity() -> Cluster {
    let cluster = Cluster::new();
    cluster.merge(
        CRONJOB,
        &json!({"metadata": {"annotations": {job::WAIT_FOR_CAPACITY: "true"}}}),
    );
    cluster
}

#[tokio::test(start_paused = true)]
async fn any_job_that_has_run_a_pod_gets_ten_more_minutes_for_the_next() {
    // An ignored failure, a finished index, a deleted pod, and a replacement that finds no node.
    for (status, next) in [
        (json!({}), Some(json!({"phase": "Failed"}))),
        (json!({"succeeded": 2}), None),
        (json!({}), None),
        (json!({"failed": 1}), Some(unschedulable())),
    ] {
        let cluster = Cluster::new();
        let (runner, attempt) = (cluster.runner(), TestAttempt::new(&json!({})));
        let mut run = pin!(runner.run_attempt(&attempt));
        cluster.set_pod(running(0));
        advance(&mut run, 5).await;
        cluster.set_job_status(&status);
        cluster.set_pod(next);
        assert_eq!(advance(&mut run, 895).await, None);
        let found = failure(advance(&mut run, 15).await);
        assert!(
            found.contains("started no further pod within 900s"),
            "{found}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn each_ignored_failure_starts_the_time_again() {
    let cluster = Cluster::new();
    let (runner, attempt) = (cluster.runner(), TestAttempt::new(&json!({})));
    let mut run = pin!(runner.run_attempt(&attempt));
    for number in 0..3 {
        let metadata = json!({"uid": number.to_string(), "creationTimestamp": number.to_string(), "labels": {"job": "one"}});
        let pod = json!({"metadata": metadata, "status": {"phase": "Failed"}});
        cluster.merge(&format!("/api/v1/namespaces/shop/pods/{number}"), &pod);
        assert_eq!(advance(&mut run, 600).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_attempt_knows_of_a_pod_that_left_no_trace() {
    let cluster = Cluster::new();
    let (runner, first) = (cluster.runner(), TestAttempt::new(&json!({})));
    let mut run = pin!(runner.run_attempt(&first));
    for pod in [running(0), None] {
        cluster.set_pod(pod);
        advance(&mut run, 5).await;
    }
    let progress: Value = first.progress.lock().parse().unwrap();
    let second = TestAttempt::new(&json!({"progress": progress}));
    assert_eq!(advance(runner.run_attempt(&second), 895).await, None);
}

#[tokio::test(start_paused = true)]
async fn with_the_annotation_only_a_wait_for_capacity_has_no_limit() {
    let cluster = waiting_for_capacity();
    let (runner, attempt) = (cluster.runner(), TestAttempt::new(&json!({})));
    let mut run = pin!(runner.run_attempt(&attempt));
    cluster.0.lock().rejection = Some((403, "exceeded quota: jobs"));
    assert_eq!(advance(&mut run, 3_600).await, None);
    cluster.0.lock().rejection = None;
    cluster.merge(
        EVENT,
        &json!({"reason": "FailedCreate", "message": "exceeded quota: pods"}),
    );
    assert_eq!(advance(&mut run, 3_600).await, None);
    cluster.set_pod(Some(unschedulable()));
    assert_eq!(advance(&mut run, 3_600).await, None);
    cluster.set_pod(pod(
        "Pending",
        0,
        &json!({"waiting": {"reason": "ImagePullBackOff"}}),
    ));
    assert_eq!(advance(&mut run, 295).await, None);
    assert!(failure(advance(&mut run, 15).await).contains("no pod within 300s: ImagePullBackOff"));
}

#[tokio::test(start_paused = true)]
async fn the_annotation_does_not_hide_other_rejections() {
    let cluster = waiting_for_capacity();
    let (runner, attempt) = (cluster.runner(), TestAttempt::new(&json!({})));
    cluster.0.lock().rejection = Some((403, "cannot create resource"));
    assert!(failure(advance(runner.run_attempt(&attempt), 30).await).starts_with("JobRejected"));
    cluster.0.lock().rejection = None;
    cluster.merge(
        EVENT,
        &json!({"reason": "FailedCreate", "message": "no such service account"}),
    );
    assert!(
        failure(advance(runner.run_attempt(&attempt), 310).await)
            .ends_with("no such service account")
    );
}

#[tokio::test(start_paused = true)]
async fn a_run_that_lacked_capacity_names_the_annotation() {
    let cluster = Cluster::new();
    cluster.set_pod(Some(unschedulable()));
    let outcome = advance(
        cluster.runner().run_attempt(&TestAttempt::new(&json!({}))),
        310,
    )
    .await;
    assert!(
        failure(outcome).ends_with("annotate the CronJob with punctual/wait-for-capacity=true")
    );
}

#[tokio::test(start_paused = true)]
async fn an_error_that_the_pod_and_its_event_both_report_is_noted_once() {
    let (cluster, message) = (Cluster::new(), "secret \"missing\" not found");
    let (runner, attempt) = (cluster.runner(), TestAttempt::new(&json!({})));
    let mut run = pin!(runner.run_attempt(&attempt));
    let state = json!({"waiting": {"reason": "CreateContainerConfigError", "message": message}});
    cluster.set_pod(pod("Pending", 0, &state));
    cluster.merge(
        EVENT,
        &json!({"reason": "Failed", "message": format!("Error: {message}")}),
    );
    assert_eq!(advance(&mut run, 120).await, None);
    assert_eq!(attempt.output().matches(message).count(), 1);
}
