//! Tests Raft without the scheduler: clients write, and every node keeps a hash chain of the entries that it applied.
//! This minimal state machine reveals lost, duplicated, reordered or diverging entries. On the command line, the
//! workload is called `chronicle`.
//!
//! Invariants checked, in addition to those of [`crate::sim::safety_checks`]: all nodes end with the same hash, and a
//! linearizable read sees every write that was acknowledged before it began.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use punctual_base::fault::Fault;
use punctual_raft::{Consensus, ForwardHandler, ProposeError, Role};
use punctual_state::state_machine::{AppliedPosition, EntryResult, ReplicatedStateMachine};
use punctual_store::log::{LogBody, LogRecord, Position};
use punctual_store::{Checkpoint, Family, MemStore, StagingArea, StateStore, View, WriteBatch};
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::time::{sleep, timeout};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::sim::safety_checks::entry_hash;
use crate::sim::{NodeContext, Workload, World};

/// Number of recent rows to keep, so that snapshots have content and deletions are tested.
const ROWS: u64 = 200;
/// Number of writes after which the store is flushed to the simulated disk.
const FLUSH_EVERY: u64 = 40;

const HEAD: &[u8] = b"head";
const MEMBERS: &[u8] = b"members";

/// The last applied log position, and the hash of all entries up to it.
#[derive(Clone, Copy, Default)]
struct ChainHead {
    position: Option<Position>,
    chain: u64,
}

/// The state machine: a chain of hashes over a memory store.
pub struct HashChainMachine {
    store: Arc<MemStore>,
    head: Mutex<ChainHead>,
    durable: AtomicU64,
    since_flush: AtomicU64,
}

fn encode_head(head: &ChainHead) -> Vec<u8> {
    let position = head.position.unwrap_or(Position {
        term: 0,
        leader: 0,
        index: u64::MAX,
    });
    [position.term, position.leader, position.index, head.chain]
        .iter()
        .flat_map(|n| n.to_le_bytes())
        .collect()
}

fn decode_head(bytes: &[u8]) -> Result<ChainHead, Fault> {
    let numbers: Vec<u64> = bytes
        .as_chunks::<8>()
        .0
        .iter()
        .map(|c| u64::from_le_bytes(*c))
        .collect();
    let [term, leader, index, chain] = numbers[..] else {
        return Err(Fault::corrupt("head of the chronicle"));
    };
    let position = (index != u64::MAX).then_some(Position {
        term,
        leader,
        index,
    });
    Ok(ChainHead { position, chain })
}

fn read_head(view: &dyn View) -> Result<ChainHead, Fault> {
    match view.get(Family::Meta, HEAD)? {
        Some(bytes) => decode_head(&bytes),
        None => Ok(ChainHead::default()),
    }
}

fn read_applied(view: &dyn View) -> Result<AppliedPosition, Fault> {
    let head = read_head(view)?;
    let membership = match view.get(Family::Meta, MEMBERS)? {
        None => None,
        Some(bytes) => {
            let (at, set) = bytes.split_at(32.min(bytes.len()));
            let position = decode_head(at)?.position;
            position.map(|p| (p, Bytes::copy_from_slice(set)))
        }
    };
    Ok(AppliedPosition {
        position: head.position,
        membership,
    })
}

impl HashChainMachine {
    fn open(store: Arc<MemStore>) -> Result<Self, Fault> {
        let head = read_head(store.as_ref())?;
        Ok(Self {
            durable: AtomicU64::new(head.position.map_or(0, |p| p.index)),
            head: Mutex::new(head),
            since_flush: AtomicU64::new(0),
            store,
        })
    }

    fn apply_one(&self, entry: &LogRecord) -> Result<EntryResult, Fault> {
        let mut head = *self.head.lock();
        let hash = entry_hash(&entry.position, &entry.body);
        head.chain = xxh3_64_with_seed(&hash.to_le_bytes(), head.chain);
        head.position = Some(entry.position);
        let mut batch = WriteBatch::default();
        batch.put(Family::Meta, HEAD.to_vec(), encode_head(&head));
        let index = entry.position.index;
        let answer: EntryResult = match &entry.body {
            LogBody::Blank => None,
            LogBody::Membership(bytes) => {
                let mut value = encode_head(&ChainHead {
                    position: Some(entry.position),
                    chain: 0,
                });
                value.extend_from_slice(bytes);
                batch.put(Family::Meta, MEMBERS.to_vec(), value);
                None
            }
            LogBody::Batch(bytes) => {
                batch.put(Family::Live, index.to_be_bytes().to_vec(), bytes.to_vec());
                Some(Arc::new(head.chain))
            }
        };
        if let Some(old) = index.checked_sub(ROWS) {
            batch.delete(Family::Live, old.to_be_bytes().to_vec());
        }
        self.store.write(batch)?;
        *self.head.lock() = head;
        if self.since_flush.fetch_add(1, Ordering::Relaxed) + 1 >= FLUSH_EVERY {
            self.flush()?;
        }
        Ok(answer)
    }
}

impl ReplicatedStateMachine for HashChainMachine {
    fn feature_level(&self) -> u16 {
        punctual_base::record::level()
    }

    fn applied(&self) -> AppliedPosition {
        read_applied(self.store.as_ref()).unwrap_or_default()
    }

    fn durable_index(&self) -> u64 {
        self.durable.load(Ordering::Relaxed)
    }

    fn apply(&self, entries: Vec<LogRecord>) -> Result<Vec<EntryResult>, Fault> {
        entries.iter().map(|entry| self.apply_one(entry)).collect()
    }

    fn flush(&self) -> Result<u64, Fault> {
        let index = self.head.lock().position.map_or(0, |p| p.index);
        self.store.flush()?;
        self.since_flush.store(0, Ordering::Relaxed);
        self.durable.store(index, Ordering::Relaxed);
        Ok(index)
    }

    fn checkpoint(&self) -> Result<(AppliedPosition, Arc<dyn Checkpoint>), Fault> {
        let checkpoint = self.store.checkpoint()?;
        let applied = read_applied(checkpoint.view()?.as_ref())?;
        Ok((applied, checkpoint))
    }

    fn stage(&self) -> Result<Box<dyn StagingArea>, Fault> {
        self.store.stage()
    }

    fn install(&self, staged: Box<dyn StagingArea>) -> Result<AppliedPosition, Fault> {
        self.store.install(staged)?;
        let head = read_head(self.store.as_ref())?;
        *self.head.lock() = head;
        self.durable
            .store(head.position.map_or(0, |p| p.index), Ordering::Relaxed);
        read_applied(self.store.as_ref())
    }
}

#[derive(Default)]
pub struct HashChainWorkload {
    stores: Mutex<BTreeMap<u64, Arc<MemStore>>>,
}

impl Workload for HashChainWorkload {
    fn open(&self, node: &NodeContext) -> Result<Arc<dyn ReplicatedStateMachine>, Fault> {
        let store = Arc::clone(self.stores.lock().entry(node.scope.node).or_default());
        Ok(Arc::new(HashChainMachine::open(store)?))
    }

    fn crash(&self, node: u64, rng: &mut SmallRng) {
        if let Some(store) = self.stores.lock().get_mut(&node) {
            let keep = rng.random_range(0..=store.unflushed());
            *store = Arc::new(store.crash(keep));
        }
    }

    fn wipe(&self, node: u64) {
        self.stores.lock().remove(&node);
    }

    fn node_task(&self, _node: NodeContext) -> Option<BoxFuture<'static, ()>> {
        None
    }

    fn forwards(&self, _node: &NodeContext) -> Option<Arc<dyn ForwardHandler>> {
        None
    }

    fn clients(&self, world: World) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let clients: Vec<_> = (0..world.options().clients)
                .map(|n| run_writer(world.clone(), n))
                .collect();
            let reader = run_reader(world.clone());
            futures::future::join(futures::future::join_all(clients), reader).await;
        })
    }

    fn check(&self, world: World) -> BoxFuture<'static, Vec<String>> {
        let chains: Vec<(u64, Result<ChainHead, Fault>)> = {
            let stores = self.stores.lock();
            let running = world.running();
            let living = stores.iter().filter(|(id, _)| running.contains(id));
            living
                .map(|(id, store)| (*id, read_head(store.as_ref())))
                .collect()
        };
        Box::pin(async move { compare(&chains) })
    }
}

fn compare(chains: &[(u64, Result<ChainHead, Fault>)]) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut by_index: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    for (node, head) in chains {
        match head {
            Err(fault) => wrong.push(format!("node {node}: {fault}")),
            Ok(head) => {
                let index = head.position.map_or(0, |p| p.index);
                let (first, chain) = *by_index.entry(index).or_insert((*node, head.chain));
                if chain != head.chain {
                    wrong.push(format!("nodes {first} and {node} differ at {index}"));
                }
            }
        }
    }
    wrong
}

/// Runs one client, which sends one write at a time to the current leader.
async fn run_writer(world: World, client: u64) {
    let mut rng = world.rng("client", client);
    let mut number = 0u64;
    while !world.is_chaos_over() || world.observer().acked() < world.options().acked_min {
        number += 1;
        let mut payload = Vec::from(client.to_le_bytes());
        payload.extend_from_slice(&number.to_le_bytes());
        payload.resize(16 + rng.random_range(0..120usize), 7);
        write(&world, Bytes::from(payload)).await;
        let pause = rng.random_range(5..60);
        sleep(Duration::from_millis(pause)).await;
    }
}

async fn write(world: &World, payload: Bytes) {
    let Some(raft) = world.leader().and_then(|id| world.raft(id)) else {
        return;
    };
    let status = raft.status();
    if status.role != Role::Leader {
        return;
    }
    let proposal = raft.propose(status.term, payload.clone());
    match timeout(Duration::from_secs(3), proposal).await {
        Ok(Ok(committed)) => {
            let observer = world.observer();
            if committed.result.is_none() {
                observer.violation(format!("no answer at {}", committed.position.index));
            }
            observer.acknowledged(&committed.position, &payload);
        }
        Ok(Err(ProposeError::NotLeader { .. })) => world.counters().add("not_leader", 1),
        Ok(Err(ProposeError::Overloaded)) => world.counters().add("overloaded", 1),
        Ok(Err(ProposeError::Unknown | ProposeError::Stopped)) | Err(_) => {
            world.counters().add("unknown", 1);
        }
    }
}

/// Starts linearizable reads on random nodes, and checks that each sees all previously acknowledged writes.
async fn run_reader(world: World) {
    let mut rng = world.rng("reader", 0);
    while !world.is_chaos_over() {
        sleep(Duration::from_millis(rng.random_range(20..150))).await;
        let running = world.running();
        if running.is_empty() {
            continue;
        }
        let node = running[rng.random_range(0..running.len())];
        let (Some(raft), Some(machine)) = (world.raft(node), world.machine(node)) else {
            continue;
        };
        let floor = world.observer().last_acked();
        let passed = timeout(Duration::from_secs(3), raft.read_barrier()).await;
        let Ok(Ok(index)) = passed else {
            world.counters().add("barriers_failed", 1);
            continue;
        };
        world.counters().add("barriers", 1);
        world.trace().event("barrier", node, &[index]);
        // Skip the check if the node has crashed meanwhile, because a real client would get no response.
        let same = |now: Arc<dyn ReplicatedStateMachine>| Arc::ptr_eq(&now, &machine);
        if !world.machine(node).is_some_and(same) {
            continue;
        }
        let applied = machine.applied().position.map_or(0, |p| p.index);
        if index < floor || applied < floor {
            world.observer().violation(format!(
                "a read on node {node} at {index} (applied {applied}) misses {floor}"
            ));
        }
    }
}
