//! Reads the history of one register from standard input, and prints Porcupine's verdict: `Ok`, `Illegal` or `Unknown`.
//!
//! The input is a JSON list of `[start, end, function, value]`. `end` is null if the operation's outcome is unknown.

use std::error::Error;
use std::io::stdin;
use std::time::Duration;

use porcupine_rs::{Model, Operation, check_operations_timeout};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(120);

/// `None` is the empty register.
type Content = Option<u64>;

#[derive(Clone, Debug)]
enum Call {
    Read(Content),
    Write(Content),
    CompareAndSet(Content, Content),
}

#[derive(Clone)]
struct Register;

impl Model for Register {
    type State = Content;
    /// The call, and whether it is known to have succeeded.
    type Op = (Call, bool);
    type Metadata = ();

    fn init() -> Content {
        None
    }

    fn step(&content: &Content, (call, has_succeeded): &Self::Op) -> (bool, Content) {
        match *call {
            Call::Write(new) => (true, new),
            Call::CompareAndSet(old, new) if old == content => (true, new),
            Call::Read(seen) if seen == content => (true, content),
            _ => (!has_succeeded, content),
        }
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let lines: Vec<(i64, Option<i64>, String, Value)> = serde_json::from_reader(stdin().lock())?;
    let mut history = Vec::new();
    for (start, end, function, value) in lines {
        let call = match function.as_str() {
            "read" => Call::Read(serde_json::from_value(value)?),
            "write" => Call::Write(serde_json::from_value(value)?),
            "cas" => {
                let (old, new) = serde_json::from_value(value)?;
                Call::CompareAndSet(old, new)
            }
            _ => return Err(format!("unknown function {function}").into()),
        };
        history.push(Operation::<Register> {
            client_id: None,
            call_time: start,
            // An operation without a response may take effect at any later time, even after all others.
            return_time: end.unwrap_or(i64::MAX),
            op: (call, end.is_some()),
            metadata: None,
        });
    }
    println!("{:?}", check_operations_timeout(&history, TIMEOUT));
    Ok(())
}
