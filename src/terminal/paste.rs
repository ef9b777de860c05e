//! Reads text that the user pastes at a terminal.

use std::io::{self, BufRead as _};
use std::process::{Command, Stdio};

use crate::output::Output;
use punctual_base::text;

/// Prints `prompt`, and waits for a line. Returns that line and any input that arrives right after it, such as the
/// other lines of a pasted secret. If those lines stayed unread, the shell would run them and keep them in its history.
/// Returns an empty vector at the end of the input.
///
/// # Errors
/// Standard input cannot be read, or the text is larger than an input file may be.
pub fn read(prompt: &str, output: &Output) -> io::Result<Vec<u8>> {
    output.note(prompt);
    let (mut input, mut pasted) = (io::stdin().lock(), Vec::new());
    input.read_until(b'\n', &mut pasted)?;
    // Read the rest of the pasted text in non-canonical mode. The terminal then delivers an
    // unfinished last line too, and ends the input after half a second of silence.
    if let Some(settings) = stty(&["-g"])
        && stty(&["-icanon", "min", "0", "time", "5"]).is_some()
    {
        let rest = text::read_bytes(input);
        stty(&[settings.trim()]);
        pasted.extend(rest?);
    }
    if !pasted.ends_with(b"\n") {
        output.note("");
    }
    Ok(pasted)
}

/// Runs `stty` and returns its output. Returns `None` if it fails or is not installed, as in a minimal container image.
fn stty(arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("stty");
    let done = command.args(arguments).stdin(Stdio::inherit()).output();
    String::from_utf8(done.ok().filter(|it| it.status.success())?.stdout).ok()
}
