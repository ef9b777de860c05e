//! Tests [`crate::openraft_guards`], and the behaviour of openraft that we rely on, on one real node. The tests play
//! the other nodes.

use std::sync::atomic::Ordering;

use futures::{FutureExt, StreamExt};
use openraft::EntryPayload;
use openraft::storage::RaftLogReader;
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_64;

use super::*;
use crate::log::{LogAdapter, READ_BYTES_MAX};
use crate::network::HeartbeatStatus;
use punctual_store::log::high_water_mark::Witnessed;

/// How long a test watches a request that must not complete.
const STALL: Duration = Duration::from_secs(1);

/// The vote of node 2 as the leader of `term`.
fn vote(term: u64) -> LogVote {
    LogVote {
        term,
        leader: 2,
        committed: true,
    }
}

fn entry(index: u64) -> LogRecord {
    LogRecord {
        position: Position {
            term: 5,
            leader: 2,
            index,
        },
        body: LogBody::Blank,
    }
}

/// An append that also commits its entries.
fn append(term: u64, prev: Option<u64>, indexes: &[u64]) -> Request {
    Request::Append {
        vote: vote(term),
        prev: prev.map(|index| entry(index).position),
        commit: indexes.last().map(|index| entry(*index).position),
        records: indexes.iter().copied().map(entry).collect(),
    }
}

async fn empty_node() -> Result<NodeFixture, Fault> {
    start(
        &MemDisk::new(),
        Arc::new(InstantSyncDevice),
        RaftSettings::default(),
    )
    .await
}

impl NodeFixture {
    fn send(&self, request: &Request) -> BoxFuture<'static, Reply> {
        let handled = self.peers.handle(2, ConnectionKind::Log, request.encode());
        handled.map(|bytes| Reply::decode(&bytes).unwrap()).boxed()
    }

    /// Sends `request`, and disconnects while the node is still working on it.
    fn abandon(&self, request: &Request) {
        assert_eq!(self.send(request).now_or_never(), None);
    }

    /// Transfers a snapshot that ends at `index`. Returns the request that installs it.
    async fn transfer_snapshot(&self, term: u64, index: u64) -> Result<Request, Fault> {
        let source = FakeStateMachine::open(Arc::default());
        source.apply(vec![entry(index)])?;
        let (applied, checkpoint) = source.checkpoint()?;
        let files = checkpoint.files();
        let begin = Request::SnapshotBegin {
            vote: vote(term),
            last: applied.position,
            membership: None,
            files: files.iter().map(|f| (f.name.clone(), f.len)).collect(),
        };
        let Reply::Session(session) = self.send(&begin).await else {
            panic!("the transfer was rejected");
        };
        for (file, listed) in (0..).zip(files).filter(|(_, listed)| listed.len > 0) {
            let bytes = Bytes::from(checkpoint.read(&listed.name, 0, 1 << 20)?);
            let chunk = Request::SnapshotChunk {
                session,
                file,
                offset: 0,
                checksum: xxh3_64(&bytes),
                bytes,
            };
            assert_eq!(self.send(&chunk).await, Reply::Session(session));
        }
        Ok(Request::SnapshotEnd { session })
    }

    /// Starts to install a snapshot that ends at entry 5. The install lasts until the result is dropped.
    async fn begin_slow_install(&self) -> Result<std::sync::mpsc::Sender<()>, Fault> {
        let (keeper, condition) = std::sync::mpsc::channel();
        self.machine.hold_checkpoint(condition);
        let end = self.transfer_snapshot(5, 5).await?;
        tokio::select! {
            reply = self.send(&end) => panic!("{reply:?}"),
            begun = until("an install", || self.machine.has_reached_barrier()) => begun.map(|()| keeper),
        }
    }

    fn play(&self, peers: FakePeers) {
        *self.silence.fake_peers.lock() = Some(peers);
    }
}

/// The response of a node that agrees to everything.
fn agree(_node: u64, request: Request) -> Option<Reply> {
    match request {
        Request::Vote { vote, last, .. } => Some(Reply::Voted {
            vote,
            granted: true,
            last,
        }),
        Request::Append { .. } => Some(Reply::Appended(None)),
        Request::Clock => Some(Reply::Clock {
            wall: 0,
            reads: 1,
            own: Witnessed::default(),
            yours: Witnessed::default(),
            digests: Vec::new(),
        }),
        _ => None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_with_a_gap_is_rejected() -> Result<(), Fault> {
    let subject = empty_node().await?;
    for (prev, indexes, is_accepted) in [
        (None, [3, 4], false),
        (None, [0, 1], true),
        (Some(1), [3, 4], false),
        (Some(1), [2, 4], false),
        (Some(1), [2, 3], true),
    ] {
        let reply = subject.send(&append(5, prev, &indexes)).await;
        assert_eq!(
            reply == Reply::Appended(None),
            is_accepted,
            "{indexes:?}: {reply:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_skipped_snapshot_is_acknowledged_only_after_the_log_is_synced() -> Result<(), Fault> {
    let (disk, device) = (MemDisk::new(), Arc::new(StallingDisk::default()));
    let subject = start(&disk, Arc::clone(&device) as _, RaftSettings::default()).await?;
    subject.send(&append(5, None, &[0])).await;
    *device.0.lock() = Some(Vec::new());
    subject.abandon(&append(5, Some(0), &[1, 2]));
    until("applied", || subject.node.status().applied == Some(2)).await?;
    let mut end = subject.send(&subject.transfer_snapshot(5, 2).await?);
    assert_eq!(timeout(STALL, &mut end).await.ok(), None);
    let next = Request::SnapshotBegin {
        vote: vote(5),
        last: None,
        membership: None,
        files: Vec::new(),
    };
    assert!(matches!(subject.send(&next).await, Reply::Failed(_)));
    let syncs = device.0.lock().take();
    syncs.into_iter().flatten().for_each(|done| done(Ok(())));
    assert_eq!(end.await, Reply::Installed(vote(5)));
    assert_eq!(disk.durable().0.last, Some(entry(2).position));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_snapshot_is_acknowledged_only_after_the_install() -> Result<(), Fault> {
    let subject = empty_node().await?;
    let install = subject.begin_slow_install().await?;
    let mut end = subject.send(&subject.transfer_snapshot(5, 5).await?);
    assert_eq!(timeout(STALL, &mut end).await.ok(), None);
    drop(install);
    assert_eq!(end.await, Reply::Installed(vote(5)));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applying_does_not_overtake_a_queued_snapshot() -> Result<(), Fault> {
    let subject = empty_node().await?;
    let install = subject.begin_slow_install().await?;
    // These queue up behind the install: entries, a new term's probes, and its snapshot.
    subject.abandon(&append(5, Some(5), &[6, 7, 8]));
    subject.abandon(&append(6, Some(7), &[]));
    subject.abandon(&append(6, Some(8), &[]));
    let mut end = subject.send(&subject.transfer_snapshot(6, 20).await?);
    assert_eq!(timeout(STALL, &mut end).await.ok(), None);
    drop(install);
    assert_eq!(end.await, Reply::Installed(vote(6)));
    subject.send(&append(6, Some(20), &[21])).await;
    until("applied", || subject.node.status().applied == Some(21)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_ends_inside_the_log_does_not_stall_applying() -> Result<(), Fault> {
    let subject = empty_node().await?;
    let request = |commit, records| Request::Append {
        vote: vote(5),
        prev: None,
        commit,
        records,
    };
    subject
        .send(&request(None, (0..10).map(entry).collect()))
        .await;
    let end = subject.transfer_snapshot(5, 4).await?;
    assert_eq!(subject.send(&end).await, Reply::Installed(vote(5)));
    subject
        .send(&request(Some(entry(9).position), Vec::new()))
        .await;
    until("applied", || subject.node.status().applied == Some(9)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_changes_no_members_before_its_first_commit() -> Result<(), Fault> {
    let subject = empty_node().await?;
    let node = &subject.node;
    node.bootstrap(members(&[1, 2, 3])).await?;
    until("the first entry", || node.status().last_log.is_some()).await?;
    let first = node.shared.log.status()?.last;
    subject
        .send(&Request::Append {
            vote: vote(5),
            prev: first,
            commit: first,
            records: Vec::new(),
        })
        .await;
    subject.play(|node, request| match request {
        Request::Append { records, .. } if !records.is_empty() => None,
        other => agree(node, other),
    });
    until("a lease", || node.status().quorum_ack_age_ms.is_some()).await?;
    let add = || node.add_learner(4, NodeAddress::default());
    let early = timeout(2 * node.shared.settings.barrier_deadline(), add()).await;
    assert!(node.status().members.learners.is_empty());
    assert_eq!(early, Ok(Err(MembershipError::InProgress)));
    subject.play(agree);
    until("a commit", || node.status().committed > Some(0)).await?;
    assert_eq!(add().await, Ok(()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_keeps_writing_after_a_transfer_to_a_dead_node() -> Result<(), Fault> {
    let subject = empty_node().await?;
    subject.play(|node, request| agree(node, request).filter(|_| node != 2));
    subject.node.bootstrap(members(&[1, 2, 3])).await?;
    until("a commit", || subject.node.status().committed > Some(0)).await?;
    assert!(!subject.node.transfer_leader(Some(2)).await);
    write(&subject, 1).await?;
    let target = crate::openraft_guards::first_responding(&subject.node.shared, vec![2, 3]);
    assert_eq!(target.await, Some(3));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_rejection_does_not_cancel_a_pre_vote() -> Result<(), Fault> {
    let subject = empty_node().await?;
    subject.node.bootstrap(members(&[1, 2, 20])).await?;
    // This node votes for node 2, and never hears that it won. Node 2 always responds before node 20.
    ask_for_vote(&subject, 2, 5).await?;
    subject.play(|node, request| match request {
        Request::Vote {
            pre: true, last, ..
        } if node == 2 => Some(Reply::Voted {
            vote: vote(5),
            granted: false,
            last,
        }),
        other => agree(node, other),
    });
    until("leads", || subject.node.status().is_leader()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_is_applied_in_full_without_being_held_in_memory() -> Result<(), Fault> {
    let subject = empty_node().await?;
    for index in 0..20_u64 {
        let body = LogBody::Batch(vec![1; 1 << 19].into());
        let request = Request::Append {
            vote: vote(5),
            prev: index.checked_sub(1).map(|prev| entry(prev).position),
            commit: None,
            records: vec![LogRecord {
                body,
                ..entry(index)
            }],
        };
        assert_eq!(subject.send(&request).await, Reply::Appended(None));
    }
    let shared = &subject.node.shared;
    let mut log = LogAdapter::<OnTokio>::new(
        Arc::clone(&shared.log),
        Arc::clone(&shared.machine),
        shared.stop.clone(),
        HeartbeatStatus::default(),
        Arc::default(),
    );
    for (range, limit) in [(0..20, READ_BYTES_MAX), (10..11, 0)] {
        let entries: Vec<_> = log.entries_stream(range).await.collect().await;
        let sizes = entries
            .into_iter()
            .map(|entry| match entry.unwrap().payload {
                EntryPayload::Normal(batch) => batch.0.len() as u64,
                other => panic!("{other:?}"),
            });
        assert!(sizes.sum::<u64>() <= limit);
    }
    subject.send(&append(5, Some(19), &[20])).await;
    until("applied", || subject.node.status().applied == Some(20)).await?;
    assert_eq!(
        subject.machine.applied_bytes.load(Ordering::SeqCst),
        20 << 19
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_a_voter_is_under_way_until_it_commits() -> Result<(), Fault> {
    let subject = empty_node().await?;
    let node = &subject.node;
    subject.play(agree);
    node.bootstrap(members(&[1, 2, 3])).await?;
    until("a commit", || node.status().committed > Some(0)).await?;
    subject.play(|node, request| match request {
        Request::Append { records, .. } if !records.is_empty() => None,
        other => agree(node, other),
    });
    let mut removal = node.remove(3);
    tokio::select! {
        early = &mut removal => panic!("{early:?}"),
        begun = until("the change", || node.status().members.index > Some(0)) => begun?,
    }
    assert!(node.status().members.joint);
    assert!(node.remove(3).await.is_err());
    subject.play(agree);
    assert_eq!(removal.await, Ok(()));
    assert!(!node.status().members.joint);
    Ok(())
}
