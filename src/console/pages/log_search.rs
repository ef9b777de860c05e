//! Searches the whole stored log of an execution, in all attempts.

use askama::Template;
use bytes::Bytes;
use punctual_api::reply::Reply;
use punctual_wire::{LogEntry, LogPage};

use super::log::api_path;
use super::render;
use crate::layout::Layout;
use crate::visitor::{PageError, RequestContext, read};

const MATCHES_MAX: usize = 500;
/// Maximum number of log pages that one search reads. That is more than the largest log of one attempt.
const PAGES_MAX: usize = 320;
const QUERY_BYTES_MAX: usize = 1_000;
/// How much of a line is shown on each side of a match.
const CONTEXT_BYTES: usize = 300;
/// A longer line is searched in parts.
const LINE_BYTES_MAX: usize = 1 << 16;

struct MatchingLine {
    attempt: u32,
    number: u64,
    before: String,
    text: String,
    after: String,
}

#[derive(Default)]
struct LogSearch {
    wanted: String,
    matches: Vec<MatchingLine>,
    has_dropped_output: bool,
    attempt: u32,
    /// The current line's number, and its text so far. Lines and colour codes can span entries.
    number: u64,
    line: String,
    in_colour_code: bool,
}

/// Converts text to lower case, except where that would change byte offsets.
fn folded(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let fold = |c: char| {
        c.to_lowercase()
            .next()
            .filter(|low| low.len_utf8() == c.len_utf8())
    };
    text.chars().map(|c| fold(c).unwrap_or(c)).collect()
}

impl LogSearch {
    fn add(&mut self, entry: &LogEntry) {
        self.has_dropped_output |= entry.dropped_bytes > 0;
        if entry.attempt != self.attempt || entry.dropped_bytes > 0 {
            self.end_line();
        }
        if entry.attempt != self.attempt {
            (self.attempt, self.number) = (entry.attempt, 1);
        }
        for c in entry.text.chars() {
            match c {
                '\n' => self.end_line(),
                // The API has removed all escape sequences except colours.
                _ if self.in_colour_code || c == '\u{1b}' => self.in_colour_code = c != 'm',
                '\r' => self.line.push(' '),
                _ => self.line.push(c),
            }
        }
        if self.line.len() > LINE_BYTES_MAX {
            self.check_line();
            let end = self.line.len() - QUERY_BYTES_MAX - CONTEXT_BYTES;
            self.line.drain(..self.line.floor_char_boundary(end));
        }
    }

    fn end_line(&mut self) {
        self.check_line();
        self.line.clear();
        (self.number, self.in_colour_code) = (self.number + 1, false);
    }

    fn is_full(&self) -> bool {
        self.matches.len() >= MATCHES_MAX
    }

    fn check_line(&mut self) {
        let (line, attempt, number) = (&self.line, self.attempt, self.number);
        let is_known = |last: &MatchingLine| (last.attempt, last.number) == (attempt, number);
        if line.is_empty() || self.is_full() || self.matches.last().is_some_and(is_known) {
            return;
        }
        let Some(start) = folded(line).find(&self.wanted) else {
            return;
        };
        let end = start + self.wanted.len();
        let part = |from, to| {
            let range = line.floor_char_boundary(from)..line.floor_char_boundary(to);
            line.get(range).unwrap_or_default().to_owned()
        };
        self.matches.push(MatchingLine {
            attempt,
            number,
            before: part(start.saturating_sub(CONTEXT_BYTES), start),
            text: part(start, end),
            after: part(end, end + CONTEXT_BYTES),
        });
    }
}

#[derive(Template)]
#[template(path = "log_search.html")]
struct LogSearchPage<'a> {
    f: &'a Layout,
    id: &'a str,
    text: &'a str,
    attempt: &'a str,
    search: LogSearch,
    /// Whether the search stopped before the end of the log.
    is_partial: bool,
}

pub(super) async fn page(
    visitor: &RequestContext,
    tenant: &str,
    id: &str,
) -> Result<Reply, PageError> {
    let text = visitor.param("text").unwrap_or_default();
    if text.len() > QUERY_BYTES_MAX {
        let detail = format!("Search for at most {QUERY_BYTES_MAX} bytes.");
        return Err(PageError::new(400, "The search text is too long", detail));
    }
    let (path, attempt) = (api_path(tenant, id), visitor.param("attempt"));
    let query = [
        ("attempt", attempt.unwrap_or("all")),
        ("carriage_returns", "true"),
    ];
    let mut search = LogSearch {
        wanted: folded(text),
        ..LogSearch::default()
    };
    let mut page: LogPage = visitor.get(&path, &query).await?;
    for number in 1..=PAGES_MAX {
        page.entries.iter().for_each(|entry| search.add(entry));
        if !page.more || search.is_full() || number == PAGES_MAX {
            break;
        }
        tokio::task::yield_now().await;
        let next = [
            ("cursor", page.next_cursor.as_str()),
            ("consistency", "stale"),
        ];
        let next = [query, next].concat();
        page = read(&visitor.call("GET", &path, &next, &[], Bytes::new()).await)?;
    }
    search.end_line();
    render(&LogSearchPage {
        f: &Layout::new(visitor, "Executions", "Search the log")
            .await
            .every(0),
        id,
        text,
        attempt: attempt.unwrap_or_default(),
        is_partial: page.more || search.is_full(),
        search,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_match_can_span_entries_and_colours_but_not_attempts() {
        let mut search = LogSearch {
            wanted: folded("Über x"),
            ..LogSearch::default()
        };
        let long = "İ".repeat(LINE_BYTES_MAX) + "üb";
        for (attempt, text) in [
            (1, "a\nÜB\u{1b}[3"),
            (1, "1mER X\nüber"),
            (2, " x\n\n"),
            (2, &long),
            (2, "er x"),
        ] {
            let mut entry = LogEntry::default();
            (entry.attempt, entry.text) = (attempt, text.to_owned());
            search.add(&entry);
        }
        search.end_line();
        let found = search
            .matches
            .iter()
            .map(|it| (it.attempt, it.number, it.text.as_str()));
        assert_eq!(Vec::from_iter(found), [(1, 2, "ÜBER X"), (2, 3, "über x")]);
    }
}
