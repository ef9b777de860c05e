//! Formats times, numbers, states and JSON for the templates. Times are written in UTC; the page's script can switch
//! them to local time.
//!
//! Invariant: every `HtmlSafe` type here either escapes its text or writes only text that the console generated.

use std::fmt;

use askama::filters::HtmlSafe;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use punctual_base::time::duration::rough;
use punctual_base::time::{Millis, Timestamp, instant};
use punctual_wire::{ExecutionState, Instant, Json};

/// The characters to percent-encode in path segments and query values: all except the unreserved ones.
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Percent-encodes `text` for use as a path segment or query value.
pub(crate) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, PLAIN).to_string()
}

/// Whether an address leads to a page of this node.
pub(crate) fn is_local(address: &str) -> bool {
    let is_plain = |b: u8| b.is_ascii_graphic() && b != b'\\';
    address.starts_with('/') && !address.starts_with("//") && address.bytes().all(is_plain)
}

/// Formats a time in UTC like `2027-03-01 09:00:00`, which is the console's only format for a date and time.
pub(crate) fn utc(at: Timestamp) -> String {
    let text = at.to_rfc3339();
    text.get(..19).unwrap_or_default().replace('T', " ")
}

/// Returns the HTML element for a timestamp. The page's script converts it to the visitor's chosen time zone.
pub(crate) fn time_element(at: Timestamp) -> String {
    format!("<time datetime=\"{}\">{}</time>", at.to_rfc3339(), utc(at))
}

/// Displays a timestamp, and also a relative time if it is less than a day away.
pub(crate) struct TimeDisplay {
    pub(crate) at: Timestamp,
    pub(crate) now: Timestamp,
}

impl HtmlSafe for TimeDisplay {}

impl fmt::Display for TimeDisplay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (distance, is_past) = match self.at <= self.now {
            true => (self.now.since(self.at), true),
            false => (self.at.since(self.now), false),
        };
        f.write_str(&time_element(self.at))?;
        if distance >= Millis::days(1) {
            return Ok(());
        }
        // The page's script keeps this text current, and reads the time from the element before it.
        let relative = RelativeTime(distance, is_past);
        write!(f, " <small class=\"age\">{relative}</small>")
    }
}

/// Formats a local time such as `2026-12-23T02:30:00+01:00[Europe/Berlin]` with its weekday, and without offset and
/// zone.
pub(crate) fn local(text: &str) -> String {
    const DAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
    let end = text.find('[').unwrap_or(text.len());
    let label = instant::read(text.get(..end).unwrap_or_default()).map(|written| written.label);
    let day = label.and_then(|label| usize::try_from(label.div_euclid(86_400).rem_euclid(7)).ok());
    match day.and_then(|day| DAYS.get(day)).zip(text.get(..19)) {
        Some((day, text)) => format!("{day} {}", text.replace('T', " ")),
        None => text.to_owned(),
    }
}

/// Shortens a name to what two lines of a list can show. It keeps both ends, where similar names usually differ.
pub(crate) fn short_name(name: &str) -> String {
    const HALF: usize = 20;
    let letters = Vec::from_iter(name.chars());
    if letters.len() <= 2 * HALF {
        return name.to_owned();
    }
    let (start, end) = (&letters[..HALF - 1], &letters[letters.len() - HALF..]);
    start.iter().chain(&['…']).chain(end).collect()
}

/// Splits advice into text and `punctual` commands, alternately. Other backticks stay, because they can be part of a name.
pub(crate) fn split_commands(mut text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    while let Some((before, quoted)) = text.find("`punctual ").map(|at| text.split_at(at))
        && let Some((command, rest)) = quoted.trim_start_matches('`').split_once('`')
    {
        parts.extend([before, command]);
        text = rest;
    }
    parts.push(text);
    parts
}

/// Displays a text from the API with its timestamps in the console's format.
pub(crate) struct Prose(String);

impl Prose {
    /// Converts all timestamps in `text`. Do not use it for text that quotes user input, which must
    /// stay as written.
    pub(crate) fn of(text: &str) -> Self {
        Self::of_words(text, |word| {
            in_utc(word)
                .or_else(|| with_zone(word))
                .or_else(|| as_local(word))
        })
    }

    /// Like [`Self::of`], but a timestamp that names a time zone keeps its local time instead of being converted to the
    /// visitor's zone. Use it for text about a clock change in a schedule's time zone.
    pub(crate) fn of_local(text: &str) -> Self {
        Self::of_words(text, |word| in_utc(word).or_else(|| as_local(word)))
    }

    /// Formats an error message. It converts only timestamps with milliseconds, which is how the API writes its own.
    /// Other timestamps may be quoted user input or an example, so they stay as written.
    pub(crate) fn quoting(text: &str) -> Self {
        let is_own = |word: &str| word.find('Z') == Some("2027-03-01T09:00:00.000".len());
        Self::of_words(text, |word| in_utc(word).filter(|_| is_own(word)))
    }

    /// Formats a bulk operation's filter for the audit log, and converts the timestamps of its time range. An example
    /// is `kind="mail" due_to="2027-03-01T09:00:00.000Z"`.
    pub(crate) fn of_filter(text: &str) -> Self {
        let (mut html, mut is_time) = (String::new(), false);
        for part in text.split_inclusive('"') {
            let time = in_utc(part).filter(|_| is_time);
            html.push_str(&time.unwrap_or_else(|| HtmlEscaped(part).to_string()));
            is_time = part.ends_with("from=\"") || part.ends_with("to=\"");
        }
        Self(html)
    }

    fn of_words(text: &str, time: impl Fn(&str) -> Option<String>) -> Self {
        let word = |word: &str| time(word).unwrap_or_else(|| HtmlEscaped(word).to_string());
        Self(text.split_inclusive([' ', '\n']).map(word).collect())
    }

    /// Converts the timestamps in a message up to its first `: `. The rest stays as written, because it can quote an
    /// error or the reason for a pause.
    pub(crate) fn of_message(text: &str) -> Self {
        let (own, quoted) = text.split_at(text.find(": ").unwrap_or(text.len()));
        Self(format!("{}{}", Self::of(own), HtmlEscaped(quoted)))
    }

    pub(crate) fn verbatim(text: &str) -> Self {
        Self(HtmlEscaped(text).to_string())
    }

    /// Like [`Self::of`], and also shows `punctual` commands as code.
    pub(crate) fn of_advice(text: &str) -> Self {
        let part = |(place, part): (usize, &str)| match place % 2 {
            0 => Self::of(part).0,
            _ => format!("<code>{}</code>", HtmlEscaped(part)),
        };
        Self(
            split_commands(text)
                .into_iter()
                .enumerate()
                .map(part)
                .collect(),
        )
    }
}

/// Converts the UTC timestamp at the start of `word` to HTML. Returns `None` if there is none.
fn in_utc(word: &str) -> Option<String> {
    element_until(word, word.find('Z')?)
}

/// Converts a timestamp such as `2027-03-28T03:00:00+02:00[Europe/Zurich]` at the start of `word` to HTML.
fn with_zone(word: &str) -> Option<String> {
    element_until(word, word.find(']')?)
}

fn element_until(word: &str, last: usize) -> Option<String> {
    let (timestamp, rest) = word.split_at(last + 1);
    let time = time_element(Timestamp::parse_rfc3339(timestamp)?);
    Some(format!("{time}{}", HtmlEscaped(rest)))
}

/// If `word` starts with a local date and time, returns it as HTML in the console's format, without the offset and zone
/// name that follow it. The time is not converted to another zone.
fn as_local(word: &str) -> Option<String> {
    let (time, rest) = word.split_at_checked(19)?;
    let time = utc(Timestamp::parse_rfc3339(&format!("{time}Z"))?);
    let rest = rest.split_once(']').map_or(rest, |(_, end)| end);
    Some(format!("{time}{}", HtmlEscaped(rest)))
}

impl HtmlSafe for Prose {}

impl fmt::Display for Prose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Displays a relative time, such as `in 20 s` or `3 m ago`. The flag is true for the past.
struct RelativeTime(Millis, bool);

impl fmt::Display for RelativeTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 {
            true => write!(f, "{} ago", rough(self.0)),
            false => write!(f, "in {}", rough(self.0)),
        }
    }
}

/// Formats a duration, such as `12 ms`, `1.9 s` or `3 m 20 s`.
pub(crate) fn measured(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..60_000 => format!("{}.{} s", ms / 1_000, ms % 1_000 / 100),
        60_000..3_600_000 => format!("{} m {} s", ms / 60_000, ms / 1_000 % 60),
        _ => format!("{} h {} m", ms / 3_600_000, ms / 60_000 % 60),
    }
}

/// Formats a number with thousands separators: `1204` becomes `1,204`.
pub(crate) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Displays a state as a symbol, a colour and a word, so that the meaning never depends on just one of them.
pub(crate) struct StatusBadge {
    pub(crate) class: &'static str,
    pub(crate) mark: char,
    pub(crate) word: String,
}

impl StatusBadge {
    fn new(class: &'static str, mark: char, word: &str) -> Self {
        let word = word.replace('_', " ");
        Self { class, mark, word }
    }

    /// Returns the badge for an execution state.
    pub(crate) fn of(state: ExecutionState) -> Self {
        let (class, mark) = match state {
            ExecutionState::Waiting => ("off", '○'),
            ExecutionState::Ready => ("run", '●'),
            ExecutionState::Leased => ("run", '▶'),
            ExecutionState::BackingOff => ("late", '↻'),
            ExecutionState::Succeeded => ("ok", '✓'),
            ExecutionState::Cancelled => ("off", '⊘'),
            ExecutionState::DeadLettered => ("bad filled", '✕'),
            ExecutionState::Expired => ("bad", '!'),
        };
        match state {
            ExecutionState::Leased => Self::new(class, mark, "running"),
            ExecutionState::BackingOff => Self::new(class, mark, "awaiting retry"),
            ExecutionState::DeadLettered => Self::new(class, mark, "failed"),
            _ => Self::new(class, mark, state.as_str()),
        }
    }

    /// Returns the badge for any state by its name, such as the state of a schedule, health check or attempt.
    pub(crate) fn named(word: &str) -> Self {
        if let Some(state) = ExecutionState::from_word(word) {
            return Self::of(state);
        }
        let (class, mark) = match word {
            "active" | "ok" | "in_sync" | "approved" | "online" => ("ok", '✓'),
            "paused" | "muted" | "draining" => ("late", '‖'),
            "completed" | "skipped" | "rejected" | "draft" | "deleting" | "unused" => ("off", '–'),
            "awaiting_approval" | "awaiting_window" | "joined" => ("late", '○'),
            "open" | "unfinished" => ("run", '●'),
            "awaiting_parents" => ("off", '○'),
            "missed" | "due_soon" => ("late", '!'),
            "not_run" | "not_checked" | "no_run_recorded" => ("off", '–'),
            "drifted" => ("late", '≠'),
            "unknown" => ("bad", '?'),
            "leader" | "running" | "applying" | "pending" => ("run", '▶'),
            "late" | "behind" | "released" | "stale" => ("late", '↻'),
            _ => ("bad", '✕'),
        };
        Self::new(class, mark, word)
    }
}

impl HtmlSafe for StatusBadge {}

impl fmt::Display for StatusBadge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (class, mark) = (self.class, self.mark);
        write!(
            f,
            "<span class=\"state {class}\"><b aria-hidden=\"true\">{mark}</b> {}</span>",
            HtmlEscaped(&self.word)
        )
    }
}

/// Displays text with HTML escaping.
pub(crate) struct HtmlEscaped<'a>(pub(crate) &'a str);

impl fmt::Display for HtmlEscaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for c in self.0.chars() {
            match c {
                '<' => f.write_str("&lt;")?,
                '>' => f.write_str("&gt;")?,
                '&' => f.write_str("&amp;")?,
                '"' => f.write_str("&quot;")?,
                '\'' => f.write_str("&#39;")?,
                c => fmt::Write::write_char(f, c)?,
            }
        }
        Ok(())
    }
}

/// Pretty-prints JSON, preserving its numbers and field order.
pub(crate) fn json(json: &Json) -> String {
    let mut out = String::new();
    let (mut depth, mut is_text, mut is_escaped) = (0_usize, false, false);
    let line = |out: &mut String, depth: usize| {
        out.push('\n');
        out.extend(std::iter::repeat_n("  ", depth));
    };
    let mut letters = json.text().chars().filter(|c| !c.is_control()).peekable();
    while let Some(c) = letters.next() {
        if is_text {
            out.push(c);
            is_text = is_escaped || c != '"';
            is_escaped = c == '\\' && !is_escaped;
            continue;
        }
        match c {
            ' ' => {}
            '{' | '[' => {
                out.push(c);
                while letters.next_if_eq(&' ').is_some() {}
                if letters.peek().is_some_and(|next| !"]}".contains(*next)) {
                    depth += 1;
                    line(&mut out, depth);
                } else {
                    out.extend(letters.next());
                }
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                line(&mut out, depth);
                out.push(c);
            }
            ',' => {
                out.push(c);
                line(&mut out, depth);
            }
            ':' => out.push_str(": "),
            c => {
                out.push(c);
                is_text = c == '"';
            }
        }
    }
    out
}

/// Formats the duration between two times. Returns an empty string if either is unknown.
pub(crate) fn between(from: Option<Instant>, to: Option<Instant>) -> String {
    let span = from.zip(to).map(|(from, to)| to.0.since(from.0).0);
    span.map(measured).unwrap_or_default()
}
