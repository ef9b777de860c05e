//! Detects which cron implementation a file was written for, and recognises anacrontab files. It does no I/O.

use super::Flavour;
use super::fields::looks_like_field;
use super::line::{Line, read, split_word};

/// Variables that cronie interprets. Debian's cron only passes them on to commands.
const CRONIE_VARIABLES: [&str; 2] = ["CRON_TZ", "RANDOM_DELAY"];

/// Returns the cron implementation, and the reason for choosing it. `command` extracts the command from a job line.
pub(super) fn flavour<'a>(
    wish: Option<Flavour>,
    lines: impl Iterator<Item = &'a str>,
    command: impl Fn(&'a str) -> &'a str,
) -> (Flavour, &'static str) {
    if let Some(told) = wish {
        return (told, "as told");
    }
    for text in lines {
        match read(text) {
            Line::Setting(s) if CRONIE_VARIABLES.contains(&s.name) => {
                return (Flavour::Cronie, "the file sets CRON_TZ or RANDOM_DELAY");
            }
            Line::Setting(s) if s.value.is_empty() && !s.quoted => {
                return (Flavour::Cronie, "a setting is empty without quotes");
            }
            Line::Job { quiet: true, .. } => return (Flavour::Cronie, "a line begins with '-'"),
            Line::Job { text, .. } if split_word(command(text)).0 == "-n" => {
                return (Flavour::Cronie, "a command has the option -n");
            }
            _ => {}
        }
    }
    (
        Flavour::Debian,
        "the file uses no syntax that only cronie has",
    )
}

/// A line of an anacrontab: `1 5 cron.daily nice run-parts /etc/cron.daily`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct AnacronLine<'a> {
    period: &'a str,
    delay: &'a str,
    command: &'a str,
}

fn anacron(text: &str) -> Option<AnacronLine<'_>> {
    let (period, rest) = split_word(text);
    let (delay, rest) = split_word(rest);
    let (name, command) = split_word(rest);
    let digits = |w: &str| !w.is_empty() && w.bytes().all(|b| b.is_ascii_digit());
    let fits = (digits(period) || period.starts_with('@'))
        && digits(delay)
        && !name.is_empty()
        && !looks_like_field(name)
        && !command.is_empty();
    fits.then_some(AnacronLine {
        period,
        delay,
        command,
    })
}

/// Whether every job line has anacron's syntax.
pub(super) fn is_anacrontab<'a>(lines: impl Iterator<Item = &'a str>) -> bool {
    let mut jobs = lines.filter_map(|text| match read(text) {
        Line::Job { text, .. } => Some(text),
        _ => None,
    });
    jobs.next().is_some_and(|text| anacron(text).is_some())
        && jobs.all(|text| anacron(text).is_some())
}

/// Explains why an anacrontab line is rejected, and suggests a replacement.
pub(super) fn anacron_rejection(text: &str) -> String {
    let intro = "the file is an anacrontab: its lines count days since the last run, and minutes to wait after the \
                 machine has started";
    let Some(line) = anacron(text) else {
        return format!("{intro}; write a crontab line");
    };
    let minute = line.delay.parse::<u32>().map_or(0, |d| d % 60);
    let days = match line.period {
        "1" | "@daily" => "* * *",
        "7" | "@weekly" => "* * 0",
        "@monthly" | "30" | "31" => "1 * *",
        "@yearly" | "@annually" | "365" => "1 1 *",
        _ => {
            return format!(
                "{intro}; create a schedule with \"every\": \"{}d\"",
                line.period
            );
        }
    };
    format!(
        "{intro}; write a time of day, such as {minute} 3 {days} {}",
        line.command
    )
}
