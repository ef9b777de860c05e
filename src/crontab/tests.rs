//! Tests the crontab parser.

mod cases;
mod origins;
mod supercronic;

use super::*;

fn accept(_: &str, _: &str) -> Result<(), String> {
    Ok(())
}

fn read_with(text: &str, user_column: UserColumn, path: Option<&str>) -> Plan {
    let options = Options {
        user_column,
        flavour: None,
        dialect: Dialect::Unix,
        path,
        time_zone: "Europe/Berlin",
    };
    plan(text.as_bytes(), &options, &accept)
}

fn read(text: &str) -> Plan {
    read_with(text, UserColumn::Auto, None)
}

fn only(plan: &Plan) -> &Job {
    assert_eq!(plan.jobs.len(), 1, "{plan:?}");
    assert!(plan.refusals.is_empty(), "{plan:?}");
    &plan.jobs[0]
}

fn rejection_of(text: &str) -> String {
    let plan = read(text);
    assert!(plan.jobs.is_empty(), "{plan:?}");
    plan.refusals[0].reason.clone()
}

#[test]
fn fields_and_command_are_separated_by_any_blanks() {
    let plan = read(" \t*/5  \t 1-5 *\t* mon-fri   /usr/bin/do-it  --all \n");
    let job = only(&plan);
    assert_eq!(job.cron, "*/5 1-5 * * mon-fri");
    assert_eq!(job.command, "/usr/bin/do-it  --all");
    assert_eq!(job.time_zone, "Europe/Berlin");
}

#[test]
fn blank_lines_and_comments_are_ignored() {
    let plan = read("\n   \n# 0 5 * * * off\n  # indented\n");
    assert!(plan.jobs.is_empty() && plan.refusals.is_empty() && plan.notes.is_empty());
}

#[test]
fn settings_count_for_the_lines_below_them() {
    let plan = read(
        "0 1 * * * a\nPATH=/bin:/usr/bin\n NAME = \" two words \" \n'Q N'='x'\nEMPTY=\"\"\n0 2 * * * b\nPATH = /opt\n0 3 * * * c\n",
    );
    assert!(plan.jobs[0].env.is_empty());
    let b = &plan.jobs[1].env;
    assert_eq!(b["PATH"], "/bin:/usr/bin");
    assert_eq!(b["NAME"], " two words");
    assert_eq!(b["Q N"], "x");
    assert_eq!(b["EMPTY"], "");
    assert_eq!(plan.jobs[2].env["PATH"], "/opt");
}

#[test]
fn an_assignment_inside_a_command_is_no_setting() {
    let plan = read("0 1 * * * LANG=C sort\n@daily A=1 b\n");
    assert_eq!(plan.jobs[0].command, "LANG=C sort");
    assert_eq!(plan.jobs[1].command, "A=1 b");
    assert!(plan.jobs[1].env.is_empty());
}

#[test]
fn zones_come_from_cron_tz_then_from_the_option() {
    let plan = read(
        "0 1 * * * a\nTZ=Asia/Tokyo\n0 1 * * * b\nCRON_TZ=UTC\n0 1 * * * c\nCRON_TZ=\n0 1 * * * d\nCRON_TZ=:US/Pacific\n0 1 * * * e\n",
    );
    let zones: Vec<_> = plan.jobs.iter().map(|j| j.time_zone.as_str()).collect();
    let berlin = "Europe/Berlin";
    assert_eq!(zones, [berlin, berlin, "UTC", berlin, "US/Pacific"]);
    assert_eq!(plan.jobs[1].env["TZ"], "Asia/Tokyo");
}

#[test]
fn percent_begins_the_input_and_later_ones_end_its_lines() {
    let plan = read("0 1 * * * mail -s Hi joe%Dear Joe,%%Where are your \\% kids?\n");
    let job = only(&plan);
    assert_eq!(job.command, "mail -s Hi joe");
    assert_eq!(
        job.stdin.as_deref(),
        Some("Dear Joe,\n\nWhere are your % kids?\n")
    );
    let plan = read("0 1 * * * date +\\%F >> log \\\\x\n");
    assert_eq!(only(&plan).command, "date +%F >> log \\x");
    assert_eq!(only(&plan).stdin, None);
    assert_eq!(only(&read("0 1 * * * cat%\n")).stdin.as_deref(), Some(""));
    let of_cronie = read("CRON_TZ=UTC\nA='b '\n0 1 * * * -n echo \\\\%in\n");
    let payload = only(&of_cronie).payload();
    assert_eq!(
        [&payload["shell"], &payload["stdin"], &payload["env"]["A"]],
        ["echo \\\\", "in\n", "b "]
    );
    assert_eq!(payload["mail_only_on_failure"], true);
}

#[test]
fn aliases_are_kept_and_reboot_is_rejected_with_the_reason() {
    for alias in [
        "yearly", "annually", "monthly", "weekly", "daily", "midnight", "hourly",
    ] {
        let plan = read(&format!("@{alias} x\n"));
        assert_eq!(only(&plan).cron, format!("@{alias}"));
    }
    assert!(rejection_of("@reboot /usr/bin/start").contains("is not a time that can be scheduled"));
    assert!(rejection_of("0~59 1 * * * x").contains("random"));
}

#[test]
fn incomplete_lines_are_rejected_with_their_number() {
    let plan = read("ok=1\n5 4 * * *\nnonsense\n* * * * * fine\n@daily\n");
    let lines: Vec<_> = plan.refusals.iter().map(|r| r.line).collect();
    assert_eq!(lines, [2, 3, 5]);
    assert!(plan.refusals[0].reason.contains("no command"));
    assert!(plan.refusals[1].reason.contains("has 1 words"));
    assert_eq!(plan.jobs.len(), 1);
}

#[test]
fn a_failed_check_rejects_the_line_with_its_reason() {
    let options = Options {
        user_column: UserColumn::No,
        flavour: None,
        dialect: Dialect::Unix,
        path: None,
        time_zone: "UTC",
    };
    let check = |cron: &str, zone: &str| {
        if cron.starts_with("61") || zone != "UTC" {
            Err(format!("bad {cron} in {zone}"))
        } else {
            Ok(())
        }
    };
    let plan = plan(
        b"61 * * * * a\nCRON_TZ=Mars/Base\n1 * * * * b\n",
        &options,
        &check,
    );
    assert_eq!(plan.refusals[0].reason, "bad 61 * * * * in UTC");
    assert_eq!(plan.refusals[1].reason, "bad 0 0 * * * in Mars/Base");
    assert_eq!(plan.refusals[2].reason, "bad 1 * * * * in Mars/Base");
}

#[test]
fn an_explicit_user_column_overrides_the_path() {
    let text = "17 * * * * root cd / && run-parts --report /etc/cron.hourly\n";
    let plan = read_with(text, UserColumn::Yes, None);
    assert_eq!(only(&plan).payload()["user"], "root");
    let plan = read_with(text, UserColumn::No, Some("/etc/crontab"));
    assert_eq!(only(&plan).user, None);
    assert!(only(&plan).notes[0].contains("--user-column yes"));
}

#[test]
fn a_quiet_mark_is_noted_and_removed() {
    let plan = read_with(
        "-*/15 * * * * root test -x /x && /x\n",
        UserColumn::Yes,
        None,
    );
    assert_eq!(only(&plan).cron, "*/15 * * * *");
    assert!(only(&plan).notes.iter().any(|n| n.contains("do not log")));
}

#[test]
fn crlf_and_a_missing_final_newline_are_accepted_with_a_note() {
    let plan = read("A=1\r\n0 1 * * * x\r\n\r\n0 2 * * * y");
    assert_eq!(plan.jobs[0].command, "x");
    assert_eq!(plan.jobs[0].env["A"], "1");
    assert_eq!(plan.jobs[1].command, "y");
    assert_eq!(plan.notes.len(), 2, "{:?}", plan.notes);
    assert!(plan.refusals.is_empty());
    assert!(read("").notes.is_empty());
}

#[test]
fn invalid_bytes_are_rejected_with_their_line() {
    let options = Options {
        user_column: UserColumn::Auto,
        flavour: None,
        dialect: Dialect::Unix,
        path: None,
        time_zone: "UTC",
    };
    let plan = plan(
        b"0 1 * * * a\n0 1 * * * \xff\n0 1 * * * n\0ul\n",
        &options,
        &accept,
    );
    assert_eq!(plan.jobs.len(), 1);
    assert_eq!(plan.refusals[0].line, 2);
    assert!(plan.refusals[0].reason.contains("byte 11"));
    assert_eq!(plan.refusals[1].line, 3);
}

#[test]
fn schedules_have_one_attempt_skip_missed_runs_and_may_overlap() {
    let plan = read("SHELL=/bin/bash\n30 2 * * 1 backup | gzip%in\n");
    let job = only(&plan);
    let schedule = job.schedule("night", "web1:/etc/crontab", Millis::minutes(1));
    assert_eq!(schedule["timeouts"]["start"], "1m");
    assert_eq!(
        schedule["rule"],
        json!({"cron": "30 2 * * 1", "time_zone": "Europe/Berlin"})
    );
    assert_eq!(schedule["retry"]["max_attempts"], 1);
    assert_eq!(schedule["misfire"]["policy"], "skip");
    assert_eq!(schedule["overlap"]["policy"], "allow");
    assert_eq!(schedule["kind"], "command");
    assert_eq!(schedule["queue"], "night");
    assert_eq!(
        schedule["labels"],
        json!({"source": "crontab", "origin": "web1:/etc/crontab"})
    );
    assert_eq!(
        schedule["payload"],
        json!({"shell": "backup | gzip", "env": {"SHELL": "/bin/bash"}, "stdin": "in\n"})
    );
    assert_eq!(schedule.get("description"), None);
}
