//! Tests the command line against an HTTPS node, with and without trusting the node's certificate.

#![allow(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and waits for real processes"
)]

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::processes::{Process, TIMEOUT, free_address, punctual};

/// Runs `cluster status` with the extra flags `words`. Returns the exit code and stderr.
fn status(dir: &Path, words: &[&str]) -> (Option<i32>, String) {
    let words = [words, &["--timeout", "1s", "cluster", "status"]].concat();
    let output = punctual(&words)
        .current_dir(dir)
        .output()
        .expect("the binary starts");
    (
        output.status.code(),
        String::from_utf8_lossy(&output.stderr).into_owned(),
    )
}

#[test]
fn the_command_line_accepts_only_trusted_certificates() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]);
    let made = made.expect("a certificate");
    std::fs::write(dir.join("certificate.pem"), made.cert.pem()).expect("a file");
    std::fs::write(dir.join("key.pem"), made.signing_key.serialize_pem()).expect("a file");
    let tls = "[tls]\ncertificate_file = \"certificate.pem\"\nkey_file = \"key.pem\"\n";
    std::fs::write(dir.join("node.toml"), tls).expect("a file");
    let address = free_address();
    let listen = address.to_string();
    let serve = [
        "serve",
        "--dev",
        "--config",
        "node.toml",
        "--listen",
        &listen,
    ];
    let mut serve = punctual(&serve);
    let log = std::fs::File::create(dir.join("log")).expect("a file");
    let node = serve.current_dir(dir).stderr(log).spawn();
    let _node = Process(node.expect("the binary starts"));

    let url = format!("https://localhost:{}", address.port());
    let trusted = ["--server", &url, "--ca-file", "certificate.pem"];
    // The rejected commands retry until their timeout, so it is short. A busy machine may then need several tries.
    let expect = |words: &[&str], is_accepted: bool, hint: &str| {
        let began = Instant::now();
        loop {
            let (code, errors) = status(dir, words);
            assert!(is_accepted || code != Some(0), "{words:?}");
            if (code == Some(0)) == is_accepted && errors.contains(hint) {
                break;
            }
            assert!(began.elapsed() < TIMEOUT, "{words:?}: {errors}");
            std::thread::sleep(Duration::from_millis(50));
        }
    };
    expect(&trusted, true, "");
    // Some clients send an IP address as the server name, on every connection.
    let with_address = std::process::Command::new("openssl")
        .args(["s_client", "-servername", "127.0.0.1", "-connect", &listen])
        .output();
    assert!(with_address.expect("openssl").status.success());
    expect(&["--server", &url], false, "--ca-file");
    expect(
        &["--server", &url.replace("https", "http")],
        false,
        "https://",
    );
    let log = std::fs::read_to_string(dir.join("log")).expect("the log");
    assert!(!log.contains("SNI"), "{log}");
}

#[test]
fn a_certificate_authority_used_as_the_servers_certificate_is_explained() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    // This is what a plain `openssl req -x509` creates.
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate().expect("a key");
    let made = params.self_signed(&key).expect("a certificate");
    let address = free_address();
    let config = format!(
        "dev = true\nlisten = '{address}'\n[tls]\ncertificate_file = 'ca.pem'\nkey_file = 'key.pem'\n"
    );
    for (name, text) in [
        ("ca.pem", made.pem()),
        ("key.pem", key.serialize_pem()),
        ("node.toml", config),
    ] {
        std::fs::write(dir.join(name), text).expect("a file");
    }
    let checked = punctual(&["config", "check", "--config", "node.toml"])
        .current_dir(dir)
        .output()
        .expect("the binary starts");
    let warnings = String::from_utf8_lossy(&checked.stderr);
    assert!(
        checked.status.success() && warnings.contains("CA:FALSE -addext subjectAltName"),
        "{warnings}"
    );

    let node = punctual(&["serve", "--config", "node.toml"])
        .current_dir(dir)
        .stderr(Stdio::null())
        .spawn();
    let _node = Process(node.expect("the binary starts"));
    let (url, began) = (format!("https://{address}"), Instant::now());
    loop {
        let (_, errors) = status(dir, &["--server", &url, "--ca-file", "ca.pem"]);
        if errors.contains("CA:FALSE") && !errors.contains("server is running") {
            break;
        }
        assert!(began.elapsed() < TIMEOUT, "{errors}");
    }
}
