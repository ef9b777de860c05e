//! Fetches and prints paginated lists.
//!
//! Invariant: at most `limit` items are shown, and a note says when there are more.

use clap::Args;

use crate::failure::Failure;
use crate::output::Output;
use punctual_client::{Answer, Error, ListFilter};
use punctual_wire::{Json, Page};

/// Maximum number of items in one page.
const PAGE_MAX: u32 = 1_000;

/// Truncates a long list of similar notes, so that they do not bury other output. `describe_rest` gets the number of
/// removed notes, and returns the note that replaces them.
pub(crate) fn shorten(notes: &mut Vec<String>, describe_rest: impl FnOnce(usize) -> String) {
    const SHOWN: usize = 20;
    if notes.len() > SHOWN {
        let rest = notes.len() - SHOWN;
        notes.truncate(SHOWN);
        notes.push(describe_rest(rest));
    }
}

/// The pagination flags of list commands.
#[derive(Clone, Debug, Args)]
pub(crate) struct PageArgs {
    /// Maximum number of items to show.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Show all items.
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    /// Continue an earlier list, from the next_cursor that `--output json` printed.
    #[arg(long, value_name = "CURSOR")]
    pub(crate) cursor: Option<String>,
    #[arg(skip)]
    pages_max: Option<usize>,
}

impl PageArgs {
    /// Stops the list after `max` pages, unless `--all` is given. Use this for a filter that matches few items, which
    /// could otherwise read a very long list to its end.
    pub(crate) fn limit_pages(&mut self, max: usize) {
        self.pages_max = (!self.all).then_some(max);
    }

    /// Maximum number of items to show.
    pub(crate) const fn max_items(&self) -> u32 {
        if self.all { u32::MAX } else { self.limit }
    }
}

/// Filters that lists of schedules and of executions share.
#[derive(Clone, Debug, Args)]
pub(crate) struct ListArgs {
    /// Filter by state. Separate several with commas. For executions, `running` means leased and `failed` means
    /// dead_lettered.
    #[arg(long)]
    state: Option<String>,
    /// Only items whose name contains this text, ignoring case. For executions, it searches the id, kind and schedule name.
    #[arg(long, value_name = "TEXT")]
    pub(crate) contains: Option<String>,
    /// Filter by queue.
    #[arg(long)]
    queue: Option<String>,
    /// Filter by job kind.
    #[arg(long)]
    kind: Option<String>,
    /// Filter by label.
    #[arg(long, value_name = "NAME=VALUE")]
    label: Option<String>,
    #[command(flatten)]
    pub(crate) page: PageArgs,
}

impl ListArgs {
    /// Builds the filter for requesting one page.
    pub(crate) fn filter(&self, page_size: u32, cursor: Option<String>) -> ListFilter {
        ListFilter {
            state: self.state.clone(),
            queue: self.queue.clone(),
            kind: self.kind.clone(),
            label: self.label.clone(),
            page_size: Some(page_size),
            cursor,
            full: false,
        }
    }
}

/// Fetches pages until `--limit` items have been read, and prints them.
pub(crate) async fn list<T, F>(
    args: &PageArgs,
    output: &Output,
    headings: &[&str],
    mut fetch: impl FnMut(u32, Option<String>) -> F,
    row: impl Fn(&T) -> Vec<String>,
) -> Result<(), Failure>
where
    T: serde::Serialize + serde::de::DeserializeOwned,
    F: Future<Output = Result<Answer<Page<T>>, Error>>,
{
    let mut rows = Vec::new();
    // The items exactly as the server sent them, for `--output json`.
    let mut sent: Vec<Json> = Vec::new();
    let mut cursor = args.cursor.clone();
    let mut pages = 0;
    loop {
        let have = u32::try_from(rows.len()).unwrap_or(u32::MAX);
        let want = args.max_items().saturating_sub(have).min(PAGE_MAX);
        let page = fetch(want, cursor).await?;
        rows.extend(crate::display::newer_server::rows(&page, headings, &row));
        if output.is_json() {
            let page: Page<Json> = serde_json::from_str(&page.text).unwrap_or_default();
            sent.extend(page.items);
        }
        cursor = page.value.next_cursor;
        pages += 1;
        let is_full = rows.len() >= args.max_items() as usize;
        if cursor.is_none() || is_full || args.pages_max == Some(pages) {
            break;
        }
    }
    if output.is_json() {
        output.json(&Page {
            items: sent,
            next_cursor: cursor,
        });
        return Ok(());
    }
    output.table(headings, &rows);
    if cursor.is_some() && args.pages_max == Some(pages) {
        output.note("the search stopped early; use --all to search the rest");
    } else if cursor.is_some() {
        let shown = rows.len();
        output.note(&format!(
            "showing the first {shown}; use --all or a higher --limit to see more"
        ));
    }
    Ok(())
}
