//! Handles the endpoints for the cluster's status, members, leadership, clock and pause.

use std::sync::Arc;
use std::time::Duration;

use crate::pauses::submit_pause;
use punctual_api::Api;
use punctual_api::access::Permission;
use punctual_api::members::change_members;
use punctual_api::quorum::REPORT_MAX_AGE;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Handler, RepeatWith, Route, handler};
use punctual_base::address::is_host_and_port;
use punctual_base::excerpt::excerpt;
use punctual_base::width;
use punctual_leader::clock::has_begun;
use punctual_model::command::admin::{AdvanceWatermarks, PauseScope};
use punctual_raft::{ConsensusStatus, MemberFault, MembershipError, NodeAddress};
use punctual_validate::convert::paused;
use punctual_validate::defaults;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, Fields, limits, v1};

/// How long a joining node may take to catch up with the log.
const CATCH_UP: Duration = Duration::from_secs(60);
/// How long to wait for the leader to adopt its wall clock after an operator runs `accept-clock`.
const ACCEPT_CLOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a transfer of leadership waits for its request to be recorded.
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[must_use]
pub(crate) fn routes() -> Vec<Route> {
    let mut rows = members_and_log();
    rows.extend(pauses());
    rows
}

fn act(pattern: &'static str, id: &'static str, handler: Handler, summary: &'static str) -> Route {
    Route::new("POST", pattern, id, handler)
        .summary("cluster", summary)
        .asks_leader()
}

fn members_and_log() -> Vec<Route> {
    const MEMBERSHIP: &[Code] = &[Code::MembershipInProgress, Code::MembershipRefused];
    vec![
        Route::new("GET", "/v1/cluster", "getCluster", handler!(get, Small))
            .summary(
                "cluster",
                "Shows the cluster's status as the responding node sees it.",
            )
            .reads()
            .at_any_time()
            .response::<v1::Cluster>(200, "The cluster."),
        act(
            "/v1/cluster/members",
            "addMember",
            handler!(add_member, Repair),
            "Adds an empty node to the cluster, and responds when it has become a voter.",
        )
        .waits()
        .request::<wire::AddMember>()
        .response::<v1::Member>(200, "The member.")
        .errors(&[
            Code::MembershipInProgress,
            Code::MembershipRefused,
            Code::MemberBehind,
        ]),
        act(
            "/v1/cluster/members/{node}:remove",
            "removeMember",
            handler!(remove_member, Small),
            "Removes a node, dead or alive; its id is never used again.",
        )
        .raw_response(204, "Removed.", "")
        .errors(MEMBERSHIP),
        act(
            "/v1/cluster:transfer-leadership",
            "transferLeadership",
            handler!(transfer, Small),
            "Hands leadership to another voter.",
        )
        .needs(Permission::Operate)
        .optional_request::<wire::TransferLeadership>()
        .response::<wire::Transferred>(200, "Whether another node is now the leader."),
        act(
            "/v1/cluster:accept-clock",
            "acceptClock",
            handler!(accept_clock, Small),
            "Accepts the leader's current wall clock, and responds once the cluster uses that time.",
        )
        .response::<wire::LeaderClock>(200, "The clock."),
        Route::new(
            "POST",
            "/v1/cluster:snapshot",
            "takeSnapshot",
            handler!(snapshot, Small),
        )
        .summary(
            "cluster",
            "Takes a snapshot on the responding node and purges its log.",
        )
        .repeated_with(RepeatWith::Nothing)
        .raw_response(204, "Taken.", ""),
    ]
}

fn pauses() -> Vec<Route> {
    vec![
        act(
            "/v1/cluster:pause",
            "pauseCluster",
            handler!(pause, Small),
            "Pauses the cluster: no schedule fires and no lease is granted until it is resumed.",
        )
        .needs(Permission::Operate)
        .writes()
        .optional_request::<wire::Pause>()
        .errors(&[Code::QuotaReached])
        .response::<v1::Cluster>(200, "The cluster."),
        act(
            "/v1/cluster:resume",
            "resumeCluster",
            handler!(resume, Small),
            "Resumes firing schedules and granting leases.",
        )
        .needs(Permission::Operate)
        .writes()
        .optional_request::<wire::Pause>()
        .errors(&[Code::QuotaReached])
        .response::<v1::Cluster>(200, "The cluster."),
    ]
}

pub(super) fn has_responded(api: &Api, id: u64) -> bool {
    let (clocks, now) = (api.consensus.peer_clocks(), api.runtime.clock().monotonic());
    clocks
        .iter()
        .any(|it| it.node == id && it.age(now) <= REPORT_MAX_AGE)
}

/// Why a member cannot work with this node, if it cannot. The cluster's status and its problems both use this rule.
pub(super) fn fault_of(api: &Api, status: &ConsensusStatus, id: u64) -> Option<MemberFault> {
    if id == status.id {
        return None;
    }
    // A new learner connects to no node until it has received the list of members.
    let must_connect = status.is_leader()
        && (status.members.voters.contains_key(&id)
            || status.replicated.get(&id).is_some_and(Option::is_some));
    api.consensus
        .member_fault(id)
        .filter(|it| must_connect || *it != MemberFault::CannotConnect)
        .or((!has_responded(api, id)).then_some(MemberFault::Silent))
}

pub(super) fn members(api: &Api, status: &ConsensusStatus) -> Vec<v1::Member> {
    let clock = api.runtime.clock();
    let (wall, now) = (clock.wall(), clock.monotonic());
    let clocks = api.consensus.peer_clocks();
    let one = |id: u64, address: &NodeAddress, voter: bool| {
        let fault = fault_of(api, status, id);
        let report = clocks.iter().find(|it| it.node == id);
        let (word, report) = match fault {
            None => ("up", report),
            Some(MemberFault::CannotConnect) => ("cannot_reach_leader", report),
            Some(MemberFault::DiskStalled) => ("disk_stalled", None),
            Some(MemberFault::Silent) => ("unreachable", None),
        };
        v1::Member::from(Fields::<v1::Member> {
            node: id,
            name: punctual_raft::configured_id(id),
            peer: address.peer.clone(),
            api: address.api.clone(),
            voter,
            leader: status.leader == Some(id),
            replicated_index: status.replicated.get(&id).copied().flatten(),
            // Released clients count a member with a clock reading as up.
            clock_ahead_ms: report
                .filter(|_| fault.is_none())
                .map(|it| it.ahead_ms(wall, now)),
            feature_level: match id == status.id {
                true => Some(api.consensus.supported_level()),
                false => report.map(|it| it.supported_level),
            },
            status: Some(word.to_owned()),
            unfit: api.consensus.unfit(id).map(|it| it.as_str().to_owned()),
        })
    };
    let voters = status
        .members
        .voters
        .iter()
        .map(|(id, a)| one(*id, a, true));
    let learners = status
        .members
        .learners
        .iter()
        .map(|(id, a)| one(*id, a, false));
    voters.chain(learners).collect()
}

pub(super) fn clock(api: &Api) -> wire::LeaderClock {
    let state = api.leader.clock();
    let cluster = &api.replica.memory().cluster;
    let corrections = &cluster.corrections;
    wire::LeaderClock {
        confirmed: state.accepted,
        ahead_ms: state.ahead_ms,
        corrected_at: corrections
            .latest()
            .map(|at| wire::Instant(corrections.shown(at))),
        corrected_ms: -corrections.offset(),
        replanning: cluster.retiming,
    }
}

fn shown(api: &Api, call: &Call) -> v1::Cluster {
    let status = api.consensus.status();
    let leads = status.is_leader();
    // Query the leader before taking the state lock, because the leader takes that lock too.
    let metrics = match leads {
        true => api.leader.metrics(),
        false => Vec::new(),
    };
    let clock = (leads && api.leader.is_leading()).then(|| clock(api));
    let memory = api.state(call);
    let sum = |of: fn(&punctual_model::tenant::TenantUsage) -> u64| {
        memory.usage.values().map(of).fold(0, u64::saturating_add)
    };
    let count = width::to_u64;
    Fields::<v1::Cluster> {
        node: api.config.node,
        version: api.config.version.to_owned(),
        feature_level: memory.cluster.level(),
        leader: status.leader,
        term: status.term,
        in_office: leads.then(|| api.leader.is_leading()),
        members: members(api, &status),
        joint: status.members.joint,
        last_log_index: status.last_log,
        committed_index: status.committed,
        applied_index: status.applied,
        snapshot_index: status.snapshot,
        purged_index: status.purged,
        quorum_ack_age_ms: status.quorum_ack_age_ms,
        tzdata: Some(
            api.compiler
                .zones(&memory.calendar_data)
                .release()
                .to_owned(),
        ),
        paused: memory.cluster.paused.as_ref().map(paused),
        log_time: has_begun(memory.applied.now).then(|| memory.applied.now.into()),
        clock,
        totals: wire::ClusterLimits {
            tenants: count(memory.tenants.len()),
            queues: count(memory.queues.len()),
            schedules: sum(|u| u.schedules),
            open_executions: sum(|u| u.open),
            leased: count(memory.leases.len()),
        },
        figures: metrics
            .iter()
            .filter_map(|metric| {
                let labels = metric.metric.labels.iter().zip(&metric.labels);
                let name = labels.fold(metric.metric.name.to_owned(), |name, (label, value)| {
                    format!("{name},{label}={value}")
                });
                let value = metric.value.number()?;
                Some(wire::Figure { name, value })
            })
            .collect(),
    }
    .into()
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    Reply::json(200, &shown(&api, &call))
}

async fn add_member(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::AddMember = call.body()?;
    let mut issues = ValidationErrors::default();
    let root = FieldPath::Root;
    if body.node == 0 {
        issues.add(
            &root.key("node"),
            "required",
            "is required and must be at least 1",
        );
    }
    for (name, value) in [("peer", &body.peer), ("api", &body.api)] {
        if value.is_empty() {
            issues.add(&root.key(name), "required", "is required");
        }
    }
    issues.number(&root.key("node"), body.node, &limits::LIMIT_VALUE);
    if !body.peer.is_empty() && !is_host_and_port(&body.peer) {
        let detail = "is not a host and port: write \"node-4.example:7071\"";
        issues.add(&root.key("peer"), "invalid", detail);
    }
    let mut schemes = ["http://", "https://"].iter();
    let host = schemes.find_map(|scheme| body.api.strip_prefix(scheme));
    if !body.api.is_empty() && host.is_none_or(str::is_empty) {
        let detail = "is not a base URL: write \"http://node-4.example:7070\"";
        issues.add(&root.key("api"), "invalid", detail);
    }
    issues.finish()?;
    let address = NodeAddress {
        peer: body.peer,
        api: body.api,
    };
    if call.dry_run.is_some() {
        return would_add(&api, body.node, address, body.voter);
    }
    let address = api.consensus.check_joining(body.node, address).await?;
    let change = change_members(&api, &call).await;
    api.consensus.add_learner(body.node, address).await?;
    change.record().await;
    if body.voter.unwrap_or(defaults::VOTER) {
        promote(&api, body.node).await?;
        change.record().await;
    }
    let status = api.consensus.status();
    let member = members(&api, &status)
        .into_iter()
        .find(|m| m.node == body.node);
    let mut member = member.unwrap_or_default();
    member.node = body.node;
    Reply::json(200, &member)
}

/// The dry run of adding a member. It only checks the member list, and contacts no other node.
fn would_add(
    api: &Api,
    node: u64,
    address: NodeAddress,
    voter: Option<bool>,
) -> Result<Reply, Error> {
    let members = api.consensus.status().members;
    let known = members.learners.get(&node).or(members.voters.get(&node));
    if known.is_some_and(|known| *known != address) {
        let why = format!("node {node} is already a member with another address");
        return Err(MembershipError::Rejected(why).into());
    }
    let mut member = v1::Member::default();
    (member.node, member.peer, member.api) = (node, address.peer, address.api);
    member.voter = voter.unwrap_or(defaults::VOTER);
    Reply::json(200, &member)
}

async fn promote(api: &Api, node: u64) -> Result<(), Error> {
    let waited = tokio::time::timeout(CATCH_UP, async {
        loop {
            match api.consensus.promote(node).await {
                Err(MembershipError::Behind { .. } | MembershipError::InProgress) => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                ended => return ended,
            }
        }
    });
    match waited.await {
        Ok(ended) => ended.map_err(Error::from),
        Err(_) => Err(Error::new(
            Code::MemberBehind,
            format!(
                "node {node} is a learner and is still receiving the log; repeat the request to make it a voter"
            ),
        )),
    }
}

/// Whether `node` is this node, and most of the other voters are responding, so that its removal will be accepted.
fn is_leader_that_can_leave(api: &Api, node: u64) -> bool {
    let status = api.consensus.status();
    let mut others = members(api, &status);
    others.retain(|member| member.voter && member.node != node);
    let responding = others
        .iter()
        .filter(|member| member.feature_level.is_some());
    node == status.id && responding.count() * 2 > others.len()
}

async fn remove_member(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let text = call.part("node");
    let node: u64 = text.parse().map_err(|_| {
        Error::parameter(
            "path:node",
            format!("{:?} is not a valid node id", excerpt(text)),
        )
    })?;
    if call.dry_run.is_none() {
        let change = change_members(&api, &call).await;
        if is_leader_that_can_leave(&api, node) {
            change.record_removal_of(node).await;
        }
        api.consensus.remove(node).await?;
        change.record().await;
    } else if api.consensus.status().members.voters.keys().eq([&node]) {
        return Err(MembershipError::Rejected("the last voter cannot be removed".into()).into());
    }
    Ok(Reply::empty())
}

/// The member id of the only voter whose `node_id` is `name`. The two differ once a node has been replaced or repaired.
fn voter_named(status: &ConsensusStatus, name: u64) -> Option<u64> {
    let voters = status.members.voters.keys().copied();
    let mut named = voters.filter(|id| punctual_raft::configured_id(*id) == name);
    named.next().filter(|_| named.next().is_none())
}

async fn transfer(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::TransferLeadership = call.body_or_default()?;
    let status = api.consensus.status();
    let to = body.to.map(|to| voter_named(&status, to).unwrap_or(to));
    if let Some(to) = to
        && !status.members.voters.contains_key(&to)
    {
        let ids: Vec<_> = status.members.voters.keys().map(u64::to_string).collect();
        let why = format!("node {to} is not a voter; use one of {}", ids.join(", "));
        let mut issues = ValidationErrors::default();
        issues.add_at("/to".into(), "invalid", why);
        issues.finish()?;
    }
    let transferred = call.dry_run.is_none() && transfer_once(&api, &call, to).await?;
    let answer = wire::Transferred {
        transferred,
        leader: api.consensus.latest_leader(),
    };
    Reply::json(200, &answer)
}

/// Each leader records that it got the request, so that its successor does not pass leadership on when it gets a repeat.
async fn transfer_once(api: &Arc<Api>, call: &Call, to: Option<u64>) -> Result<bool, Error> {
    let (purpose, status) = (api.epoch_context(call, None)?, api.consensus.status());
    let seen_by = |node: u64| purpose.item(usize::try_from(node).unwrap_or(usize::MAX));
    for node in status
        .members
        .voters
        .keys()
        .filter(|node| **node != status.id)
    {
        if to.is_none_or(|to| to == status.id)
            && api.stored_outcome(seen_by(*node).key, "")?.is_some()
        {
            return Ok(true);
        }
    }
    if purpose.key.is_some() {
        let (own, no_op) = (seen_by(status.id), AdvanceWatermarks { levels: Vec::new() });
        // A leader that can hardly commit must still be able to hand over.
        let _best_effort =
            tokio::time::timeout(RECORD_TIMEOUT, api.submit(call, &own, no_op.into())).await;
    }
    Ok(api.consensus.transfer_leader(to).await)
}

async fn accept_clock(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    if call.dry_run.is_some() {
        return Reply::json(200, &clock(&api));
    }
    api.leader.accept_clock();
    // To adopt the accepted clock, the leader initialises itself again, as after an election. Wait until it has
    // finished.
    let accepted = tokio::time::timeout(ACCEPT_CLOCK_TIMEOUT, async {
        while !(api.leader.clock().accepted && api.leader.is_leading()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });
    match accepted.await {
        Ok(()) => Reply::json(200, &clock(&api)),
        Err(_) => Err(Error::new(
            Code::NoLeader,
            "the clock was not accepted, because it jumped again or another node became the leader; see `GET /v1/cluster`",
        )),
    }
}

async fn snapshot(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    if call.dry_run.is_none() {
        api.consensus.trigger_snapshot().await;
    }
    Ok(Reply::empty())
}

async fn pause(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    set_pause(api, call, true).await
}

async fn resume(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    set_pause(api, call, false).await
}

async fn set_pause(api: Arc<Api>, call: Call, is_paused: bool) -> Result<Reply, Error> {
    let done = submit_pause(&api, &call, PauseScope::Cluster, is_paused).await?;
    Ok(Reply::json(200, &shown(&api, &call))?
        .at_index(done.index)
        .replayed(done.is_replayed))
}
