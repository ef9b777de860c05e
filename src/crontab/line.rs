//! Parses one crontab line as Debian's cron and cronie do. It does no I/O.

use super::Flavour;
use super::fields::{ALIASES, looks_like_field};

/// A classified crontab line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Line<'a> {
    /// A blank line or a comment.
    Empty,
    /// A variable assignment, `NAME=value`.
    Setting(Setting<'a>),
    /// A job line: time fields, an optional user, and a command. These parts are not split yet.
    Job {
        /// Whether the line starts with `-`, which tells cronie not to log the job.
        quiet: bool,
        /// The line without leading blanks and without the `-`.
        text: &'a str,
    },
    /// An invalid line, with the reason.
    Bad(String),
}

/// A variable assignment, `NAME=value`. Either side may be quoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting<'a> {
    /// Name, without quotes.
    pub name: &'a str,
    /// The value, without its quotes or surrounding blanks.
    pub value: &'a str,
    /// Whether the value was quoted.
    pub(super) quoted: bool,
}

pub(super) const BLANKS: [char; 2] = [' ', '\t'];

/// Parses one line. `text` must not include the line ending.
pub fn read(text: &str) -> Line<'_> {
    let text = text.trim_start_matches(BLANKS);
    if text.is_empty() || text.starts_with('#') {
        return Line::Empty;
    }
    if let Some(setting) = setting(text) {
        return match rejection_reason(setting) {
            None => Line::Setting(setting),
            Some(reason) => Line::Bad(reason),
        };
    }
    if begins_like_setting(text) {
        return Line::Bad(
            "looks like a setting, but its closing quote is missing or followed by more text, so cron rejects it; put quotes \
             around the whole value, and a comment on a line of its own"
                .into(),
        );
    }
    match text.strip_prefix('-') {
        Some(text) => Line::Job { quiet: true, text },
        None => Line::Job { quiet: false, text },
    }
}

/// The settings in a comment such as `# punctual: name=backup success-codes=1,24`.
#[derive(Default)]
pub(super) struct JobComment<'a> {
    pub(super) name: Option<&'a str>,
    success_codes: Option<&'a str>,
}

impl<'a> JobComment<'a> {
    /// Whether a line starts like such a comment, but not with a known setting.
    pub(super) fn is_unknown(text: &'a str) -> bool {
        let comment = text.trim_start().strip_prefix('#').unwrap_or_default();
        comment.trim_start().starts_with("punctual:") && Self::read(text).is_none()
    }

    pub(super) fn read(text: &'a str) -> Option<Self> {
        let after = |text: &'a str, start: &str| text.trim_start().strip_prefix(start);
        let value = |text, key| Some(after(after(text, key)?, "=")?.trim());
        let text = after(after(text, "#")?, "punctual:")?;
        let starts_setting = |text| {
            value(text, "name")
                .or(value(text, "success-codes"))
                .is_some()
        };
        // A second setting starts with the last word before the last `=`.
        let at = text
            .rsplit_once('=')?
            .0
            .trim_end()
            .rfind(BLANKS)
            .unwrap_or(0);
        let (first, second) = match text.split_at(at) {
            (first, second) if starts_setting(first) && starts_setting(second) => (first, second),
            _ => (text, ""),
        };
        let setting = |key| value(first, key).or(value(second, key));
        starts_setting(text).then(|| Self {
            name: setting("name"),
            success_codes: setting("success-codes"),
        })
    }

    pub(super) fn success_codes(&self) -> Result<Vec<u32>, String> {
        let max = punctual_base::limits::SUCCESS_CODES.longest();
        let words = self.success_codes.iter().flat_map(|list| list.split(','));
        let codes: Option<Vec<_>> = words
            .map(|it| it.trim().parse::<u8>().ok().map(u32::from))
            .collect();
        codes.filter(|all| all.len() <= max).ok_or_else(|| {
            format!("success-codes in the comment above it must be up to {max} exit codes from 0 to 255, such as 1,24")
        })
    }
}

/// Splits `text` into its first word and the rest, dropping the blanks between them.
pub fn split_word(text: &str) -> (&str, &str) {
    match text.find(BLANKS) {
        Some(end) => {
            let (word, rest) = text.split_at(end);
            (word, rest.trim_start_matches(BLANKS))
        }
        None => (text, ""),
    }
}

fn setting(text: &str) -> Option<Setting<'_>> {
    let (name, after) = match quoted(text) {
        Some((name, _)) if name.contains('=') => return None,
        Some(parts) => parts,
        None if text.starts_with(['"', '\'']) => return None,
        None => text.split_at(text.find(|c: char| c == '=' || BLANKS.contains(&c))?),
    };
    let value = after.trim_start_matches(BLANKS).strip_prefix('=')?;
    let value = value.trim_matches(BLANKS);
    if let Some((value, after)) = quoted(value) {
        return after.is_empty().then_some(Setting {
            name,
            value,
            quoted: true,
        });
    }
    (!value.starts_with(['"', '\''])).then_some(Setting {
        name,
        value,
        quoted: false,
    })
}

/// If `text` starts with a quote, returns the quoted part and the text after it.
fn quoted(text: &str) -> Option<(&str, &str)> {
    let quote = text.chars().next().filter(|c| matches!(c, '"' | '\''))?;
    text.get(1..)?.split_once(quote)
}

/// Explains why an assignment is rejected, if cron would accept it but it is clearly a mistake.
fn rejection_reason(setting: Setting<'_>) -> Option<String> {
    let Setting { name, value, .. } = setting;
    if name.is_empty() {
        return Some("has no name before the =".into());
    }
    if setting.quoted {
        return None;
    }
    // Detect a job on the same line, as in `CRON_TZ=Asia/Tokyo 0 6 * * * /bin/report`, with or without a value before
    // it.
    let (_, rest) = split_word(value);
    (holds_job(value) || holds_job(rest)).then(|| {
        format!(
            "sets {name} to the whole rest of the line, so cron runs no job here; put {name}= on a line of its own above the job, or quote the text if it is meant as a value"
        )
    })
}

/// Whether `text` consists of time fields followed by a command.
fn holds_job(text: &str) -> bool {
    if let Some(alias) = text.strip_prefix('@') {
        let (word, rest) = split_word(alias);
        return !rest.is_empty() && (ALIASES.contains(&word) || word == "reboot");
    }
    let words: Vec<_> = text.split(BLANKS).filter(|w| !w.is_empty()).collect();
    words.len() > 5 && words.iter().take(5).all(|w| looks_like_field(w))
}

fn begins_like_setting(text: &str) -> bool {
    let name = text.trim_start_matches(['"', '\'']);
    let end = name.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let (name, after) = name.split_at(end.unwrap_or(name.len()));
    let after = after.trim_start_matches(['"', '\'']);
    name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && after.trim_start_matches(BLANKS).starts_with('=')
}

/// Splits at the first unescaped `%` into the command and its standard input. Later `%` signs become newlines, and `\%`
/// is a literal percent sign.
pub(super) fn percent(text: &str, flavour: Flavour) -> (String, Option<String>) {
    let mut command = String::new();
    let mut stdin = None;
    let mut letters = text.chars();
    while let Some(c) = letters.next() {
        match c {
            '%' => {
                stdin = Some(input(letters.as_str()));
                break;
            }
            '\\' => match letters.next() {
                Some('%') => command.push('%'),
                // Debian's cron turns two backslashes into one before the shell sees them.
                Some('\\') if flavour == Flavour::Debian => command.push('\\'),
                next => command.extend(std::iter::once(c).chain(next)),
            },
            _ => command.push(c),
        }
    }
    (command.trim_end_matches(BLANKS).to_owned(), stdin)
}

fn input(text: &str) -> String {
    let pieces: Vec<_> = text
        .split("\\%")
        .map(|piece| piece.replace('%', "\n"))
        .collect();
    let mut input = pieces.join("%");
    if !input.is_empty() && !input.ends_with('\n') {
        input.push('\n');
    }
    input
}

/// Trims an unquoted value again, as Debian's cron does: first trailing blanks, then a second pair of quotes.
pub(super) fn as_debian(value: &str) -> &str {
    let value = value.trim_end_matches(BLANKS);
    let within = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    within('"').or(within('\'')).unwrap_or(value)
}

/// Whether a command ends inside an open quote, so that a shell cannot run it.
pub(super) fn ends_in_quotes(command: &str) -> bool {
    let mut open = None;
    let mut letters = command.chars();
    while let Some(c) = letters.next() {
        match open {
            None if matches!(c, '"' | '\'') => open = Some(c),
            Some(quote) if c == quote => open = None,
            // Nothing is escaped in single quotes.
            Some('\'') => {}
            _ if c == '\\' => {
                letters.next();
            }
            _ => {}
        }
    }
    open.is_some()
}
