//! Tests the search for the schedules that target a host.

use super::{punctual, serve};

const RETIRED: (u16, &str) = (204, "");
const NO_MATCH_YET: (u16, &str) = (200, r#"{"items":[],"next_cursor":"c"}"#);
const BACKUP: (u16, &str) = (200, r#"{"items":[{"schedule_id":"backup","rule":{}}]}"#);
const NONE: (u16, &str) = (200, r#"{"items":[]}"#);

#[test]
fn retiring_a_host_names_the_schedules_that_still_target_it() {
    let rejected = (
        400,
        r#"{"status":400,"code":"invalid_parameter","detail":"no"}"#,
    );
    for (pages, note) in [
        (vec![NO_MATCH_YET, BACKUP], "still target db1: backup"),
        (vec![NO_MATCH_YET; 5], "more schedules may target db1"),
        (vec![rejected], "more schedules may target db1"),
        (vec![NONE], ""),
    ] {
        let server = serve(&[&[RETIRED, NONE], pages.as_slice()].concat());
        let (code, out, err) = punctual(&server.url, &["host", "retire", "db1"]);
        assert_eq!((code, out.as_str()), (0, "retired host db1\n"));
        assert!(err.contains(note), "{err}");
        assert_eq!(err.is_empty(), note.is_empty(), "{err}");
        assert_eq!(server.seen.lock().len(), 2 + pages.len());
        assert!(server.request(2).0.contains("host=db1"));
    }
}

#[test]
fn a_search_by_host_stops_in_a_huge_tenant_unless_all_are_wanted() {
    let pages = [vec![NO_MATCH_YET; 20], vec![BACKUP]].concat();
    let words = ["schedule", "list", "--host", "db1", "--all"];
    let (code, out, err) = punctual(&serve(&pages).url, &words[..4]);
    assert!(code == 0 && !out.contains("backup"), "{out}{err}");
    assert!(err.contains("use --all to search the rest"), "{err}");
    assert!(punctual(&serve(&pages).url, &words).1.contains("backup"));
}
