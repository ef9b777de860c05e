//! Tests how imported schedules keep their ids across repeated imports.

use super::*;

/// Imports `text` on top of the `known` schedules. Returns the jobs' ids in order, all schedules afterwards, and the
/// ids that are no longer in the text.
fn import(text: &str, origin: &str, known: &[Known]) -> (Vec<String>, Vec<Known>, Vec<String>) {
    let mut plan = read_with(text, UserColumn::No, None);
    let mut jobs: Vec<&mut Job> = plan.jobs.iter_mut().collect();
    name(&mut jobs, origin, known);
    let ids: Vec<_> = plan.jobs.iter().map(|j| j.schedule_id.clone()).collect();
    let mut left: Vec<Known> = known.to_vec();
    left.retain(|k| !ids.contains(&k.schedule_id));
    let gone = left.iter().map(|k| k.schedule_id.clone()).collect();
    left.extend(plan.jobs.iter().map(|j| Known {
        schedule_id: j.schedule_id.clone(),
        queue: "default".into(),
        cron: j.cron.clone(),
        payload: j.payload(),
        ..Known::default()
    }));
    (ids, left, gone)
}

fn fresh(text: &str) -> Vec<String> {
    import(text, "web1:ann", &[]).0
}

#[test]
fn ids_hold_the_program_and_no_argument() {
    for (command, program) in [
        ("mysqldump -uroot -phunter2 db", "mysqldump"),
        ("PASSWORD=hunter2 /opt/back.up --now", "back-up"),
        ("curl -s https://joe:hunter2@example.com/x", "curl"),
        ("cd /srv/app && ./nightly.sh", "nightly-sh"),
        ("\"/ÄÖ/ü\" x", "cron"),
        ("///", "cron"),
    ] {
        let ids = fresh(&format!("0 1 * * * {command}\n"));
        let (name, hash) = ids[0].rsplit_once('-').unwrap();
        assert_eq!((name, hash.len()), (program, 10), "{command}");
        assert!(punctual_base::ids::ScheduleId::new(&ids[0]).is_ok());
    }
    let long = fresh(&format!("0 1 * * * {}\n", "long".repeat(200)));
    assert!(punctual_base::ids::ScheduleId::new(&long[0]).is_ok());
}

#[test]
fn equal_lines_of_two_origins_or_users_are_two_schedules() {
    let text = "17 * * * * run-parts /etc/cron.hourly\n";
    let here = import(text, "web1:/etc/crontab", &[]).0;
    assert_ne!(here, import(text, "web2:/etc/crontab", &[]).0);
    let of = |user: &str| {
        let text = format!("@hourly {user} ~/bin/x\n");
        let mut plan = read_with(&text, UserColumn::Yes, None);
        name(&mut [&mut plan.jobs[0]], "web1:/etc/crontab", &[]);
        plan.jobs[0].schedule_id.clone()
    };
    assert_ne!(of("ann"), of("joe"));
}

#[test]
fn importing_again_changes_no_name_and_leaves_nothing_behind() {
    let text = "0 1 * * * a\n0 2 * * * a\n0 2 * * * a\n0 1 * * * b\n";
    let (ids, known, _) = import(text, "o", &[]);
    assert_eq!(ids[1], format!("{}-2", ids[0]));
    let (again, _, gone) = import(text, "o", &known);
    assert_eq!((again, gone.len()), (ids.clone(), 0));
    let moved = "# new head\nX=1\n0 1 * * * b\n\n0 2 * * * a\n0 2 * * * a\n0  1 * * *   a\n";
    let (again, _, gone) = import(moved, "o", &known);
    assert_eq!(again, [3, 1, 2, 0].map(|i: usize| ids[i].clone()));
    assert!(gone.is_empty());
}

#[test]
fn an_edited_time_keeps_its_schedule_when_it_is_the_only_candidate() {
    let (ids, known, _) = import("0 3 * * * backup\n0 1 * * * a\n", "o", &[]);
    let (again, _, gone) = import("0 4 * * * backup\n0 1 * * * a\n", "o", &known);
    assert_eq!((again, gone.len()), (ids, 0));

    let (ids, known, _) = import("0 1 * * * a\n0 2 * * * a\n", "o", &[]);
    // If only one of two lines is edited, the other matches exactly, so both keep their ids.
    let (again, _, gone) = import("0 1 * * * a\n0 5 * * * a\n", "o", &known);
    assert_eq!((again, gone.len()), (ids.clone(), 0));
    // If both lines are edited, the match is ambiguous, so both get new ids.
    let (again, _, gone) = import("0 4 * * * a\n0 5 * * * a\n", "o", &known);
    assert!(again.iter().all(|id| !ids.contains(id)), "{again:?}");
    assert_eq!(gone, ids);
}

#[test]
fn a_line_that_left_the_file_is_named() {
    let (ids, known, _) = import("0 1 * * * a\n0 2 * * * a\n0 3 * * * b\n", "o", &[]);
    let (left, _, gone) = import("0 2 * * * a\n", "o", &known);
    assert_eq!(left, [ids[1].clone()]);
    assert_eq!(gone, [ids[0].clone(), ids[2].clone()]);
}

#[test]
fn a_comment_names_only_the_job_directly_below_it() {
    let plan = read(
        "# punctual: name=a\n@daily /x\n# punctual: name=off\n# @daily /y\n@daily /z\n# name: prose\n@daily /p\n\
         #punctual: name = a\n@daily /again\n# punctual: name=Not valid\n@daily /bad\n",
    );
    let names: Vec<_> = plan.jobs.iter().map(|j| j.given_name.as_deref()).collect();
    assert_eq!(names, [Some("a"), None, None]);
    let rejected: Vec<_> = plan.refusals.iter().map(|r| r.line).collect();
    assert_eq!(rejected, [9, 11]);
    assert!(plan.notes[0].contains("line 3 is ignored"), "{plan:?}");
}

#[test]
fn a_line_keeps_a_schedule_whose_user_was_set_on_the_server() {
    let (ids, mut known, _) = import("@daily /x\n", "o", &[]);
    known[0].payload["user"] = json!("ann");
    assert_eq!(import("@daily /x\n", "o", &known).0, ids);
}

#[test]
fn a_comment_can_list_success_codes() {
    let with = |settings| read(&format!("# punctual: {settings}\n@daily /x\n"));
    for (settings, name) in [
        ("success-codes=1,24", None),
        ("name=a success-codes = 1, 24", Some("a")),
        ("success-codes=1,24\tname=a", Some("a")),
    ] {
        let job = &with(settings).jobs[0];
        assert_eq!(job.given_name.as_deref(), name);
        assert_eq!(job.payload()["success_codes"], json!([1, 24]));
    }
    for settings in ["success-codes=", "success-codes=256", "success-codes=1 24"] {
        assert!(with(settings).refusals[0].reason.contains("exit codes"));
    }
}

#[test]
fn a_comment_with_an_unknown_setting_gives_a_warning() {
    for (comment, warnings) in [
        ("# punctual: success_codes=3", 1),
        (" #punctual: retries=3 name=a", 1),
        ("# punctual: name=a", 0),
        ("# see punctual: a=b", 0),
    ] {
        let plan = read(&format!("{comment}\n@daily /x\n"));
        assert_eq!(
            (plan.jobs.len(), plan.warnings.len()),
            (1, warnings),
            "{comment}"
        );
    }
}
