//! Delivers each shipped client's writes after later ones (`--reorder`), and records what the clients were told.
//!
//! With the arguments `METHOD PATH BODY IF_NONE_MATCH`, an application in `jepsen/clients` makes that one request. It
//! prints `ok` or the status of the rejection. Anything else means that the outcome is unknown.
//!
//! If `ABANDONED_METHOD` and `ABANDONED_BODY` are set, it first starts that request to the same path with the same client.
//! It gives up on that request when its standard input closes, as a program does on its own timeout.

mod links;

use std::path::PathBuf;
use std::process::Stdio;

use futures::future::try_join_all;
use serde_json::{Value, json};
use tokio::process::Command;

use self::Edit::{Create, Delete, Patch, Put};
use self::links::Held::{self, FirstWrite, Requests, Responses};
use self::links::Links;
use super::check::PRESENT;
use super::client::Request;
use super::deployed::{CLIENTS, site};
use super::history::{HistoryOp, Outcome};
use super::run::ChaosRun;
use super::{ChaosResult, JsonFields, WAIT_TIMEOUT, execute, require};
use crate::cluster::{TOKEN, binary};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Edit {
    Put,
    /// A PUT that fails if the object exists.
    Create,
    Patch,
    Delete,
}

const SCHEDULES: &str = "/v1/tenants/default/schedules";
const QUEUES: &str = "/v1/queues";

/// The collection, whether the object exists at first, the delayed edit, the data that is held, and the later edit.
const CASES: [(&str, bool, Edit, Held, Edit); 13] = [
    (SCHEDULES, true, Delete, Requests, Put),
    (SCHEDULES, true, Put, Requests, Put),
    (SCHEDULES, true, Patch, Requests, Patch),
    (SCHEDULES, false, Create, Requests, Delete),
    (QUEUES, true, Delete, Requests, Put),
    (QUEUES, true, Put, Requests, Put),
    // The repeat is rejected, but the late original would succeed.
    (SCHEDULES, false, Delete, Requests, Put),
    (SCHEDULES, true, Create, Requests, Delete),
    (SCHEDULES, false, Patch, Requests, Create),
    (QUEUES, false, Delete, Requests, Put),
    // The original succeeds, but a repeat would be rejected.
    (SCHEDULES, false, Create, Responses, Patch),
    (SCHEDULES, true, Delete, Responses, Create),
    (QUEUES, true, Delete, Responses, Put),
];

/// The writes that a client gives up on before its next PUT, each as a collection and an edit of an
/// existing object. An application with two ways of giving up chooses by the HTTP method.
const ABANDONED: [(&str, Edit); 3] = [(SCHEDULES, Delete), (SCHEDULES, Put), (QUEUES, Put)];

/// Runs an application, and makes it give up once `links` hold its first write.
async fn execute_giving_up(command: &mut Command, links: &Links) -> ChaosResult<String> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn()?;
    let ended = async {
        let input = child.stdin.take();
        tokio::select! {
            () = links.until_held() => {}
            _ = child.wait() => {}
        }
        drop(input);
        child.wait_with_output().await
    };
    let ended = tokio::time::timeout(WAIT_TIMEOUT, ended).await??;
    Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
}

/// A schedule or a queue, used as a register by one client.
struct Register<'a> {
    run: &'a ChaosRun,
    program: PathBuf,
    path: String,
}

impl Register<'_> {
    fn begin(&self, f: &str, mut value: Value) -> HistoryOp {
        value["object"] = self.path.as_str().into();
        let call = HistoryOp::new(self.run.next_process(), "register", f, value);
        self.run.history.begin(call)
    }

    fn body(&self, edit: Edit, value: i64) -> Value {
        match edit {
            Delete => Value::Null,
            _ if self.path.starts_with(QUEUES) => json!({"max_pending": value}),
            _ => json!({"rule": {"at": "2100-01-01T00:00:00Z"}, "payload": value}),
        }
    }

    /// Each edit is a new process, so that only the delayed edit's own repeat can protect the later one.
    async fn edit(&self, servers: &[String], edit: Edit, value: i64) -> ChaosResult {
        self.edit_after(None, servers, edit, value).await.map(drop)
    }

    /// Makes the client give up on the `abandoned` edit, if there is one, and then send `edit`.
    /// Returns whether `edit` succeeded. The abandoned edit is not in the history: it may take
    /// effect only before `edit`, so no read may see it.
    async fn edit_after(
        &self,
        abandoned: Option<(Edit, &Links)>,
        servers: &[String],
        edit: Edit,
        value: i64,
    ) -> ChaosResult<bool> {
        // The value that the edit needs, and the status and value that explain its rejection.
        let (method, old, rejection) = match edit {
            Put => ("PUT", None, None),
            Create => ("PUT", Some(0), Some(("412", PRESENT))),
            Patch => ("PATCH", Some(PRESENT), Some(("404", 0))),
            Delete => ("DELETE", Some(PRESENT), Some(("404", 0))),
        };
        let body = self.body(edit, value);
        let new = if edit == Delete { 0 } else { value };
        let cli = std::env::var_os("CHAOS_CLI").map_or_else(binary, PathBuf::from);
        let mut command = Command::new(&self.program);
        command
            .args([
                method,
                &self.path,
                &body.to_string(),
                if edit == Create { "*" } else { "" },
            ])
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .env("PUNCTUAL_SERVER", servers.join(","))
            .env("PUNCTUAL_TOKEN", TOKEN)
            .env("PUNCTUAL_BIN", cli);
        let mut call = self.begin("client-edit", json!({"old": old, "new": new}));
        let said = match abandoned {
            Some((abandoned, links)) => {
                let method = if abandoned == Delete { "DELETE" } else { "PUT" };
                command
                    .env("ABANDONED_METHOD", method)
                    .env("ABANDONED_BODY", self.body(abandoned, 2).to_string());
                execute_giving_up(&mut command, links).await?
            }
            None => execute(&mut command).await?,
        };
        match (said.trim(), rejection) {
            ("ok", _) => call.outcome = Outcome::Ok,
            (said, Some((status, found))) if said == status => {
                (call.outcome, call.response) = (Outcome::Fail, json!({"found": found}));
            }
            (said, _) => call.error = format!("failed: {said}"),
        }
        let call = self.run.history.end(call);
        let may_be_unknown = !self.run.options.nemeses().is_empty();
        require(
            call.error.is_empty() || may_be_unknown,
            &format!("{method} {} {}", self.path, call.error),
        )?;
        Ok(call.is_ok())
    }

    async fn read(&self) -> ChaosResult {
        let mut call = self.begin("client-read", json!({}));
        let object = self.run.servers.retry(&Request::get(&self.path)).await?;
        call.outcome = Outcome::Ok;
        call.response = json!({"found": object.int("payload") + object.int("max_pending")});
        self.run.history.end(call);
        Ok(())
    }
}

async fn play(run: &ChaosRun, client: &str, links: &Links) -> ChaosResult {
    let program = site::programs()?.join(client);
    if !program.exists() {
        run.say(&format!("skipped {client}: it is not installed"));
        return Ok(());
    }
    let mut servers = links.urls.clone();
    for (number, (collection, exists, delayed, held, later)) in CASES.into_iter().enumerate() {
        // The CLI has no command that deletes a queue.
        if (client, collection, delayed) == ("cli", QUEUES, Delete) {
            continue;
        }
        let register = Register {
            run,
            program: program.clone(),
            path: format!("{collection}/{client}-{number}"),
        };
        if exists {
            register.edit(&servers, Put, 1).await?;
        }
        links.hold(held);
        register.edit(&servers, delayed, 2).await?;
        register.read().await?;
        register.edit(&run.servers.urls, later, 3).await?;
        links.release().await?;
        register.read().await?;
        // The held link leads to the leader and to followers in turn.
        servers.rotate_left(1);
    }
    for (number, (collection, abandoned)) in ABANDONED.into_iter().enumerate() {
        let register = Register {
            run,
            program: program.clone(),
            path: format!("{collection}/{client}-abandoned-{number}"),
        };
        register.edit(&servers, Put, 1).await?;
        links.hold(FirstWrite);
        let abandoned = Some((abandoned, links));
        let is_acknowledged = register.edit_after(abandoned, &servers, Put, 3).await?;
        links.release().await?;
        // Under other faults, the PUT may never have arrived. The abandoned edit may then take effect.
        if is_acknowledged {
            register.read().await?;
        }
        servers.rotate_left(1);
    }
    run.say(&format!("{client}: every held edit was delivered"));
    Ok(())
}

pub(super) async fn perform(run: &ChaosRun) -> ChaosResult {
    let one = async |client| {
        let links = Links::open(&run.servers.urls).await?;
        tokio::select! {
            failed = links.serve() => failed,
            done = play(run, client, &links) => done,
        }
    };
    let fault = HistoryOp::new("nemesis", "", "reorder", json!({}));
    let mut fault = run.history.begin(fault);
    try_join_all(CLIENTS.map(one)).await?;
    fault.outcome = Outcome::Ok;
    fault.response = json!({"effect": "installed", "note": "the clients' links"});
    run.history.end(fault);
    Ok(())
}
