//! Tests whole crontabs against the expected results in `tests/fixtures/crontab/cases.jsonl`.
//!
//! Each case lists all its jobs and rejected lines, with the relevant fields of each job and part of each rejection's
//! reason. Files for systemd, Kubernetes and EventBridge have no cases here; see `other_file_formats_are_rejected`.

use std::path::PathBuf;
use std::process::Command;

use proptest::prelude::*;
use serde_json::Value;

use super::super::*;
use punctual_base::rule::{RuleSpec, When};
use punctual_calendar::{CompiledRule, ZoneData};

const ZONE: &str = "Europe/Berlin";

fn cases() -> Vec<Value> {
    let path =
        PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../tests/fixtures/crontab/cases.jsonl");
    let text = std::fs::read_to_string(path).unwrap();
    text.lines()
        .map(|l| serde_json::from_str(l).unwrap())
        .collect()
}

/// Calls `read` with the function that `import crontab` uses to validate cron expressions.
fn with_calendar<T>(read: impl FnOnce(&Check<'_>) -> T) -> T {
    let zones = ZoneData::bundled();
    read(&|cron, zone| {
        let mut rule = RuleSpec::new(When::Cron(cron.to_owned()));
        rule.time_zone = Some(zone.to_owned());
        let compiled = CompiledRule::new(&rule, &zones, "default/crontab");
        compiled
            .map(drop)
            .map_err(|errors| errors.iter().map(|e| format!("{} ", e.detail)).collect())
    })
}

fn read_case(case: &Value, check: &Check<'_>) -> Plan {
    let options = Options {
        user_column: match case["user_column"].as_str() {
            Some("yes") => UserColumn::Yes,
            Some("no") => UserColumn::No,
            _ => UserColumn::Auto,
        },
        flavour: match case["flavour"].as_str() {
            Some("debian") => Some(Flavour::Debian),
            Some("cronie") => Some(Flavour::Cronie),
            _ => None,
        },
        dialect: match case["dialect"].as_str() {
            Some("seconds") => Dialect::Seconds,
            Some("years") => Dialect::Years,
            _ => Dialect::Unix,
        },
        path: case["path"].as_str(),
        time_zone: ZONE,
    };
    plan(case["text"].as_str().unwrap().as_bytes(), &options, check)
}

/// Returns the job's actual value for a field that a test case names.
fn found(job: &Job, name: &str, value: &Value) -> Value {
    match name {
        "line" => json!(job.line),
        "cron" => json!(job.cron),
        "command" => json!(job.command),
        "user" => json!(job.user),
        "stdin" => json!(job.stdin),
        "env" => json!(job.env),
        "zone" => json!(job.time_zone),
        "random_delay" => json!(job.random_delay),
        "note" => {
            let note = value.as_str().unwrap();
            let told = job.notes.iter().any(|n| n.contains(note));
            if told {
                value.clone()
            } else {
                json!(job.notes)
            }
        }
        other => panic!("no such field: {other}"),
    }
}

/// Lists the differences between a case's expected and actual results.
fn differences(case: &Value, plan: &Plan) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut same = |what: String, found: Value, wanted: &Value| {
        if found != *wanted {
            wrong.push(format!("{what}: {found}, not {wanted}"));
        }
    };
    for (name, found) in [
        ("column", json!(plan.user_column)),
        ("read_as", json!(plan.flavour)),
    ] {
        if let Some(wanted) = case.get(name) {
            same(name.into(), found, wanted);
        }
    }
    let jobs = case["jobs"].as_array().unwrap();
    let lines: Vec<_> = jobs.iter().map(|j| j["line"].clone()).collect();
    let taken: Vec<_> = plan.jobs.iter().map(|j| j.line).collect();
    same("lines taken".into(), json!(taken), &json!(lines));
    for (job, wanted) in plan.jobs.iter().zip(jobs) {
        for (name, value) in wanted.as_object().unwrap() {
            let found = found(job, name, value);
            same(format!("line {}: {name}", job.line), found, value);
        }
    }
    let refused = case["refused"].as_array().unwrap();
    let found: Vec<_> = plan.refusals.iter().map(|r| r.line).collect();
    let lines: Vec<_> = refused.iter().map(|r| r[0].clone()).collect();
    same("lines refused".into(), json!(found), &json!(lines));
    for (refusal, wanted) in plan.refusals.iter().zip(refused) {
        if !refusal.reason.contains(wanted[1].as_str().unwrap()) {
            same(
                format!("line {}: reason", refusal.line),
                json!(refusal.reason),
                &wanted[1],
            );
        }
    }
    for note in case["notes"].as_array().into_iter().flatten() {
        if !plan
            .notes
            .iter()
            .any(|n| n.contains(note.as_str().unwrap()))
        {
            same("notes".into(), json!(plan.notes), note);
        }
    }
    if plan.jobs.len() + plan.refusals.len() + plan.ignored != plan.lines {
        wrong.push(format!("a line is unaccounted for: {plan:?}"));
    }
    wrong
}

#[test]
fn every_fixture_crontab_parses_as_expected() {
    let wrong: Vec<String> = with_calendar(|check| {
        let of = |case: &Value| differences(case, &read_case(case, check));
        let named = |case: &Value| {
            let wrong = of(case);
            (!wrong.is_empty()).then(|| format!("{}\n    {}", case["id"], wrong.join("\n    ")))
        };
        cases().iter().filter_map(named).collect()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn other_file_formats_are_rejected() {
    let texts = [
        "[Unit]\nDescription=Nightly\n[Timer]\nOnCalendar=*-*-* 03:00:00\nPersistent=true\n",
        "apiVersion: batch/v1\nkind: CronJob\nspec:\n  schedule: \"0 3 * * *\"\n",
        "{\"Name\": \"nightly\", \"ScheduleExpression\": \"cron(0 3 * * ? *)\"}\n",
    ];
    for text in texts {
        let plan = with_calendar(|check| read_case(&json!({"text": text}), check));
        assert!(
            plan.jobs.is_empty() && !plan.refusals.is_empty(),
            "{plan:?}"
        );
    }
}

/// Debian's real `crontab` must accept the lines that this parser accepts for Debian. The program is identified by its
/// package, because other versions lack `-n` or, like cronie, give it another meaning.
#[test]
fn debians_cron_takes_the_same_lines() {
    let program = "/usr/bin/crontab";
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tab");
    let takes = |line: &str| {
        std::fs::write(&file, format!("{line}\n")).unwrap();
        let done = Command::new(program).arg("-n").arg(&file).output().unwrap();
        done.status.success()
    };
    let is_debians = std::fs::read_to_string("/var/lib/dpkg/info/cron.list")
        .is_ok_and(|files| files.contains(program));
    if !is_debians || !takes("* * * * * true") {
        return crate::skip::skip("the comparison with Debian's crontab, which is not installed");
    }
    assert!(!takes("61 * * * * true"));
    for case in cases().iter().filter(|c| c["dialect"].is_null()) {
        let mut case = case.clone();
        case["flavour"] = json!("debian");
        let plan = with_calendar(|check| read_case(&case, check));
        let text = case["text"]
            .as_str()
            .unwrap()
            .trim_start_matches('\u{feff}');
        for job in &plan.jobs {
            let line = text.lines().nth(job.line - 1).unwrap();
            assert!(takes(line), "{}: {line}", case["id"]);
        }
    }
}

/// Generates files from fragments of cron syntax, mixed with random bytes.
fn any_file() -> impl Strategy<Value = Vec<u8>> {
    let piece = prop::sample::select(vec![
        "*",
        "0",
        "5",
        "*/5",
        "*/90",
        "1-5",
        "5-0",
        "0/5",
        "0~9",
        "mon",
        "L",
        "?",
        "2030",
        "@daily",
        "@reboot",
        "@600",
        "-n",
        "-",
        "root",
        "backup",
        "/srv/run",
        "echo",
        "x%y",
        "\\%",
        "A=b",
        "A=",
        "CRON_TZ=Asia/Tokyo",
        "TZ=UTC",
        "RANDOM_DELAY=5",
        "=",
        "\"",
        "'",
        "#",
        "\\",
        "",
        "\t",
        "\r",
        "\0",
        "\u{feff}",
        "é",
    ]);
    let words = prop::collection::vec(piece, 0..9).prop_map(|words| words.join(" ").into_bytes());
    let line = prop_oneof![
        9 => words,
        1 => prop::collection::vec(any::<u8>(), 0..12),
    ];
    (prop::collection::vec(line, 0..8), any::<bool>()).prop_map(|(lines, ended)| {
        let mut file = lines.join(&b'\n');
        file.extend(ended.then_some(b'\n'));
        file
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4_000, ..ProptestConfig::default() })]

    #[test]
    fn no_line_is_ever_lost(
        file in any_file(),
        column in prop::sample::select(vec![UserColumn::Auto, UserColumn::Yes, UserColumn::No]),
        flavour in prop::sample::select(vec![None, Some(Flavour::Debian), Some(Flavour::Cronie)]),
        dialect in prop::sample::select(vec![Dialect::Unix, Dialect::Seconds, Dialect::Years]),
    ) {
        let options = Options { user_column: column, flavour, dialect, path: None, time_zone: ZONE };
        let plan = plan(&file, &options, &|_, _| Ok(()));
        let ends = file.iter().filter(|b| **b == b'\n').count();
        let open = usize::from(!file.is_empty() && !file.ends_with(b"\n"));
        prop_assert_eq!(plan.lines, ends + open);
        prop_assert_eq!(plan.jobs.len() + plan.refusals.len() + plan.ignored, plan.lines);
        let mut numbers: Vec<_> = plan.jobs.iter().map(|j| j.line).collect();
        numbers.extend(plan.refusals.iter().map(|r| r.line));
        numbers.sort_unstable();
        numbers.dedup();
        prop_assert_eq!(numbers.len(), plan.jobs.len() + plan.refusals.len());
    }
}
