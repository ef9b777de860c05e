//! Tests `import crontab`: its input files, their origins, and the requests that it sends.

use serde_json::{Value, json};

use super::{crontab, punctual, serve};

/// A list response without schedules.
const NONE: &str = r#"{"items":[],"next_cursor":null}"#;
/// The preview response from which an import learns the server's time.
const NOW: &str = r#"{"occurrences":[{"nominal_at":"2026-03-01T08:00:01.000Z"}]}"#;

/// Builds a list response with schedules from an earlier import.
fn existing_schedules(schedules: &[(&str, &str, &str)]) -> String {
    let items = schedules.iter().map(|(id, cron, shell)| {
        json!({"schedule_id": id, "queue": "default", "rule": {"cron": cron}, "payload": {"shell": shell, "env": {}},
            "labels": {"source": "crontab"}})
    });
    json!({"items": items.collect::<Vec<_>>(), "next_cursor": null}).to_string()
}

#[test]
fn a_crontab_is_previewed_offline_and_rejected_lines_set_the_exit_code() {
    let (_dir, path) = crontab(
        "*/5 * * * * /usr/bin/poll\n61 * * * * bad\n@reboot x\nCRON_TZ=Mars/X\n0 1 * * * y\n",
    );
    let words = ["import", "crontab", &path, "--time-zone", "Europe/Berlin"];
    let (code, out, err) = punctual("http://127.0.0.1:1", &words);
    assert_eq!(code, 6, "{err}");
    let row = out.lines().nth(1).unwrap();
    assert!(
        row.contains("poll-") && row.contains("*/5 * * * *") && row.contains("Europe/Berlin"),
        "{row}"
    );
    for refused in [
        "line 2: rejected",
        "line 3: rejected: @reboot",
        "line 4: rejected",
        "line 5: rejected",
    ] {
        assert!(out.contains(refused), "{refused}: {out}");
    }
    assert!(
        out.contains("1 accepted, 4 rejected, 0 without a job; lines: 5"),
        "{out}"
    );
    assert!(
        err.contains("add --apply") && err.contains("no server was reached"),
        "{err}"
    );
}

#[test]
fn applying_a_crontab_sends_a_batch_and_shows_what_the_server_did() {
    let (_dir, path) = crontab("0 1 * * * a\n0 2 * * * b\n");
    let answer = r#"{"items":[{"schedule_id":"x","outcome":"created","result":{"status":201}},
        {"schedule_id":"y","outcome":"unchanged","result":{"status":200}}]}"#;
    let server = serve(&[(200, NONE), (200, NOW), (200, NONE), (200, answer)]);
    let words = [
        "import",
        "crontab",
        &path,
        "--time-zone",
        "UTC",
        "--queue",
        "cron",
        "--apply",
    ];
    let (code, out, err) = punctual(&server.url, &words);
    assert_eq!(code, 0, "{out}{err}");
    assert!(
        out.contains("created") && out.contains("unchanged"),
        "{out}"
    );
    // The next run times are based on the server's clock.
    let next = "2026-03-02T01:00:00Z 2026-03-03T01:00:00Z 2026-03-04T01:00:00Z";
    assert!(out.contains(next), "{out}");
    let (line, _) = server.request(0);
    assert!(
        line.contains("label=origin%3D") && line.contains("view=full"),
        "{line}"
    );
    let (line, body) = server.request(3);
    assert_eq!(line, "POST /v1/tenants/default/schedules:batch");
    assert_eq!(body["items"][0]["queue"], "cron");
    assert_eq!(body["items"][1]["payload"]["shell"], "b");
    assert_eq!(body["items"][1]["rule"]["time_zone"], "UTC");
}

#[test]
fn the_example_crontab_of_the_repository_is_taken_whole() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/examples/crontab");
    let words = [
        "import",
        "crontab",
        path,
        "--time-zone",
        "UTC",
        "-o",
        "json",
    ];
    let (code, out, err) = punctual("http://127.0.0.1:1", &words);
    assert_eq!(code, 0, "{out}{err}");
    let value: Value = serde_json::from_str(&out).unwrap();
    let jobs = value["jobs"].as_array().unwrap();
    assert!(jobs.len() >= 12, "{}", jobs.len());
    let every_minute = jobs
        .iter()
        .filter(|j| j["schedule"]["rule"]["cron"] == "* * * * *")
        .count();
    assert!(every_minute >= 3, "several must fire within a minute");
    assert!(
        jobs.iter()
            .any(|j| j["schedule"]["rule"]["time_zone"] == "America/New_York")
    );
    assert!(
        jobs.iter()
            .any(|j| !j["schedule"]["payload"]["stdin"].is_null())
    );
}

#[test]
fn removed_jobs_are_reported_and_pruned_on_request() {
    let (_dir, path) = crontab("0 4 * * * backup\n");
    let known = existing_schedules(&[
        ("backup-1", "0 3 * * *", "backup"),
        ("old-1", "0 5 * * *", "old"),
    ]);
    let updated =
        r#"{"items":[{"schedule_id":"backup-1","outcome":"updated","result":{"status":200}}]}"#;
    let words = [
        "import",
        "crontab",
        &path,
        "--user-column",
        "no",
        "--time-zone",
        "UTC",
    ];

    let server = serve(&[(200, &known), (200, NOW), (200, updated)]);
    let (code, out, err) = punctual(&server.url, &[&words[..], &["--apply"]].concat());
    assert_eq!(code, 0, "{out}{err}");
    assert!(
        out.contains("stays: old-1 (0 5 * * *) is no longer in "),
        "{out}"
    );
    let (line, patch) = server.request(2);
    assert_eq!(
        line,
        "PATCH /v1/tenants/default/schedules/backup-1?payload=replace"
    );
    assert_eq!(patch["rule"]["cron"], "0 4 * * *");

    let server = serve(&[(200, &known), (200, NOW), (200, updated)]);
    let (_, out, _) = punctual(&server.url, &[&words[..], &["--prune"]].concat());
    assert!(out.contains("would be removed: old-1"), "{out}");

    let server = serve(&[(200, &known), (200, NOW), (200, updated), (200, "{}")]);
    let (code, out, _) = punctual(&server.url, &[&words[..], &["--prune", "--apply"]].concat());
    assert!(code == 0 && out.contains("\nremoved: old-1"), "{out}");
    assert_eq!(
        server.request(3).0,
        "DELETE /v1/tenants/default/schedules/old-1?reason=no%20longer%20declared"
    );
}

#[test]
fn nothing_is_removed_while_a_line_cannot_be_read() {
    let (_dir, path) = crontab("0 4 * * * backup --all\n0 5x * * * old\n");
    let known = existing_schedules(&[("old-1", "0 5 * * *", "old")]);
    let created = r#"{"items":[{"schedule_id":"b","outcome":"created","result":{"status":201}}]}"#;
    let server = serve(&[(200, &known), (200, NOW), (200, NONE), (200, created)]);
    let words = [
        "import",
        "crontab",
        &path,
        "--time-zone",
        "UTC",
        "--prune",
        "--apply",
    ];
    let (code, out, _) = punctual(&server.url, &words);
    assert!(code == 6 && out.contains("stays: old-1"), "{out}");
}

#[test]
fn an_origin_does_not_move_to_another_queue_unless_it_is_named() {
    let (_dir, path) = crontab("0 4 * * * /srv/backup\n");
    let known = existing_schedules(&[("backup-1", "0 4 * * *", "/srv/backup")]);
    let words = [
        "import",
        "crontab",
        &path,
        "--queue",
        "web2",
        "--time-zone",
        "UTC",
    ];
    let server = serve(&[(200, &known)]);
    let (code, _, err) = punctual(&server.url, &words);
    assert!(code == 2 && err.contains("--origin"), "{err}");
    let updated =
        r#"{"items":[{"schedule_id":"backup-1","outcome":"updated","result":{"status":200}}]}"#;
    let server = serve(&[(200, &known), (200, NOW), (200, updated)]);
    let (code, out, _) = punctual(
        &server.url,
        &[&words[..], &["--origin", "web2:/etc/crontab"]].concat(),
    );
    assert_eq!(code, 0, "{out}");
    let (line, _) = server.request(0);
    assert!(
        line.contains("label=origin%3Dweb2%3A%2Fetc%2Fcrontab"),
        "{line}"
    );
}

#[test]
fn a_file_that_one_cron_reads_and_the_other_does_not_is_in_doubt() {
    let dir = tempfile::tempdir().unwrap();
    let system = dir.path().join("cron.d");
    std::fs::create_dir(&system).unwrap();
    std::fs::write(system.join("run.sh"), "0 1 * * * root /usr/bin/run\n").unwrap();
    let import = |more: &[&str]| {
        let words = [
            "import",
            "crontab",
            system.to_str().unwrap(),
            "--time-zone",
            "UTC",
        ];
        punctual("http://127.0.0.1:1", &[&words[..], more].concat())
    };
    for (more, code, taken) in [
        (&[][..], 6, "0 accepted"),
        (&["--flavour", "debian"], 0, "0 accepted"),
        (&["--flavour", "cronie"], 0, "1 accepted"),
    ] {
        let found = import(more);
        assert!(found.0 == code && found.1.contains(taken), "{found:?}");
    }
}

#[test]
fn directories_and_files_are_one_import() {
    let dir = tempfile::tempdir().unwrap();
    let system = dir.path().join("etc/cron.d");
    std::fs::create_dir_all(&system).unwrap();
    std::fs::write(system.join("billing"), "0 1 * * * billing /usr/bin/bill\n").unwrap();
    std::fs::write(system.join("old.bak"), "0 1 * * * root /usr/bin/old\n").unwrap();
    let (_other, own) = crontab("0 2 * * * /srv/run\n0/5 * * * * /srv/poll\n");
    let words = [
        "import",
        "crontab",
        system.to_str().unwrap(),
        &own,
        "--time-zone",
        "UTC",
    ];
    let (code, out, _) = punctual(
        "http://127.0.0.1:1",
        &[&words[..], &["-o", "json"]].concat(),
    );
    assert_eq!(code, 6, "{out}");
    let value: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(value["jobs"][0]["schedule"]["payload"]["user"], "billing");
    assert_eq!(value["jobs"][1]["file"], own);
    assert_eq!(value["refusals"][0]["line"], 2);
    assert!(
        value["skipped"][0]["reason"]
            .as_str()
            .unwrap()
            .contains("--flavour cronie")
    );
    let origin = |n: usize| value["files"][n]["origin"].as_str().unwrap();
    assert!(
        origin(0).ends_with("/etc/cron.d") && origin(1).ends_with(&own),
        "{out}"
    );
    let (_, out, _) = punctual("http://127.0.0.1:1", &words);
    assert!(
        out.contains("2 accepted, 1 rejected, 0 without a job; lines: 3"),
        "{out}"
    );
}

#[test]
fn the_summary_counts_a_schedule_of_many_lines_once() {
    let (_dir, path) = crontab(
        "apiVersion: batch/v1\nkind: CronJob\nmetadata:\n  name: report\nspec:\n  schedule: \"0 2 * * *\"\n  timeZone: UTC\n  jobTemplate:\n    \
         spec:\n      template:\n        spec:\n          restartPolicy: Never\n          containers:\n            - name: a\n              \
         image: b\n",
    );
    let (_, out, err) = punctual("http://127.0.0.1:1", &["import", "kubernetes", &path]);
    assert!(
        out.contains("\n1 accepted; errors: 0, lines: 15"),
        "{out}{err}"
    );
    let (_, out, _) = punctual(
        "http://127.0.0.1:1",
        &["import", "kubernetes", &path, "-o", "json"],
    );
    let report: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert!(
        report["schedules_taken"] == 1 && report["taken"] == 15,
        "{report}"
    );
}
