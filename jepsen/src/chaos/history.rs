//! Records a chaos run's history as JSON lines: one when an operation begins, and one when it ends.
//!
//! Invariants:
//! 1. The first line is written before the request is sent, and the second after the response arrives.
//! 2. An operation without a second line has an unknown outcome.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tokio::time::Instant;

use super::{ChaosResult, JsonFields, signed};

/// One millisecond in nanoseconds, the history's unit of time.
pub(super) const MS: i64 = 1_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Outcome {
    Ok,
    /// The operation failed and had no effect.
    Fail,
    /// The outcome is unknown: the operation may have taken effect, or may do so later.
    #[default]
    Info,
}

impl Outcome {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Fail => "fail",
            Self::Info => "info",
        }
    }
}

/// One operation in the history: a client request, a fault, or an observation by the harness.
#[derive(Clone, Debug, Default)]
pub(super) struct HistoryOp {
    /// The index of the history line that began the operation.
    pub(super) index: i64,
    /// Who performed the operation: a client's number, `nemesis` (the fault injector) or `harness`.
    pub(super) process: Value,
    pub(super) workload: String,
    pub(super) f: String,
    pub(super) value: Value,
    pub(super) node: Option<i64>,
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) outcome: Outcome,
    pub(super) response: Value,
    pub(super) error: String,
}

impl HistoryOp {
    pub(super) fn new(process: impl Into<Value>, workload: &str, f: &str, value: Value) -> Self {
        Self {
            process: process.into(),
            workload: workload.to_owned(),
            f: f.to_owned(),
            value,
            ..Self::default()
        }
    }

    pub(super) fn is_ok(&self) -> bool {
        self.outcome == Outcome::Ok
    }

    pub(super) fn did(&self, f: &str) -> bool {
        self.is_ok() && self.f == f
    }

    /// The result of a worker's report or renewal, taken from the response.
    pub(super) fn result(&self) -> &Value {
        &self.response["results"][0]
    }

    fn line(&self, kind: &str, time: i64) -> Value {
        json!({
            "time": time, "process": self.process, "type": kind, "f": self.f, "value": self.value,
            "workload": self.workload, "node": self.node,
        })
    }

    pub(super) fn of_line(line: &Value) -> Self {
        let outcomes = [Outcome::Ok, Outcome::Fail];
        let outcome = outcomes.into_iter().find(|o| line["type"] == o.name());
        let (process, value) = (line["process"].clone(), line["value"].clone());
        Self {
            index: line.int("index"),
            node: line["node"].as_i64(),
            start: line.int("time"),
            end: line.int("time"),
            outcome: outcome.unwrap_or_default(),
            response: line["answer"].clone(),
            error: line.text("error").to_owned(),
            ..Self::new(process, line.text("workload"), line.text("f"), value)
        }
    }
}

pub(super) struct History {
    pub(super) dir: PathBuf,
    file: File,
    begun: Instant,
    lines: Cell<i64>,
    ended: RefCell<Vec<HistoryOp>>,
    /// Whether any line could not be written.
    pub(super) write_failed: Cell<bool>,
}

impl History {
    pub(super) fn create(dir: &Path) -> ChaosResult<Self> {
        fs::create_dir(dir.join("truth"))?;
        Ok(Self {
            dir: dir.to_owned(),
            file: File::create(dir.join("history.jsonl"))?,
            begun: Instant::now(),
            lines: Cell::new(0),
            ended: RefCell::default(),
            write_failed: Cell::new(false),
        })
    }

    pub(super) fn now(&self) -> i64 {
        signed(self.begun.elapsed().as_nanos())
    }

    fn write(&self, mut file: &File, mut line: Value) -> i64 {
        let index = self.lines.replace(self.lines.get() + 1);
        line["index"] = index.into();
        if file.write_all(format!("{line}\n").as_bytes()).is_err() {
            self.write_failed.set(true);
        }
        index
    }

    pub(super) fn begin(&self, mut call: HistoryOp) -> HistoryOp {
        call.start = self.now();
        call.index = self.write(&self.file, call.line("invoke", call.start));
        call
    }

    pub(super) fn end(&self, mut call: HistoryOp) -> HistoryOp {
        call.end = self.now();
        let mut line = call.line(call.outcome.name(), call.end);
        line["invoke"] = call.index.into();
        line["answer"] = call.response.clone();
        if !call.error.is_empty() {
            line["error"] = call.error.as_str().into();
        }
        self.write(&self.file, line);
        self.ended.borrow_mut().push(call.clone());
        call
    }

    /// Records an observation by the harness as a single line.
    pub(super) fn note(&self, workload: &str, f: &str, value: Value) {
        self.note_in(&self.file, HistoryOp::new("harness", workload, f, value));
    }

    /// Records an observation in the separate file of `witness`, such as a worker or the fenced resource.
    pub(super) fn note_from(&self, witness: &str, workload: &str, f: &str, value: Value) {
        let path = self.dir.join(format!("truth/{witness}.jsonl"));
        match File::options().create(true).append(true).open(path) {
            Ok(file) => self.note_in(&file, HistoryOp::new(witness, workload, f, value)),
            Err(_) => self.write_failed.set(true),
        }
    }

    fn note_in(&self, file: &File, mut call: HistoryOp) {
        call.outcome = Outcome::Ok;
        self.write(file, call.line("ok", self.now()));
        self.ended.borrow_mut().push(call);
    }

    pub(super) fn so_far(&self) -> Ref<'_, Vec<HistoryOp>> {
        self.ended.borrow()
    }
}

/// Loads the history, including the workers' and other observers' files, in the order in which the operations began.
pub(super) fn load(dir: &Path) -> ChaosResult<Vec<HistoryOp>> {
    let mut files = vec![dir.join("history.jsonl")];
    let truth = fs::read_dir(dir.join("truth"));
    for entry in truth.map_err(|e| format!("{} holds no run: {e}", dir.display()))? {
        files.push(entry?.path());
    }
    let mut calls: BTreeMap<i64, HistoryOp> = BTreeMap::new();
    for file in files {
        for line in fs::read_to_string(file)?.lines() {
            let line: Value = serde_json::from_str(line)?;
            let mut call = HistoryOp::of_line(&line);
            if let Some(index) = line["invoke"].as_i64() {
                let first = calls.get(&index).ok_or("a call ends that never began")?;
                (call.index, call.start) = (index, first.start);
            }
            calls.insert(call.index, call);
        }
    }
    Ok(calls.into_values().collect())
}
