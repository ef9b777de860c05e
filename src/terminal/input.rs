//! Reads the files and durations that a command line names.

use std::path::Path;
use std::time::Duration;

use crate::failure::Failure;
use punctual_base::text;
use punctual_base::time::duration;

/// Reads a duration for clap.
pub fn span(text: &str) -> Result<Duration, String> {
    duration::parse(text)
        .map(punctual_base::time::Millis::to_duration)
        .map_err(|e| e.to_string())
}

/// The bytes of a file; `-` is standard input.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>, Failure> {
    let bytes = match path == Path::new("-") {
        true => text::read_bytes(std::io::stdin()),
        false => std::fs::File::open(path).and_then(text::read_bytes),
    };
    bytes.map_err(|error| unreadable(path, &error))
}

/// The error for a file that cannot be read.
pub fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::usage(format!("{}: {error}", path.display()))
}
