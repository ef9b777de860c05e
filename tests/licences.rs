//! Checks that every dependency has a licence that `deny.toml` allows.
//!
//! Unlike `cargo deny`, which also reads the licence texts, this test needs only Cargo.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

/// The licences that `deny.toml` allows.
fn allowed() -> BTreeSet<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("deny.toml");
    let text = std::fs::read_to_string(path).expect("deny.toml");
    let rules: toml::Table = text.parse().expect("TOML");
    let list = rules["licenses"]["allow"].as_array().expect("a list");
    let name = |item: &toml::Value| item.as_str().expect("a name").to_owned();
    list.iter().map(name).collect()
}

/// Whether the `allowed` licences satisfy an SPDX expression. A slash is the old syntax for OR.
fn is_met(expression: &str, allowed: &BTreeSet<String>) -> bool {
    let spaced = expression.replace('/', " OR ");
    let spaced = spaced.replace('(', " ( ").replace(')', " ) ");
    let mut words: Vec<&str> = spaced.split_whitespace().rev().collect();
    any(&mut words, allowed) && words.is_empty()
}

fn any(words: &mut Vec<&str>, allowed: &BTreeSet<String>) -> bool {
    let mut found = all(words, allowed);
    while words.pop_if(|word| *word == "OR").is_some() {
        found |= all(words, allowed);
    }
    found
}

fn all(words: &mut Vec<&str>, allowed: &BTreeSet<String>) -> bool {
    let mut found = one(words, allowed);
    while words.pop_if(|word| *word == "AND").is_some() {
        found &= one(words, allowed);
    }
    found
}

fn one(words: &mut Vec<&str>, allowed: &BTreeSet<String>) -> bool {
    match words.pop() {
        Some("(") => {
            let found = any(words, allowed);
            found & (words.pop() == Some(")"))
        }
        Some(name) => {
            // Ignore a WITH exception, because it only adds permissions.
            if words.pop_if(|word| *word == "WITH").is_some() {
                words.pop();
            }
            allowed.contains(name.trim_end_matches('+'))
        }
        None => false,
    }
}

#[test]
fn every_package_has_a_licence_that_we_accept() {
    let out = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--locked"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo");
    let found: Value = serde_json::from_slice(&out.stdout).expect("JSON");
    let packages = found["packages"].as_array().expect("packages");
    assert!(packages.len() > 100, "found only {}", packages.len());
    let allowed = allowed();
    let is_refused = |package: &&Value| {
        let licence = package["license"].as_str();
        !licence.is_some_and(|text| is_met(text, &allowed))
    };
    let refused = packages.iter().filter(is_refused);
    let refused: Vec<String> = refused
        .map(|p| format!("{} {}: {}", p["name"], p["version"], p["license"]))
        .collect();
    assert!(refused.is_empty(), "{}", refused.join("\n"));
}

#[test]
fn expressions_are_read_as_they_are_meant() {
    let allowed = BTreeSet::from(["MIT".to_owned(), "ISC".to_owned()]);
    for (expression, wanted) in [
        ("MIT", true),
        ("GPL-3.0-only", false),
        ("GPL-3.0-only OR MIT", true),
        ("GPL-3.0-only/MIT", true),
        ("GPL-3.0-only AND MIT", false),
        ("(GPL-3.0-only OR MIT) AND ISC", true),
        ("GPL-3.0-only OR MIT AND GPL-2.0-only", false),
        ("ISC WITH some-exception AND MIT", true),
        ("MIT MIT", false),
        ("", false),
    ] {
        assert_eq!(is_met(expression, &allowed), wanted, "{expression}");
    }
}
