//! Tests the supercronic flavour.

use super::*;

fn parse(text: &str) -> Plan {
    let options = Options {
        user_column: UserColumn::Auto,
        flavour: Some(Flavour::Supercronic),
        dialect: Dialect::Unix,
        path: Some("/etc/crontab"),
        time_zone: "UTC",
    };
    plan(text.as_bytes(), &options, &accept)
}

#[test]
fn time_fields_keep_their_meaning() {
    for (fields, cron) in [
        ("*/5 * * * * * *", "*/5 * * * * * *"),
        ("*/5 * * * * *", "0 */5 * * * * *"),
        ("0 1 * * * 2040-2050", "0 0 1 * * * 2040-2050"),
        ("0 0 1 ? March fridayl 2040", "0 0 1 * MAR FRIL 2040"),
        ("0/5 ? l,15w, * 1#2", "0/5 * L,15W * 1#2"),
        ("0 0 */2 * 1", "0 0 1-31/2 * 1"),
        ("0 0 1,* * 7-2", "0 0 * * 0-2"),
        ("@hourly", "@hourly"),
    ] {
        let plan = parse(&format!("{fields} echo * 100% A=b"));
        assert_eq!(only(&plan).cron, cron);
        assert_eq!(only(&plan).command, "echo * 100% A=b");
    }
}

#[test]
fn incomplete_and_misleading_lines_are_rejected() {
    for line in [
        "* * *",
        "* * * * * *",
        "0 0 9 * * MON x",
        "0 0 * * 0-7 x",
        "0 0 * * 01 x",
        "0 0 * * 1-7/2 x",
        "@reboot x",
    ] {
        assert_eq!(parse(line).refusals.len(), 1, "{line}");
    }
}

#[test]
fn the_last_variables_apply_to_all_jobs_and_runs_do_not_overlap() {
    let plan = parse("A=1\n@daily backup /bin/x\nA = 'a b'\nB=\"it's\nCRON_TZ=Asia/Tokyo\n");
    let schedule = only(&plan).schedule("q", "o", Millis::minutes(1));
    let env = json!({"A": "a b", "B": "\"it's", "CRON_TZ": "Asia/Tokyo"});
    assert_eq!(
        schedule["payload"],
        json!({"shell": "backup /bin/x", "env": env})
    );
    assert_eq!(schedule["rule"]["time_zone"], "Asia/Tokyo");
    assert_eq!(schedule["overlap"]["policy"], "skip");
}

#[test]
fn habits_from_cron_get_a_warning_and_stay_valid() {
    for (text, expected) in [
        ("0 1 * * * root backup", "has a user column"),
        ("* * * * * * * deploy cd /app && make", "has a user column"),
        ("0 1 * * * deploy /app/run", "may be a user name"),
        ("PATH=$PATH:/app\n@daily ls", "not expanded"),
        ("SHELL=/bin/bash \n@daily ls", "ends with a space"),
        ("SHELL=/bin/bash -e\n@daily ls", "without arguments"),
        ("@daily date \"+\\%F\"", "backslash"),
        ("#!/usr/bin/env bash\n@daily ls", "/bin/sh"),
    ] {
        let plan = parse(text);
        assert_eq!((plan.jobs.len(), plan.warnings.len()), (1, 1), "{text}");
        assert!(plan.warnings[0].1.contains(expected), "{plan:?}");
    }
    let plain = "#!/bin/bash\nSHELL=bash\nA='b '\n@daily php /app/x $(date +%F)";
    assert_eq!(parse(plain).warnings, []);
}
