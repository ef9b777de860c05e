//! Tests strict body parsing, merge patches and canonical JSON.

use proptest::prelude::*;

use super::*;
use punctual_wire::v1;

fn parse_error(text: &str) -> Error {
    read::<v1::Schedule>(text.as_bytes()).expect_err(text)
}

#[test]
fn wrong_types_unknown_fields_and_bad_durations_have_pointers() {
    for (text, pointer, word) in [
        (r#"{"priority":"high"}"#, "/priority", "invalid type"),
        (r#"{"rule":{"cron":5}}"#, "/rule/cron", "expected a string"),
        (
            r#"{"rule":{"crn":"* * * * *"}}"#,
            "/rule/crn",
            "unknown field \"crn\"",
        ),
        (
            r#"{"retry":{"max_backoff":"1x"}}"#,
            "/retry/max_backoff",
            "not a duration",
        ),
        (
            r#"{"rule":{"start_at":"soon"}}"#,
            "/rule/start_at",
            "RFC 3339",
        ),
        (
            r#"{"misfire":{"policy":"sometimes"}}"#,
            "/misfire/policy",
            "fire_latest",
        ),
        (
            r#"{"labels":{"a/b":1}}"#,
            "/labels/a~1b",
            "expected a string",
        ),
        (r#"{"command":"ls"}"#, "/command", r#"such as {"shell""#),
        (r#"[]"#, "", "expected an object with the fields"),
        (r#"{"retry":[3]}"#, "/retry", "max_attempts"),
        (r#"{"misfire":"fire_all"}"#, "/misfire", "fields policy, "),
        (r#"{"labels":["a"]}"#, "/labels", "expected a map"),
        (
            r#"{"rule":{"exclude_dates":["2026-01-01",7]}}"#,
            "/rule/exclude_dates/1",
            "expected a string",
        ),
    ] {
        let error = parse_error(text);
        assert_eq!(error.code, Code::InvalidRequest, "{text}: {error:?}");
        assert_eq!(error.errors[0].pointer, pointer, "{text}: {error:?}");
        assert!(error.errors[0].detail.contains(word), "{text}: {error:?}");
    }
}

#[test]
fn a_misplaced_field_is_told_the_object_that_accepts_it() {
    for (object, fields) in crate::strict_json::OFTEN_MISPLACED {
        for field in *fields {
            let error = parse_error(&format!(r#"{{"{field}":null}}"#));
            let fix = format!("put it inside `{object}`");
            assert!(error.errors[0].detail.ends_with(&fix), "{error:?}");
            let moved = format!(r#"{{"{object}":{{"{field}":null}}}}"#);
            read::<v1::Schedule>(moved.as_bytes()).expect(&moved);
        }
    }
    let error = parse_error(r#"{"retry":{"cron":null}}"#);
    assert!(error.errors[0].detail.contains("the valid fields are"));
}

#[test]
fn input_is_quoted_whole_up_to_the_limit_and_shortened_beyond_it() {
    let longest = "x".repeat(256);
    let shortened = format!("{longest}…");
    for (body, pointer, detail) in [
        (
            r#""?""#,
            "",
            r#"invalid type: string "?", expected an object"#,
        ),
        (r#"{"?":1}"#, "/?", r#"unknown field "?"; the valid"#),
        (
            r#"{"priority":"?"}"#,
            "/priority",
            r#"invalid type: string "?", expected u"#,
        ),
        (
            r#"{"labels":"?"}"#,
            "/labels",
            r#"invalid type: string "?", expected a map"#,
        ),
        (
            r#"{"labels":{"?":1}}"#,
            "/labels/?",
            "invalid type: integer `1`",
        ),
        (
            r#"{"labels":{"?":"","?":""}}"#,
            "/labels/?",
            "appears twice",
        ),
        (
            r#"{"after_schedules":"?"}"#,
            "/after_schedules",
            r#"invalid type: string "?", expected a sequence"#,
        ),
        (
            r#"{"misfire":{"policy":"?"}}"#,
            "/misfire/policy",
            "unknown variant `?`, expected",
        ),
        (
            r#"{"misfire":{"policy":{"?":null}}}"#,
            "/misfire/policy",
            "unknown variant `?`, expected",
        ),
    ] {
        for (input, shown) in [
            (longest.clone(), &longest),
            ("x".repeat(2 << 20), &shortened),
        ] {
            let error = parse_error(&body.replace('?', &input)).errors.remove(0);
            assert_eq!(error.pointer, pointer.replace('?', shown), "{body}");
            assert!(
                error.detail.starts_with(&detail.replace('?', shown)),
                "{body}: {error:?}"
            );
        }
    }
}

#[test]
fn a_large_body_reads_enums_as_a_small_one_does() {
    for policy in [
        r#""fire_latest""#,
        r#"{"fire_latest":null}"#,
        r#"{"fire_latest":"x"}"#,
        r#"{"fire_latest":[]}"#,
    ] {
        let [small, large] = [0, 2 << 20].map(|blanks| {
            let body = format!(
                r#"{{"misfire":{{"policy":{policy}}}}}{}"#,
                " ".repeat(blanks)
            );
            read::<v1::Schedule>(body.as_bytes())
                .map(|it| it.misfire)
                .map_err(|it| it.detail)
        });
        assert_eq!(small, large, "{policy}");
    }
    let value = "x".repeat(2 << 20);
    let error = parse_error(&format!(
        r#"{{"misfire":{{"policy":{{"fire_latest":"{value}"}}}}}}"#
    ));
    assert!(error.detail.ends_with(r#"x…", expected unit"#) && error.detail.len() < 400);
}

#[test]
fn a_member_is_found_by_its_decoded_name_and_the_last_one_counts() {
    assert_eq!(
        member(br#"{"a":1,"\u0061":[2],"b":3}"#, "a").as_deref(),
        Some("[2]")
    );
    for json in [
        r#"{"a":1,"a":null}"#,
        r#"{"b":{"a":1}}"#,
        r#"["a"]"#,
        r#"{"a":1"#,
    ] {
        assert_eq!(member(json.as_bytes(), "a"), None, "{json}");
    }
}

#[test]
fn parsing_stops_at_the_limit_of_a_list() {
    // The text after the limit is invalid JSON, which proves that parsing stops at the limit.
    let items = "{\"kind\":\"a\"},".repeat(1_001);
    let labels = (0..33).map(|i| format!("\"l{i}\":\"\","));
    let labels: String = labels.collect();
    for (text, pointer, bound) in [
        (format!("{{\"items\":[{items}nonsense"), "/items", "1000"),
        (
            format!("{{\"items\":[{{\"labels\":{{{labels}nonsense"),
            "/items/0/labels",
            "32",
        ),
    ] {
        let error = read::<v1::SubmitBatch>(text.as_bytes()).unwrap_err();
        assert_eq!(error.errors[0].pointer, pointer, "{error:?}");
        assert_eq!(error.errors[0].code, "too_long", "{error:?}");
        assert!(error.detail.contains(bound), "{error:?}");
    }
}

#[test]
fn pointers_inside_batches_include_the_index() {
    let text = r#"{"items":[{"kind":"a"},{"kind":"b","prio":1}]}"#;
    let error = read::<v1::SubmitBatch>(text.as_bytes()).unwrap_err();
    assert_eq!(error.errors[0].pointer, "/items/1/prio");
}

#[test]
fn invalid_json_is_reported_as_malformed() {
    for text in [
        "",
        "  ",
        "{",
        "{\"a\":1}}",
        "nonsense",
        "{\"rule\":}",
        "\u{1}",
    ] {
        assert_eq!(parse_error(text).code, Code::MalformedJson, "{text:?}");
    }
    let deep = format!(
        "{{\"labels\":{}{}}}",
        "[".repeat(100_000),
        "]".repeat(100_000)
    );
    assert!(parse_error(&deep).code.status() < 500);
}

#[test]
fn a_payload_keeps_its_text() {
    let text = r#"{"payload": {"z": 1.10, "a": 12345678901234567890123} }"#;
    let schedule: v1::Schedule = read(text.as_bytes()).unwrap();
    assert_eq!(
        schedule.payload.unwrap().text(),
        r#"{"z": 1.10, "a": 12345678901234567890123}"#
    );
}

#[test]
fn a_merge_patch_changes_removes_and_keeps() {
    let target = br#"{"a":{"b":1.0,"c":2},"d":[1],"e":10000000000000000000001}"#;
    let patch = br#"{"a":{"c":null,"x":{"y":null,"z":1}},"d":"new"}"#;
    let merged = merge_patch(target, patch).unwrap();
    assert_eq!(
        String::from_utf8(merged).unwrap(),
        r#"{"a":{"b":1.0,"x":{"z":1}},"d":"new","e":10000000000000000000001}"#
    );
    assert_eq!(
        merge_patch(target, b"[]").unwrap_err().code,
        Code::InvalidRequest
    );
    for (twice, pointer) in [
        (r#"{"d":1,"d":2}"#, "/d"),
        (r#"{"a":{"x":null,"x":1}}"#, "/a/x"),
    ] {
        let error = merge_patch(target, twice.as_bytes()).unwrap_err();
        assert_eq!(error.errors[0].pointer, pointer, "{error:?}");
    }
}

#[test]
fn removals_lists_only_the_null_members_of_a_patch() {
    let patch = br#"{"gone":null,"rule":{"cron":null,"every":"1h"},"retry":null,"labels":{"x":null},"payload":1}"#;
    let removed = removals(patch, &["rule", "retry"]);
    let text = String::from_utf8(removed).unwrap();
    assert_eq!(text, r#"{"gone":null,"rule":{"cron":null}}"#);
    assert_eq!(removals(b"nonsense", &[]), b"{}");
}

#[test]
fn duplicate_names_are_rejected_in_maps_and_structs() {
    for (text, pointer) in [
        (r#"{"labels":{"a":"1","a":"1"}}"#, "/labels/a"),
        (r#"{"requires":{"a":"1","b":"","a":"2"}}"#, "/requires/a"),
        (r#"{"priority":1,"priority":1}"#, ""),
    ] {
        let error = parse_error(text);
        assert_eq!(error.code, Code::InvalidRequest, "{text}: {error:?}");
        assert_eq!(error.errors[0].pointer, pointer, "{text}: {error:?}");
    }
}

#[test]
fn canonical_form_ignores_order_blanks_and_escapes() {
    let a = canonical(br#"{ "b" : [1, {"y":2,"x":"\u0041"}], "a":null }"#);
    let b = canonical(br#"{"a":null,"b":[1,{"x":"A","y":2}]}"#);
    assert_eq!(a, b);
    assert_ne!(a, canonical(br#"{"a":null,"b":[1,{"x":"B","y":2}]}"#));
}

/// Repeated requests are recognised by stored hashes of their canonical JSON, so that text must never change.
#[test]
fn canonical_text_escapes_only_quotes_backslashes_and_control_characters() {
    let sent = r#"{"é":"ü/","z":1,"z":1.50,"o":{"\u0061\"\n":"\u00fc\/\u0001","\\":[]}}"#;
    let expected = r#"{"o":{"\\":[],"a\"\n":"ü/\u0001"},"z":1.50,"é":"ü/"}"#;
    assert_eq!(canonical(sent.as_bytes()), expected.as_bytes());
}

proptest! {
    #[test]
    fn no_bytes_make_reading_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = read::<v1::Schedule>(&bytes);
        let _ = canonical(&bytes);
        let _ = merge_patch(b"{}", &bytes);
    }
}
