//! Reduces a pod's status to what the worker needs: whether it has started, why not, and how its containers ended.

use serde_json::Value;

use crate::api::{array, text};
use crate::job::is_being_deleted;

pub(crate) struct Pod {
    pub(crate) name: String,
    pub(crate) uid: String,
    /// The pod's resource version, which changes whenever the pod does.
    pub(crate) version: String,
    /// Kubernetes' reason why the pod has not started.
    pub(crate) waits_for: Option<String>,
    /// Whether no node has been found for the pod yet.
    pub(crate) is_unscheduled: bool,
    /// Whether the pod has started running. It may have ended since.
    pub(crate) has_run: bool,
    /// The containers that have started at least once, with init containers first.
    pub(crate) containers: Vec<Container>,
    pub(crate) created_at: String,
    stage: Stage,
    failure: Option<String>,
}

#[derive(PartialEq)]
enum Stage {
    Pending,
    Running,
    Stopping,
    Ended,
}

pub(crate) struct Container {
    pub(crate) name: String,
    pub(crate) restarts: u64,
    pub(crate) is_running: bool,
}

impl Pod {
    pub(crate) fn of(pod: &Value) -> Self {
        let (metadata, status) = (&pod["metadata"], &pod["status"]);
        let init = array(&status["initContainerStatuses"]);
        let all = || init.iter().chain(array(&status["containerStatuses"]));
        let is_running = |container: &Value| container["state"]["running"].is_object();
        let is_sidecar = |container: &Value| {
            array(&pod["spec"]["initContainers"])
                .iter()
                .any(|it| it["name"] == container["name"] && it["restartPolicy"] == "Always")
        };
        let stage = match text(&status["phase"]) {
            "Succeeded" | "Failed" => Stage::Ended,
            _ if is_being_deleted(pod) => Stage::Stopping,
            "Running" => Stage::Running,
            // A pod is still `Pending` while its init containers work.
            _ if init.iter().any(|it| is_running(it) && !is_sidecar(it)) => Stage::Running,
            _ => Stage::Pending,
        };
        let unscheduled = array(&status["conditions"])
            .iter()
            .filter(|it| it["type"] == "PodScheduled" && it["status"] == "False");
        let waiting = all().map(|it| &it["state"]["waiting"]).filter(|it| {
            !matches!(
                text(&it["reason"]),
                "" | "ContainerCreating" | "PodInitializing"
            )
        });
        let containers = all().filter(|it| is_running(it) || last_end(it).is_some());
        let containers = containers.map(|it| Container {
            name: text(&it["name"]).to_owned(),
            restarts: it["restartCount"].as_u64().unwrap_or(0),
            is_running: is_running(it),
        });
        let exit = all().filter(|it| !is_sidecar(it)).find_map(|it| {
            // If the pod is being deleted, report the container's previous exit instead of its last. When a Job reaches
            // its `backoffLimit`, Kubernetes kills the container that it has just restarted, so the last exit shows
            // only that kill.
            let earlier = Some(&it["lastState"]["terminated"]);
            let earlier = earlier.filter(|end| end.is_object() && is_being_deleted(pod));
            let end = last_end(it).filter(|end| end["exitCode"] != 0)?;
            let end = earlier.unwrap_or(end);
            let (name, code) = (text(&it["name"]), &end["exitCode"]);
            Some(format!(
                "the container {name} exited with {code} ({})",
                reason(end)
            ))
        });
        let eviction = status["reason"].is_string().then(|| reason(status));
        Self {
            name: text(&metadata["name"]).to_owned(),
            uid: text(&metadata["uid"]).to_owned(),
            version: text(&metadata["resourceVersion"]).to_owned(),
            created_at: text(&metadata["creationTimestamp"]).to_owned(),
            is_unscheduled: unscheduled.clone().next().is_some(),
            has_run: matches!(text(&status["phase"]), "Running" | "Succeeded" | "Failed"),
            waits_for: unscheduled.chain(waiting).next().map(reason),
            containers: containers.collect(),
            stage,
            failure: eviction.or(exit),
        }
    }

    /// The pod's uid and its containers' total restart count. The pair changes when the pod is replaced or a container
    /// restarts.
    pub(crate) fn run(&self) -> (String, u64) {
        let restarts = self.containers.iter().map(|it| it.restarts);
        (self.uid.clone(), restarts.sum())
    }
}

fn last_end(container: &Value) -> Option<&Value> {
    let ends = ["state", "lastState"].map(|field| &container[field]["terminated"]);
    ends.into_iter().find(|end| end.is_object())
}

/// Joins the fields `reason` and `message` of a condition, state or event.
pub(crate) fn reason(object: &Value) -> String {
    match (text(&object["reason"]), text(&object["message"])) {
        (reason, "") => reason.to_owned(),
        (reason, message) => format!("{reason}: {message:.1000}"),
    }
}

/// Whether any pod is running. A pod that is shutting down counts as running, unless another pod is waiting to start.
pub(crate) fn any_runs(pods: &[Pod]) -> bool {
    let has = |stage| pods.iter().any(|pod| pod.stage == stage);
    has(Stage::Running) || (has(Stage::Stopping) && !has(Stage::Pending))
}

pub(crate) fn first_pending(pods: &[Pod]) -> Option<&Pod> {
    let pending = pods.iter().filter(|pod| pod.stage == Stage::Pending);
    pending.min_by_key(|pod| &pod.created_at)
}

/// Why the newest failed pod failed.
pub(crate) fn last_failure(pods: &[Pod]) -> Option<String> {
    let failed = pods.iter().filter(|pod| pod.failure.is_some());
    failed.max_by_key(|pod| &pod.created_at)?.failure.clone()
}
