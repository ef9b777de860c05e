//! Tests backups and restores on a real disk, including truncated, corrupted and concurrent backups.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Incoming, RestoreError, Source, check, list, manifest, restore};
use punctual_base::fault::Fault;
use punctual_base::ids::TenantId;
use punctual_base::time::{Millis, Timestamp};
use punctual_config::ServeConfig;
use punctual_model::command::admin::{AdminCommand, PutTenant, TakeOffice};
use punctual_model::command::{Actor, Command, CommandBatch, Envelope, Expect, codec};
use punctual_model::tenant::TenantSpec;
use punctual_node::{DataDir, DataDirError};
use punctual_rocks::log::RocksLog;
use punctual_rocks::{RocksResourceLimits, RocksStore};
use punctual_state::backup::archive::ArchiveWriter;
use punctual_state::backup::manifest::{FOLDER, Manifest, NAME};
use punctual_state::replica::Replica;
use punctual_state::state_machine::ReplicatedStateMachine;
use punctual_store::Checkpoint;
use punctual_store::log::{LogBody, LogRecord, LogStore, Position};

pub(crate) const NOW: Timestamp = Timestamp::from_millis(1_800_000_000_000);

fn memory() -> RocksResourceLimits {
    RocksResourceLimits::new(1 << 20, 1 << 20)
}

/// The archive of a state with a tenant `acme`, made at `taken_at`.
fn archive(taken_at: Timestamp) -> Vec<u8> {
    archive_of(taken_at, |checkpoint, _| checkpoint)
}

/// Like [`archive`], with the files that `complete` adds.
pub(crate) fn archive_of(
    taken_at: Timestamp,
    complete: impl FnOnce(Arc<dyn Checkpoint>, &Manifest) -> Arc<dyn Checkpoint>,
) -> Vec<u8> {
    let dir = tempfile::tempdir().expect("a directory");
    let store = RocksStore::open(dir.path(), &memory()).expect("a store");
    let replica = Replica::open(Arc::new(store)).expect("a replica");
    let tenant = PutTenant {
        tenant: TenantId::new("acme").expect("a name"),
        spec: TenantSpec::default(),
        expect: Expect::Any,
    };
    let commands = [
        AdminCommand::TakeOffice(TakeOffice { node: 1 }),
        AdminCommand::PutTenant(tenant),
    ];
    let envelope = |command| Envelope {
        actor: Actor::Anonymous,
        reason: None,
        request_id: None,
        received_at: None,
        idempotency: None,
        command: Command::Admin(command),
    };
    let batch = CommandBatch {
        proposed_at: NOW,
        term: 3,
        commands: commands.into_iter().map(envelope).collect(),
    };
    let position = Position {
        term: 3,
        leader: 1,
        index: 41,
    };
    let body = LogBody::Batch(codec::encode(&batch).expect("encodes"));
    replica
        .apply(vec![LogRecord { position, body }])
        .expect("applies");
    let about = Manifest {
        cluster: "demo".into(),
        index: 41,
        log_time: NOW,
        taken_at,
        level: 1,
        ..Manifest::default()
    };
    let checkpoint = replica.store().checkpoint().expect("a checkpoint");
    let mut packing = ArchiveWriter::new(complete(checkpoint, &about), about);
    let mut archive = Vec::new();
    while let Some(piece) = packing.next_chunk().expect("a piece") {
        archive.extend(piece);
    }
    archive
}

pub(crate) fn put(shelf: &Path, archive: &[u8]) -> Result<PathBuf, Fault> {
    let mut incoming = Incoming::begin(shelf)?;
    for piece in archive.chunks(10_000) {
        incoming.take(piece)?;
    }
    incoming.finish().map(|(path, _)| path)
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).expect("a directory");
    let name = |e: std::io::Result<fs::DirEntry>| e.expect("an entry").file_name();
    let mut names: Vec<_> = entries
        .map(|e| name(e).to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

#[test]
fn backups_appear_when_complete_and_concurrent_ones_get_distinct_names() {
    let dir = tempfile::tempdir().expect("a directory");
    let shelf = dir.path().join("backups");
    let archive = archive(NOW);
    let (mut one, mut two) = (
        Incoming::begin(&shelf).expect("begun"),
        Incoming::begin(&shelf).expect("begun"),
    );
    let (front, rest) = archive.split_at(archive.len() / 2);
    for incoming in [&mut one, &mut two] {
        incoming.take(front).expect("taken");
    }
    let found = list(&shelf).expect("a list");
    assert_eq!(found.len(), 2);
    assert!(found.iter().all(|f| f.manifest.is_err()), "{found:?}");
    for mut incoming in [one, two] {
        incoming.take(rest).expect("taken");
        let (path, _) = incoming.finish().expect("whole");
        assert!(check(&path).expect("readable").is_sound());
        for part in [path.clone(), path.join(FOLDER), path.join(NAME)] {
            let mode = fs::metadata(&part).expect("there").permissions().mode();
            assert_eq!(mode & 0o077, 0, "{}", part.display());
        }
    }
    assert_eq!(
        names(&shelf),
        ["demo-20270115-080000", "demo-20270115-080000-2"]
    );
}

#[test]
fn a_truncated_or_corrupted_archive_leaves_no_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let good = archive(NOW);
    for part in 0..20 {
        let cut = &good[..(good.len() - 2_048) * part / 20];
        assert!(put(dir.path(), cut).is_err(), "{part} of 20");
        let mut bad = good.clone();
        // The flipped bit is in a header, a file or the manifest, or in zero padding, where it is harmless.
        let place = (good.len() - 2_048) * part / 20 + 7;
        bad[place] ^= 4;
        if let Ok(path) = put(dir.path(), &bad) {
            assert_eq!(good[place], 0);
            fs::remove_dir_all(path).expect("removed");
        }
    }
    assert_eq!(names(dir.path()), Vec::<String>::new());
}

#[test]
fn a_flipped_byte_or_a_missing_end_of_any_file_is_found_later() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = put(dir.path(), &archive(NOW)).expect("a backup");
    let files = manifest(&path).expect("a manifest").files;
    assert!(files.iter().any(|file| file.name.ends_with(".sst")));
    for file in files.iter().filter(|file| file.len > 0) {
        let name = path.join(FOLDER).join(&file.name);
        let good = fs::read(&name).expect("readable");
        let mut bad = good.clone();
        bad[good.len() / 2] ^= 1;
        for content in [&bad[..], &good[..good.len() - 1]] {
            fs::write(&name, content).expect("written");
            let fault = check(&path).expect_err("damage");
            assert!(fault.to_string().contains(&file.name), "{fault}");
        }
        fs::write(&name, &good).expect("written");
    }
    assert!(check(&path).is_ok(), "reading changes nothing");
    fs::remove_file(path.join(NAME)).expect("removed");
    let none = check(&path).expect_err("no backup").to_string();
    assert!(none.contains("has no manifest"), "{none}");
}

fn config(dir: &Path) -> ServeConfig {
    ServeConfig {
        cluster_name: "again".into(),
        node_id: 7,
        data_dir: dir.to_owned(),
        ..ServeConfig::default()
    }
}

#[test]
fn a_restored_directory_holds_the_state_and_a_log_that_goes_on_after_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = put(dir.path(), &archive(NOW)).expect("a backup");
    let data = dir.path().join("data");
    let later = NOW.plus(Millis::days(2));
    let made = restore(&path, &config(&data), later, 5).expect("restored");
    {
        let held = DataDir::lock(&data).expect("a node may start");
        let store = RocksStore::open(held.path(), &memory()).expect("a store");
        let replica = Replica::open(Arc::new(store)).expect("a replica");
        let state = replica.memory();
        assert!(state.tenant_numbers.contains_key("acme"));
        assert_eq!(state.applied.now, NOW, "time goes on from where it was");
        assert_eq!(state.applied.position, Some(made.renewed.position));
        let log = RocksLog::open(held.path()).expect("a log");
        let status = log.status().expect("alive");
        assert_eq!(status.last, Some(made.renewed.position));
    }
    let again = restore(&path, &config(&data), later, 6);
    let is_full = matches!(again, Err(RestoreError::DataDir(DataDirError::NotEmpty(_))));
    assert!(is_full, "{again:?}");
}

#[test]
fn restore_fails_for_a_damaged_backup_or_an_earlier_clock() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = put(dir.path(), &archive(NOW)).expect("a backup");
    let early = restore(
        &path,
        &config(&dir.path().join("a")),
        NOW.minus(Millis(1)),
        5,
    );
    assert!(
        matches!(early, Err(RestoreError::Clock { .. })),
        "{early:?}"
    );
    assert!(!dir.path().join("a").exists());
    let files = manifest(&path).expect("a manifest").files;
    let table = files
        .iter()
        .find(|f| f.name.ends_with(".sst"))
        .expect("a table");
    let name = path.join(FOLDER).join(&table.name);
    let mut bytes = fs::read(&name).expect("readable");
    bytes[9] ^= 1;
    fs::write(&name, bytes).expect("written");
    let data = dir.path().join("b");
    assert!(restore(&path, &config(&data), NOW, 5).is_err());
    let half = DataDir::lock(&data).err().expect("no node starts there");
    assert!(matches!(half, DataDirError::HalfRestored(_)), "{half}");
}

#[test]
fn a_tar_file_is_read_like_a_directory_unless_it_is_damaged() {
    let dir = tempfile::tempdir().expect("a directory");
    let (file, good) = (dir.path().join("backup.tar"), archive(NOW));
    // Scheduled backups are uploaded in this form.
    let mut repacked = tar::Builder::new(Vec::new());
    repacked.sparse(false);
    repacked
        .append_dir_all(".", put(dir.path(), &good).expect("a backup"))
        .expect("packed");
    for content in [&good, &repacked.into_inner().expect("an archive")] {
        fs::write(&file, content).expect("written");
        let source = Source::open(&file).expect("a backup");
        let unpacked = source.path.clone();
        assert!(check(&unpacked).expect("readable").is_sound());
        drop(source);
        assert!(!unpacked.exists());
    }
    for content in [&good[..good.len() / 2], &good[1..], &[]] {
        fs::write(&file, content).expect("written");
        let error = Source::open(&file).expect_err("damage").to_string();
        assert!(
            error.contains("backup.tar") && error.contains("another backup"),
            "{error}"
        );
    }
}
