//! Tests a real node's console pages, forms and cookies, as a browser without JavaScript would use them.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and waits for real processes"
)]

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::{Duration, Instant};

mod batches;
mod burst;
mod forms;
mod outcomes;
mod problems;
mod restore_hold;
mod schedule_groups;
mod schedules;
mod sequences;
mod tenants;
mod times;
mod week;

use serde_json::json;

use crate::processes::{Process, TIMEOUT, free_address, punctual};

/// An HTTP response: status, headers and body.
struct Page {
    status: u16,
    head: String,
    body: String,
}

impl Page {
    fn header(&self, name: &str) -> Option<&str> {
        let lines = self.head.lines().filter_map(|line| line.split_once(": "));
        let mut found = lines.filter(|(n, _)| *n == name).map(|(_, value)| value);
        found.next()
    }

    /// The value of the hidden form input `name`.
    fn hidden(&self, name: &str) -> String {
        let begin = format!("name=\"{name}\" value=\"");
        let rest = self
            .body
            .split(&begin)
            .nth(1)
            .unwrap_or_else(|| panic!("{name}: {}", self.body));
        rest.split('"').next().unwrap_or_default().to_owned()
    }
}

/// A minimal browser, which keeps one cookie and sends an `Origin` header with forms.
struct Browser {
    listen: String,
    cookie: String,
    origin: String,
}

impl Browser {
    fn at(listen: &str) -> Self {
        Self {
            listen: listen.to_owned(),
            cookie: String::new(),
            origin: format!("http://{listen}"),
        }
    }

    fn ask(&self, method: &str, path: &str, more: &str, body: &str) -> Option<Page> {
        let mut stream = TcpStream::connect(&self.listen).ok()?;
        let (host, cookie, length) = (&self.listen, &self.cookie, body.len());
        let head = format!(
            "{method} {path} HTTP/1.1\r\nhost: {host}\r\ncookie: {cookie}\r\ncontent-length: {length}\r\n{more}connection: close\r\n\r\n"
        );
        stream.write_all((head + body).as_bytes()).ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        let (head, body) = answer.split_once("\r\n\r\n")?;
        Some(Page {
            status: head.get(9..12)?.parse().ok()?,
            head: head.to_owned(),
            body: body.to_owned(),
        })
    }

    fn get(&self, path: &str) -> Page {
        self.ask("GET", path, "", "").expect("an answer")
    }

    fn post(&self, path: &str, fields: &[(&str, &str)]) -> Page {
        let plain = |b: u8| b.is_ascii_alphanumeric();
        let encoded = |text: &str| -> String {
            let letter = |b: u8| {
                if plain(b) {
                    char::from(b).to_string()
                } else {
                    format!("%{b:02X}")
                }
            };
            text.bytes().map(letter).collect()
        };
        let fields: Vec<String> = fields
            .iter()
            .map(|(n, v)| format!("{}={}", encoded(n), encoded(v)))
            .collect();
        let origin = format!("origin: {}\r\n", self.origin);
        self.ask("POST", path, &origin, &fields.join("&"))
            .expect("an answer")
    }
}

impl Browser {
    fn sign_in(&mut self, token: &str) {
        let welcome = self.post("/sign-in?to=/queues", &[("token", token)]);
        let cookie = welcome.header("set-cookie").expect("a session");
        for promise in ["__Host-", "Secure", "HttpOnly", "SameSite=Lax", "Path=/"] {
            assert!(cookie.contains(promise), "{cookie}");
        }
        assert!(
            !cookie.contains(token),
            "the session has a token of its own"
        );
        self.cookie = cookie.split(';').next().unwrap_or_default().to_owned();
    }
}

/// Starts a node, waits until it is ready, and returns it with a browser for its console.
fn started(data: &tempfile::TempDir, words: &[&str]) -> (Process, Browser) {
    let listen = free_address().to_string();
    let place = data.path().to_str().expect("a path");
    let serve = [&["serve", "--listen", &listen, "--data-dir", place], words].concat();
    let node = punctual(&serve)
        .stderr(Stdio::null())
        .spawn()
        .expect("the binary starts");
    let (node, browser) = (Process(node), Browser::at(&listen));
    let began = Instant::now();
    while browser
        .ask("GET", "/readyz", "", "")
        .is_none_or(|page| page.status != 200)
    {
        assert!(began.elapsed() < TIMEOUT, "the node is not ready");
        std::thread::sleep(Duration::from_millis(50));
    }
    (node, browser)
}

#[test]
fn a_minute_of_the_forecast_leads_to_its_schedules() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev"]);
    let fields = [
        ("idempotency-key", "k"),
        ("/schedule_id", "hourly"),
        ("/rule/cron", "7 * * * *"),
    ];
    assert_eq!(
        browser
            .post("/do/createSchedule?tenant=default", &fields)
            .status,
        303
    );
    let day = browser.get("/forecast").body;
    let (_, link) = day.rsplit_once("href=\"?at=").expect("a minute");
    let (at, _) = link.split_once('"').expect("its end");
    assert!(at.contains(":07:00"), "{at}");
    let minute = browser.get(&format!("/forecast?at={at}")).body;
    assert!(
        minute.contains("1 scheduled run in") && minute.contains("/schedules/hourly"),
        "{minute}"
    );
}

#[test]
fn a_schedule_is_tried_made_run_and_edited_with_forms() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev"]);
    assert!(browser.get("/").body.contains("Nothing needs attention"));

    let form = "/do/createSchedule?tenant=default&back=/t/default/schedules";
    let key = browser.get(form).hidden("idempotency-key");
    let fields = [
        ("idempotency-key", key.as_str()),
        ("/schedule_id", "billing.close"),
        ("/rule/cron", "30 2 * * *"),
        ("/rule/time_zone", "Europe/Berlin"),
        ("/payload", r#"{"amount": 12345678901234567890}"#),
    ];
    let wrong = browser.post(
        form,
        &[fields.as_slice(), &[("/rule/every", "soon")]].concat(),
    );
    assert!(
        wrong.status == 200 && wrong.body.contains("class=\"wrong\""),
        "{}",
        wrong.body
    );
    let tried = browser.post(form, &[fields.as_slice(), &[("try", "1")]].concat());
    assert!(
        tried.body.contains("02:30:00") && tried.body.contains("does not exist"),
        "{}",
        tried.body
    );
    let schedule = "/t/default/schedules/billing.close";
    assert_eq!(browser.get(schedule).status, 404, "trying makes nothing");
    let made = browser.post(form, &fields);
    assert_eq!(
        made.header("location"),
        Some("/t/default/schedules/billing.close?done=createSchedule")
    );
    let page = browser.get(schedule);
    assert!(
        page.body.contains("30 2 * * *") && page.body.contains("12345678901234567890"),
        "{}",
        page.body
    );

    // Submitting the form twice triggers only one run.
    let form = "/do/triggerSchedule?tenant=default&schedule=billing.close";
    let key = browser.get(form).hidden("idempotency-key");
    let runs =
        [(); 2].map(|()| browser.post(form, &[("idempotency-key", &key), ("reason", "a test")]));
    let runs = runs.map(|run| run.header("location").map(str::to_owned));
    assert!(
        runs[0] == runs[1]
            && runs[0]
                .as_ref()
                .is_some_and(|to| to.contains("/executions/")),
        "{runs:?}"
    );
}

#[test]
fn a_conflicting_edit_shows_the_other_users_change() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev"]);
    let made = browser.post(
        "/do/createSchedule?tenant=default",
        &[("/schedule_id", "billing.close"), ("/rule/every", "1d")],
    );
    assert_eq!(made.status, 303);
    let form = "/do/patchSchedule?tenant=default&schedule=billing.close";
    let (first, second) = (browser.get(form), browser.get(form));
    let edit = |page: &Page, place: &str, value: &str| {
        let (key, revision) = (page.hidden("idempotency-key"), page.hidden("if-match"));
        let before: Vec<(String, String)> = ["/rule/every", "/priority", "/queue"]
            .iter()
            .map(|name| ((*name).to_owned(), page.hidden(&format!("before:{name}"))))
            .collect();
        let mut fields = vec![
            ("idempotency-key".to_owned(), key),
            ("if-match".to_owned(), revision),
        ];
        for (name, held) in before {
            fields.push((format!("before:{name}"), held.clone()));
            fields.push((
                name.clone(),
                if name == place {
                    value.to_owned()
                } else {
                    held
                },
            ));
        }
        let fields: Vec<(&str, &str)> = fields
            .iter()
            .map(|(n, v)| (n.as_str(), v.as_str()))
            .collect();
        browser.post(form, &fields)
    };
    assert_eq!(edit(&first, "/priority", "9").status, 303);
    let told = edit(&second, "/queue", "billing");
    assert!(
        told.status == 200 && told.body.contains("Someone else changed this"),
        "{}",
        told.body
    );
    assert_eq!(told.hidden("before:/priority"), "9");
    assert_eq!(edit(&told, "/queue", "billing").status, 303);
    // Two users edited the schedule at the same time, and neither change is lost.
    let page = browser.get("/t/default/schedules/billing.close/versions");
    assert_eq!(page.body.matches(">Restore<").count(), 2, "{}", page.body);
}

#[test]
fn a_session_has_the_permissions_of_its_token() {
    let data = tempfile::tempdir().expect("a directory");
    let token = format!("punctual_{}", "0123456789abcdef".repeat(4));
    let file = data.path().join("token");
    std::fs::write(&file, &token).expect("a file");
    let config = data.path().join("node.toml");
    std::fs::write(&config, format!("admin_token_file = {file:?}\n")).expect("a file");
    let (_node, mut browser) = started(&data, &["--config", config.to_str().expect("a path")]);

    let away = browser.get("/queues?cursor=");
    assert_eq!(
        (away.status, away.header("location")),
        (303, Some("/sign-in?to=%2Fqueues%3Fcursor%3D"))
    );
    let refused = browser.post("/sign-in", &[("token", &token.replace('0', "1"))]);
    assert!(
        refused.status == 200 && refused.header("set-cookie").is_none(),
        "{}",
        refused.body
    );
    let welcome = browser.post("/sign-in?to=/queues", &[("token", &token)]);
    let cookie = welcome.header("set-cookie").expect("a session");
    for promise in ["__Host-", "Secure", "HttpOnly", "SameSite=Lax", "Path=/"] {
        assert!(cookie.contains(promise), "{cookie}");
    }
    assert!(
        !cookie.contains(&token),
        "the session has a token of its own"
    );
    browser.cookie = cookie.split(';').next().unwrap_or_default().to_owned();
    let kept = browser.get("/sign-in?kept=1&to=%2Fqueues");
    assert_eq!(kept.header("location"), Some("/queues"));
    assert!(browser.get("/cluster").body.contains("Pause everything"));

    // A cross-site request can carry the cookie, but cannot forge the `Origin` header.
    let pause = "/do/pauseCluster";
    let strange = browser
        .ask("POST", pause, "origin: http://127.0.0.1:1\r\n", "")
        .expect("an answer");
    let silent = browser.ask("POST", pause, "", "").expect("an answer");
    assert_eq!((strange.status, silent.status), (403, 403));

    let bearer = format!("authorization: Bearer {token}\r\n");
    let viewer = r#"{"token": "eve", "roles": ["viewer"]}"#;
    let viewer = browser
        .ask("POST", "/v1/tokens", &bearer, viewer)
        .expect("an answer");
    let secret = viewer
        .body
        .split("\"secret\":\"")
        .nth(1)
        .and_then(|rest| rest.split('"').next());
    let mut eve = Browser::at(&browser.listen);
    eve.sign_in(secret.expect("a token"));
    let page = eve.get("/cluster");
    assert!(
        page.status == 200 && !page.body.contains("/do/"),
        "{}",
        page.body
    );
    assert_eq!(eve.get(pause).status, 403);
    assert_eq!(eve.post(pause, &[]).status, 403);

    assert_eq!(browser.post("/sign-out", &[]).status, 303);
    assert_eq!(
        browser.get("/cluster").status,
        303,
        "the session is over, whoever kept the cookie"
    );
}

#[test]
fn rows_of_waiting_jobs_are_small_and_only_long_text_has_a_tooltip() {
    let data = tempfile::tempdir().expect("a directory");
    let (_node, browser) = started(&data, &["--dev", "--clock", "manual"]);
    let submit = |job| outcomes::call(&browser, "POST", "tenants/default/executions", &job);
    let list = "/t/default/executions";
    submit(json!({"kind": "reports.rebuild", "queue": "q"}));
    let page = browser.get(list).body;
    let (_, rows) = page.split_once("<td class=\"job\">").expect("a row");
    let (row, _) = rows.split_once("</tr>").expect("a row");
    assert!(row.contains("waiting for a worker"), "{row}");
    assert!(row.len() < 570, "{} bytes: {row}", row.len());

    for _ in 0..2 {
        submit(json!({"kind": "k", "queue": "q", "sequence": {"key": "s"}}));
    }
    let tooltip = "title=\"waiting for its turn in its sequence\"";
    browser.shows(list, &[tooltip], &[]);
}
