//! Tests the safeguards against known weaknesses of openraft.

mod guards;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft_rt_tokio::TokioRuntime as OnTokio;
use parking_lot::Mutex;

use super::fake_state_machine::FakeStateMachine;
use crate::message::{Reply, Request};
use crate::{
    ConnectionKind, Consensus, ForwardHandler, MembershipError, NodeAddress, PeerError,
    PeerHandler, PeerTransport, ProposeError, RaftDependencies, RaftNode, RaftSettings, Role,
};
use punctual_base::fault::Fault;
use punctual_base::rt::{Runtime, SystemClock, TokioRuntime};
use punctual_state::state_machine::ReplicatedStateMachine;
use punctual_store::MemStore;
use punctual_store::log::mem::{InstantSyncDevice, MemDisk, MemLog, SyncDevice};
use punctual_store::log::peer_positions::PeerLogPositions;
use punctual_store::log::{
    LogBody, LogRecord, LogStore, LogVote, LogWrite, Position, SyncCallback,
};

/// Gives a node's response to a request, or `None` for silence.
type FakePeers = fn(u64, Request) -> Option<Reply>;

/// A transport whose requests all time out, unless a fake response is set. It records each request's deadline.
#[derive(Default)]
struct UnresponsiveTransport {
    fake_response: Mutex<Option<Bytes>>,
    /// Node `n` responds after `5 * n` milliseconds.
    fake_peers: Mutex<Option<FakePeers>>,
    deadlines: Mutex<Vec<Duration>>,
    /// The node under test. Fake peers return its polls, because a leader that gets none hands leadership over.
    subject: OnceLock<Weak<dyn PeerHandler>>,
}

impl PeerTransport for UnresponsiveTransport {
    fn call(
        &self,
        to: u64,
        _address: &NodeAddress,
        kind: ConnectionKind,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        self.deadlines.lock().push(deadline);
        if let Some(lie) = self.fake_response.lock().clone() {
            return Box::pin(std::future::ready(Ok(lie)));
        }
        let peers = *self.fake_peers.lock();
        let reply = peers.and_then(|peers| peers(to, Request::decode(&request).ok()?));
        let subject = self.subject.get().and_then(Weak::upgrade);
        Box::pin(async move {
            if let Some(reply) = reply {
                if let (Reply::Clock { .. }, Some(subject)) = (&reply, subject) {
                    subject.handle(to, kind, request).await;
                }
                tokio::time::sleep(Duration::from_millis(5 * to)).await;
                return Ok(reply.encode());
            }
            tokio::time::sleep(deadline).await;
            Err(PeerError::Lost("silence".into()))
        })
    }
}

struct NoopForwardHandler;

impl ForwardHandler for NoopForwardHandler {
    fn handle(&self, _from: u64, _request: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(std::future::ready(Bytes::new()))
    }
}

struct NodeFixture {
    node: RaftNode<OnTokio>,
    machine: Arc<FakeStateMachine>,
    stops: Arc<Mutex<Vec<String>>>,
    silence: Arc<UnresponsiveTransport>,
    peers: Arc<dyn PeerHandler>,
}

fn settings() -> RaftSettings {
    RaftSettings {
        snapshot_log_bytes: 2_000,
        log_tail_bytes: 500,
        upkeep_ms: 50,
        ..RaftSettings::default()
    }
}

async fn start(
    disk: &MemDisk,
    device: Arc<dyn SyncDevice>,
    settings: RaftSettings,
) -> Result<NodeFixture, Fault> {
    start_on(disk, device, settings, Arc::new(MemStore::new())).await
}

async fn start_on(
    disk: &MemDisk,
    device: Arc<dyn SyncDevice>,
    settings: RaftSettings,
    store: Arc<MemStore>,
) -> Result<NodeFixture, Fault> {
    let machine = FakeStateMachine::open(store);
    let silence = Arc::new(UnresponsiveTransport::default());
    let stops: Arc<Mutex<Vec<String>>> = Arc::default();
    let noted = Arc::clone(&stops);
    let rt: Arc<dyn Runtime> = Arc::new(TokioRuntime::new(
        tokio::runtime::Handle::current(),
        Arc::new(SystemClock),
    ));
    let parts = RaftDependencies {
        id: 1,
        cluster: "guards".into(),
        settings,
        log: Arc::new(MemLog::open(disk, device)) as Arc<dyn LogStore>,
        peer_progress: PeerLogPositions::default(),
        recovery: Arc::default(),
        machine: Arc::clone(&machine) as Arc<dyn ReplicatedStateMachine>,
        transport: Arc::clone(&silence) as Arc<dyn PeerTransport>,
        forwards: Arc::new(NoopForwardHandler),
        rt,
        on_stop: Arc::new(move |why| noted.lock().push(why.to_string())),
    };
    let (node, peers) = RaftNode::start(parts).await?;
    silence.subject.get_or_init(|| Arc::downgrade(&peers));
    Ok(NodeFixture {
        node,
        machine,
        stops,
        silence,
        peers,
    })
}

fn members(ids: &[u64]) -> BTreeMap<u64, NodeAddress> {
    let address = |id: &u64| NodeAddress {
        peer: format!("127.0.0.1:{id}"),
        api: String::new(),
    };
    ids.iter().map(|id| (*id, address(id))).collect()
}

/// Waits until the condition is true, or fails after five seconds.
async fn until(what: &str, holds: impl Fn() -> bool) -> Result<(), Fault> {
    for _ in 0..500 {
        if holds() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Err(Fault::invariant(format!("never: {what}")))
}

async fn alone() -> Result<NodeFixture, Fault> {
    let subject = start(&MemDisk::new(), Arc::new(InstantSyncDevice), settings()).await?;
    subject.node.bootstrap(members(&[1])).await?;
    until("leads", || subject.node.status().role == Role::Leader).await?;
    Ok(subject)
}

async fn write(subject: &NodeFixture, count: u64) -> Result<(), Fault> {
    let term = subject.node.status().term;
    for _ in 0..count {
        let proposal = subject.node.propose(term, Bytes::from(vec![1; 100]));
        let committed = proposal.await;
        committed.map_err(|e| Fault::invariant(e.to_string()))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_commits_answers_and_reads() -> Result<(), Fault> {
    let subject = alone().await?;
    write(&subject, 20).await?;
    assert_eq!(subject.machine.batches()?, 20);
    let index = subject.node.read_barrier().await;
    assert!(index.is_ok_and(|index| index >= 20));
    assert_eq!(subject.node.status().quorum_ack_age_ms, Some(0));
    until("recovered", || subject.node.status().recovered).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_of_another_term_is_not_appended() -> Result<(), Fault> {
    let subject = alone().await?;
    let before = subject.node.status();
    let stale = subject
        .node
        .propose(before.term + 1, Bytes::from_static(b"x"));
    assert!(matches!(stale.await, Err(ProposeError::NotLeader { .. })));
    assert_eq!(subject.node.status().last_log, before.last_log);
    let large = Bytes::from(vec![0; 2 * 1024 * 1024]);
    let refused = subject.node.propose(before.term, large).await;
    assert!(matches!(refused, Err(ProposeError::Overloaded)));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_is_purged_only_below_what_is_durable() -> Result<(), Fault> {
    let subject = alone().await?;
    subject.machine.hold_durable(30);
    write(&subject, 120).await?;
    until("a purge", || subject.node.status().purged.is_some()).await?;
    write(&subject, 60).await?;
    until("a snapshot", || subject.node.status().snapshot > Some(60)).await?;
    tokio::time::sleep(Duration::from_millis(300)).await;
    let status = subject.node.status();
    assert!(status.purged <= Some(30), "purged {:?}", status.purged);
    subject.machine.hold_durable(u64::MAX);
    let purged = || subject.node.status().purged;
    until("a purge beyond", || purged() > Some(60)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_learner_is_not_promoted() -> Result<(), Fault> {
    let subject = alone().await?;
    write(&subject, 5).await?;
    let address = NodeAddress::default();
    let added = subject.node.add_learner(2, address.clone()).await;
    assert_eq!(added, Ok(()));
    assert_eq!(subject.node.add_learner(2, address).await, Ok(()));
    let promoted = subject.node.promote(2).await;
    assert!(matches!(
        promoted,
        Err(MembershipError::Behind { id: 2, .. })
    ));
    assert!(matches!(
        subject.node.promote(9).await,
        Err(MembershipError::Rejected(_))
    ));
    assert_eq!(subject.node.remove(2).await, Ok(()));
    assert!(subject.node.status().members.learners.is_empty());
    let last = subject.node.remove(1).await;
    assert!(matches!(last, Err(MembershipError::Rejected(_))));
    Ok(())
}

/// Fails every sync after the first few.
struct FailingDisk(Mutex<u32>);

impl SyncDevice for FailingDisk {
    fn sync(&self, _bytes: u64, done: SyncCallback) {
        let good = {
            let mut left = self.0.lock();
            *left = left.saturating_sub(1);
            *left > 0
        };
        done(if good {
            Ok(())
        } else {
            let eio = std::io::Error::from_raw_os_error(5);
            Err(Fault::storage("fdatasync", eio))
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_sync_stops_the_node_and_says_so() -> Result<(), Fault> {
    let device = Arc::new(FailingDisk(Mutex::new(8)));
    let subject = start(&MemDisk::new(), device, settings()).await?;
    subject.node.bootstrap(members(&[1])).await?;
    until("leads", || subject.node.status().role == Role::Leader).await?;
    assert!(write(&subject, 50).await.is_err());
    until("the stop hook", || !subject.stops.lock().is_empty()).await?;
    assert!(!subject.node.status().running);
    assert_eq!(subject.stops.lock().len(), 1);
    let after = subject.node.propose(1, Bytes::from_static(b"x")).await;
    assert!(matches!(after, Err(ProposeError::Stopped)));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_apply_stops_the_node_and_says_so() -> Result<(), Fault> {
    let subject = alone().await?;
    subject.machine.fail();
    assert!(write(&subject, 1).await.is_err());
    until("the stop hook", || !subject.stops.lock().is_empty()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_a_majority_keeps_asking_with_deadlines_and_is_not_recovered()
-> Result<(), Fault> {
    let subject = start(&MemDisk::new(), Arc::new(InstantSyncDevice), settings()).await?;
    subject.node.bootstrap(members(&[1, 2, 3])).await?;
    let asked = || subject.silence.deadlines.lock().len();
    until("several rounds of votes", || asked() >= 6).await?;
    // Only the first round asks for real votes, which may wait for slow disks. Later rounds fail at their pre-votes.
    let mut long = subject.silence.deadlines.lock().clone();
    long.retain(|deadline| *deadline > Duration::from_secs(2));
    assert!(long.len() <= 2, "{long:?}");
    assert!(long.iter().all(|it| *it <= Duration::from_secs(10)));
    let status = subject.node.status();
    assert!(!status.recovered && !status.is_leader());
    let early = subject
        .node
        .propose(status.term, Bytes::from_static(b"x"))
        .await;
    assert!(matches!(early, Err(ProposeError::NotLeader { .. })));
    assert!(subject.node.read_barrier().await.is_err());
    Ok(())
}

/// A node whose state ends with entry 5 of term 3, and whose log holds entries 0 to 9 of `term`.
async fn start_with_log_of(term: u64) -> Result<NodeFixture, Fault> {
    let entry = |term, index| LogRecord {
        position: Position {
            term,
            leader: 1,
            index,
        },
        body: LogBody::Blank,
    };
    let disk = MemDisk::new();
    let entries = (0..10).map(|index| entry(term, index)).collect();
    let log = MemLog::open(&disk, Arc::new(InstantSyncDevice));
    log.submit(LogWrite::Append(entries), Box::new(drop))?;
    let vote = LogVote {
        term: 4,
        leader: 1,
        committed: true,
    };
    log.submit(LogWrite::Vote(vote), Box::new(drop))?;
    let store = Arc::new(MemStore::new());
    FakeStateMachine::open(Arc::clone(&store)).apply(vec![entry(3, 5)])?;
    // A node that has lost its log must not start, because it could vote twice in the same term.
    let empty = MemDisk::new();
    let forgetful = start_on(
        &empty,
        Arc::new(InstantSyncDevice),
        settings(),
        Arc::clone(&store),
    )
    .await;
    let why = forgetful.err().map(|fault| fault.to_string());
    assert!(why.is_some_and(|why| why.contains("no vote for term 3")));
    start_on(&disk, Arc::new(InstantSyncDevice), settings(), store).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_contradicts_the_state_is_replaced_if_older_and_rejected_if_newer()
-> Result<(), Fault> {
    let same = start_with_log_of(3).await?;
    assert_eq!(
        same.node.shared.log.status()?.last.map(|p| p.index),
        Some(9)
    );
    let older = start_with_log_of(2).await?;
    let status = older.node.shared.log.status()?;
    assert_eq!(status.last.map(|p| (p.term, p.index)), Some((3, 5)));
    let newer = start_with_log_of(4).await.err();
    let why = newer.map(|fault| fault.to_string()).unwrap_or_default();
    assert!(
        why.contains("entry 5 is from term 4") && why.contains("remove-member"),
        "{why}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fault_during_compaction_stops_the_node() -> Result<(), Fault> {
    let subject = alone().await?;
    subject.machine.fail_flush();
    write(&subject, 60).await?;
    until("the stop hook", || !subject.stops.lock().is_empty()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrapping_again_changes_nothing() -> Result<(), Fault> {
    let subject = alone().await?;
    write(&subject, 3).await?;
    subject.node.bootstrap(members(&[1, 2, 3])).await?;
    assert_eq!(subject.node.status().members.voters.len(), 1);
    Ok(())
}

/// Requests a vote in `term`, like the target of a leadership transfer.
async fn ask_for_vote(subject: &NodeFixture, from: u64, term: u64) -> Result<Reply, Fault> {
    let vote = LogVote {
        term,
        leader: from,
        committed: false,
    };
    let last = Position {
        term: 1 << 20,
        leader: from,
        index: 1 << 20,
    };
    let request = Request::Vote {
        vote,
        last: Some(last),
        transfer: true,
        pre: false,
    };
    let handled = subject
        .peers
        .handle(from, ConnectionKind::Control, request.encode());
    Reply::decode(&handled.await)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn huge_terms_are_rejected_and_large_jumps_need_membership() -> Result<(), Fault> {
    let subject = alone().await?;
    let added = subject.node.add_learner(2, NodeAddress::default()).await;
    assert_eq!(added, Ok(()));
    let term = subject.node.status().term;
    for (from, far) in [
        (2, u64::MAX),
        (2, (1 << 53) - 1),
        (777, u64::MAX),
        (777, 1 << 21),
    ] {
        let reply = ask_for_vote(&subject, from, far).await?;
        assert!(matches!(reply, Reply::Failed(_)), "{from} {far}: {reply:?}");
    }
    assert_eq!(subject.node.status().term, term);
    assert!(subject.stops.lock().is_empty());
    // A small term increase is accepted from any node, and a large one from a member.
    for (from, near) in [(777, term + 5), (2, 1 << 21)] {
        let reply = ask_for_vote(&subject, from, near).await?;
        assert!(
            matches!(reply, Reply::Voted { .. }),
            "{from} {near}: {reply:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_out_of_range_term_in_a_response_changes_nothing() -> Result<(), Fault> {
    let subject = start(&MemDisk::new(), Arc::new(InstantSyncDevice), settings()).await?;
    let vote = LogVote {
        term: u64::MAX,
        leader: 2,
        committed: false,
    };
    let lie = Reply::Voted {
        vote,
        granted: false,
        last: None,
    };
    *subject.silence.fake_response.lock() = Some(lie.encode());
    subject.node.bootstrap(members(&[1, 2, 3])).await?;
    let asked = || subject.silence.deadlines.lock().len();
    until("several rounds of votes", || asked() >= 6).await?;
    assert!(subject.node.status().term < 1_000);
    assert!(subject.stops.lock().is_empty());
    Ok(())
}

/// A disk whose syncs stop completing once the option is set to `Some`.
#[derive(Default)]
struct StallingDisk(Mutex<Option<Vec<SyncCallback>>>);

impl SyncDevice for StallingDisk {
    fn sync(&self, _bytes: u64, done: SyncCallback) {
        if let Some(held) = self.0.lock().as_mut() {
            return held.push(done);
        }
        done(Ok(()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_acknowledged_while_the_disk_stalls() -> Result<(), Fault> {
    let device = Arc::new(StallingDisk::default());
    let subject = start(&MemDisk::new(), Arc::clone(&device) as _, settings()).await?;
    subject.node.bootstrap(members(&[1])).await?;
    until("leads", || subject.node.status().role == Role::Leader).await?;
    write(&subject, 1).await?;
    *device.0.lock() = Some(Vec::new());
    let answer = tokio::time::timeout(Duration::from_secs(2), write(&subject, 1)).await;
    assert!(answer.is_err(), "{answer:?}");
    Ok(())
}
