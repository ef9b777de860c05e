//! Finds likely mistakes that do not make a line invalid. It does no I/O.

use super::line::BLANKS;
use super::{Flavour, Plan};

pub(super) const UNEXPANDED: &str =
    "$NAME in a setting is not expanded; cron does not expand it either";
pub(super) const UNKNOWN_SETTING: &str = "the comment is ignored, because it has an unknown setting; write name=NAME or success-codes=1,24";
pub(super) const BAD_SHELL: &str = "SHELL= must be the path of a program without arguments; as it is, cron cannot start any of the commands below it";

/// Checks a variable of supercronic, which keeps trailing blanks, and looks for the shell in `PATH`.
pub(super) fn of_global_setting(name: &str, value: &str, is_quoted: bool) -> Option<String> {
    if value.ends_with(BLANKS) && !is_quoted {
        Some(format!(
            "{name}= ends with a space or tab, which becomes part of the value; remove it"
        ))
    } else if name == "SHELL" && value.contains(BLANKS) {
        Some(BAD_SHELL.into())
    } else {
        (value.contains('$') && name != "MAILTO").then(|| UNEXPANDED.into())
    }
}

/// Checks the parsed jobs. `user_column` is what the lines suggest, if the flavour made the parser ignore that.
pub(super) fn add(plan: &mut Plan, first_line: &str, user_column: Option<bool>) {
    let Some(first) = plan.jobs.first() else {
        return;
    };
    let flags = "pass --user-column yes, or --flavour debian for a file that was written for cron";
    let about_users = match user_column {
        Some(true) => Some(format!(
            "the file has a user column, so its jobs will fail: each would run the user name as a program; {flags}"
        )),
        None => Some(format!(
            "the first word of the command may be a user name, but it will run as a program. If it is a user, {flags}; if not, pass --user-column no"
        )),
        Some(false) => None,
    };
    plan.warnings
        .extend(about_users.map(|text| (first.line, text)));
    let interpreter = first_line.strip_prefix("#!").unwrap_or_default();
    let is_other_shell = interpreter
        .split([' ', '/'])
        .any(|word| word.ends_with("sh") && word != "sh");
    if is_other_shell && !first.env.contains_key("SHELL") {
        let text = "the #! line is only a comment, so the commands run with /bin/sh; to choose a shell, set SHELL=";
        plan.warnings.push((1, text.into()));
    }
    if plan.flavour == Flavour::Supercronic {
        let text = "the shell gets \\% with its backslash, which stays in quoted text; write %, or pass --flavour debian for a file that was written for cron";
        let escaped = plan.jobs.iter().filter(|job| job.command.contains("\\%"));
        plan.warnings
            .extend(escaped.map(|job| (job.line, text.into())));
    }
    plan.warnings.sort();
}
