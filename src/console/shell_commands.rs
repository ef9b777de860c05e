//! Builds the `punctual` and `curl` commands that fetch the same data as a page. Every page lists them in its footer.

use std::collections::BTreeMap;

use crate::formatting::encoded;

/// Maps API route ids to the equivalent `punctual` subcommands.
const COMMANDS: &[(&str, &str)] = &[
    ("getOverview", "status"),
    ("listProblems", "problem list"),
    ("getCluster", "cluster status"),
    ("listAudit", "audit list"),
    ("listSchedules", "schedule list"),
    ("listScheduleGroups", "schedule groups"),
    ("getForecast", "forecast"),
    ("getSchedule", "schedule get"),
    ("listOccurrences", "schedule occurrences"),
    ("listGenerations", "schedule generations"),
    ("nextOccurrences", "schedule next"),
    ("explainSchedule", "schedule explain"),
    ("listExecutions", "execution list"),
    ("getExecution", "execution get"),
    ("getExecutionLogs", "execution logs"),
    ("explainExecution", "execution explain"),
    ("groupDeadLetters", "execution dead-letters"),
    ("listBatches", "batch list"),
    ("getBatch", "batch get"),
    ("listBatchMembers", "batch members"),
    ("listHosts", "host list"),
    ("listOperations", "operation list"),
    ("getOperation", "operation get"),
    ("listPlans", "plans list"),
    ("getPlan", "plans get"),
    ("listDrift", "drift list"),
    ("getResourceHealth", "resource health"),
    ("listQueues", "queue list"),
    ("getQueue", "queue get"),
    ("queueStats", "queue stats"),
    ("explainQueue", "queue explain"),
    ("listTenants", "tenant list"),
    ("listWorkers", "worker list"),
];

/// For each route id, the query parameters that the matching CLI subcommand accepts as flags. A flag is named like its
/// parameter, unless [`RENAMED`] lists another name.
const FLAGS: &[(&str, &str)] = &[
    (
        "listSchedules",
        "state contains queue label command host schedule_group schedule_key",
    ),
    (
        "listExecutions",
        "state contains queue kind label schedule sequence prefix operation due_from due_to finished_from finished_to",
    ),
    ("listProblems", "acknowledged limit"),
    ("listAudit", "tenant object id"),
    ("getForecast", "tenant queue start minutes"),
    ("listBatches", "state schedule label"),
    ("listBatchMembers", "state"),
    ("listPlans", "collection"),
    ("listDrift", "collection provider sync"),
];
/// The query parameters whose CLI flag has another name, as (route id, parameter, flag).
const RENAMED: [(&str, &str, &str); 4] = [
    ("listExecutions", "operation", "made-by"),
    ("listExecutions", "due_from", "since"),
    ("listExecutions", "due_to", "until"),
    ("listAudit", "tenant", "of-tenant"),
];
/// The query parameters that only adjust what a console page displays. The user did not choose them as filters, so the
/// equivalent CLI command can omit them.
const LAYOUT: [&str; 6] = [
    "page_size",
    "count",
    "view",
    "activity",
    "grouped",
    "hide_notifications",
];

/// Quotes an argument as a shell would need it.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./=:,@%+".contains(c);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}

/// Formats one query parameter as a CLI flag with a leading space, such as ` --queue mail`. Returns an empty string if
/// the parameter needs no flag, and `None` if it needs one that the subcommand lacks.
fn flag(call: &str, name: &str, value: &str) -> Option<String> {
    let has_flag =
        |(id, names): &(&str, &str)| *id == call && names.split(' ').any(|it| it == name);
    if name != "cursor" && !FLAGS.iter().any(has_flag) {
        // The CLI commands for these two routes always cover all of the token's tenants, so they
        // need no tenant flag.
        let is_included = name == "tenant" && ["getOverview", "listProblems"].contains(&call);
        return (is_included || LAYOUT.contains(&name)).then(String::new);
    }
    let renamed = RENAMED.iter().find(|it| (it.0, it.1) == (call, name));
    let flag = renamed.map_or(name, |it| it.2).replace('_', "-");
    Some(match name {
        "acknowledged" => format!(" --{flag}"),
        _ if value.starts_with('-') => format!(" --{flag}={}", quoted(value)),
        _ => format!(" --{flag} {}", quoted(value)),
    })
}

/// The `punctual` command for one API read. Returns `None` if there is none, or if it cannot apply every filter.
fn command(call: &str, parts: &BTreeMap<&str, String>, query: &[(&str, &str)]) -> Option<String> {
    let (_, words) = COMMANDS.iter().find(|(id, _)| *id == call)?;
    let has = |names: &[&str]| query.iter().any(|it| names.contains(&it.0));
    // `schedule list` does not combine these flags.
    if has(&["schedule_group", "schedule_key"]) && has(&["command", "host", "contains"]) {
        return None;
    }
    let mut text = format!("punctual {words}");
    if call == "getForecast" && !has(&["tenant"]) {
        text += " --all-tenants";
    }
    for (name, value) in parts {
        match (*name, encoded(value).replace("%2F", "/").as_str()) {
            ("tenant", "default") => {}
            ("tenant", tenant) => text += &format!(" --tenant {tenant}"),
            (_, name) => text += &format!(" {name}"),
        }
    }
    for (name, value) in query {
        text += &flag(call, name, value)?;
    }
    Some(text + "\n")
}

/// The shell commands for one API read: `punctual` if it has a matching subcommand, and `curl`. `parts` are the path
/// parameters, and `address` is the percent-encoded URL.
pub(crate) fn lines(
    call: &str,
    parts: &BTreeMap<&str, String>,
    query: &[(&str, &str)],
    address: &str,
    has_token: bool,
) -> String {
    let text = command(call, parts, query).unwrap_or_default();
    let token = if has_token {
        " --oauth2-bearer \"$PUNCTUAL_TOKEN\""
    } else {
        ""
    };
    text + &format!("curl{token} \"${{PUNCTUAL_SERVER:-http://127.0.0.1:7070}}{address}\"\n")
}
