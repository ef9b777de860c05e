//! How to ask for what a page shows from a shell.
//!
//! Callers: [`crate::visitor`] notes each read; the foot of every page lists them.

use std::collections::BTreeMap;

use crate::show::encoded;

/// Calls by their ids in the API's table, with the words of the command line that makes them.
const COMMANDS: &[(&str, &str)] = &[
    ("getOverview", "status"),
    ("getCluster", "cluster status"),
    ("listAudit", "audit list"),
    ("listSchedules", "schedule list"),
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

/// The lines for a read: with `punctual` where it has a command, and with `curl`. `parts` are the names in its path; `address`
/// is percent-encoded.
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
