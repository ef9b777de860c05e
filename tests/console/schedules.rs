//! Tests what the list of schedules, a schedule's page and its form show first, and the commands in a page's footer.

use std::process::{Output, Stdio};

use serde_json::{Value, json};

use super::outcomes::call;
use super::{Browser, started};
use crate::processes::punctual;

const LIST: &str = "/t/default/schedules";
const NEW: &str = "/do/createSchedule?tenant=default";

fn put(browser: &Browser, name: &str, schedule: &Value) {
    let path = format!("tenants/default/schedules/{name}");
    call(browser, "PUT", &path, schedule);
}

fn command_on(host: &str) -> Value {
    json!({"rule": {"every": "365d"}, "command": {"shell": "dump", "host": host, "user": "ann"}})
}

fn cli(browser: &Browser, words: &[&str]) -> Output {
    let mut command = punctual(words);
    command.env("PUNCTUAL_SERVER", &browser.origin);
    let output = command.stdout(Stdio::piped()).output().expect("the CLI");
    assert!(output.status.success(), "{words:?}: {output:?}");
    output
}

/// The part of a page from `start` to the next `end`.
fn part(browser: &Browser, path: &str, start: &str, end: &str) -> String {
    let page = browser.get(path).body;
    let (_, rest) = page.split_once(start).expect(&page);
    rest.split_once(end).expect(&page).0.to_owned()
}

#[test]
fn a_run_is_shown_while_it_runs_and_then_with_its_duration_and_error() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev", "--clock", "manual"]);
    let api = |path: &str, body| call(&browser, "POST", path, &body);
    put(&browser, "dump-db", &command_on("db1"));
    put(&browser, "dump-web", &command_on("web1"));
    let of_host = format!("{LIST}?host=DB1");
    browser.shows(&of_host, &["dump-db"], &["dump-web"]);

    api("tenants/default/schedules/dump-db:trigger", json!({}));
    browser.shows(LIST, &["1 unfinished"], &["</b> running"]);
    let labels = json!({"host": "db1", "user": "ann"});
    let claim = json!({"worker_id": "w", "wait_ms": 30_000, "labels": labels});
    let lease = &api("queues/cron-db1/leases:claim", claim)["leases"][0];
    browser.shows(&of_host, &["</b> running"], &["1 unfinished"]);
    browser.shows(&format!("{LIST}?host=web1"), &[], &["</b> running"]);

    api("dev/clock:advance", json!({"by": "7s"}));
    let item = json!({
        "execution_id": lease["execution_id"], "attempt": 1, "fencing_token": lease["fencing_token"],
        "error": {"type": "Exit", "message": "<disk> full"},
    });
    api("leases:fail", json!({"worker_id": "w", "leases": [item]}));
    let page = format!("{LIST}/dump-db");
    let runs = part(&browser, &page, "Recent runs", "</table>");
    assert!(
        runs.contains("<td>7.0 s") && runs.contains("&lt;disk&gt; full"),
        "{runs}"
    );
    let next = part(&browser, &page, "Next runs", "Later runs");
    assert_eq!(next.matches("<li>").count(), 3, "{next}");
}

#[test]
fn a_run_on_every_host_is_shown_while_a_host_runs_it_and_then_with_the_error() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev", "--clock", "manual"]);
    let api = |path: &str, body| call(&browser, "POST", path, &body);
    let claim = |wait_ms: u32| {
        let labels = json!({"host": "db1", "user": "ann"});
        let body = json!({"worker_id": "w", "wait_ms": wait_ms, "labels": labels});
        api("queues/cron-db1/leases:claim", body)["leases"][0].clone()
    };
    claim(0);
    browser.waits_for("/t/default/hosts", "db1");
    let command = json!({"shell": "dump", "user": "ann"});
    let schedule = json!({"rule": {"every": "365d"}, "each": "host", "command": command});
    put(&browser, "dump-all", &schedule);
    let link = "?queue=all-hosts.cron";
    browser.shows(&format!("{LIST}?host=db1"), &[link], &[]);
    browser.shows(&format!("{LIST}{link}"), &["dump-all"], &[]);

    api("tenants/default/schedules/dump-all:trigger", json!({}));
    browser.shows(LIST, &["1 unfinished"], &["</b> running"]);
    let lease = claim(30_000);
    browser.shows(LIST, &["</b> running"], &["1 unfinished"]);
    let page = format!("{LIST}/dump-all");
    let runs = || part(&browser, &page, "Recent runs", "</table>");
    let shown = runs();
    assert!(
        shown.contains("</b> running") && shown.contains("so far"),
        "{shown}"
    );

    let item = json!({
        "execution_id": lease["execution_id"], "attempt": 1, "fencing_token": lease["fencing_token"],
        "error": {"message": "disk full"},
    });
    api("leases:fail", json!({"worker_id": "w", "leases": [item]}));
    let shown = runs();
    assert!(shown.contains("db1: disk full"), "{shown}");
}

#[test]
fn a_child_that_was_skipped_in_a_manual_run_says_why() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev", "--clock", "manual"]);
    let api = |path: &str, body| call(&browser, "POST", path, &body);
    put(&browser, "dump", &json!({"rule": {"every": "365d"}}));
    put(&browser, "upload", &json!({"after_schedules": ["dump"]}));
    api("tenants/default/schedules/dump:trigger", json!({}));
    let claim = json!({"worker_id": "w", "wait_ms": 30_000});
    let lease = &api("queues/default/leases:claim", claim)["leases"][0];
    let item = json!({"execution_id": lease["execution_id"], "attempt": 1, "fencing_token": lease["fencing_token"], "retryable": false});
    api("leases:fail", json!({"worker_id": "w", "leases": [item]}));
    let runs = part(
        &browser,
        &format!("{LIST}/upload"),
        "Recent runs",
        "</section>",
    );
    assert!(
        runs.contains("skipped") && runs.contains(": dump"),
        "{runs}"
    );
}

#[test]
fn only_settings_that_differ_from_the_defaults_are_unfolded() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev", "--clock", "manual"]);
    let page = format!("{LIST}/a");
    let rule = "<dt>rule</dt><dd>every: 365d</dd>";
    let mut changed = command_on("db1");
    changed["retry"] = json!({"max_attempts": 15});
    changed["overlap"] = json!({"policy": "allow"});
    changed["command"] =
        json!({"shell": "dump", "host": "db1", "directory": "/srv", "success_codes": [3, 24]});
    let every = json!({"every": "365d"});
    for (schedule, others) in [
        (command_on("db1"), "<dt>user</dt><dd>ann</dd>"),
        (json!({"rule": every}), ""),
        (json!({"rule": every, "http": {"url": browser.origin}}), ""),
        (
            json!({"rule": every, "queue": "q", "priority": 7}),
            "<dt>queue</dt><dd>q</dd><dt>priority</dt><dd>7</dd>",
        ),
        (
            changed,
            "<dt>overlapping runs</dt><dd>policy: allow</dd><dt>retry</dt><dd>max attempts: 15</dd>\
             <dt>directory</dt><dd>/srv</dd><dt>success codes</dt><dd>3, 24</dd>",
        ),
    ] {
        put(&browser, "a", &schedule);
        let shown = part(&browser, &page, "<dl class=\"settings\">", "</dl>");
        assert_eq!(shown, format!("{rule}{others}"), "{schedule}");
        browser.shows(&page, &["dst gap: run_after"], &[]);
    }
}

#[test]
fn the_form_starts_with_the_job_and_suggests_a_valid_name() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev"]);
    let form = browser.get(NEW).body;
    let order = ["job_type", "/command/shell", "when", "/queue"]
        .map(|name| form.find(&format!("name=\"{name}\"")).expect(name));
    assert!(order.is_sorted(), "{form}");

    let fields = |name| [("/schedule_id", name), ("/rule/every", "1d")];
    let suggested = browser.post(NEW, &fields("Nightly report"));
    assert_eq!(suggested.hidden("/schedule_id"), "nightly-report");
    browser.shows(LIST, &["No schedules yet"], &[]);
    browser.submits(NEW, &fields("nightly-report"));
}

#[test]
fn a_channel_that_gets_the_problems_of_the_tenant_is_marked_and_warned_of() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev"]);
    let api = |path: &str, body| call(&browser, "PUT", &format!("tenants/default/{path}"), &body);
    for name in ["ops", "chat"] {
        let channel = json!({"type": "slack", "url": browser.origin});
        api(&format!("channels/{name}"), channel);
    }
    api("notify", json!({"on": ["problems"], "channels": ["ops"]}));
    let mark = " <small class=\"ok\">already covered";
    browser.shows(NEW, &[&format!("ops{mark}")], &[&format!("chat{mark}")]);

    let stderr = |line: &str| {
        let line = format!("schedule put {line} --every 1d");
        let output = cli(&browser, &Vec::from_iter(line.split(' ')));
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let warning = "already go to";
    let said = stderr("a --notify-channel ops");
    assert!(said.contains("already go to ops"), "{said}");
    assert!(!stderr("b --notify-channel chat").contains(warning));
    assert!(!stderr("c --notify-channel ops --notify-on succeeded").contains(warning));
    let line = "schedule put d --every 1d --notify-channel ops -o json";
    let output = cli(&browser, &Vec::from_iter(line.split(' ')));
    serde_json::from_slice::<Value>(&output.stdout).expect("JSON");
    assert!(String::from_utf8_lossy(&output.stderr).contains(warning));
    browser.shows(NEW, &["each alert twice"], &[]);

    // Following the advice ends the warning, and keeps what the tenant's alerts do not send.
    let path = "tenants/default/schedules/f";
    let notify = || call(&browser, "GET", path, &Value::Null)["notify"].take();
    for (flags, on, channels) in [
        (
            "on failed,on succeeded,after-failures 2",
            json!(["succeeded"]),
            json!(["ops"]),
        ),
        (
            "on problem,on not_succeeded_within:30h",
            json!(["not_succeeded_within:1d6h"]),
            json!(["ops"]),
        ),
        ("on failed,channel chat", json!(["failed"]), json!(["chat"])),
        ("on failed,after-failures 2", Value::Null, Value::Null),
    ] {
        let flags = flags.split(',').chain(["channel ops"]);
        let mut flags = Vec::from_iter(flags.map(|it| format!(" --notify-{it}")));
        let said = stderr(&format!("f{}", flags.concat()));
        let advice = said.lines().find_map(|it| it.split_once("leave out"));
        flags.retain(|it| !advice.expect(&said).1.contains(it));
        assert!(!stderr(&format!("f{}", flags.concat())).contains(warning));
        let kept = notify();
        assert_eq!((&kept["on"], &kept["channels"]), (&on, &channels), "{said}");
    }
    let said = stderr(
        "g --notify-channel ops --notify-channel chat --notify-on failed --notify-on succeeded",
    );
    assert!(
        said.contains(warning) && !said.contains("leave out"),
        "{said}"
    );
    let set = ["schedule", "set", "c", "--notify-on", "failed"];
    let said = cli(&browser, &set).stderr;
    assert!(String::from_utf8_lossy(&said).contains("--unset notify"));
    let unset = cli(&browser, &["schedule", "set", "c", "--unset", "notify"]);
    assert!(!String::from_utf8_lossy(&unset.stderr).contains(warning));

    // A channel that gets the same event from both the tenant and the schedule receives one
    // message, so there is no warning.
    api("notify", json!({"on": ["failed"], "channels": ["ops"]}));
    assert!(!stderr("e --notify-channel ops").contains(warning));
    browser.shows(NEW, &["already covered"], &["each alert twice"]);
}

#[test]
fn the_commands_of_a_page_have_its_filters_and_run() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev"]);
    let since = "2027-03-01T09:00:00.000Z";
    for (page, command) in [
        (
            "/t/default/executions?sequence=order-7",
            "execution list --sequence order-7",
        ),
        (
            "/t/default/executions?state=leased&contains=-x&due_from=2027-03-01%2009:00",
            &format!("execution list --contains=-x --since {since} --state leased"),
        ),
        (
            "/t/default/schedules?host=db1&label=team%3Da",
            "schedule list --host db1 --label team=a",
        ),
        (
            "/t/default/batches?state=failed",
            "batch list --state failed",
        ),
        (
            "/audit?tenant=default&object=schedule",
            "audit list --of-tenant default --object schedule",
        ),
        ("/plans?collection=ops", "plans list --collection ops"),
        ("/drift?sync=drifted", "drift list --sync drifted"),
    ] {
        browser.shows(page, &[&format!("punctual {command}\n")], &[]);
        cli(&browser, &Vec::from_iter(command.split(' ')));
    }
    let footer = |path| part(&browser, path, "for this page</summary><pre>", "</pre>");
    assert!(footer(LIST).starts_with("punctual schedule list\n"));
    let of_sequence = footer("/t/default/executions?sequence=a");
    assert_eq!(of_sequence.matches("punctual execution list").count(), 1);
    let quoted = "--sequence &#39;a; b&#39;\n";
    browser.shows("/t/default/executions?sequence=a%3B%20b", &[quoted], &[]);
    // No flag has this filter, so only curl can repeat the request.
    let failed = format!("{LIST}?last_outcome=expired");
    browser.shows(&failed, &["?last_outcome=expired"], &["schedule list"]);
}

#[test]
fn a_node_without_authentication_says_why_it_invites_nobody() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev"]);
    let fields = [("token", "ada"), ("roles", "operator")];
    let path = "/people/invite";
    for page in [browser.get(path), browser.post(path, &fields)] {
        let body = page.body;
        assert!(body.contains("runs without authentication"), "{body}");
    }
}
