//! Tests a Job's name, labels and environment.

use super::*;

/// The name of the Job for `DUE_AT` under the CronJob controller.
const NATIVE: &str = "report-31557600";

fn native_runner(cluster: &Cluster) -> JobRunner {
    let mut runner = cluster.runner();
    runner.settings.uses_native_names = true;
    runner
}

fn names(cluster: &Cluster) -> Vec<String> {
    let name = |job: &Value| api::text(&job["metadata"]["name"]).to_owned();
    cluster.jobs().iter().map(name).collect()
}

fn is_hashed(name: &str) -> bool {
    name.len() == "report-".len() + 16
}

#[tokio::test(start_paused = true)]
async fn only_a_scheduled_time_with_the_option_gets_the_native_name() {
    for (has_option, lease, is_native) in [
        (true, json!({}), true),
        (false, json!({}), false),
        (
            true,
            json!({"cause": "triggered", "nominal_at": null}),
            false,
        ),
    ] {
        let cluster = Cluster::new();
        let mut runner = cluster.runner();
        runner.settings.uses_native_names = has_option;
        crash(&runner, &lease).await;
        let name = &names(&cluster)[0];
        assert_eq!((name == NATIVE, is_hashed(name)), (is_native, !is_native));
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_name_was_not_saved_is_found_with_and_without_the_option() {
    for native_goes_first in [true, false] {
        let cluster = Cluster::new();
        let mut runners = [cluster.runner(), native_runner(&cluster)];
        runners.rotate_left(native_goes_first.into());
        cluster.0.lock().loses_next_creation_response = true;
        crash(&runners[0], &json!({})).await;
        let second = crash(&runners[1], &json!({"attempt": 2})).await;
        let progress: Value = second.progress.lock().parse().unwrap();
        assert_eq!(names(&cluster), [api::text(&progress["job"])]);
        let cancelled = TestAttempt::new(&json!({"attempt": 3}));
        cancelled.stop.send_replace(Some(Stop::CancelRequested));
        runners[1].run_attempt(&cancelled).await;
        assert!(cluster.jobs().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn the_sweep_deletes_a_job_with_a_native_name_that_was_not_saved() {
    let cluster = Cluster::new();
    crash(&native_runner(&cluster), &json!({})).await;
    cluster.set_execution("e1", "cancelled");
    cluster.runner().sweep().await;
    assert_eq!(cluster.0.lock().deleted, [format!("{JOBS}/{NATIVE}")]);
}

#[tokio::test(start_paused = true)]
async fn a_taken_name_neither_starts_nor_prevents_a_run() {
    let cluster = Cluster::new();
    let runner = native_runner(&cluster);
    crash(&runner, &json!({})).await;
    cluster.finish_job("Failed");
    crash(&runner, &json!({"execution_id": "e2", "cause": "replay"})).await;
    assert_eq!(names(&cluster).iter().filter(|it| is_hashed(it)).count(), 1);
    cluster.merge(CRONJOB, &json!({"status": {"lastScheduleTime": DUE_AT}}));
    let late = TestAttempt::new(&json!({"execution_id": "e3"}));
    assert!(
        failure(advance(runner.run_attempt(&late), 5).await).starts_with("CronJobNotSuspended")
    );
    assert_eq!(cluster.jobs().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn only_a_job_without_labels_gets_those_of_its_pods() {
    let inherited = json!({
        "team": "billing", "job-name": NATIVE, "batch.kubernetes.io/job-name": NATIVE, "controller-uid": "j1",
    });
    for (own, mut expected) in [
        (Value::Null, inherited),
        (json!({"app": "shop"}), json!({"app": "shop"})),
    ] {
        let cluster = Cluster::new();
        let pods = |labels: Value| json!({"template": {"metadata": {"labels": labels}}});
        let template =
            json!({"metadata": {"labels": own}, "spec": pods(json!({"team": "billing"}))});
        cluster.merge(CRONJOB, &json!({"spec": {"jobTemplate": template}}));
        crash(&native_runner(&cluster), &json!({})).await;
        // Add the label `controller-uid` to the pod template, as the API server does.
        cluster.merge(
            &format!("{JOBS}/{NATIVE}"),
            &json!({"spec": pods(json!({"controller-uid": "j1"}))}),
        );
        crash(&native_runner(&cluster), &json!({})).await;
        expected[job::OPEN] = json!("report");
        assert_eq!(cluster.jobs()[0]["metadata"]["labels"], expected);
    }
}

#[tokio::test(start_paused = true)]
async fn each_container_gets_the_scheduled_time_unless_it_sets_the_variable() {
    let variable = |value: &str| json!({"name": "PUNCTUAL_NOMINAL_AT", "value": value});
    let other = json!({"name": "OTHER"});
    let pod = json!({"initContainers": [{}], "containers": [{"env": [other]}, {"env": [variable("own")]}]});
    let scheduled = json!({
        "initContainers": [{"env": [variable(DUE_AT)]}],
        "containers": [{"env": [variable(DUE_AT), other]}, {"env": [variable("own")]}],
    });
    for (lease, expected) in [
        (json!({}), &scheduled),
        (json!({"cause": "triggered", "nominal_at": null}), &pod),
    ] {
        let cluster = Cluster::new();
        cluster.merge(
            CRONJOB,
            &json!({"spec": {"jobTemplate": {"spec": {"template": {"spec": pod}}}}}),
        );
        crash(&cluster.runner(), &lease).await;
        assert_eq!(&cluster.jobs()[0]["spec"]["template"]["spec"], expected);
    }
}
