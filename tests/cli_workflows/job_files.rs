//! Tests that files of jobs and whole sequences are handled without gaps or duplicates.

use super::Node;

/// Defines `count QUEUE`, which prints the number of unfinished jobs in a queue.
const COUNT: &str =
    r#"count() { punctual operation start cancel --queue "$1" --dry-run | grep -o '^[0-9]*'; }"#;

#[test]
fn a_misspelt_field_in_a_late_request_adds_nothing() {
    let out = Node::start().shell(&format!(
        r#"{COUNT}
        seq 1200 | sed 's/.*/{{"payload": &}}/' > jobs
        sed '1100s/payload/paylod/' jobs > typo
        punctual execution submit --kind k --queue q --lines typo || echo "exit $?"
        punctual execution submit --kind k --queue q --lines jobs --dry-run
        punctual execution submit --kind k --queue q --lines jobs
        echo "stored $(count q)."
        "#
    ));
    for text in [
        "line 1100, /paylod",
        "nothing was added",
        "exit 1",
        "would submit 1200 jobs",
        "if this is interrupted",
        "stored 1200.",
    ] {
        assert!(out.contains(text), "{text}: {out}");
    }
}

#[test]
fn with_json_output_a_failure_prints_only_the_error_object() {
    let node = Node::start();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let no_response = format!(
        "--server http://{} --timeout 1s --tenant default",
        silent.local_addr().unwrap()
    );
    for (flags, warning) in [
        ("--max-attempts 3", "flag_ignored"),
        (no_response.as_str(), "--idempotency-key"),
    ] {
        let out = node.shell(&format!(
            r#"echo '{{"kind": "k", "retry": {{"max_attempts": 1}}, "typo": 1}}' > jobs
            punctual execution submit --lines jobs {flags} -o json || true"#
        ));
        let error: serde_json::Value = serde_json::from_str(&out).expect(&out);
        assert!(error.to_string().contains(warning), "{out}");
    }
}

#[test]
fn the_printed_key_adds_only_the_missing_lines_in_their_order() {
    let out = Node::start().shell(&format!(
        r#"{COUNT}
        printf '%s\n' '{{}}' '{{"priority": 99}}' '{{}}' > jobs
        printf '{{"execution_id": "e%s", "sequence": {{"key": "a"}}}}\n' 3 '2 ' 1 >> jobs
        punctual execution submit --kind k --queue q --lines jobs 2> errors || echo "exit $?"
        key=$(grep -om1 -e '--idempotency-key [^ ]*' errors)
        grep -v priority jobs | sed 's/e2 /e2/' | punctual execution submit --kind k --queue q --lines - $key
        punctual execution list --sequence a | grep -o '^e[0-9]' | paste -sd ' ' -
        echo "stored $(count q)."
        "#
    ));
    for text in [
        "submitted 3 jobs; 3 rejected\nexit 1",
        "submitted 2 jobs; skipped 3 that an earlier run added",
        "e3 e2 e1",
        "stored 5.",
    ] {
        assert!(out.contains(text), "{text}: {out}");
    }
}

#[test]
fn one_command_cancels_a_held_sequence_and_leaves_the_others() {
    let out = Node::start().shell(&format!(
        r#"{COUNT}
        punctual execution submit --kind k --queue failing --sequence a --id first --max-attempts 1
        seq 5 | punctual execution submit --kind k --queue q --sequence a --payload-lines -
        punctual execution submit --kind k --queue q --sequence b
        punctual worker --queue failing -- false > /dev/null 2>&1 &
        punctual execution get first --wait > /dev/null || true
        kill $! && wait
        punctual execution cancel --sequence a
        echo "left $(count q)."
        punctual execution submit --kind k --queue q --sequence a --id later
        "#
    ));
    for text in [
        "cancelled 5 jobs of the sequence \"a\"; discarded the dead letter first,",
        "left 1.",
        "created later (ready)",
    ] {
        assert!(out.contains(text), "{text}: {out}");
    }
}
