//! Tests the crontab provider with hand-written and damaged files. The conformance kit tests the general provider
//! contract.

use serde_json::{Value, json};

use super::*;

const SHARED: &str =
    "# nightly\nMAILTO=ops\n1 2\t* * * root first\nA='x y'\n@daily root second 100\\%\n";

struct CronDirFixture {
    _dir: tempfile::TempDir,
    cron: Crontab,
    fence: u64,
}

impl CronDirFixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cron = Crontab {
            directory: dir.path().into(),
            users: None,
            flavour: CronDaemon::Debian,
            watch: false,
        };
        let host = Self {
            _dir: dir,
            cron,
            fence: 0,
        };
        host.store("shared", SHARED, 0o644);
        host
    }

    fn store(&self, file: &str, text: &str, mode: u32) {
        let path = self.cron.directory.join(file);
        fs::write(&path, text).unwrap();
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    fn text(&self, file: &str) -> String {
        fs::read_to_string(self.cron.directory.join(file)).unwrap()
    }

    fn job(&self, command: &str) -> Option<ProviderJob> {
        self.cron
            .jobs(None)
            .unwrap()
            .into_iter()
            .find(|job| job.spec.text().contains(command))
    }

    /// Writes a job, or deletes it if `spec` is `null`.
    fn put(&mut self, name: &str, spec: Value, enabled: bool) -> Result<(), String> {
        self.fence += 1;
        let call = json!({"name": name, "delete": spec.is_null(), "spec": spec, "enabled": enabled, "fence": self.fence});
        let call = serde_json::from_str(&call.to_string()).unwrap();
        let result = self
            .cron
            .change(&call, Instant::now() + Duration::from_secs(600))
            .unwrap();
        (result.outcome == SendOutcome::Applied)
            .then_some(())
            .ok_or(result.detail.unwrap())
    }
}

fn spec() -> Value {
    json!({"cron": "* * * * *", "user": "root", "command": "mine", "env": {"A": "say \"b\"", "B": ""}})
}

#[test]
fn a_line_is_adopted_disabled_and_deleted_in_place() {
    let mut host = CronDirFixture::new();
    let (first, second) = (host.job("first").unwrap(), host.job("second"));
    for enabled in [true, false, true] {
        host.put(&first.name, json!(first.spec), enabled).unwrap();
        let now = host.job("first").unwrap();
        assert_eq!(
            (&now.name, &now.spec, now.enabled),
            (&first.name, &first.spec, enabled)
        );
        assert_eq!(host.job("second"), second);
    }
    assert!(
        host.put(&first.name, spec(), true)
            .unwrap_err()
            .contains("also affect the other jobs")
    );
    let (marked, line) = (host.text("shared"), "1 2\t* * * root first\n");
    host.put(&first.name, Value::Null, false).unwrap();
    assert_eq!(host.text("shared"), SHARED.replace(line, ""));
    host.store("shared", &marked.replace(line, ""), 0o644);
    assert_eq!(
        host.job("second"),
        second,
        "a marker without its line passes to no other"
    );
}

#[test]
fn a_file_that_cron_ignores_is_reported_and_repaired() {
    for (file, tail, mode, said) in [
        ("a.off", "", 0o644, "its name"),
        ("a", "", 0o664, "may write"),
        ("a", "C=1", 0o644, "no newline"),
        ("a", "oops\n", 0o644, "line 6"),
    ] {
        let mut host = CronDirFixture::new();
        host.put("a", spec(), true).unwrap();
        let text = host.text("a") + tail;
        fs::remove_file(host.cron.directory.join("a")).unwrap();
        host.store(file, &text, mode);
        assert!(host.job("mine").unwrap().problem.unwrap().contains(said));
        host.put("a", spec(), true).unwrap();
        let job = host.job("mine").unwrap();
        assert_eq!((job.problem, job.duplicate), (None, None));
        host.put("a", Value::Null, false).unwrap();
        assert_eq!(host.job("mine"), None);
    }
}

#[test]
fn a_write_cannot_inject_another_command() {
    let mut host = CronDirFixture::new();
    for (field, value) in [
        ("command", json!("a\n* * * * * root b")),
        ("command", json!("a".repeat(999))),
        ("cron", json!("* * * * * root b #")),
        ("cron", json!("0 0 L * *")),
        ("user", json!("no-such-user")),
        ("env", json!({"* * * * * root b": ""})),
    ] {
        let mut spec = spec();
        spec[field] = value;
        assert!(host.put("a", spec.clone(), true).is_err(), "{spec}");
    }
    assert!(host.put("../a", spec(), true).is_err() && host.put("shared", spec(), true).is_err());
    let first = host.job("first").unwrap();
    host.store("shared", SHARED, 0o666);
    assert!(
        host.put(&first.name, json!(first.spec), true)
            .unwrap_err()
            .contains("by hand")
    );
    host.cron.users = Some(vec!["etl".into()]);
    for (name, spec) in [("a", spec()), (&first.name, Value::Null)] {
        assert!(
            host.put(name, spec, true)
                .unwrap_err()
                .contains("not among the users")
        );
    }
    assert_eq!(
        (
            host.text("shared").as_str(),
            host.cron.files().unwrap().len()
        ),
        (SHARED, 1)
    );
}

#[test]
fn a_copy_is_a_duplicate_and_a_temporary_file_is_ignored() {
    let mut host = CronDirFixture::new();
    let modified =
        |host: &CronDirFixture| fs::metadata(host.cron.directory.join("a")).unwrap().mtime();
    host.put("a", spec(), true).unwrap();
    let before = (host.job("mine"), modified(&host));
    host.store(".punctual/.new", &SHARED.repeat(9), 0o644);
    assert_eq!(host.job("mine"), before.0);
    host.put("a", spec(), false).unwrap();
    assert!(modified(&host) > before.1 && !host.text("a").contains("first"));
    host.store("b", &host.text("a"), 0o644);
    assert_eq!(host.job("mine").unwrap().duplicate, Some(true));
}

#[test]
fn cronie_reads_other_files_than_debians_cron_and_skips_only_bad_lines() {
    // For each daemon, `None` means that the job is not listed, and `Some` says whether it runs.
    for (file, tail, mode, debian, cronie) in [
        ("backup.cron", "", 0o644, None, Some(true)),
        ("backup.rpmsave", "", 0o644, None, None),
        ("backup~", "", 0o644, None, None),
        ("b", "", 0o755, Some(true), Some(false)),
        ("b", "", 0o664, Some(false), Some(false)),
        (
            "b",
            "@daily no-such-user x\n",
            0o644,
            Some(false),
            Some(true),
        ),
        ("b", "oops\n", 0o644, Some(false), Some(true)),
        ("b", "@daily root x", 0o644, Some(false), Some(true)),
    ] {
        for (flavour, runs) in [(CronDaemon::Debian, debian), (CronDaemon::Cronie, cronie)] {
            let mut host = CronDirFixture::new();
            host.cron.flavour = flavour;
            host.store(file, &format!("@daily root mine\n{tail}"), mode);
            let job = host.job("mine");
            assert!(job.iter().all(|job| is_plain(&job.name)));
            let found = job.map(|job| job.problem.is_none());
            assert_eq!(found, runs, "{flavour:?} {file} {tail:?} {mode:o}");
            assert!(host.job("\"x\"").is_none_or(|job| job.problem.is_some()));
        }
    }
}

#[test]
fn under_cronie_a_renamed_file_is_edited_and_not_written_again() {
    let mut host = CronDirFixture::new();
    host.cron.flavour = CronDaemon::Cronie;
    host.put("one", spec(), true).unwrap();
    let directory = host.cron.directory.clone();
    fs::rename(directory.join("one"), directory.join("one.cron")).unwrap();
    host.put("one", spec(), true).unwrap();
    let job = host.job("mine").unwrap();
    assert_eq!((job.problem, job.duplicate), (None, None));
    assert!(!directory.join("one").exists());
}
