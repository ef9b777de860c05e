//! Tests `punctual provider test`: the built-in providers and the Python example pass, and deliberately broken
//! providers fail.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::process::Command;

use jepsen::cluster::{binary, command};
use jepsen::fault_server::{FaultConfig, FaultServer};
use serde_json::{Value, json};

use super::fixture::{ProviderFixture, http, jobs, provider, until};
use super::postgres::Postgres;

const EXAMPLE: &str = include_str!("../../../clients/python/examples/provider.py");
const PYTHON: [(&str, &str); 2] = [
    ("PYTHONPATH", "../clients/python/src"),
    ("PYTHONDONTWRITEBYTECODE", "1"),
];

/// Runs the conformance suite on `worker`. An error names the failing case and what it found.
fn verdict(spec: &Value, worker: &[&str]) -> Result<(), String> {
    let out = command()
        .args([
            "provider",
            "test",
            "-o",
            "json",
            "--spec",
            &spec.to_string(),
            "--",
        ])
        .args(worker)
        .envs(PYTHON)
        .output()
        .unwrap();
    let last: Value =
        serde_json::from_str(String::from_utf8_lossy(&out.stdout).lines().last().unwrap()).unwrap();
    assert_eq!(last["passed"], out.status.success());
    out.status
        .success()
        .then_some(())
        .ok_or(format!("{}: {}", last["case"], last["found"]))
}

fn built_in(config: &str, spec: &Value) -> Result<(), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, config).unwrap();
    verdict(
        spec,
        &[
            binary().to_str().unwrap(),
            "provider",
            "run",
            "--config",
            file.path().to_str().unwrap(),
        ],
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn http_and_crontab_pass() {
    let (server, dir) = (
        FaultServer::start(0, FaultConfig::default()).await.unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let spec =
        json!({"cron": "@daily", "user": "root", "command": "date +\\%F # é", "env": {"A": "b c"}});
    built_in(&http("web", &server), &spec).unwrap();
    built_in(&super::crontab::config(dir.path()), &spec).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn pg_cron_passes_over_verified_tls_and_says_what_is_wrong() {
    let Some(postgres) = Postgres::start().await else {
        return;
    };
    let data = postgres.sql("show data_directory");
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    for (name, text) in [
        ("server.crt", made.cert.pem()),
        ("server.key", made.signing_key.serialize_pem()),
    ] {
        let path = Path::new(&data).join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        chown(path, Some(fs::metadata(&data).unwrap().uid()), None).unwrap();
    }
    postgres.sql("alter system set ssl = on");
    postgres.sql("select pg_reload_conf()");
    until("TLS", "on", async || postgres.sql("show ssl")).await;
    let spec = json!({"cron": "@yearly", "sql": "select $$é 'x' $input$$;\n-- \\! false :name"});
    built_in(
        &postgres.config(&format!(
            "sslmode=verify-full sslrootcert={data}/server.crt"
        )),
        &spec,
    )
    .unwrap();
    for (more, spec, said) in [
        ("dbname=template1", &spec, "connect to pg_cron's database"),
        ("port=1", &spec, "port 1"),
        ("", &json!({"cron": "never", "sql": ""}), "rejected"),
    ] {
        let found = built_in(&postgres.config(more), spec).unwrap_err();
        assert!(found.contains(said), "{found}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_python_example_passes_serves_a_cluster_and_fails_with_planted_mistakes() {
    assert!(EXAMPLE.lines().count() < 150);
    if !Command::new("python3")
        .args(["-c", "import sqlite3"])
        .status()
        .is_ok_and(|status| status.success())
    {
        return jepsen::skip::skip("the example provider, because python3 is missing");
    }
    let tested = |source: &str| {
        verdict(
            &json!({"a": 1}),
            &["python3", "-c", source, "app", ":memory:"],
        )
    };
    tested(EXAMPLE).unwrap();
    for (right, wrong, case) in [
        ("fence > :fence", "fence >= :fence", "repeat"),
        ("fence > :fence", "0", "old-put"),
        (
            "fence > :fence",
            "fence > :fence and spec is not null",
            "tombstone",
        ),
        ("seconds <= 0", "False", "deadline"),
        ("{\"jobs\": jobs}", "{\"jobs\": []}", "scan"),
    ] {
        let found = tested(&EXAMPLE.replace(right, wrong)).unwrap_err();
        assert!(found.starts_with(&format!("{case:?}")), "{wrong}: {found}");
    }
    let mut fixture = ProviderFixture::start("", &[provider("app", "worker", Value::Null)]).await;
    let url = fixture.cluster.url(0);
    fixture.run_worker(
        Command::new("python3")
            .args(["-c", EXAMPLE, "app", ":memory:"])
            .envs(PYTHON)
            .env("PUNCTUAL_SERVER", url),
    );
    fixture.apply(&jobs("app", 3, 1)).await;
    fixture.settled().await;
    until("a scan", true, async || {
        fixture.provider().await["watermark"].is_string()
    })
    .await;
}
