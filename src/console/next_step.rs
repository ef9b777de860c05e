//! Turns the commands in a problem's next step into buttons.

use punctual_wire::v1::OpenProblem;

use crate::formatting::split_commands;
use crate::layout::Button;
use crate::visitor::RequestContext;

/// The commands that the console has a form for: noun, verb, route id and the button's label. The noun also names the
/// route's path parameter.
const COMMANDS: &[[&str; 4]] = &[
    ["schedule", "trigger", "triggerSchedule", "Run now"],
    ["schedule", "resume", "resumeSchedule", "Resume"],
    ["schedule", "set", "patchSchedule", "Edit"],
    ["schedule", "backfill", "backfillSchedule", "Backfill"],
    ["execution", "replay", "replayExecution", "Replay"],
    ["execution", "cancel", "cancelExecution", "Cancel the run"],
    ["batch", "retry", "retryBatch", "Retry failures"],
    ["batch", "cancel", "cancelBatch", "Cancel batch"],
    ["queue", "resume", "resumeQueue", "Resume queue"],
    ["tenant", "resume", "resumeTenant", "Resume tenant"],
    ["kind", "resume", "resumeKind", "Resume kind"],
    ["key", "resume", "resumeKey", "Resume key"],
    ["cluster", "resume", "resumeCluster", "Resume cluster"],
    ["cluster", "accept-clock", "acceptClock", "Accept clock"],
    ["operation", "resume", "resumeOperation", "Resume"],
    ["operation", "abort", "abortOperation", "Abort"],
    ["host", "retire", "retireHost", "Retire host"],
    ["channel", "test", "testChannel", "Test channel"],
];

/// The buttons for the commands in the problem's next step that the user may run.
pub(crate) fn buttons(visitor: &RequestContext, problem: &OpenProblem) -> Vec<Button> {
    let commands = split_commands(&problem.next_step)
        .into_iter()
        .skip(1)
        .step_by(2);
    commands
        .filter_map(|command| button(visitor, problem, command))
        .collect()
}

/// `None` if no form does exactly what `command` does.
fn button(visitor: &RequestContext, problem: &OpenProblem, command: &str) -> Option<Button> {
    let mut words = command.split_whitespace().skip(1);
    let asked = [words.next()?, words.next()?];
    let [noun, _, call, label] = *COMMANDS.iter().find(|it| it.starts_with(&asked))?;
    let mut named = Vec::new();
    if noun != "cluster" {
        // A name in shell quotes, or a placeholder, needs a person.
        let is_name =
            |word: &&str| !word.starts_with('\'') && !["NAME", "HOST", "ID"].contains(word);
        named.push((noun, words.next().filter(is_name)?));
    }
    // The tenant comes from the problem, because the text can quote names that another tenant chose.
    let tenant = problem.tenant.as_deref().unwrap_or("default");
    if !["cluster", "queue", "kind", "tenant", "operation"].contains(&noun) {
        named.push(("tenant", tenant));
    }
    while let Some(flag) = words.next() {
        match flag {
            "--tenant" if words.next() == Some(tenant) => {}
            "--force" if call == "replayExecution" => named.push(("/force", "true")),
            "--cancel-outdated" => named.push(("outdated", "cancel")),
            _ => return None,
        }
    }
    Some(visitor.button(call, &named).named(label))
}
