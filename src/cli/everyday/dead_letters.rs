//! Implements `punctual execution dead-letters`, which groups permanently failed jobs by error and counts them.

use crate::exit::Code;
use crate::failure::Failure;
use crate::flags::rules_and_times::format_time;
use crate::output::Output;
use punctual_client::Client;
use punctual_wire::DeadLetterGroup;

pub(crate) async fn run(client: &Client, output: &Output) -> Result<Code, Failure> {
    let answer = client.group_dead_letters().await?;
    output.response(&answer, |groups| {
        if groups.items.is_empty() {
            output.line("there are no dead letters");
            return;
        }
        let rows: Vec<_> = groups.items.iter().map(row).collect();
        let headings = [
            "COUNT", "RECENT", "SINCE", "LAST", "QUEUE", "KIND", "ERROR", "GROUP",
        ];
        output.table(&headings, &rows);
        if !groups.complete {
            output.note("this list is incomplete: there are too many different errors to show a group for each");
        }
    });
    Ok(Code::Ok)
}

fn row(group: &DeadLetterGroup) -> Vec<String> {
    let error = punctual_base::command_job::describe_error(
        group.error_type.as_deref(),
        group.message.as_deref(),
    );
    // An all-zero id marks the catch-all group, which is used when there are too many different errors.
    let is_rest = group.group.bytes().all(|digit| digit == b'0');
    vec![
        group.count.to_string(),
        group.recent_count.to_string(),
        format_time(group.recent_since),
        format_time(group.last_at),
        group.queue.clone().unwrap_or_default(),
        group.kind.clone().unwrap_or_default(),
        if is_rest {
            "(others)".to_owned()
        } else {
            error
        },
        group.group.clone(),
    ]
}
