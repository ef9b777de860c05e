//! Defines the CLI's exit codes in one table, which also generates their help text and documentation.

use std::process::ExitCode;

macro_rules! codes {
    ($($name:ident = $number:literal, $about:literal;)*) => {
        /// The exit code of a command.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code { $(#[doc = $about] $name = $number,)* }

        /// Number and meaning of every code.
        pub const TABLE: &[(u8, &str)] = &[$(($number, $about),)*];

        impl Code {
            /// The numeric exit code.
            #[must_use]
            pub const fn number(self) -> u8 {
                self as u8
            }
        }
    };
}

codes! {
    Ok = 0, "Success.";
    Failed = 1, "The request was rejected, or an error occurred that has no other code.";
    Usage = 2, "The command line, a configuration file or an input file is invalid. Nothing was changed.";
    NotFound = 3, "The object does not exist.";
    Conflict = 4, "Conflict: the object already exists, was changed concurrently, or is in the wrong state.";
    Unavailable = 5, "No server was available in time. The same command may succeed later.";
    Unsuccessful = 6, "The awaited execution, batch or test message did not succeed, or an import rejected some lines.";
    StillOpen = 7, "The awaited execution had not finished when --wait timed out.";
}

impl From<Code> for ExitCode {
    fn from(code: Code) -> Self {
        Self::from(code.number())
    }
}

/// Formats the exit codes and their meanings for `--help`.
#[must_use]
pub fn table() -> String {
    let mut text = String::from("Exit codes:\n");
    for (number, about) in TABLE {
        text.push_str(&format!("  {number}  {about}\n"));
    }
    text + "plan, diff, apply, adopt, rollback and move use different exit codes; see their --help.\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_unique_and_in_order() {
        let numbers: Vec<_> = TABLE.iter().map(|(n, _)| *n).collect();
        assert_eq!(numbers, (0..8).collect::<Vec<u8>>());
        assert_eq!(Code::StillOpen.number(), 7);
    }
}
