//! Tests the runner against an API server in memory, in virtual time. `jepsen/kubernetes` tests it against a real one.

mod connection;
mod manifest;
mod mock;
mod waiting;

use std::pin::pin;

use serde_json::{Value, json};

use super::*;
use mock::{CRONJOB, Cluster, DUE_AT, JOBS, TestAttempt};

/// Lets an attempt run for some seconds, and returns its outcome if it ends.
async fn advance(run: impl Future<Output = Outcome>, seconds: u64) -> Option<Outcome> {
    let outcome = tokio::time::timeout(Duration::from_secs(seconds), run).await;
    outcome.ok()
}

/// The type and message of a permanent failure.
#[track_caller]
fn failure(outcome: Option<Outcome>) -> String {
    match outcome {
        Some(Outcome::Failure {
            error,
            retryable: false,
            ..
        }) => {
            format!("{}: {}", error.kind.unwrap(), error.message.unwrap())
        }
        other => panic!("{other:?}"),
    }
}

fn is_success(outcome: Option<&Outcome>) -> bool {
    matches!(outcome, Some(Outcome::Success { .. }))
}

fn pod(phase: &str, restarts: u32, state: &Value) -> Option<Value> {
    let container = json!({"name": "main", "restartCount": restarts, "state": state});
    Some(json!({"phase": phase, "containerStatuses": [container]}))
}

fn running(restarts: u32) -> Option<Value> {
    pod("Running", restarts, &json!({"running": {}}))
}

/// Starts an attempt with the `changed` fields in its lease, and kills its worker after five seconds.
async fn crash(runner: &JobRunner, changed: &Value) -> TestAttempt {
    let attempt = TestAttempt::new(changed);
    assert_eq!(advance(runner.run_attempt(&attempt), 5).await, None);
    attempt
}

#[tokio::test(start_paused = true)]
async fn a_payload_can_only_name_a_cronjob_that_has_opted_in() {
    let cluster = Cluster::new();
    let runner = cluster.runner();
    cluster.merge(&format!("{CRONJOB}-2"), &json!({"spec": {"suspend": true}}));
    let payload = |payload: Value| json!({"payload": payload});
    for (lease, message) in [
        (payload(json!({"spec": {}})), "--run-payload-templates"),
        (
            payload(json!({"cronjob": "report", "spec": {}})),
            "--run-payload-templates",
        ),
        (
            payload(json!({"cronjob": "report", "image": "x"})),
            "the payload must be",
        ),
        (payload(json!([1])), "the payload must be"),
        (payload(json!({"cronjob": "../jobs/a"})), "is not valid"),
        (
            payload(json!({"cronjob": "report", "namespace": "other"})),
            "--namespace",
        ),
        (payload(json!({"cronjob": "report-2"})), "lacks the label"),
        (payload(json!({"cronjob": "absent"})), "lacks the label"),
        (json!({"tenant": "other"}), "punctual/tenant=other"),
    ] {
        let found = failure(advance(runner.run_attempt(&TestAttempt::new(&lease)), 5).await);
        assert!(found.contains(message), "{lease}: {found}");
    }
    assert_eq!(cluster.0.lock().created, 0);
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_time_never_runs_in_both_schedulers() {
    for patch in [
        json!({"spec": {"suspend": false}}),
        json!({"status": {"lastScheduleTime": "2030-01-01T00:00:00Z"}}),
        json!({"status": {"lastScheduleTime": "2030-01-01T00:01:00Z"}}),
    ] {
        let cluster = Cluster::new();
        let runner = cluster.runner();
        cluster.merge(CRONJOB, &patch);
        let outcome = advance(runner.run_attempt(&TestAttempt::new(&json!({}))), 5).await;
        assert!(failure(outcome).starts_with("CronJobNotSuspended"));
        crash(&runner, &json!({"cause": "triggered"})).await;
        assert_eq!(cluster.0.lock().created, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replay_repeats_only_a_time_that_kubernetes_has_not_run() {
    let cluster = Cluster::new();
    let (runner, replay) = (cluster.runner(), json!({"cause": "replay"}));
    cluster.merge(CRONJOB, &json!({"status": {"lastScheduleTime": DUE_AT}}));
    let outcome = advance(runner.run_attempt(&TestAttempt::new(&replay)), 5).await;
    assert!(failure(outcome).contains("trigger the schedule"));
    let earlier = json!({"status": {"lastScheduleTime": "2029-12-31T23:59:00Z"}});
    cluster.merge(CRONJOB, &earlier);
    crash(&runner, &replay).await;
    assert_eq!(cluster.0.lock().created, 1);
}

#[tokio::test(start_paused = true)]
async fn only_replace_deletes_the_job_that_kubernetes_started() {
    for (policy, left) in [("Replace", 1), ("Allow", 2)] {
        let cluster = Cluster::new();
        cluster.merge(
            &format!("{JOBS}/native"),
            &json!({"spec": {"parallelism": 1}}),
        );
        let status = json!({"active": [{"name": "native"}]});
        cluster.merge(
            CRONJOB,
            &json!({"spec": {"concurrencyPolicy": policy}, "status": status}),
        );
        crash(&cluster.runner(), &json!({})).await;
        assert_eq!(cluster.0.lock().created, 1);
        assert_eq!(cluster.jobs().len(), left);
    }
}

#[tokio::test(start_paused = true)]
async fn forbid_waits_for_the_job_that_kubernetes_started_and_then_takes_the_live_template() {
    let cluster = Cluster::new();
    let (runner, attempt) = (cluster.runner(), TestAttempt::new(&json!({})));
    cluster.merge(
        CRONJOB,
        &json!({"status": {"active": [{"name": "native"}]}}),
    );
    let mut run = pin!(runner.run_attempt(&attempt));
    assert_eq!(advance(&mut run, 900).await, None);
    assert!(cluster.jobs().is_empty());
    let deploy = json!({"jobTemplate": {"spec": {"parallelism": 2}}});
    cluster.merge(CRONJOB, &json!({"status": null, "spec": deploy}));
    assert_eq!(advance(&mut run, 5).await, None);
    let job = &cluster.jobs()[0];
    assert_eq!(job["spec"]["parallelism"], 2);
    assert_eq!(job["spec"]["backoffLimit"], 0);
    assert_eq!(job["metadata"]["labels"]["app"], "shop");
}

#[tokio::test(start_paused = true)]
async fn later_attempts_attach_and_never_replace_a_vanished_job() {
    let cluster = Cluster::new();
    let runner = cluster.runner();
    cluster.0.lock().loses_next_creation_response = true;
    crash(&runner, &json!({})).await;
    // The first attempt's progress is lost, and the CronJob is gone.
    cluster.0.lock().objects.remove(CRONJOB);
    let second = crash(&runner, &json!({"attempt": 2})).await;
    let progress: Value = second.progress.lock().parse().unwrap();
    let third = TestAttempt::new(&json!({"progress": progress, "due_at": "2031-01-01T00:00:00Z"}));
    cluster.finish_job("Complete");
    assert!(is_success(
        advance(runner.run_attempt(&third), 5).await.as_ref()
    ));
    cluster.0.lock().objects.clear();
    assert!(failure(advance(runner.run_attempt(&third), 5).await).starts_with("JobDeleted"));
    assert_eq!(cluster.0.lock().created, 1);
}

#[tokio::test(start_paused = true)]
async fn progress_cannot_attach_an_execution_to_the_job_of_another() {
    let cluster = Cluster::new();
    let runner = cluster.runner();
    let first = crash(&runner, &json!({})).await;
    let progress: Value = first.progress.lock().parse().unwrap();
    for mut lease in [json!({"execution_id": "e2"}), json!({"tenant": "other"})] {
        lease["progress"] = progress.clone();
        let other = TestAttempt::new(&lease);
        assert!(failure(advance(runner.run_attempt(&other), 5).await).starts_with("JobDeleted"));
        other.stop.send_replace(Some(Stop::CancelRequested));
        assert!(failure(advance(runner.run_attempt(&other), 5).await).starts_with("Stopped"));
    }
    assert_eq!(cluster.jobs().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_a_cancellation_or_timeout_deletes_the_job() {
    for (stop, deletes) in [
        (Stop::CancelRequested, true),
        (Stop::TimedOut, true),
        (Stop::Shutdown, false),
        (Stop::LeaseEnding, false),
    ] {
        let cluster = Cluster::new();
        let (runner, attempt) = (cluster.runner(), TestAttempt::new(&json!({})));
        let mut run = pin!(runner.run_attempt(&attempt));
        advance(&mut run, 5).await;
        attempt.stop.send_replace(Some(stop));
        let outcome = advance(&mut run, 5).await.unwrap();
        assert_eq!(cluster.jobs().is_empty(), deletes);
        assert_eq!(matches!(outcome, Outcome::Release { .. }), !deletes);
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_run_first_stops_a_job_that_was_cancelled_without_a_worker() {
    let cluster = Cluster::new();
    let runner = cluster.runner();
    crash(&runner, &json!({})).await;
    cluster.set_execution("e1", "cancelled");
    cluster.0.lock().deletes_slowly = true;
    let next = TestAttempt::new(&json!({"execution_id": "e2"}));
    let mut run = pin!(runner.run_attempt(&next));
    advance(&mut run, 30).await;
    {
        let state = &mut *cluster.0.lock();
        assert_eq!((state.created, state.deleted.len()), (1, 1));
        state.objects.remove(&state.deleted[0]);
    }
    advance(&mut run, 5).await;
    assert_eq!(cluster.0.lock().created, 2);
}

#[tokio::test(start_paused = true)]
async fn forbid_waits_for_a_job_whose_execution_is_unknown() {
    let cluster = Cluster::new();
    let runner = cluster.runner();
    crash(&runner, &json!({})).await;
    let next = TestAttempt::new(&json!({"execution_id": "e2"}));
    let mut run = pin!(runner.run_attempt(&next));
    assert_eq!(advance(&mut run, 900).await, None);
    assert_eq!(cluster.jobs().len(), 1);
    cluster.finish_job("Complete");
    advance(&mut run, 5).await;
    assert_eq!(cluster.jobs().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_worker_for_another_namespace_does_not_end_a_run_that_has_a_job() {
    let mut runner = Cluster::new().runner();
    runner.settings.namespaces = vec!["other".into()];
    let attempt = TestAttempt::new(&json!({"progress": {"job": "report-1"}}));
    let outcome = runner.run_attempt(&attempt).await;
    assert!(matches!(
        outcome,
        Outcome::Failure {
            retryable: true,
            ..
        }
    ));
}

#[tokio::test(start_paused = true)]
async fn a_later_attempt_counts_the_time_for_which_no_pod_has_started() {
    for (status, seconds) in [
        (json!({}), 180),
        (json!({"succeeded": 1}), 900),
        (json!({"startTime": "2020-01-01T00:00:00Z"}), 30),
    ] {
        let cluster = Cluster::new();
        let runner = cluster.runner();
        crash(&runner, &json!({})).await;
        cluster.set_job_status(&json!({"startTime": DUE_AT}));
        cluster.set_job_status(&status);
        let lease = json!({"lease_expires_at": "2030-01-01T00:02:30Z", "expires_in_ms": 30_000});
        let attempt = TestAttempt::new(&lease);
        let mut run = pin!(runner.run_attempt(&attempt));
        assert_eq!(advance(&mut run, seconds - 1).await, None);
        assert!(failure(advance(&mut run, 10).await).starts_with("PodNotStarted"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_suspended_job_waits_and_says_so() {
    let cluster = Cluster::new();
    let (runner, attempt) = (cluster.runner(), TestAttempt::new(&json!({})));
    cluster.merge(
        CRONJOB,
        &json!({"spec": {"jobTemplate": {"spec": {"suspend": true}}}}),
    );
    assert_eq!(advance(runner.run_attempt(&attempt), 900).await, None);
    assert_eq!(attempt.output().matches("the Job is suspended").count(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_sweep_deletes_only_the_jobs_of_its_own_ended_executions() {
    let cluster = Cluster::new();
    let runner = cluster.runner();
    cluster.merge(CRONJOB, &json!({"spec": {"concurrencyPolicy": "Allow"}}));
    // Create enough Jobs to fill more than one page of a list.
    for id in (0..120).map(|n| n.to_string()) {
        crash(&runner, &json!({"execution_id": id})).await;
        cluster.set_execution(&id, "cancelled");
    }
    cluster.set_execution("0", "backing_off");
    cluster.0.lock().executions.remove("1");
    let of_another_cluster = json!({"state": "succeeded", "due_at": "2029-01-01T00:00:00Z"});
    cluster
        .0
        .lock()
        .executions
        .insert("2".into(), of_another_cluster);
    assert!(runner.sweep().await.is_empty());
    let id = |job: &Value| api::text(&job["metadata"]["annotations"][job::EXECUTION]).to_owned();
    let mut left = Vec::from_iter(cluster.jobs().iter().map(id));
    left.sort();
    assert_eq!(left, ["0", "1", "2"]);
}

#[tokio::test(start_paused = true)]
async fn a_finished_job_is_kept_until_its_execution_has_ended() {
    for ttl in [json!(0), Value::Null] {
        let cluster = Cluster::new();
        let runner = cluster.runner();
        let template = json!({"spec": {"ttlSecondsAfterFinished": ttl}});
        cluster.merge(CRONJOB, &json!({"spec": {"jobTemplate": template}}));
        crash(&runner, &json!({})).await;
        cluster.finish_job("Complete");
        for (state, ttl, controller) in [
            ("backing_off", json!(604_800), Value::Null),
            ("succeeded", ttl, json!(true)),
        ] {
            cluster.set_execution("e1", state);
            runner.sweep().await;
            let job = &cluster.jobs()[0];
            assert_eq!(job["spec"]["ttlSecondsAfterFinished"], ttl);
            assert_eq!(
                job["metadata"]["ownerReferences"][0]["controller"],
                controller
            );
            assert_eq!(
                job["metadata"]["labels"][job::OPEN].is_null(),
                controller == true
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_cannot_start_fails_the_run_with_the_reason() {
    let pull = json!({"waiting": {"reason": "ImagePullBackOff", "message": "no such tag"}});
    let full = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable"});
    for (pod, reason) in [
        (pod("Pending", 0, &pull), "ImagePullBackOff: no such tag"),
        (
            Some(json!({"phase": "Pending", "conditions": [full]})),
            "Unschedulable",
        ),
        (None, "FailedCreate: exceeded quota"),
    ] {
        let cluster = Cluster::new();
        let (runner, attempt) = (cluster.runner(), TestAttempt::new(&json!({})));
        let event = json!({"reason": "FailedCreate", "message": "exceeded quota"});
        cluster.merge("/api/v1/namespaces/shop/events/one", &event);
        cluster.set_pod(pod);
        let mut run = pin!(runner.run_attempt(&attempt));
        assert_eq!(advance(&mut run, 295).await, None);
        assert!(attempt.output().contains(reason));
        let found = failure(advance(&mut run, 15).await);
        assert!(
            found.starts_with("PodNotStarted") && found.contains(reason),
            "{found}"
        );
        assert!(cluster.jobs().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn slow_init_containers_backoffs_and_api_outages_do_not_fail_a_run() {
    let cluster = Cluster::new();
    let (runner, attempt) = (cluster.runner(), TestAttempt::new(&json!({})));
    let mut run = pin!(runner.run_attempt(&attempt));
    let init = json!({"name": "init", "state": {"running": {}}});
    cluster.set_pod(Some(
        json!({"phase": "Pending", "initContainerStatuses": [init]}),
    ));
    assert_eq!(advance(&mut run, 400).await, None);
    cluster.set_pod(None);
    for failed in 1..4 {
        cluster.set_job_status(&json!({"failed": failed}));
        assert_eq!(advance(&mut run, 600).await, None);
    }
    for status in [0, 401, 403, 500] {
        cluster.0.lock().failure = Some(status);
        assert_eq!(advance(&mut run, 400).await, None);
    }
    cluster.0.lock().failure = None;
    assert_eq!(advance(&mut run, 10).await, None);
    cluster.finish_job("Complete");
    assert!(is_success(advance(&mut run, 10).await.as_ref()));
}

#[tokio::test(start_paused = true)]
async fn an_outage_before_the_start_is_retried_and_a_denial_is_not() {
    let cluster = Cluster::new();
    let (runner, attempt) = (cluster.runner(), TestAttempt::new(&json!({})));
    cluster.0.lock().failure = Some(403);
    assert!(failure(advance(runner.run_attempt(&attempt), 30).await).contains("403"));
    cluster.0.lock().failure = Some(0);
    let outcome = advance(runner.run_attempt(&attempt), 310).await;
    assert!(matches!(
        outcome,
        Some(Outcome::Failure {
            retryable: true,
            ..
        })
    ));
}

#[tokio::test(start_paused = true)]
async fn output_arrives_once_across_broken_streams_restarts_and_a_deleted_pod() {
    let cluster = Cluster::new();
    let (runner, attempt) = (cluster.runner(), TestAttempt::new(&json!({})));
    let mut run = pin!(runner.run_attempt(&attempt));
    let print = |second: u32, line: &str| {
        cluster.0.lock().output += &format!("2030-01-01T00:00:0{second}.500000000Z {line}\n");
    };
    let long = "x".repeat(40_000);
    cluster.set_pod(running(0));
    print(1, "one");
    print(1, &long);
    advance(&mut run, 3).await;
    assert!(attempt.output().contains("one\n"));
    print(1, "one");
    print(2, "");
    {
        let state = &mut *cluster.0.lock();
        state.previous_output = std::mem::take(&mut state.output);
    }
    print(3, "after the restart");
    let killed = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
    cluster.set_pod(pod("Running", 1, &killed));
    advance(&mut run, 3).await;
    cluster.set_pod(None);
    cluster.finish_job("Failed");
    let found = failure(advance(&mut run, 10).await);
    assert!(found.starts_with("BackoffLimitExceeded") && found.ends_with("137 (OOMKilled)"));
    let output = attempt.output();
    let (_, output) = output.split_once("==> pod/main <==\n").unwrap();
    assert!(
        output == format!("one\n{long}\none\n\nafter the restart\n"),
        "{}",
        output.replace('x', "")
    );
}

#[tokio::test(start_paused = true)]
async fn a_kubelets_error_is_one_note_and_leaves_the_output_whole() {
    let cluster = Cluster::new();
    let (runner, attempt) = (cluster.runner(), TestAttempt::new(&json!({})));
    let mut run = pin!(runner.run_attempt(&attempt));
    cluster.0.lock().kubelet_error = "failed to create fsnotify watcher: too many open files";
    cluster.set_pod(running(0));
    for line in [
        "2030-01-01T00:00:01.5Z one\n",
        "2030-01-01T00:00:02.5Z two\n",
    ] {
        cluster.0.lock().output += line;
        advance(&mut run, 30).await;
    }
    // The program's own last line may lack a line feed too.
    cluster.0.lock().kubelet_error = "";
    cluster.0.lock().output += "2030-01-01T00:00:03.5Z three";
    advance(&mut run, 30).await;
    let output = attempt.output();
    assert_eq!(
        output.split_once("==> pod/main <==\n").unwrap().1,
        "one\n==> punctual <==\nthe kubelet reported an error while it read the output of pod/main: \
        failed to create fsnotify watcher: too many open files\n==> pod/main <==\ntwo\nthree"
    );
}

#[test]
fn the_signal_that_stops_a_restarted_container_is_not_the_cause_of_the_failure() {
    let end = |code: u8| json!({"terminated": {"exitCode": code, "reason": "Error"}});
    let container = json!({"name": "main", "state": end(143), "lastState": end(3)});
    for (deleted_at, cause) in [(json!(DUE_AT), "with 3 "), (Value::Null, "with 143 ")] {
        let pod = json!({
            "metadata": {"deletionTimestamp": deleted_at}, "status": {"containerStatuses": [container]},
        });
        let found = pods::last_failure(&[pods::Pod::of(&pod)]).unwrap();
        assert!(found.contains(cause), "{found}");
    }
}

#[tokio::test(start_paused = true)]
async fn with_the_flag_a_whole_job_runs_with_its_retries_and_a_short_name() {
    let cluster = Cluster::new();
    let mut runner = cluster.runner();
    runner.settings.runs_templates = true;
    let name = format!("{}.{}-", "a".repeat(39), "b".repeat(30));
    let job = json!({"metadata": {"generateName": name}, "spec": {"backoffLimit": 0}});
    crash(&runner, &json!({"payload": job})).await;
    // The same execution id is used again on another day, and must get its own Job.
    crash(
        &runner,
        &json!({"payload": job, "due_at": DUE_AT.replace("30", "31")}),
    )
    .await;
    let state = cluster.0.lock();
    assert_eq!(state.created, 2);
    for (path, job) in state.objects.iter().filter(|it| it.0.starts_with(JOBS)) {
        assert_eq!(path.len() - JOBS.len() - 1, 39 + 17);
        assert_eq!(job["spec"]["backoffLimit"], 2);
        assert_eq!(
            job::closing_patch(job)["spec"]["ttlSecondsAfterFinished"],
            3_600
        );
    }
}
