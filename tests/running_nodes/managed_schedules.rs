//! Tests what the CLI says about managed schedules, and its exit codes.

use super::*;

#[test]
fn refusals_are_reported_and_health_can_be_left_out_of_the_exit_code() {
    let node = Node::start(1, "", 'a');
    let run = |line: &str| {
        let words: Vec<_> = ["--server", &node.api]
            .into_iter()
            .chain(line.split(' '))
            .collect();
        let output = punctual(&words)
            .current_dir(&node.dir)
            .output()
            .expect("the binary starts");
        (
            output.status.code(),
            String::from_utf8(output.stderr).expect("text"),
        )
    };
    let until = |line, wanted| {
        eventually(|| match run(line) {
            (code, _) if code == Some(wanted) => Ok(()),
            (code, why) => Err(format!("{line}: {code:?} {why}")),
        })
    };
    // The job fails before it sends a request, because private addresses are not allowed.
    let spec = format!(
        "{{rule: {{cron: '@yearly'}}, retry: {{max_attempts: 1}}, http: {{url: '{}'}}}}",
        node.api
    );
    node.write(
        "c.yaml",
        &format!("{{kind: Schedule, name: default/a, spec: {spec}}}"),
    );
    until("apply c.yaml -c c", 0);
    for line in [
        "schedule pause a",
        "diff c.yaml -c c",
        "schedule resume a",
        "schedule trigger a",
    ] {
        assert_eq!(run(line).0, Some(0), "{line}");
    }
    until("diff c.yaml -c c", 2);
    assert_eq!(run("diff c.yaml -c c --ignore-health").0, Some(0));

    node.write(
        "p.yaml",
        "{kind: Policy, name: p, spec: {rules: {approve_pauses: true}}}",
    );
    until("apply p.yaml -c p", 0);
    for (verb, cause) in [
        ("pause", "policy p requires approval"),
        ("delete", "collection c manages"),
    ] {
        let (_, said) = run(&format!("operation start {verb}-schedules --all --wait"));
        assert!(
            said.contains("every item was refused") && said.contains(cause),
            "{said}"
        );
    }
}
