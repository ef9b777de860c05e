//! Tests that stopping a job reaches all of its processes, and decides its outcome.

use super::*;

/// Stops the job as soon as it prints something.
struct StopOnOutput(Stop, Mutex<u32>);

impl Observer for StopOnOutput {
    fn started(&self, _: &Work, pid: u32) {
        *self.1.lock() = pid;
    }

    fn output(&self, work: &Work, _: Stream, _: &[u8]) {
        work.held.stop(self.0.clone());
    }
}

async fn stopped(mut handler: ProcessHandler, why: Stop, work: Work) -> Outcome {
    let observer = Arc::new(StopOnOutput(why, Mutex::default()));
    handler.observer = observer.clone();
    let outcome = handler.run(work).await;
    let session = session::Session::of(*observer.1.lock());
    let emptied = tokio::time::timeout(Duration::from_secs(30), session.emptied());
    emptied.await.expect("no process is left");
    outcome
}

const LOOP: &str = "echo ready >&2; while :; do sleep 0.1; done";

#[tokio::test]
async fn a_program_behind_a_wrapper_has_time_to_clean_up() {
    let program = format!(r#"sh -c 'trap "sleep 0.2; echo cleaned >&2; exit 1" TERM; {LOOP}'"#);
    for line in ["JOB; true", "JOB | cat", "timeout 100 JOB; true"] {
        let handler = handler(&line.replace("JOB", &program));
        let (failed, _) = error(stopped(handler, Stop::CancelRequested, work("null")).await);
        assert!(failed.details.text().contains("cleaned"), "{line}");
    }
}

#[tokio::test]
async fn a_process_in_another_group_is_killed_if_it_ignores_sigterm() {
    let mut handler = handler(&format!(
        r#"timeout 100 sh -c 'trap "" TERM; {LOOP}'; true"#
    ));
    handler.kill_after = Duration::from_millis(100);
    let (failed, _) = error(stopped(handler, Stop::CancelRequested, work("null")).await);
    assert_eq!(failed.kind.as_deref(), Some("Cancelled"));
}

#[tokio::test]
async fn a_shutdown_allows_the_whole_grace_time_but_a_lost_lease_does_not() {
    for (why, cleans_up) in [
        (Stop::Shutdown, true),
        (Stop::LeaseLost("revoked".into()), false),
    ] {
        let seconds = if cleans_up { 0.2 } else { 100.0 };
        let payload = json!({"shell": format!("trap 'sleep {seconds}; exit 9' TERM; {LOOP}")});
        let now = tokio::time::Instant::now();
        let held = Arc::new(ActiveLease::new(
            lease(&payload.to_string()),
            now,
            None,
            Duration::ZERO,
        ));
        let mut handler = ProcessHandler::new(Source::Payload(AsCron::default()));
        handler.kill_after = Duration::MAX;
        let outcome = stopped(handler, why, Work { held }).await;
        assert_eq!(details(&outcome)["exit_code"] == 9, cleans_up);
    }
}

#[tokio::test]
async fn the_reason_for_a_stop_decides_what_exit_code_0_means() {
    let run = |why, trust_exit_code| {
        let mut handler = handler(&format!("trap 'exit 0' TERM; {LOOP}"));
        handler.trust_exit_code = trust_exit_code;
        stopped(handler, why, work("null"))
    };
    assert!(matches!(
        run(Stop::Shutdown, false).await,
        Outcome::Release { reason, .. } if reason.contains("--trust-exit-code")
    ));
    for (why, kind) in [
        (Stop::CancelRequested, "Cancelled"),
        (Stop::LeaseEnding, "Stopped"),
    ] {
        assert_eq!(error(run(why, false).await).0.kind.as_deref(), Some(kind));
    }
    for (why, is_trusted) in [
        (Stop::TimedOut, false),
        (Stop::Shutdown, true),
        (Stop::CancelRequested, true),
    ] {
        let outcome = run(why, is_trusted).await;
        assert!(matches!(outcome, Outcome::Success { .. }), "{outcome:?}");
        assert!(
            details(&outcome)["warning"]
                .as_str()
                .unwrap()
                .contains("SIGTERM")
        );
    }
}

#[tokio::test]
async fn a_listed_exit_code_is_a_success_unless_the_command_was_stopped() {
    let interrupted = format!("trap 'exit 24' TERM; {LOOP}");
    for (line, code, is_success) in [
        ("true", 0, true),
        ("exit 24", 24, true),
        ("exit 23", 23, false),
        (&interrupted, 24, false),
    ] {
        let payload = json!({"shell": line, "success_codes": [1, 24]}).to_string();
        let handler = ProcessHandler::new(Source::Payload(AsCron::default()));
        let outcome = stopped(handler, Stop::TimedOut, work(&payload)).await;
        assert_eq!(
            matches!(outcome, Outcome::Success { .. }),
            is_success,
            "{line}"
        );
        assert_eq!(details(&outcome)["exit_code"], code);
    }
}
