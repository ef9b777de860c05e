//! Reads the line in which every release stores a job's error: `TYPE: MESSAGE`, or the outcome of the attempt.

/// Whether an HTTP job could not connect to its target.
pub(crate) fn is_connection_failure(line: &str) -> bool {
    line.starts_with("Connection:")
}
