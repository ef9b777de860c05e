//! Tests the building blocks of pages. Whole pages are tested against a real node (`tests/console.rs`) and in a browser
//! (`scripts/checks/console`).

use punctual_api::routes::Routes;
use punctual_base::time::{Millis, Timestamp};
use punctual_handlers::{self as handlers, openapi};
use punctual_validate::problem::Code;
use punctual_wire::Json;

use crate::actions::{Action, FieldKind, InitialValues};
use crate::formatting::{self, Prose, StatusBadge, TimeDisplay};
use crate::visitor::is_leaderless;

fn json(text: &str) -> Json {
    serde_json::from_str(text).unwrap()
}

#[test]
fn json_keeps_numbers_texts_and_order_on_several_lines() {
    let text = r#"{"b":12345678901234567890.10,"a":[1,{}],"t":"a, \"b\": {c}","e":[]}"#;
    let shown = formatting::json(&json(text));
    let lines = r#"{
  "b": 12345678901234567890.10,
  "a": [
    1,
    {}
  ],
  "t": "a, \"b\": {c}",
  "e": []
}"#;
    assert_eq!(shown, lines);
    assert_eq!(formatting::json(&json(&shown)), lines);
}

#[test]
fn times_have_one_format_and_nearby_ones_are_also_relative() {
    let now = Timestamp::from_millis(1_797_955_200_000);
    let shown = |at| TimeDisplay { at, now }.to_string();
    let soon = shown(now.plus(Millis::secs(75)));
    assert!(
        soon.contains(">2026-12-22 16:01:15</time>") && soon.contains("in 1 m"),
        "{soon}"
    );
    assert!(shown(now.minus(Millis::hours(3))).contains("3 h ago"));
    assert!(shown(now.plus(Millis::days(2))).contains(">2026-12-24 16:00:00</time>"));
    assert_eq!(
        formatting::local("2026-12-23T02:30:00+01:00[Europe/Berlin]"),
        "Wed 2026-12-23 02:30:00"
    );
    assert_eq!(
        Prose::of_message(
            "<Zoë> since 2026-12-26T11:57:00.047Z, it said: 2026-12-26T11:57:00.047Z"
        )
        .to_string(),
        "&lt;Zoë&gt; since <time datetime=\"2026-12-26T11:57:00.047Z\">2026-12-26 11:57:00</time>, it said: 2026-12-26T11:57:00.047Z"
    );
    assert_eq!(
        Prose::of_local("at 2027-03-28T03:00:00+02:00[Europe/Zurich].").to_string(),
        "at 2027-03-28 03:00:00."
    );
    let lengths = [7, 1_940, 200_000, 7_260_000].map(formatting::measured);
    assert_eq!(lengths, ["7 ms", "1.9 s", "3 m 20 s", "2 h 1 m"]);
    assert_eq!(
        [0, 999, 1_204, 1_000_000].map(formatting::grouped),
        ["0", "999", "1,204", "1,000,000"]
    );
}

#[test]
fn times_in_sentences_follow_the_chosen_zone_but_examples_and_labels_do_not() {
    let (at, time) = (
        "2027-03-28T01:00:00.000Z",
        "<time datetime=\"2027-03-28T01:00:00.000Z\">2027-03-28 01:00:00</time>",
    );
    assert_eq!(
        Prose::of("Once, at 2027-03-28T03:00:00+02:00[Europe/Zurich].").to_string(),
        format!("Once, at {time}.")
    );
    assert_eq!(
        Prose::quoting(&format!(
            "it is: {at}, not \"{at}\" or 2026-05-01T12:00:00Z"
        ))
        .to_string(),
        format!("it is: {time}, not &quot;{at}&quot; or 2026-05-01T12:00:00Z")
    );
    assert_eq!(
        Prose::of_filter(&format!("kind=\"{at}\" due_to=\"{at}\"")).to_string(),
        format!("kind=&quot;{at}&quot; due_to=&quot;{time}&quot;")
    );
}

#[test]
fn untrusted_text_never_becomes_markup() {
    let shown = StatusBadge::named("<script>&").to_string();
    assert!(shown.contains("&lt;script&gt;&amp;"), "{shown}");
    for (address, is_local) in [
        ("/t/a/schedules?x=1", true),
        ("//elsewhere.example", false),
        ("/\\elsewhere.example", false),
        ("https://elsewhere.example", false),
        ("/a\r\nset-cookie: b", false),
    ] {
        assert_eq!(formatting::is_local(address), is_local, "{address}");
    }
}

#[test]
fn only_leaderless_errors_fall_back_to_local_state() {
    let told = Code::ALL.iter().filter(|code| is_leaderless(code.as_str()));
    assert_eq!(told.collect::<Vec<_>>(), [&Code::NoLeader, &Code::NoQuorum]);
}

#[test]
fn every_action_matches_an_openapi_endpoint_and_its_fields() {
    let routes = Routes::new(handlers::all());
    let contract: serde_json::Value =
        serde_json::from_str(&openapi::document(&routes, "")).unwrap();
    let operations = contract["paths"]
        .as_object()
        .unwrap()
        .iter()
        .flat_map(|(_, methods)| methods.as_object().unwrap());
    let operations: Vec<_> = operations.map(|(_, operation)| operation).collect();
    let find = |id: &str| {
        *operations
            .iter()
            .find(|o| o["operationId"] == id)
            .unwrap_or_else(|| panic!("{id}"))
    };
    let resolve = |schema: &serde_json::Value| match schema["$ref"].as_str() {
        Some(name) => contract.pointer(&name[1..]).unwrap().clone(),
        None => schema.clone(),
    };
    for action in Action::all() {
        let operation = find(action.call);
        if let InitialValues::Present(reader) = action.source {
            find(reader);
        }
        for field in action.fields {
            let at = format!("{} {}", action.call, field.place);
            let Some(pointer) = field.place.strip_prefix('/') else {
                let parameters = operation["parameters"].as_array().unwrap();
                assert!(parameters.iter().any(|p| p["name"] == field.place), "{at}");
                continue;
            };
            let content = operation["requestBody"]["content"].as_object().unwrap();
            let mut schema = resolve(&content.values().next().unwrap()["schema"]);
            for name in pointer.split('/') {
                let mut next = schema["properties"][name].clone();
                // A nullable field's schema is a union with `null`; use the other alternative.
                for form in ["oneOf", "anyOf"] {
                    let forms = next[form].as_array().cloned().unwrap_or_default();
                    next = forms
                        .into_iter()
                        .find(|form| form["type"] != "null")
                        .unwrap_or(next);
                }
                assert!(!next.is_null(), "{at}");
                if (action.call, name) == ("triggerSchedule", "command") {
                    // The field is a merge patch of this type.
                    next = serde_json::json!({"$ref": "#/components/schemas/CommandJob"});
                }
                schema = resolve(&next);
            }
            if let ("/each" | "/type" | "/action", FieldKind::Choice(words)) =
                (field.place, field.kind)
            {
                // OpenAPI declares these fields as plain strings, so that values can be added.
                let text = schema["description"].to_string();
                assert!(
                    words.iter().all(|word| text.contains(&format!("`{word}`"))),
                    "{at}"
                );
            } else if let FieldKind::Choice(words) = field.kind {
                assert_eq!(schema["enum"], serde_json::json!(words), "{at}");
            }
        }
    }
}

#[test]
fn the_timeline_draws_failures_as_their_true_share_and_no_unknown_delay() {
    let activity = json(r#"{"hours": [{"succeeded": 40, "failed": 10}]}"#)
        .parse()
        .unwrap();
    let html = crate::timeline::Timeline {
        activity: &activity,
        tenant: "",
    }
    .to_string();
    assert!(html.contains(r#"class="bad" x="0%" y="80%""#), "{html}");
    assert_eq!(html.matches("<rect").count(), 2, "{html}");
}

#[test]
fn a_form_keeps_variables_exactly() {
    let action = crate::actions::Action::named("triggerSchedule").unwrap();
    let field = action
        .fields
        .iter()
        .find(|it| it.place == "/command/env")
        .unwrap();
    let env = serde_json::json!({"M": "a\nb=c", "Q": "\"q\"", "S": " x ", "T": "plain"});
    let job =
        punctual_wire::Json::from_value(&serde_json::json!({"command": {"env": env}})).unwrap();
    let read = field.value_of(&field.text_of(&job)).unwrap();
    assert_eq!(read.parse::<serde_json::Value>().unwrap(), env);
}
