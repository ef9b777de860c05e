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
    ("getForecast", "forecast --all-tenants"),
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

/// The shell commands for one API read: `punctual` if it has a matching subcommand, and `curl`. `parts` are the path
/// parameters, and `address` is the percent-encoded URL.
pub(crate) fn lines(
    call: &str,
    parts: &BTreeMap<&str, String>,
    address: &str,
    has_token: bool,
) -> String {
    let mut text = String::new();
    if let Some((_, words)) = COMMANDS.iter().find(|(id, _)| *id == call) {
        text = format!("punctual {words}");
        for (name, value) in parts {
            match (*name, encoded(value).replace("%2F", "/").as_str()) {
                ("tenant", "default") => {}
                ("tenant", tenant) => text += &format!(" --tenant {tenant}"),
                (_, name) => text += &format!(" {name}"),
            }
        }
        text.push('\n');
    }
    let token = if has_token {
        " --oauth2-bearer \"$PUNCTUAL_TOKEN\""
    } else {
        ""
    };
    text + &format!("curl{token} \"${{PUNCTUAL_SERVER:-http://127.0.0.1:7070}}{address}\"\n")
}
