//! Tests the checkers on the example histories in `cases.txt`. That file documents its own format.

use serde_json::json;

use super::*;

/// Parses JSON whose strings are not quoted.
fn loose(text: &str) -> Value {
    let mut strict = String::new();
    let signs = ['{', '}', '[', ']', ',', ':'];
    for piece in text.split_inclusive(signs) {
        let (word, sign) = piece.split_at(piece.trim_end_matches(signs).len());
        let word = match word.trim() {
            "x" => "execution_id",
            "t" => "fencing_token",
            word => word,
        };
        let is_json = word.is_empty() || word.parse::<Value>().is_ok();
        strict += &if is_json {
            format!("{word}{sign}")
        } else {
            format!("{word:?}{sign}")
        };
    }
    strict.parse().unwrap_or_else(|e| panic!("{e}: {text}"))
}

fn edit(lines: &mut Value, text: &str) {
    let (head, rest) = text.split_once(' ').unwrap();
    if head == "without" {
        assert!(!lines[rest].take().is_null(), "{text}");
    } else if let Some(value) = rest.strip_prefix("= ") {
        let (parent, field) = head.rsplit_once('/').unwrap();
        let field = loose(field);
        lines.pointer_mut(&format!("/{parent}")).expect(text)[field.as_str().unwrap()] =
            loose(value);
    } else if let Some((list, value)) = rest
        .strip_prefix("in ")
        .and_then(|rest| rest.split_once(' '))
    {
        lines[head] = loose(value);
        lines[head]["in"] = list.into();
    } else {
        let words: Vec<_> = rest.splitn(5, ' ').collect();
        let (value, answer) = words[4].split_once(" -> ").unwrap_or((words[4], "null"));
        lines[head] = json!({
            "start": loose(words[0]), "end": loose(words[1]), "type": words[2], "f": words[3],
            "value": loose(value), "answer": loose(answer),
        });
    }
}

fn run_checks(lines: &Value) -> Vec<CheckResult> {
    let mut held = json!({"executions": [], "schedules": [], "dead_letters": [], "audit": [], "events": [], "occurrences": {"s": []}, "horizon": 0});
    let mut calls = Vec::new();
    for mut line in lines
        .as_object()
        .unwrap()
        .values()
        .filter(|line| !line.is_null())
        .cloned()
    {
        if let Some(Value::String(list)) = line.as_object_mut().unwrap().remove("in") {
            held.pointer_mut(&format!("/{list}"))
                .unwrap()
                .as_array_mut()
                .unwrap()
                .push(line);
            continue;
        }
        calls.push(HistoryOp {
            start: line.int("start") * MS,
            end: line.int("end") * MS,
            workload: "queue".to_owned(),
            process: match line.text("f") {
                "kill" | "pause" => "nemesis".into(),
                _ if line["start"] == line["end"] => "harness".into(),
                _ => 0.into(),
            },
            ..HistoryOp::of_line(&line)
        });
    }
    for read in calls.iter_mut().filter(|call| call.f == "final") {
        for (name, list) in held.as_object().unwrap() {
            read.value
                .as_object_mut()
                .unwrap()
                .entry(name)
                .or_insert(list.clone());
        }
    }
    calls.sort_by_key(|call| call.start);
    all(&calls)
}

#[test]
fn invalid_histories_fail_and_unusual_valid_ones_pass() {
    let (mut base, mut lines, mut wrong) = (Value::Null, json!({}), Vec::new());
    let (mut refused, mut passed) = (Vec::new(), Vec::new());
    for text in include_str!("cases.txt")
        .lines()
        .filter(|l| !l.is_empty() && !l.starts_with('#'))
    {
        if text.starts_with("==") {
            if base.is_null() {
                base = lines;
            }
            lines = base.clone();
            continue;
        }
        let Some((wanted, case)) = text.split_once("! ") else {
            edit(&mut lines, text);
            continue;
        };
        let mut doctored = lines.clone();
        case.split(" | ")
            .skip(1)
            .for_each(|change| edit(&mut doctored, change));
        let rows = run_checks(&doctored);
        let objections: Vec<_> = rows
            .iter()
            .filter(|row| row.verdict != Verdict::Valid)
            .collect();
        let holds = if wanted == "legal" {
            passed.extend(rows.iter().filter(|row| row.cases > 0).map(|row| row.id));
            objections.is_empty()
        } else {
            refused.push(wanted);
            let due = if wanted == "V1" {
                Verdict::Unknown
            } else {
                Verdict::Invalid
            };
            verdict(&rows) == due && objections.iter().any(|row| row.id == wanted)
        };
        if !holds {
            wrong.push(format!("{text}\n    {objections:?}"));
        }
    }
    for (id, ..) in OF_EACH_WORKLOAD.iter().chain(OF_THE_RUN) {
        if refused.iter().filter(|one| *one == id).count() < 3 || !passed.contains(id) {
            wrong.push(format!(
                "{id} needs three doctored histories and a legal one"
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
