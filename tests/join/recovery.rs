//! Loses a cluster that has complete backups, and restores it with and without its recovery key.

use std::fs;

use serde_json::Value;

use super::{INIT, Machine, until};

impl Machine {
    pub(super) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -o json"))).expect(line)
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.home.path().join(name).display().to_string()
    }

    /// Saves the key that this `init` command prints, and returns the option that names its file.
    pub(super) fn save_key(&self, init: &str, on: &Self, name: &str) -> String {
        let result = self.json(init);
        on.write(name, result["recovery_key"].as_str().expect("a key"));
        format!("--recovery-key-file {}", on.path(name))
    }

    pub(super) fn back_up(&self, to: &Self) -> String {
        // Wait until the node has started. `queue list` waits for that, but `backup create` does
        // not.
        self.run("queue list");
        let backup = self.json(&format!("backup create {}", to.path("manual")));
        backup["path"].as_str().expect("a path").to_owned()
    }

    fn is_empty(&self) -> bool {
        fs::read_dir(&self.home).expect("a directory").count() == 0
    }
}

#[tokio::test]
async fn the_uploaded_backup_and_the_key_bring_hosts_settings_and_backups_back() {
    let [old, new, host, safe] = [(); 4].map(|()| Machine::new());
    let init = format!("{INIT} --backups {}", old.ports);
    // An interrupted command must not use up the only showing of the key.
    old.interrupt(&format!("{INIT} --backups"), &["backup-defaults.toml"]);
    let key = old.save_key(&init, &safe, "key");
    assert_eq!(old.json(&init)["recovery_key"], Value::Null);
    let node = old.start(INIT);
    let _worker = host.start(&format!("join {}", old.run("invite host db1")));
    old.run("token create shop --role producer");
    drop(node);

    let (script, uploaded) = (old.path("upload.sh"), safe.path("uploaded.tar"));
    old.write("upload.sh", "cat > \"$1.part\" && mv \"$1.part\" \"$1\"");
    let daily = old.read("backup-defaults.toml");
    let upload = format!("command = [\"sh\", {script:?}, {uploaded:?}]\nfiles = [{script:?}]\n");
    old.write("backup-defaults.toml", &(daily + &upload));
    let settings = old.read("punctual.toml") + "private_networks = true\n";
    let settings = format!("purge_after = \"3d\"\ninsecure_no_auth = true\n{settings}");
    old.write("punctual.toml", &settings);
    let node = old.start(INIT);
    until(|| safe.has("uploaded.tar")).await;
    drop(node);
    let backup = safe.path("backup.tar");
    fs::copy(&uploaded, &backup).expect("a copy");
    let secret = &safe.read("key")[16..74];
    let mut grep = std::process::Command::new("grep");
    let found = grep.args(["-rqF", secret]).arg(old.home.path()).status();
    assert_eq!(found.expect("it starts").code(), Some(1));

    let stranger = Machine::new();
    let wrong = stranger.save_key(
        &format!("{INIT} --backups {}", stranger.ports),
        &safe,
        "other",
    );
    let mut bytes = fs::read(&backup).expect("a backup");
    bytes[1_024] ^= 1;
    fs::write(safe.path("damaged.tar"), bytes).expect("a file");
    let damaged = format!(
        "{INIT} {} --restore {}",
        new.ports,
        safe.path("damaged.tar")
    );
    let restore = format!("{INIT} --restore {backup}");
    new.fails(&format!("{restore} {wrong}"), "does not open this backup");
    new.fails(&format!("{damaged} {key}"), "nothing was restored");
    new.fails(&damaged, "nothing was restored");
    assert!(new.is_empty());

    let without_key = Machine::new();
    let result = without_key.json(&format!("{restore} {}", without_key.ports));
    let expected = serde_json::json!({"hosts": ["db1"], "tokens": ["shop"]});
    assert_eq!(result["reconnect"], expected);
    without_key.fails(&format!("{restore} {key}"), "another certificate authority");

    // Give no port options, so that the restore must take the ports from the backup.
    let new = Machine {
        ports: String::new(),
        ..new
    };
    new.write("upload.sh", "another script");
    drop(old);
    fs::remove_file(&uploaded).expect("a file");
    let _node = new.start(&format!("{restore} {key}"));
    new.run("execution submit --host db1 --command true --wait");
    let settings = new.read("punctual.toml");
    assert!(settings.contains("private_networks = true") && settings.contains("purge_after"));
    // The old machine's own settings are not restored. Its `disk_reserve` was fitted to its disk.
    assert!(!settings.contains("insecure_no_auth") && !settings.contains("disk_reserve"));
    assert_eq!(new.read("upload.sh"), "another script");
    until(|| safe.has("uploaded.tar")).await;
    new.run(&format!("backup verify {uploaded} {key}"));
    assert!(new.has("backups"));
}

#[tokio::test]
async fn an_existing_cluster_gets_a_key_and_a_new_authority_replaces_it() {
    let [machine, safe] = [(); 2].map(|()| Machine::new());
    machine.fails("init --backups", "not a node");
    let node = machine.start(INIT);
    let plain = machine.back_up(&safe);
    assert!(!fs::exists(format!("{plain}/state/recovery.age")).expect("a backup"));
    drop(node);

    let mut earlier = (plain.clone(), "not a complete backup");
    for (change, keeps_authority) in [
        ("init --backups", true),
        ("init --new-recovery-key", true),
        ("init --new-authority", false),
    ] {
        let certificate = machine.read("ca.pem");
        let key = machine.save_key(change, &safe, "key");
        assert_eq!(machine.read("ca.pem") == certificate, keeps_authority);
        let _node = machine.start(INIT);
        // The leader does not wait for the night, because the new key opens no earlier backup.
        let opens = |path: &std::path::Path| {
            let line = format!("backup verify {} {key}", path.display());
            machine.attempt(&line).is_ok()
        };
        let is_backed_up = || {
            let all = fs::read_dir(machine.path("backups")).expect("a directory");
            all.flatten().any(|it| opens(&it.path()))
        };
        until(is_backed_up).await;
        let backup = machine.back_up(&safe);
        machine.run(&format!("backup verify {backup} {key}"));
        machine.fails(&format!("backup verify {} {key}", earlier.0), earlier.1);
        earlier = (backup, "does not open this backup");
    }
    assert!(machine.read("backup-defaults.toml").contains("0 3 * * *"));

    let (data, config) = (machine.path("data"), machine.path("punctual.toml"));
    for restore in [
        format!("{INIT} --restore"),
        format!("backup restore --config {config}"),
    ] {
        fs::remove_dir_all(&data).expect("a directory");
        machine.fails(&format!("{restore} {plain}"), "did not sign");
        machine.run(&format!("{restore} {plain} --allow-unsigned"));
        fs::remove_dir_all(&data).expect("a directory");
        machine.run(&format!("{restore} {}", earlier.0));
    }
}

#[tokio::test]
async fn a_follower_that_lacks_a_file_for_backups_is_a_problem() {
    let [first, second] = [(); 2].map(|()| Machine::new());
    first.run(&format!("{INIT} --backups {}", first.ports));
    first.write("rclone.conf", "");
    let files = format!("files = [{:?}]\n", first.path("rclone.conf"));
    let settings = first.read("backup-defaults.toml") + &files;
    first.write("backup-defaults.toml", &settings);
    let _first = first.start(INIT);
    let join = format!("join {}", first.run("invite node"));
    second.run(&format!("{join} {}", second.ports));
    let inherited = second.read("backup-defaults.toml");
    let own = inherited.replace(&first.path("rclone.conf"), &second.path("rclone.conf"));
    second.write("backup-defaults.toml", &own);
    let _second = second.start(&join);
    let status = || first.attempt("status").unwrap_or_default();
    until(|| status().contains("Backups on node 2 lack files")).await;
    assert!(!status().contains("on node 1 lack"));
    second.run(&format!("backup create {} --stale", second.path("rescue")));
}

#[test]
fn a_backup_of_the_settings_directory_is_restored_file_by_file() {
    let [old, new, safe] = [(); 3].map(|()| Machine::new());
    let init = format!("{INIT} --backups {} {}", safe.path("daily"), old.ports);
    let key = old.save_key(&init, &safe, "key");
    // The package keeps the data outside the settings' directory.
    fs::rename(old.path("data"), safe.path("data")).expect("a directory");
    let settings = old.read("punctual.toml");
    let settings = settings.replace(&old.path("data"), &safe.path("data"));
    old.write("punctual.toml", &settings);
    let files = |machine: &Machine| format!("files = [{:?}]\n", machine.home.path());
    let defaults = old.read("backup-defaults.toml") + &files(&old);
    old.write("backup-defaults.toml", &defaults);
    old.write("rclone.conf", "secret");
    let _node = old.start(INIT);
    let backup = old.back_up(&safe);
    new.run(&format!("{INIT} {} --restore {backup} {key}", new.ports));
    assert_eq!(new.read("rclone.conf"), "secret");
    assert!(new.read("backup-defaults.toml").ends_with(&files(&new)));
    assert!(!new.has("restored"));
}

#[test]
fn an_interrupted_restore_is_repeated_directly() {
    let [old, new, safe] = [(); 3].map(|()| Machine::new());
    let key = old.save_key(&format!("{INIT} --backups {}", old.ports), &safe, "key");
    let node = old.start(INIT);
    old.run("schedule put nightly --every 1d");
    let backup = old.back_up(&safe);
    drop(node);
    let restore = format!("{INIT} --restore {backup} {key}");
    // Interrupt the restore twice. The second time is at `backup-defaults.toml`, which is written
    // after all the data.
    new.interrupt(
        &format!("{restore} --hold"),
        &["admin-token", "backup-defaults.toml"],
    );
    assert!(new.has("data/restoring") && new.has("data/identity"));
    new.run(&format!("{restore} {}", new.ports));

    let config = new.path("punctual.toml");
    for repeat in [
        format!("backup restore {backup} --config {config}"),
        restore,
    ] {
        // A restore leaves this file if it is killed just before its end.
        new.write("data/restoring", "");
        new.fails(&format!("serve --config {config}"), "repeat the restore");
        new.run(&repeat);
        assert!(!new.has("data/restoring"));
    }
    let _node = new.start(INIT);
    new.run("schedule get nightly");
}
