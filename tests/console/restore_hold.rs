//! Tests the console of a cluster that is held after a restore.

use super::started;
use crate::processes::punctual;

#[test]
fn a_held_cluster_lists_its_work_and_continues_with_a_form() {
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let run = |line: &str| {
        let words = Vec::from_iter(line.split(' '));
        let done = punctual(&words).output().expect("the binary starts");
        assert!(done.status.success(), "{line}: {done:?}");
    };
    let (node, browser) = started(&old, &["--dev"]);
    for line in [
        "schedule put invoices --every 1s --queue billing",
        "execution submit --id mail --kind mail --queue mail",
        "execution submit --id kept --kind report --queue reports",
    ] {
        run(&format!("{line} --server {}", browser.origin));
    }
    drop(node);
    let [from, to] = [&old, &new].map(|it| it.path().display());
    run(&format!(
        "backup restore {from} --dev --data-dir {to} --hold"
    ));

    let (_node, browser) = started(&new, &["--dev"]);
    browser.waits_for("/", "and to continue, press “Open”");
    for link in [
        "schedules/invoices",
        "executions?queue=mail",
        "/do/continueRestore",
    ] {
        browser.waits_for("/cluster", link);
    }
    let form = "/do/continueRestore?back=/cluster";
    for (fields, error) in [
        (&[][..], "must be run or skip"),
        (
            &[("/action", "skip"), ("/except_schedules", "invoice")],
            "has no schedule",
        ),
    ] {
        let page = browser.post(form, fields).body;
        assert!(page.contains(error), "{page}");
    }
    browser.submits(form, &[("/action", "skip"), ("/except_queues", "reports")]);
    browser.waits_for("/t/default/executions?state=cancelled", "executions/mail");
    browser.waits_for("/t/default/executions?state=ready", "executions/kept");
    assert!(!browser.get("/cluster").body.contains("/do/continueRestore"));
}
