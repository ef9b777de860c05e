//! Runs openraft's storage test suite on our log stores and the state machine adapter.

use std::sync::Arc;

use openraft::StorageError;
use openraft::storage::RaftLogStorage;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft_rt_tokio::TokioRuntime;

use super::fake_state_machine::FakeStateMachine;
use crate::log::LogAdapter;
use crate::lost_entries::{check_applied_entry, compare};
use crate::state_machine::StateMachineAdapter;
use crate::stop_hook::StopHandle;
use crate::types::{TypeConfig, from_vote};
use punctual_base::fault::Fault;
use punctual_state::state_machine::ReplicatedStateMachine;
use punctual_store::MemStore;
use punctual_store::log::mem::{InstantSyncDevice, MemDisk, MemLog};
use punctual_store::log::{LogBody, LogRecord, LogStore, LogVote, LogWrite, Position};

type TestConfig = TypeConfig<TokioRuntime>;
type Log = LogAdapter<TokioRuntime>;
type TestMachineAdapter = StateMachineAdapter<TokioRuntime>;

/// Builds one node's log and state machine adapters.
fn adapters(log: impl LogStore) -> (Log, TestMachineAdapter) {
    let machine = FakeStateMachine::open(Arc::new(MemStore::new()));
    let stop = StopHandle::new(Arc::new(|fault: &Fault| panic!("{fault}")));
    let store: Arc<dyn LogStore> = Arc::new(log);
    let log = LogAdapter::new(
        Arc::clone(&store),
        Arc::clone(&machine) as _,
        stop,
        crate::network::HeartbeatStatus::default(),
        Arc::default(),
    );
    (log, StateMachineAdapter::new(machine, store))
}

struct MemoryStoreBuilder;

impl StoreBuilder<TestConfig, Log, TestMachineAdapter, ()> for MemoryStoreBuilder {
    async fn build(&self) -> Result<((), Log, TestMachineAdapter), StorageError<TestConfig>> {
        let log = MemLog::open(&MemDisk::new(), Arc::new(InstantSyncDevice));
        let (log, machine) = adapters(log);
        Ok(((), log, machine))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_in_memory_passes_the_librarys_suite() -> Result<(), StorageError<TestConfig>> {
    Suite::test_all(MemoryStoreBuilder).await
}

mod on_disk {
    use openraft::type_config::TypeConfigExt;

    use super::*;
    use punctual_rocks::log::RocksLog;

    struct DiskStoreBuilder;

    impl StoreBuilder<TestConfig, Log, TestMachineAdapter, tempfile::TempDir> for DiskStoreBuilder {
        async fn build(
            &self,
        ) -> Result<(tempfile::TempDir, Log, TestMachineAdapter), StorageError<TestConfig>>
        {
            let failed =
                |fault: Fault| StorageError::read(TestConfig::err_from_string(fault.to_string()));
            let dir = tempfile::tempdir().map_err(|e| failed(Fault::storage("test", e)))?;
            let log = RocksLog::open(dir.path()).map_err(failed)?;
            let (log, machine) = adapters(log);
            Ok((dir, log, machine))
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn log_on_disk_passes_the_librarys_suite() -> Result<(), StorageError<TestConfig>> {
        Suite::test_all(DiskStoreBuilder).await
    }
}

#[tokio::test]
async fn a_vote_outlasts_a_crash_and_what_is_applied_is_never_truncated() {
    let (disk, state) = (MemDisk::new(), Arc::new(MemStore::new()));
    let machine = FakeStateMachine::open(Arc::clone(&state));
    let store = Arc::new(MemLog::open(&disk, Arc::new(InstantSyncDevice)));
    let stop = StopHandle::new(Arc::new(|_| {}));
    let mut log = Log::new(
        store,
        Arc::clone(&machine) as _,
        stop.clone(),
        crate::network::HeartbeatStatus::default(),
        Arc::default(),
    );
    let (term, leader) = (3, 2);
    let vote = LogVote {
        term,
        leader,
        committed: false,
    };
    log.save_vote(&from_vote(&vote)).await.unwrap();
    let position = Position {
        term,
        leader,
        index: 0,
    };
    machine
        .apply(vec![LogRecord {
            position,
            body: LogBody::Blank,
        }])
        .unwrap();
    assert!(log.truncate_after(None).await.is_err() && stop.is_stopping());
    disk.crash(0, 0);
    assert_eq!(disk.durable().0.vote, Some(vote));
    assert_eq!(applied_after_a_crash(&state), Some(position));
}

fn applied_after_a_crash(state: &MemStore) -> Option<Position> {
    let restarted = FakeStateMachine::open(Arc::new(state.crash(0)));
    restarted.applied().position
}

#[test]
fn replacing_an_applied_entry_is_rejected() {
    let log = MemLog::open(&MemDisk::new(), Arc::new(InstantSyncDevice));
    let [position, other] = [3, 4].map(|term| Position {
        term,
        leader: 1,
        index: 0,
    });
    let entries = vec![LogRecord {
        position,
        body: LogBody::Blank,
    }];
    let state = Arc::new(MemStore::new());
    let machine = FakeStateMachine::open(Arc::clone(&state));
    machine.apply(entries.clone()).unwrap();
    log.submit(LogWrite::Append(entries), Box::new(drop))
        .unwrap();
    let check = |theirs| check_applied_entry(&log, machine.as_ref(), &position, theirs);
    assert!(check(&position).is_ok());
    assert!(check(&other).is_err());
    assert_eq!(applied_after_a_crash(&state), Some(position));
}

#[test]
fn a_short_log_of_a_later_term_is_purged_after_an_interrupted_install() {
    let entry = |term, index| LogRecord {
        position: Position {
            term,
            leader: 1,
            index,
        },
        body: LogBody::Blank,
    };
    let machine = FakeStateMachine::open(Arc::new(MemStore::new()));
    machine
        .apply(vec![entry(2, 0), entry(2, 1), entry(2, 2)])
        .unwrap();
    let log = MemLog::open(&MemDisk::new(), Arc::new(InstantSyncDevice));
    let vote = LogVote {
        term: 4,
        leader: 1,
        committed: true,
    };
    for write in [
        LogWrite::Vote(vote),
        LogWrite::Append(vec![entry(2, 0), entry(3, 1)]),
    ] {
        log.submit(write, Box::new(drop)).unwrap();
    }
    compare(&log, machine.as_ref()).unwrap();
    assert_eq!(log.status().unwrap().last, Some(entry(2, 2).position));
}
