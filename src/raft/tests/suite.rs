//! Runs openraft's storage test suite on our log stores and the state machine adapter.

use std::sync::Arc;

use openraft::StorageError;
use openraft::storage::RaftLogStorage;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft_rt_tokio::TokioRuntime;

use super::machine::TestMachine;
use crate::log::LogAdapter;
use crate::loss::check_held;
use crate::machine::MachineAdapter;
use crate::stop::Stop;
use crate::types::{Types, from_vote};
use punctual_base::fault::Fault;
use punctual_state::machine::Machine;
use punctual_store::MemStore;
use punctual_store::log::mem::{InstantSync, MemDisk, MemLog};
use punctual_store::log::{LogBody, LogRecord, LogStore, LogVote, LogWrite, Position};

type C = Types<TokioRuntime>;
type Log = LogAdapter<TokioRuntime>;
type State = MachineAdapter<TokioRuntime>;

/// Builds one node's log and state machine adapters.
fn adapters(log: impl LogStore) -> (Log, State) {
    let machine = TestMachine::open(Arc::new(MemStore::new()));
    let stop = Stop::new(Arc::new(|fault: &Fault| panic!("{fault}")));
    let log = LogAdapter::new(
        Arc::new(log),
        Arc::clone(&machine) as _,
        stop,
        crate::network::Heartbeats::default(),
    );
    (log, MachineAdapter::new(machine))
}

struct InMemory;

impl StoreBuilder<C, Log, State, ()> for InMemory {
    async fn build(&self) -> Result<((), Log, State), StorageError<C>> {
        let log = MemLog::open(&MemDisk::new(), Arc::new(InstantSync));
        let (log, machine) = adapters(log);
        Ok(((), log, machine))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_in_memory_passes_the_librarys_suite() -> Result<(), StorageError<C>> {
    Suite::test_all(InMemory).await
}

mod on_disk {
    use openraft::type_config::TypeConfigExt;

    use super::*;
    use punctual_rocks::log::RocksLog;

    struct OnDisk;

    impl StoreBuilder<C, Log, State, tempfile::TempDir> for OnDisk {
        async fn build(&self) -> Result<(tempfile::TempDir, Log, State), StorageError<C>> {
            let failed = |fault: Fault| StorageError::read(C::err_from_string(fault.to_string()));
            let dir = tempfile::tempdir().map_err(|e| failed(Fault::storage("test", e)))?;
            let log = RocksLog::open(dir.path()).map_err(failed)?;
            let (log, machine) = adapters(log);
            Ok((dir, log, machine))
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn log_on_disk_passes_the_librarys_suite() -> Result<(), StorageError<C>> {
        Suite::test_all(OnDisk).await
    }
}

#[tokio::test]
async fn a_vote_outlasts_a_crash_and_what_is_applied_is_never_truncated() {
    let disk = MemDisk::new();
    let machine = TestMachine::open(Arc::new(MemStore::new()));
    let store = Arc::new(MemLog::open(&disk, Arc::new(InstantSync)));
    let stop = Stop::new(Arc::new(|_| {}));
    let mut log = Log::new(
        store,
        Arc::clone(&machine) as _,
        stop.clone(),
        crate::network::Heartbeats::default(),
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
    assert!(log.truncate_after(None).await.is_err() && stop.is_told());
    disk.crash(0, 0);
    assert_eq!(disk.durable().0.vote, Some(vote));
}

#[test]
fn another_entry_in_the_place_of_an_applied_one_is_refused() {
    let log = MemLog::open(&MemDisk::new(), Arc::new(InstantSync));
    let [position, other] = [3, 4].map(|term| Position {
        term,
        leader: 1,
        index: 0,
    });
    let entries = vec![LogRecord {
        position,
        body: LogBody::Blank,
    }];
    log.submit(LogWrite::Append(entries), Box::new(drop))
        .unwrap();
    assert!(check_held(&log, &position, &position).is_ok());
    assert!(check_held(&log, &position, &other).is_err());
}
