//! Reads an execution's log page by page, and waits for more output if asked.
//!
//! Invariants: a cursor names a lease and a byte offset, so it means the same on every node. The caller's token is
//! checked again for every page. A page never ends inside a character or a colour code.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::Api;
use crate::reads::tenant_no;
use crate::request::Call;
use punctual_base::excerpt::excerpt;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_base::terminal::{self, CleanOptions, Colours};
use punctual_base::width::to_u64;
use punctual_model::command::outcome::Refusal;
use punctual_state::logs::read::{LeaseLogRef, LogSlice, segments, spans};
use punctual_state::reader::StoredExecution;
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits};

/// Polling interval while a log has no new output.
const POLL_INTERVAL: Duration = Duration::from_millis(150);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AttemptFilter {
    /// The latest attempt, and any that start later.
    Latest,
    All,
    Only(u32),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogCursor {
    token: u64,
    offset: u64,
}

impl LogCursor {
    fn parse(text: &str) -> Option<Self> {
        let (token, offset) = text.split_once('-')?;
        Some(Self {
            token: token.parse().ok()?,
            offset: offset.parse().ok()?,
        })
    }
}

/// Up to one page of raw log output, starting at a cursor.
pub struct RawLogPage {
    /// The output segments, each with the lease that wrote it.
    pub segments: Vec<(LeaseLogRef, LogSlice)>,
    more: bool,
    /// Whether the selected attempts have ended, so that their logs cannot grow.
    is_complete: bool,
}

pub struct LogReader {
    api: Arc<Api>,
    call: Call,
    tenant: TenantNo,
    id: ExecutionId,
    attempts: AttemptFilter,
    cursor: LogCursor,
    /// Where the log ended when the reader was opened.
    end_at_start: LogCursor,
    keeps_returns: bool,
}

impl LogReader {
    /// Opens the log that a request names, at the requested position.
    ///
    /// # Errors
    /// `forbidden`, `invalid_parameter`, `tenant_not_found`, `execution_not_found`.
    pub fn open(api: Arc<Api>, call: Call) -> Result<Self, Error> {
        let tail = call.number("tail_bytes", &limits::LIMIT_VALUE)?;
        let attempts = match call.param("attempt")? {
            None => AttemptFilter::Latest,
            Some("all") => AttemptFilter::All,
            Some(text) => {
                AttemptFilter::Only(text.parse().ok().filter(|n| *n > 0).ok_or_else(|| {
                    Error::parameter(
                        "query:attempt",
                        format!(
                            "{:?} is neither an attempt number (from 1) nor \"all\"",
                            excerpt(text)
                        ),
                    )
                })?)
            }
        };
        let (pointer, cursor) = match call.request.header("last-event-id")? {
            None => ("query:cursor", call.param("cursor")?),
            header => ("header:last-event-id", header),
        };
        let invalid = || {
            Error::parameter(
                pointer,
                "is not a log cursor; use the next_cursor of the previous page",
            )
        };
        let cursor = cursor
            .map(|text| LogCursor::parse(text).ok_or_else(invalid))
            .transpose()?;
        let (tenant, id) = (call.tenant()?, call.execution()?);
        let tenant = tenant_no(&api.replica.memory(), &tenant)?;
        let found = api.replica.read().execution(tenant, &id)?;
        let (spans, _) = select(&found.ok_or(Refusal::ExecutionNotFound)?, attempts);
        if !call.rights.sees_payloads() {
            let detail = "reading logs requires a token that can see payloads";
            return Err(Error::new(Code::Forbidden, detail));
        }
        let end = |span: &LeaseLogRef| LogCursor {
            token: span.token,
            offset: span.end,
        };
        Ok(Self {
            cursor: cursor.unwrap_or_else(|| start(&spans, attempts, tail)),
            keeps_returns: call.flag("carriage_returns")?,
            end_at_start: spans.last().map(end).unwrap_or_default(),
            api,
            call,
            tenant,
            id,
            attempts,
        })
    }

    async fn read(&self) -> Result<RawLogPage, Error> {
        let (tenant, id, attempts, cursor) =
            (self.tenant, self.id.clone(), self.attempts, self.cursor);
        let rights = Arc::clone(&self.call.rights);
        let part = self.api.long_read(move |api| {
            let found = api.replica.read().execution(tenant, &id)?;
            // Check access again. Since the request began, the execution id may have been reused in a queue that the
            // caller cannot access.
            let found =
                found.filter(|f| rights.allows_work_in(&api.replica.memory(), f.execution().queue));
            let (spans, is_complete) = select(&found.ok_or(Refusal::ExecutionNotFound)?, attempts);
            let mut part = RawLogPage {
                segments: Vec::new(),
                more: false,
                is_complete,
            };
            let mut space_left = limits::LOG_PAGE_BYTES.longest();
            for span in spans.into_iter().filter(|span| span.token >= cursor.token) {
                let mut at = if span.token == cursor.token {
                    cursor.offset
                } else {
                    0
                };
                if space_left > 0 {
                    for segment in segments(api.replica.store().as_ref(), &span, at, space_left)? {
                        (at, space_left) = (
                            segment.end(),
                            space_left.saturating_sub(segment.bytes.len()),
                        );
                        part.segments.push((span.clone(), segment));
                    }
                }
                if at < span.end {
                    part.more = true;
                    break;
                }
            }
            Ok(part)
        });
        let part = part.await?;
        self.api.recheck_token(&self.call)?;
        Ok(part)
    }

    /// Returns the next page of the log, waiting up to `wait` for output. The page is empty only if that wait times out
    /// or the log is finished.
    pub async fn page(&mut self, wait: Duration) -> Result<wire::LogPage, Error> {
        let deadline = Instant::now() + wait;
        loop {
            let part = self.read().await?;
            let mut page = wire::LogPage::default();
            (page.more, page.finished) = (part.more, part.is_complete && !part.more);
            let count = part.segments.len();
            for (number, (span, segment)) in (1..).zip(part.segments) {
                let options = CleanOptions {
                    colours: Colours::Keep,
                    keeps_returns: self.keeps_returns,
                    may_continue: number == count && (span.is_open || segment.end() < span.end),
                };
                let (text, used) = terminal::clean_with(&segment.bytes, options);
                self.cursor = LogCursor {
                    token: span.token,
                    offset: segment.offset + to_u64(used),
                };
                let mut entry = wire::LogEntry::default();
                (entry.attempt, entry.offset) = (span.attempt, segment.offset);
                (entry.dropped_bytes, entry.text) = (segment.dropped, text);
                if entry.dropped_bytes > 0 || !entry.text.is_empty() {
                    page.entries.push(entry);
                }
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if page.more || page.finished || !page.entries.is_empty() || left.is_zero() {
                page.next_cursor = format!("{}-{}", self.cursor.token, self.cursor.offset);
                return Ok(page);
            }
            sleep(left.min(POLL_INTERVAL)).await;
        }
    }

    /// Returns the next bytes exactly as the job wrote them. Returns `None` at the position where the log ended when
    /// the reader was opened.
    pub async fn raw(&mut self) -> Result<Option<RawLogPage>, Error> {
        if self.cursor >= self.end_at_start {
            return Ok(None);
        }
        let part = self.read().await?;
        let Some((span, last)) = part.segments.last() else {
            return Ok(None);
        };
        self.cursor = LogCursor {
            token: span.token,
            offset: last.end(),
        };
        Ok(Some(part))
    }
}

/// Returns the logs of the selected attempts, and whether they are complete.
fn select(found: &StoredExecution, attempts: AttemptFilter) -> (Vec<LeaseLogRef>, bool) {
    let mut spans = spans(found);
    let mut is_complete = matches!(found, StoredExecution::Final(_));
    if let AttemptFilter::Only(number) = attempts {
        is_complete |= found.execution().attempts_started >= number;
        spans.retain(|span| span.attempt == number);
    }
    (spans, is_complete)
}

/// The position in the log at which reading starts if the request has no pagination cursor.
fn start(spans: &[LeaseLogRef], attempts: AttemptFilter, tail: Option<u64>) -> LogCursor {
    let latest = spans.last().map(|span| span.attempt);
    let is_wanted =
        |span: &&LeaseLogRef| attempts != AttemptFilter::Latest || Some(span.attempt) == latest;
    let (mut cursor, mut left) = (LogCursor::default(), tail.unwrap_or(u64::MAX));
    for span in spans.iter().rev().filter(is_wanted) {
        cursor = LogCursor {
            token: span.token,
            offset: span.end.saturating_sub(left),
        };
        left = left.saturating_sub(span.end);
        if left == 0 {
            break;
        }
    }
    cursor
}
