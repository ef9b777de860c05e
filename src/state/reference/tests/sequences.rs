//! Compares the real state machine with the reference model on sequences and debounced submissions.

use std::collections::BTreeSet;
use std::process;
use std::sync::Arc;

use super::{SystemUnderTest, step};
use crate::reference::generate::{self, TestRng};
use crate::reference::{HistoryRow, Model};
use crate::testkit::tenant_id;
use crate::verify::verify;
use punctual_base::time::Timestamp;
use punctual_model::command::admin::{AdminCommand, RaiseLevel, TakeOffice};
use punctual_model::command::executions::{CancelExecution, CancelMode, ExecutionCommand};
use punctual_model::command::{Command, CommandBatch, Envelope, Expect};
use punctual_model::execution::{Execution, ExecutionState};
use punctual_model::sequence::{OnFailure, SequenceSpec};
use punctual_store::MemStore;

/// The cases that the random tests must cover, to detect when the generator stops producing one.
const REACHED: [&str; 11] = [
    "SequenceGap",
    "WaitsInSequence",
    "a hold with waiting members",
    "a hold without its dead letter",
    "a replay at the back",
    "a replay at the front",
    "a later member ran",
    "a member left from the middle",
    "a failure did not hold",
    "a series of submissions",
    "a wait was cut short",
];

fn note_reached(model: &Model, reached: &mut BTreeSet<String>) {
    let mut note = |case: &str, is_met: bool| reached.extend(is_met.then(|| case.to_owned()));
    for (name, sequence) in &model.sequences {
        let first = (name.0, sequence.members[0].1.to_string());
        let (is_held, waiting) = (sequence.hold.is_some(), &sequence.members[1..]);
        note(
            "a hold with waiting members",
            is_held && !waiting.is_empty(),
        );
        let is_gone = is_held && model.find_final(&first).is_none();
        note("a hold without its dead letter", is_gone);
        let has_hole = waiting.windows(2).any(|pair| pair[0].0 + 1 < pair[1].0);
        note("a member left from the middle", has_hole);
    }
    for open in model.open.values() {
        let row = &open.row;
        let waited = open.series_began.map(|began| row.due_at.since(began).0);
        note("a series of submissions", waited.is_some());
        note("a wait was cut short", waited == Some(4_000));
        let Some(place) = &row.sequence else {
            continue;
        };
        note(
            "a later member ran",
            place.position > 0 && open.lease.is_some(),
        );
        let replayed = row.replay_of.as_ref().and_then(|id| {
            let (_, done) = model.find_final(&(row.tenant.0, id.to_string()))?;
            done.execution.sequence
        });
        if let Some(former) = replayed {
            let is_in_place = former.position == place.position && place.position > 0;
            note("a replay at the front", is_in_place && !place.is_waiting);
            note("a replay at the back", place.is_waiting);
        }
    }
    let continues = |row: &Execution| {
        let policy = row.sequence.as_ref().map(|place| place.on_failure);
        row.state == ExecutionState::DeadLettered && policy == Some(OnFailure::Continue)
    };
    for record in model.history.values() {
        if let HistoryRow::Final(done) = record {
            note("a failure did not hold", continues(&done.execution));
        }
    }
}

#[test]
fn sequences_do_what_the_model_does() {
    let mut reached = BTreeSet::new();
    for seed in 0..400 {
        let real = SystemUnderTest::over(Arc::new(MemStore::new()));
        let (mut model, mut dice) = (Model::new(), TestRng::new(seed));
        for index in 1..=60 {
            let mut batch = generate::sequences::batch(&model, &mut dice);
            if index == 35 && seed % 2 == 0 {
                let delete = generate::tenants::delete(&model, &mut dice);
                batch.commands.push(Envelope::leader(delete.into()));
            }
            let tally = step(&mut model, index, &batch, &real)
                .unwrap_or_else(|why| panic!("seed {seed}: {why}"));
            reached.extend(tally.0.into_keys());
            note_reached(&model, &mut reached);
        }
        // Any change to a generator alters what the seeds do, so the test continues until it has reached every case.
        if seed >= 30 && REACHED.iter().all(|case| reached.contains(*case)) {
            return;
        }
    }
    let missed: Vec<_> = REACHED.iter().filter(|w| !reached.contains(**w)).collect();
    panic!("never reached: {missed:?}");
}

/// Three members are submitted, and the first is cancelled. The planted bug then starts the third.
#[test]
fn the_model_and_verify_notice_a_wrong_order() {
    const BUG: &str = "sequence_takes_the_newest";
    // A planted bug is switched on for a whole process, so the test starts itself again.
    if std::env::var_os("PUNCTUAL_CANARY").is_none_or(|name| name != BUG) {
        let mut again = process::Command::new(std::env::current_exe().expect("a program"));
        again.arg("the_model_and_verify_notice_a_wrong_order");
        let output = again.env("PUNCTUAL_CANARY", BUG).output().expect("runs");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("ok. 1 passed"), "{text}");
        return;
    }
    let real = SystemUnderTest::over(Arc::new(MemStore::new()));
    let mut model = Model::new();
    let mut submit = generate::sequences::member(&model, &mut TestRng::new(1));
    (submit.tenant, submit.id) = (tenant_id("default"), None);
    submit.sequence = Some(SequenceSpec {
        key: "account".to_owned(),
        on_failure: OnFailure::Hold,
        previous: None,
    });
    let entry = |commands: Vec<Command>| CommandBatch {
        proposed_at: Timestamp::from_millis(1_800_000_000_000),
        term: 1,
        commands: commands.into_iter().map(Envelope::leader).collect(),
    };
    let lead = AdminCommand::TakeOffice(TakeOffice { node: 1 });
    let raise = RaiseLevel {
        to: punctual_base::record::LEVEL,
        cluster_id: 1,
    };
    let setup = entry(vec![Command::Admin(lead), raise.into()]);
    step(&mut model, 1, &setup, &real).expect("agrees");
    let tenant = submit.tenant.clone();
    let members = entry(vec![
        Command::Execution(ExecutionCommand::Submit(submit));
        3
    ]);
    step(&mut model, 2, &members, &real).expect("agrees");

    let cancel = CancelExecution {
        tenant,
        id: model.sequences[&(1, "account".to_owned())].members[0]
            .1
            .clone(),
        mode: CancelMode::Now,
        expect: Expect::Any,
    };
    let found = step(&mut model, 3, &entry(vec![cancel.into()]), &real);
    let why = found.expect_err("the model differs").to_string();
    assert!(why.contains("(model, store) sequences"), "{why}");
    let problems = format!("{:?}", verify(real.view()).expect("reads").problems);
    assert!(problems.contains("out of order"), "{problems}");
}
