//! Picks the line of a failed command's output that explains the failure.
//!
//! That is usually the last one, but many runtimes follow their error with a stack trace or a fixed trailer.

/// How the lines begin that runtimes and task runners print after any error.
const TRAILERS: &[&str] = &[
    "Node.js v",
    "(Use `node --trace-",
    "Bun v",
    "Require stack:",
    "Emitted 'error' event",
    "npm error A complete log",
    "npm ERR! A complete log",
    "npm notice",
    "error Command failed with exit code",
    "info Visit https://yarnpkg.com",
    "ELIFECYCLE",
    "note: run with `RUST_BACKTRACE",
    "note: Some details are omitted",
    "stack backtrace:",
    "Stack backtrace:",
    "Stack trace:",
    "stack traceback:",
    "thrown in ",
    "--- End of ",
    "goroutine ",
    "[signal SIG",
    "Execution halted",
    "Calls: ",
    "BEGIN failed--",
    "Compilation failed in require",
    "(Background on this error at:",
    "+--------",
    "Aborted (core dumped)",
];
/// How the indented lines of a stack trace begin.
const FRAMES: &[&str] = &["at ", "from ", "... ", "[C]: "];

/// Returns the last line that is not part of a stack trace or trailer, or else the last line.
pub(super) fn find(output: &str) -> &str {
    let lines: Vec<&str> = output
        .lines()
        .filter(|line| !line.trim().is_empty())
        .collect();
    let mut rest = lines.as_slice();
    while let Some(shorter) = without_last_noise(rest) {
        rest = shorter;
    }
    rest.last()
        .or(lines.last())
        .copied()
        .unwrap_or_default()
        .trim()
}

fn without_last_noise<'a, 'b>(lines: &'a [&'b str]) -> Option<&'a [&'b str]> {
    match lines {
        // A frame of Go takes two lines.
        [rest @ .., _, file]
            if file.starts_with('\t') && (file.contains(".go:") || file.contains(".s:")) =>
        {
            Some(rest)
        }
        // Node.js prints an error's properties in braces that open after its last frame.
        [rest @ .., "}"] => {
            let head = rest.iter().rposition(|line| !is_indented(line))?;
            let has_stack = rest.iter().skip(head).any(|line| is_frame(line));
            let is_error = has_stack || rest.get(head)?.starts_with("[Error: ");
            rest.get(..=head).filter(|_| is_error)
        }
        [rest @ .., file] if file.starts_with("- /") && rest.contains(&"Require stack:") => {
            Some(rest)
        }
        [rest @ .., last] if is_frame(last) || is_trailer(last.trim()) => Some(rest),
        _ => None,
    }
}

fn is_indented(line: &str) -> bool {
    line.starts_with([' ', '\t'])
}

fn is_number(text: &str) -> bool {
    text.parse::<u32>().is_ok()
}

fn is_frame(line: &str) -> bool {
    let text = line.trim();
    let word = text.split(' ').next().unwrap_or_default();
    if !is_indented(line) {
        // PHP numbers its frames.
        return word.strip_prefix('#').is_some_and(is_number)
            && ["): ", "]: ", "{main}"]
                .iter()
                .any(|part| text.contains(part));
    }
    FRAMES.iter().any(|start| text.starts_with(start))
        // Rust, Perl and Lua, in this order.
        || word.strip_suffix(':').is_some_and(is_number)
        || text.contains(" called at ")
        || line.starts_with('\t') && text.contains(": in ")
}

fn is_trailer(text: &str) -> bool {
    TRAILERS.iter().any(|start| text.starts_with(start))
        || text.strip_prefix("exit status ").is_some_and(is_number)
        || text.starts_with("make")
            && (text.contains(": *** [") || text.contains(": Leaving directory"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stack_traces_and_trailers_are_skipped() {
        for after in [
            "",
            "    at run (/job.js:1:7)\n\nNode.js v20.20.2",
            "    at run (/job.js:1:7) {\n  errno: -28,\n  code: 'ENOSPC'\n}\n\nNode.js v22.1.0",
            "Require stack:\n- /job.js\n    at load (node:internal:1:1)\nNode.js v22.1.0",
            "\tat Job.main(Job.java:3)\n\t... 2 more",
            "\ngoroutine 1 [running]:\nmain.main()\n\t/job.go:4 +0x25\nexit status 2",
            "note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace",
            "stack backtrace:\n   0: job::main\n             at ./job.rs:1:1",
            "\tfrom job.rb:3:in `<main>'",
            "Stack trace:\n#0 /job.php(3): run()\n#1 {main}\n  thrown in /job.php on line 2",
            "\tmain::run() called at job.pl line 3",
            "Calls: run\nExecution halted",
            "make: *** [Makefile:2: all] Error 1",
        ] {
            assert_eq!(
                find(&format!("started\ndisk full\n{after}\n")),
                "disk full",
                "{after}"
            );
        }
    }

    #[test]
    fn ordinary_last_lines_are_kept() {
        for last in [
            "at least one row is invalid",
            "#4 has no address",
            "  no space",
        ] {
            assert_eq!(
                find(&format!("Error: retrying\n    at x\n{last}")),
                last.trim()
            );
        }
        assert_eq!(find("Execution halted"), "Execution halted");
        assert_eq!(find("\n"), "");
    }
}
