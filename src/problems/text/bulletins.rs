//! Renders the lines of the messages that cover several problems: news and the daily digest.

/// Maximum length of the description (a job and its error) that starts a line of a message, in bytes.
const DESCRIPTION_BYTES: usize = 200;
/// Maximum total length of the names of similar failed jobs that follow a line's description, in bytes.
const NAMES_BYTES: usize = 300;

pub(crate) fn managed_member(name: &str, condition: &str) -> String {
    format!("{name} ({})", condition.replace('_', " "))
}

/// Renders one line for `count` similar failures: the description `first`, then as many of the names in `others` as
/// fit.
pub(crate) fn bulletin_line(first: &str, others: &[&str], count: usize) -> String {
    let mut line = first.to_owned();
    if line.len() > DESCRIPTION_BYTES {
        line.truncate(line.floor_char_boundary(DESCRIPTION_BYTES));
        line.push('…');
    }
    let mut bytes = 0;
    let named = Vec::from_iter(others.iter().copied().take_while(|name| {
        bytes += name.len() + 2;
        bytes <= NAMES_BYTES
    }));
    match (named.join(", "), count.saturating_sub(1 + named.len())) {
        (names, 0) if names.is_empty() => line,
        (names, more) if names.is_empty() => format!("{line} (and {more} more)"),
        (names, 0) => format!("{line} (also {names})"),
        (names, more) => format!("{line} (also {names} and {more} more)"),
    }
}

pub(crate) fn news_title(first: &str, others: usize) -> String {
    match others {
        0 => first.to_owned(),
        _ => format!("{first} (and {others} more)"),
    }
}

pub(crate) fn digest_title(count: u64) -> String {
    match count {
        1 => "1 problem is still open".to_owned(),
        _ => format!("{count} problems are still open"),
    }
}
