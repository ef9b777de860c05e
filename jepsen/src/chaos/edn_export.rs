//! Exports the clients' history in EDN format for Jepsen's checkers: the full history, one file per register for
//! Knossos, and all registers for Elle.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::history::HistoryOp;
use super::{ChaosResult, JsonFields};

fn edn(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::Array(items) => format!("[{}]", items.iter().map(edn).collect::<Vec<_>>().join(" ")),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(k, v)| format!(":{k} {}", edn(v)));
            format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
        }
        other => other.to_string(),
    }
}

/// Formats operations as EDN. `shape` formats `:f` and `:value` from an operation and its response, which is null for
/// the invocation.
fn operations(calls: &[&HistoryOp], shape: fn(&HistoryOp, &Value) -> String) -> String {
    let mut events = Vec::new();
    for call in calls {
        events.push((call.start, "invoke", call, shape(call, &Value::Null)));
        events.push((
            call.end,
            call.outcome.name(),
            call,
            shape(call, &call.response),
        ));
    }
    events.sort_by_key(|event| event.0);
    let mut text = "[\n".to_owned();
    for (index, (time, kind, call, rest)) in events.iter().enumerate() {
        let process = &call.process;
        text += &format!(
            "{{:index {index}, :time {time}, :process {process}, :type :{kind}, {rest}}}\n"
        );
    }
    text + "]\n"
}

fn whole(call: &HistoryOp, answer: &Value) -> String {
    let (f, value, answer) = (&call.f, edn(&call.value), edn(answer));
    format!(
        ":f :{f}, :value {value}, :answer {answer}, :workload :{}",
        call.workload
    )
}

fn knossos(call: &HistoryOp, answer: &Value) -> String {
    let value = match call.f.as_str() {
        "read" => edn(&answer["payload"]),
        "write" => edn(&call.value["new"]),
        _ => edn(&json!([call.value["old"], call.value["new"]])),
    };
    format!(":f :{}, :value {value}", call.f)
}

fn elle(call: &HistoryOp, answer: &Value) -> String {
    let [key, old, new] = ["key", "old", "new"].map(|name| edn(&call.value[name]));
    let steps = match call.f.as_str() {
        "read" => format!("[:r {key} {}]", edn(&answer["payload"])),
        "write" => format!("[:w {key} {new}]"),
        _ => format!("[:r {key} {old}] [:w {key} {new}]"),
    };
    format!(":f :txn, :value [{steps}]")
}

pub(super) fn export(calls: &[HistoryOp], dir: &Path) -> ChaosResult {
    let dir = dir.join("edn");
    fs::create_dir_all(&dir)?;
    let mut calls: Vec<_> = calls.iter().filter(|c| c.process.is_number()).collect();
    fs::write(dir.join("history.edn"), operations(&calls, whole))?;
    calls.retain(|call| matches!(call.f.as_str(), "read" | "write" | "cas"));
    if !calls.is_empty() {
        fs::write(dir.join("elle.edn"), operations(&calls, elle))?;
    }
    let mut registers: BTreeMap<i64, Vec<&HistoryOp>> = BTreeMap::new();
    for call in calls {
        registers
            .entry(call.value.int("key"))
            .or_default()
            .push(call);
    }
    for (key, calls) in registers {
        fs::write(
            dir.join(format!("knossos-{key}.edn")),
            operations(&calls, knossos),
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::history::{History, Outcome, load};
    use super::*;

    #[test]
    fn a_call_that_never_ended_is_exported_as_unknown() {
        let dir = tempfile::tempdir().unwrap();
        let history = History::create(dir.path()).unwrap();
        history.begin(HistoryOp::new(
            0,
            "register",
            "cas",
            json!({"key": 7, "old": 1, "new": 2}),
        ));
        let mut read = history.begin(HistoryOp::new(1, "register", "read", json!({"key": 7})));
        (read.outcome, read.response) = (Outcome::Ok, json!({"payload": 2}));
        history.end(read);
        export(&load(dir.path()).unwrap(), dir.path()).unwrap();
        for (file, wanted) in [
            (
                "knossos-7",
                ":process 0, :type :info, :f :cas, :value [1 2]}",
            ),
            (
                "knossos-7",
                ":process 1, :type :invoke, :f :read, :value nil}",
            ),
            ("elle", ":type :ok, :f :txn, :value [[:r 7 2]]}"),
            ("history", ":value {:key 7}, :answer {:payload 2}"),
        ] {
            let text = fs::read_to_string(dir.path().join(format!("edn/{file}.edn"))).unwrap();
            assert!(text.contains(wanted), "{text}");
        }
    }
}
