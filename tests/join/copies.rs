//! Restores a backup beside its running cluster: as the guide's drill, and by mistake.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{INIT, Machine, until};
use crate::processes::{PATIENT, Process, free_address};

const OTHER_COPY: &str = "both start every job";

/// Starts a cluster that appends each upload's name to the file `uploads` of `storage`. Returns the node, and the option for its key.
async fn production(old: &Machine, storage: &Machine) -> (Process, String) {
    let key = old.save_key(&format!("{INIT} --backups {}", old.ports), old, "key");
    let upload = format!(
        "cat > /dev/null; echo {{name}} >> {}",
        storage.path("uploads")
    );
    let settings =
        old.read("backup-defaults.toml") + &format!("command = ['sh', '-c', '{upload}']\n");
    old.write("backup-defaults.toml", &settings);
    let node = old.start(INIT);
    until(|| storage.has("uploads")).await;
    (node, key)
}

#[tokio::test]
async fn the_drill_of_the_guide_leaves_production_alone() {
    let [old, drill, storage] = [(); 3].map(|()| Machine::new());
    let (_node, key) = production(&old, &storage).await;
    old.run("schedule put invoices --every 1d");
    let guide = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/guides/backup.md");
    let guide = fs::read_to_string(guide).expect("the guide");
    let (_, section) = guide.split_once("## Test a restore").expect("the section");
    let blocks = section.split("```").skip(1).step_by(2);
    let blocks = Vec::from_iter(blocks.filter_map(|it| it.strip_prefix("sh\n")));
    let found = "for _ in $(seq 600); do punctual status | grep 'is still running at' && break; sleep 0.3; done\n";
    let script = format!(
        "trap 'kill $(jobs -p) 2> /dev/null || true' EXIT\n{}",
        blocks.join(found)
    )
    .replace("BACKUP", &old.back_up(&drill))
    .replace("--recovery-key-file KEY_FILE", &key)
    .replace("--port 7099", &format!("--port {}", free_address().port()))
    .replace(
        "--peer-port 7199",
        &format!("--peer-port {}", free_address().port()),
    );
    let programs = Path::new(env!("CARGO_BIN_EXE_punctual"))
        .parent()
        .expect("a directory");
    let done = Command::new("bash")
        .args(["-ec", &format!("exec 2>&1\n{script}")])
        .current_dir(&drill.home)
        .env("PATH", format!("{}:/usr/bin:/bin", programs.display()))
        .envs(PATIENT)
        .output()
        .expect("it starts");
    let printed = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success() && !drill.has("drill"), "{printed}");
    for text in ["still responds", "invoices", "is still running at"] {
        assert!(printed.contains(text), "{text}: {printed}");
    }
    assert!(!old.run("status").contains(OTHER_COPY));
    assert_eq!(storage.read("uploads").lines().count(), 1);
}

#[tokio::test]
async fn two_live_copies_are_a_problem_in_both_and_only_the_original_uploads() {
    let [old, new, storage] = [(); 3].map(|()| Machine::new());
    let (node, key) = production(&old, &storage).await;
    let _copy = new.start(&format!("{INIT} --restore {} {key}", old.back_up(&new)));
    for machine in [&new, &old] {
        until(|| machine.run("status").contains(OTHER_COPY)).await;
    }
    let uploads = || storage.read("uploads").lines().count();
    new.fails("backup now", "was not uploaded");
    assert_eq!(uploads(), 1);
    old.run("backup now");
    assert_eq!(uploads(), 2);

    drop(node);
    new.run("backup now");
    assert_eq!(uploads(), 3);
    assert!(!new.run("status").contains(OTHER_COPY));
}

#[tokio::test]
async fn a_restore_is_shown_until_it_is_acknowledged_and_a_newer_host_joins_again() {
    let [old, new, host] = [(); 3].map(|()| Machine::new());
    let key = old.save_key(&format!("{INIT} --backups {}", old.ports), &new, "key");
    let node = old.start(INIT);
    old.run("invite person ada --role operator");
    old.run("token create former --role operator");
    let backup = old.back_up(&new);
    old.run("token revoke former");
    let worker = host.run(&format!("join {}", old.run("invite host db1")));
    drop(node);

    let restore = format!("{INIT} --restore {backup} {key}");
    assert!(!new.notes(&restore).contains("still responds"));
    let start = || new.serve(&new.run(&restore));
    let node = start();
    new.run("token create later --role admin");
    let status = new.run("status");
    for text in ["writes between", "people (ada)", "tokens (admin, former)"] {
        assert!(status.contains(text), "{text}: {status}");
    }
    assert!(!new.run("problem list -o json").contains("other_copy"));

    host.fails("token show", "a host must join again");
    host.run(&format!("join {}", new.run("invite host db1")));
    let _worker = host.serve(&worker);
    new.run("execution submit --host db1 --command true --wait");

    drop(node);
    let _node = start();
    for _ in 0..2 {
        new.run("restore acknowledge");
    }
    assert!(!new.run("status").contains("writes between"));
    let audit = new.run("audit list -o json");
    for text in [
        "cluster.restore",
        "writes between",
        "added by the restore",
        "restore.acknowledge",
    ] {
        assert_eq!(audit.matches(text).count(), 1, "{text}: {audit}");
    }
    new.run("audit verify");
}
