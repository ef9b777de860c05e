//! Finds the line of a failed command's log that names the cause.
//!
//! A command's error quotes its last line. For `tar`, `rsync`, `psql` and scripts that clean up, that is a summary or a hint.

/// Errors of the operating system and of common servers.
const CAUSES: &[&str] = &[
    "no space left",
    "quota exceeded",
    "read-only file system",
    "input/output error",
    "no such file",
    "not found",
    "does not exist",
    "denied",
    "not permitted",
    "authentication failed",
    "refused",
    "timed out",
    "unreachable",
    "no route to host",
    "could not resolve",
    "out of memory",
    "has expired",
];
const FAILURES: &[&str] = &[
    "error:",
    "error ",
    "error]",
    "exception",
    "fatal",
    "cannot ",
    "could not ",
    "unable to ",
    "invalid ",
    "unrecognized ",
    "certificate problem",
];
/// Leaves room for the job, the host and the last line in a title.
const CHARS_MAX: usize = 160;

/// Returns the latest line of `log` that says more about the failure than `error` does. This is a guess, so callers show both.
pub(crate) fn cause_in(log: &str, error: &str) -> Option<String> {
    // Indented lines are stack frames or quoted source code.
    let lines = log.lines().filter(|it| !it.starts_with([' ', '\t']));
    let best = lines.max_by_key(|it| rank(it))?;
    // A long error is stored without its end.
    let is_quoted = best.starts_with(error.trim_end_matches('…'));
    (rank(best) > rank(error) && !is_quoted).then(|| best.chars().take(CHARS_MAX).collect())
}

fn rank(line: &str) -> u8 {
    let line = line.to_lowercase();
    let has = |phrases: &[&str]| phrases.iter().any(|it| line.contains(it));
    if has(&["warn"]) {
        0
    } else if has(CAUSES) {
        3
    } else if has(FAILURES) {
        2
    } else {
        u8::from(has(&["failed"]))
    }
}

#[cfg(test)]
mod tests {
    use super::cause_in;

    #[test]
    fn only_a_line_that_says_more_than_the_last_is_chosen() {
        for (earlier, last, is_chosen) in [
            (
                "tar: a: Cannot write: No space left on device",
                "tar: Error is not recoverable: exiting now",
                true,
            ),
            (
                "pg_dump: error: Connection refused",
                "Is the server running?",
                true,
            ),
            ("ERROR: bad checksum", "backup failed", true),
            ("fatal: bad object", "cleaning up", true),
            (
                "warning: cache not found",
                "the repository is locked",
                false,
            ),
            ("error: first", "error: second", false),
            ("    raise Denied()", "stopped", false),
            ("copying", "stopped", false),
        ] {
            let found = cause_in(&format!("started\n{earlier}\n{last}"), last);
            assert_eq!(found.as_deref(), is_chosen.then_some(earlier));
        }
    }
}
