//! Three nodes over loopback TCP, with stores in memory: elections, kills, restarts, snapshots, replacement.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft_rt_tokio::TokioRuntime as OnTokio;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::time::Instant;

use super::machine::TestMachine;
use crate::message::Request;
use crate::net::{ListenParts, PeerSecrets, Presence, Refusals, Standing, TcpTransport, listen};
use crate::{
    Consensus, Forward, ForwardHandler, Lane, MembershipError, NodeAddress, NodeParts, PeerError,
    PeerTransport, RaftNode, RaftSettings,
};
use punctual_base::fault::Fault;
use punctual_base::rt::{AbortOnDrop, Runtime, SystemClock, TokioRuntime};
use punctual_state::machine::Machine;
use punctual_store::MemStore;
use punctual_store::log::LogStore;
use punctual_store::log::births::Births;
use punctual_store::log::mem::{InstantSync, MemDisk, MemLog};
use punctual_store::log::remembered::Remembered;

/// An election time-out beyond the patience of any test.
const NEVER_MS: u64 = 60_000;

/// Answers with the asking node and the request.
struct EchoForwards;

impl ForwardHandler for EchoForwards {
    fn handle(&self, from: u64, request: Bytes) -> BoxFuture<'static, Bytes> {
        let mut answer = from.to_string().into_bytes();
        answer.extend_from_slice(&request);
        Box::pin(std::future::ready(Bytes::from(answer)))
    }
}

struct Running {
    node: RaftNode<OnTokio>,
    machine: Arc<TestMachine>,
    /// Why it stopped by itself.
    stops: Arc<Mutex<Vec<Fault>>>,
    _listener: AbortOnDrop,
}

/// What survives a node's death.
struct Machines {
    disk: MemDisk,
    store: Arc<MemStore>,
}

struct Cluster {
    rt: Arc<dyn Runtime>,
    members: BTreeMap<u64, NodeAddress>,
    machines: BTreeMap<u64, Machines>,
    running: BTreeMap<u64, Running>,
    settings: RaftSettings,
    /// The network says of every leader at once that it has ended.
    lies: bool,
    /// The log index of the last acknowledged write. A node's status may show that index a moment later.
    acknowledged: AtomicU64,
}

/// Connections that work, and a network that says of every node at once that it has ended.
struct Liar(TcpTransport);

impl PeerTransport for Liar {
    fn call(
        &self,
        to: u64,
        address: &NodeAddress,
        lane: Lane,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        self.0.call(to, address, lane, request, deadline)
    }

    fn ended(&self, _to: u64, _address: &NodeAddress) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }
}

/// Connections that lose every second answer to a piece of a snapshot.
struct Lossy(TcpTransport, AtomicBool);

impl PeerTransport for Lossy {
    fn call(
        &self,
        to: u64,
        address: &NodeAddress,
        lane: Lane,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        let is_piece = matches!(Request::decode(&request), Ok(Request::SnapshotChunk { .. }));
        let call = self.0.call(to, address, lane, request, deadline);
        match is_piece && self.1.fetch_not(Ordering::SeqCst) {
            true => Box::pin(async { call.await.and(Err(PeerError::Lost("lost".into()))) }),
            false => call,
        }
    }

    fn ended(&self, to: u64, address: &NodeAddress) -> BoxFuture<'static, ()> {
        self.0.ended(to, address)
    }
}

fn io(error: std::io::Error) -> Fault {
    Fault::storage("test socket", error)
}

impl Cluster {
    async fn new(nodes: u64, settings: RaftSettings) -> Result<Self, Fault> {
        Self::on(false, nodes, settings).await
    }

    async fn on(lies: bool, nodes: u64, settings: RaftSettings) -> Result<Self, Fault> {
        let rt: Arc<dyn Runtime> = Arc::new(TokioRuntime::new(
            tokio::runtime::Handle::current(),
            Arc::new(SystemClock),
        ));
        let mut cluster = Self {
            rt,
            members: BTreeMap::new(),
            machines: BTreeMap::new(),
            running: BTreeMap::new(),
            settings,
            lies,
            acknowledged: AtomicU64::new(0),
        };
        let mut sockets = Vec::new();
        for id in 1..=nodes {
            let socket = TcpListener::bind(super::own_address()).await.map_err(io)?;
            let peer = socket.local_addr().map_err(io)?.to_string();
            let api = format!("http://node-{id}");
            cluster.members.insert(id, NodeAddress { peer, api });
            sockets.push((id, socket));
        }
        for (id, socket) in sockets {
            cluster.start(id, socket).await?;
        }
        // Founders that stand at once may unseat each other, and then only a time-out brings a leader.
        let has_time_outs = cluster.settings.election_min_ms < NEVER_MS;
        for id in 1..=if has_time_outs { nodes } else { 1 } {
            let members = cluster.members.clone();
            cluster.node(id)?.found(members).await?;
        }
        Ok(cluster)
    }

    async fn start(&mut self, id: u64, socket: TcpListener) -> Result<(), Fault> {
        let machines = self.machines.entry(id).or_insert_with(|| Machines {
            disk: MemDisk::new(),
            store: Arc::new(MemStore::new()),
        });
        let machine = TestMachine::open(Arc::clone(&machines.store));
        let log = MemLog::open(&machines.disk, Arc::new(InstantSync));
        let (standing, founders) = (Arc::clone(&machine), self.members.keys().copied().collect());
        let presence = Presence {
            tls: None,
            id,
            cluster: "loopback".into(),
            births: Arc::new(Births::in_memory(id)),
            secrets: PeerSecrets::default(),
            standing: Arc::new(move || Standing::of(&standing.applied(), &founders)),
            refusals: Refusals::default(),
            on_refused: Arc::new(|why, by| tracing::error!(?why, by, "refused")),
        };
        let transport = TcpTransport::new(presence.clone(), Arc::clone(&self.rt));
        let transport: Arc<dyn PeerTransport> = match self.lies {
            true => Arc::new(Liar(transport)),
            false => Arc::new(Lossy(transport, AtomicBool::new(true))),
        };
        let stops: Arc<Mutex<Vec<Fault>>> = Arc::default();
        let noted = Arc::clone(&stops);
        let (node, handler) = RaftNode::start(NodeParts {
            id,
            cluster: "loopback".into(),
            settings: self.settings.clone(),
            log: Arc::new(log) as Arc<dyn LogStore>,
            machine: Arc::clone(&machine) as Arc<dyn Machine>,
            transport,
            forwards: Arc::new(EchoForwards),
            rt: Arc::clone(&self.rt),
            remembered: Remembered::default(),
            on_stop: Arc::new(move |fault| noted.lock().push(fault.clone())),
        })
        .await?;
        let parts = ListenParts {
            presence,
            handler,
            rt: Arc::clone(&self.rt),
        };
        let running = Running {
            node,
            machine,
            stops,
            _listener: AbortOnDrop::from(listen(socket, parts)),
        };
        self.running.insert(id, running);
        Ok(())
    }

    /// The process dies; what was written stays.
    async fn kill(&mut self, id: u64) {
        if let Some(running) = self.running.remove(&id) {
            running.node.shutdown().await;
        }
        if let Some(machines) = self.machines.get_mut(&id) {
            machines.disk.crash(usize::MAX, 0);
            machines.store = Arc::new(machines.store.crash(usize::MAX));
        }
    }

    async fn restart(&mut self, id: u64) -> Result<(), Fault> {
        let address = self.members.get(&id).cloned().unwrap_or_default();
        // The listener of its former life may take a moment to go.
        for _ in 0..200 {
            if let Ok(socket) = TcpListener::bind(&address.peer).await {
                return self.start(id, socket).await;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Err(Fault::invariant("its address is in use"))
    }

    /// A copy of a dead node's data directory.
    fn copy(&self, id: u64) -> Result<Machines, Fault> {
        let machines = self.machines.get(&id);
        let machines = machines.ok_or_else(|| Fault::invariant("never ran"))?;
        Ok(Machines {
            disk: machines.disk.copied(),
            store: Arc::new(machines.store.copied()),
        })
    }

    /// Waits until node `id` stops by itself, and says why.
    async fn stopped(&self, id: u64) -> Result<String, Fault> {
        let running = self.running.get(&id);
        let stops = running.map(|r| Arc::clone(&r.stops)).unwrap_or_default();
        for _ in 0..1_000 {
            if let Some(fault) = stops.lock().first() {
                return Ok(fault.to_string());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Err(Fault::invariant("it does not stop"))
    }

    fn node(&self, id: u64) -> Result<&RaftNode<OnTokio>, Fault> {
        let running = self.running.get(&id);
        running
            .map(|r| &r.node)
            .ok_or_else(|| Fault::invariant("not running"))
    }

    /// The highest term that any node knows.
    fn term(&self) -> u64 {
        let terms = self.running.values().map(|r| r.node.status().term);
        terms.max().unwrap_or(0)
    }

    async fn leader(&self) -> Result<u64, Fault> {
        for _ in 0..800 {
            for (id, running) in &self.running {
                let status = running.node.status();
                if status.is_leader() && status.quorum_ack_age_ms.is_some_and(|ms| ms < 300) {
                    return Ok(*id);
                }
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Err(Fault::invariant("no leader"))
    }

    /// Writes `count` batches through whoever leads, trying again when leadership moves.
    async fn write(&self, count: u64) -> Result<(), Fault> {
        let mut left = count;
        for _ in 0..count * 20 {
            if left == 0 {
                return Ok(());
            }
            let leader = self.node(self.leader().await?)?;
            let proposal = leader.propose(leader.status().term, Bytes::from(vec![3; 200]));
            match proposal.await {
                Ok(written) => {
                    left -= 1;
                    let index = written.position.index;
                    self.acknowledged.store(index, Ordering::SeqCst);
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
        Err(Fault::invariant("writes do not get through"))
    }

    /// Waits until every running node has applied all acknowledged writes and all that the leader has committed.
    async fn settle(&self) -> Result<(), Fault> {
        let leader = self.leader().await?;
        let committed = self.node(leader)?.status().committed.unwrap_or(0);
        let committed = committed.max(self.acknowledged.load(Ordering::SeqCst));
        for running in self.running.values() {
            let applied = running.node.applied(committed);
            let waited = tokio::time::timeout(Duration::from_secs(15), applied).await;
            if !matches!(waited, Ok(Ok(_))) {
                return Err(Fault::invariant("a node does not catch up"));
            }
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_dies_writes_go_on_and_it_catches_up() -> Result<(), Fault> {
    let mut cluster = Cluster::new(3, RaftSettings::default()).await?;
    cluster.write(30).await?;
    for _ in 0..2 {
        let leader = cluster.leader().await?;
        cluster.kill(leader).await;
        cluster.write(30).await?;
        cluster.restart(leader).await?;
        cluster.write(10).await?;
        cluster.settle().await?;
    }
    for running in cluster.running.values() {
        assert!(running.machine.batches()? >= 110);
    }
    Ok(())
}

/// Kills the first leader of a cluster in which no time-out would replace it.
async fn replace_without_a_time_out(is_told_early: bool) -> Result<(), Fault> {
    let patient = RaftSettings {
        heartbeat_ms: 1_000,
        election_min_ms: NEVER_MS,
        election_max_ms: 2 * NEVER_MS,
        ..RaftSettings::default()
    };
    let mut cluster = Cluster::on(is_told_early, 3, patient).await?;
    cluster.write(10).await?;
    cluster.settle().await?;
    // Only who has reached a node believes in its end.
    for running in cluster.running.values() {
        let _asked_the_leader = running.node.read_barrier().await;
    }
    cluster.kill(1).await;
    cluster.write(10).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_whose_process_ends_is_replaced_without_a_time_out() -> Result<(), Fault> {
    replace_without_a_time_out(false).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_entries_that_are_read_after_the_end_was_seen_delay_no_election() -> Result<(), Fault>
{
    replace_without_a_time_out(true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn network_that_lies_about_ends_cannot_keep_a_cluster_in_elections() -> Result<(), Fault> {
    let settings = RaftSettings::default();
    let pause = settings.early_election_pause();
    let cluster = Cluster::on(true, 3, settings).await?;
    cluster.write(1).await?;
    let (begun, term) = (Instant::now(), cluster.term());
    while begun.elapsed() < pause {
        cluster.write(5).await?;
    }
    assert!(
        cluster.term() <= term + 3,
        "{} terms",
        cluster.term() - term
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_read_and_forward_through_the_leader() -> Result<(), Fault> {
    let cluster = Cluster::new(3, RaftSettings::default()).await?;
    cluster.write(10).await?;
    let leader = cluster.leader().await?;
    for (id, running) in &cluster.running {
        let index = running.node.read_barrier().await;
        assert!(index.is_ok_and(|index| index >= 10));
        assert!(running.machine.batches()? >= 10);
        if *id != leader {
            let request = Bytes::from_static(b" asks");
            let answer = running
                .node
                .forward(leader, request, Duration::from_secs(2));
            assert_eq!(answer.await, Ok(Bytes::from(format!("{id} asks"))));
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_on_request() -> Result<(), Fault> {
    let cluster = Cluster::new(3, RaftSettings::default()).await?;
    cluster.write(5).await?;
    let first = cluster.leader().await?;
    let mut moved = false;
    for _ in 0..5 {
        moved = cluster.node(first)?.transfer_leader(None).await;
        if moved {
            break;
        }
    }
    assert!(moved);
    cluster.write(5).await
}

/// Raft itself would forget the second wish, and whoever waits for it would wait in vain.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_snapshot_that_is_asked_for_while_another_is_built_is_built_too() -> Result<(), Fault> {
    let cluster = Cluster::new(1, RaftSettings::default()).await?;
    cluster.write(3).await?;
    let node = cluster.node(1)?;
    let machine = cluster.running.get(&1).map(|r| Arc::clone(&r.machine));
    let machine = machine.ok_or_else(|| Fault::invariant("it runs"))?;
    let (keeper, gate) = std::sync::mpsc::channel();
    machine.hold_checkpoint(gate);
    let first = cluster.rt.spawn("first", node.trigger_snapshot());
    while !machine.is_at_the_gate() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    cluster.write(3).await?;
    let applied = node.status().applied;
    let mut second = node.trigger_snapshot();
    let early = tokio::time::timeout(Duration::from_millis(50), &mut second).await;
    assert!(early.is_err(), "the first one is in the way");
    drop(keeper);
    let built = tokio::time::timeout(Duration::from_secs(20), second).await;
    assert!(built.is_ok() && node.status().snapshot >= applied);
    first.ended().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_that_would_leave_no_majority_is_refused() -> Result<(), Fault> {
    let mut cluster = Cluster::new(3, RaftSettings::default()).await?;
    cluster.write(5).await?;
    let leader = cluster.leader().await?;
    let others: Vec<u64> = cluster.members.keys().copied().collect();
    let others: Vec<u64> = others.into_iter().filter(|id| *id != leader).collect();
    let (dead, living) = (others[0], others[1]);
    cluster.kill(dead).await;
    let leading = cluster.node(leader)?;
    let refused = leading.remove(living).await;
    let names_it = |why: &String| why.contains(&format!("(node {dead})"));
    assert!(
        matches!(&refused, Err(MembershipError::Refused(why)) if names_it(why)),
        "{refused:?}"
    );
    assert!(!leading.status().members.joint);
    cluster.write(5).await?;
    // The leader's link to it still pauses.
    cluster.restart(dead).await?;
    let leading = cluster.node(leader)?;
    assert_eq!(leading.remove(living).await, Ok(()));
    assert_eq!(leading.remove(dead).await, Ok(()));
    cluster.write(5).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_node_is_replaced_by_an_empty_one_through_a_snapshot() -> Result<(), Fault> {
    let settings = RaftSettings {
        snapshot_piece_bytes: 512,
        snapshot_log_bytes: 4_000,
        log_tail_bytes: 1_000,
        upkeep_ms: 50,
        ..RaftSettings::default()
    };
    let mut cluster = Cluster::new(3, settings).await?;
    cluster.write(20).await?;
    let leader = cluster.leader().await?;
    let dead = cluster.members.keys().copied().find(|id| *id != leader);
    let dead = dead.ok_or_else(|| Fault::invariant("no follower"))?;
    cluster.kill(dead).await;
    cluster.write(60).await?;
    let leading = cluster.node(cluster.leader().await?)?;
    assert_eq!(leading.remove(dead).await, Ok(()));
    for _ in 0..300 {
        if leading.status().purged > Some(20) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(
        leading.status().purged > Some(20),
        "the start of the log is gone"
    );

    let socket = TcpListener::bind(super::own_address()).await.map_err(io)?;
    let fresh = NodeAddress {
        peer: socket.local_addr().map_err(io)?.to_string(),
        api: "http://node-4".into(),
    };
    cluster.members.insert(4, fresh.clone());
    cluster.start(4, socket).await?;
    let leading = cluster.node(cluster.leader().await?)?;
    assert_eq!(leading.add_learner(4, fresh).await, Ok(()));
    let mut promoted = leading.promote(4).await;
    for _ in 0..300 {
        if !matches!(
            promoted,
            Err(MembershipError::Behind { .. } | MembershipError::InProgress)
        ) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
        promoted = leading.promote(4).await;
    }
    assert_eq!(promoted, Ok(()));
    let voters: Vec<u64> = leading.status().members.voters.keys().copied().collect();
    assert!(voters.contains(&4) && !voters.contains(&dead) && voters.len() == 3);
    cluster.write(10).await?;
    cluster.settle().await?;
    assert!(cluster.node(4)?.installed_snapshots() >= 1);
    assert!(
        cluster
            .running
            .get(&4)
            .is_some_and(|r| r.machine.batches().is_ok_and(|n| n >= 90))
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_from_an_old_copy_stops_before_it_takes_part() -> Result<(), Fault> {
    let mut cluster = Cluster::new(3, RaftSettings::default()).await?;
    cluster.write(10).await?;
    let leader = cluster.leader().await?;
    let other = cluster.members.keys().copied().find(|id| *id != leader);
    let other = other.ok_or_else(|| Fault::invariant("no follower"))?;
    cluster.kill(other).await;
    let old = cluster.copy(other)?;
    cluster.restart(other).await?;
    cluster.write(30).await?;
    cluster.settle().await?;
    cluster.kill(other).await;

    let held = old.disk.durable().0;
    cluster.machines.insert(other, old);
    cluster.restart(other).await?;
    let why = cluster.stopped(other).await?;
    assert!(
        why.contains("old copy") && why.contains("remove-member"),
        "{why}"
    );
    cluster.write(5).await?;
    // It has neither voted nor taken an entry.
    assert_eq!(cluster.node(other)?.shared.log.status()?, held);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_holds_more_than_the_cluster_is_not_rolled_back() -> Result<(), Fault> {
    let mut cluster = Cluster::new(3, RaftSettings::default()).await?;
    cluster.write(10).await?;
    cluster.settle().await?;
    let whole = cluster.leader().await?;
    let others: Vec<u64> = cluster
        .members
        .keys()
        .copied()
        .filter(|id| *id != whole)
        .collect();
    let [away, restored] = others[..] else {
        return Err(Fault::invariant("three nodes"));
    };
    cluster.kill(away).await;
    cluster.kill(restored).await;
    let old = cluster.copy(restored)?;
    cluster.restart(restored).await?;
    cluster.write(30).await?;
    cluster.settle().await?;
    let held = |cluster: &Cluster| cluster.running.get(&whole).map(|r| r.machine.batches());
    let before = held(&cluster).transpose()?;

    // Nobody who remembers is there when the old copy starts.
    cluster.kill(whole).await;
    cluster.kill(restored).await;
    cluster.machines.insert(restored, old);
    cluster.restart(restored).await?;
    cluster.restart(away).await?;
    cluster.write(5).await?;
    cluster.restart(whole).await?;
    let why = cluster.stopped(whole).await?;
    assert!(why.contains("Keep a copy of this node's data"), "{why}");
    assert_eq!(held(&cluster).transpose()?, before);
    Ok(())
}
