//! Tests `--compare`, which needs no server.

use super::{crontab, punctual};

#[test]
fn a_rule_is_compared_with_the_cron_crate_without_a_server() {
    let cron = [
        "preview",
        "--cron",
        "0 30 2 * * *",
        "--after",
        "2026-03-01T00:00:00Z",
    ];
    let more = ["--time-zone", "Europe/Berlin", "--compare", "rust-cron"];
    let words = [&cron[..], &more].concat();
    let (code, out, err) = punctual("http://127.0.0.1:1", &words);
    assert_eq!((code, err.as_str()), (0, ""));
    let page = std::fs::read_to_string(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/guides/migrate-from-others.md"
    ));
    assert!(
        page.unwrap().contains(&format!("```text\n{out}```")),
        "docs/guides/migrate-from-others.md shows another:\n{out}"
    );
    let (_, out, _) = punctual(
        "http://127.0.0.1:1",
        &[&words[..], &["-o", "json"]].concat(),
    );
    let found: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!(found["total"], 2);
    assert_eq!(found["differences"][0]["reason"], "lost_time");
    let without_cron = ["preview", "--every", "1m", "--compare", "rust-cron"];
    assert_eq!(punctual("http://127.0.0.1:1", &without_cron).0, 2);
}

#[test]
fn each_line_of_a_crontab_is_compared() {
    let (_dir, path) = crontab("0 9 1,15 * MON a\n0 4 * * * b\n0 22 * * 0 c\n61 * * * * d\n");
    let words = [
        "import",
        "crontab",
        &path,
        "--time-zone",
        "UTC",
        "--compare",
        "rust-cron",
    ];
    let (code, out, _) = punctual("http://127.0.0.1:1", &words);
    assert_eq!(code, 6, "{out}");
    let line = |n: usize| {
        out.lines()
            .nth(n)
            .unwrap()
            .split_whitespace()
            .collect::<Vec<_>>()
    };
    assert_eq!(line(1).last(), Some(&"day_fields"), "{out}");
    assert_eq!(line(2).last(), Some(&"0"), "{out}");
    assert!(
        out.contains("line 3: rejected by the cron crate: "),
        "{out}"
    );
    assert!(out.contains("line 4: rejected: "), "{out}");
}
