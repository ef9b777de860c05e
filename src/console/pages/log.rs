//! Serves an execution's log: the initial part on its page, the later parts that the page's script appends, and the
//! download.

use askama::Template;
use bytes::Bytes;
use punctual_api::reply::Reply;
use punctual_wire::LogPage;

use super::{of_tenant, render};
use crate::formatting::encoded;
use crate::terminal::TerminalRenderer;
use crate::visitor::{PageError, RequestContext, problem};

/// The number of bytes from the end of the log that a page shows initially.
const TAIL_BYTES: &str = "65536";

/// One page of the log as HTML.
#[derive(Template)]
#[template(path = "log.html")]
pub(super) struct LogFragment {
    pub(super) html: String,
    /// The URL of the next part of the log, or `None` if the log is complete.
    next: Option<String>,
    /// Whether more output is already available after this part.
    has_more: bool,
    /// Whether this part of the log overwrites the last line already shown, as a progress bar does.
    redraws: bool,
    /// Earlier output of this attempt is not shown.
    pub(super) is_tail: bool,
    /// The address of the raw log.
    pub(super) download: String,
}

impl LogFragment {
    /// Reads the part of the log that is shown when the execution's page loads.
    pub(super) async fn first(
        visitor: &RequestContext,
        tenant: &str,
        id: &str,
    ) -> Result<Self, PageError> {
        let tail = [("tail_bytes", TAIL_BYTES)];
        let is_whole = visitor.param("log").is_some() || visitor.param("attempt") == Some("all");
        Self::read(visitor, tenant, id, if is_whole { &[] } else { &tail }).await
    }

    async fn read(
        visitor: &RequestContext,
        tenant: &str,
        id: &str,
        query: &[(&str, &str)],
    ) -> Result<Self, PageError> {
        let attempt = visitor.param("attempt");
        let mut query = query.to_vec();
        query.push(("carriage_returns", "true"));
        query.extend(attempt.map(|attempt| ("attempt", attempt)));
        let page: LogPage = visitor.get(&api_path(tenant, id), &query).await?;

        // Continue with the attempt number and colours at which the previous part of the log ended. The URL carries
        // both.
        let mut shown = visitor.param("shown").and_then(|text| text.parse().ok());
        let mut terminal = TerminalRenderer::resume(visitor.param("style").unwrap_or_default());
        terminal.after_return = visitor.param("redraw") == Some("true");
        for entry in &page.entries {
            let is_only = shown.is_none() && entry.attempt == 1;
            if shown.replace(entry.attempt) != Some(entry.attempt) && !is_only {
                terminal.write("\u{1b}[0m");
                terminal.mark(&format!("Attempt {}", entry.attempt));
            }
            if entry.dropped_bytes > 0 {
                let bytes = crate::formatting::grouped(entry.dropped_bytes);
                terminal.mark(&format!(
                    "{bytes} bytes were dropped because the log reached its size or rate limit"
                ));
            }
            terminal.write(&entry.text);
        }
        let address = format!("/t/{}/executions/{}/log", encoded(tenant), encoded(id));
        let attempt = encoded(attempt.unwrap_or_default());
        let next = format!(
            "{address}?attempt={attempt}&cursor={}&redraw={}&shown={}&style={}",
            encoded(&page.next_cursor),
            terminal.after_return,
            shown.map(|number| number.to_string()).unwrap_or_default(),
            encoded(&terminal.codes())
        );
        let first = page.entries.first();
        Ok(Self {
            redraws: terminal.redraws_first_line,
            html: terminal.into_html(),
            next: (!page.finished).then_some(next),
            has_more: page.more,
            is_tail: first.is_some_and(|entry| entry.offset > entry.dropped_bytes),
            download: format!("{address}?attempt={attempt}"),
        })
    }
}

pub(super) fn api_path(tenant: &str, id: &str) -> String {
    of_tenant(tenant, &format!("executions/{}/logs", encoded(id)))
}

/// Shows the log output after the parameter `cursor`. Without that parameter, downloads the raw log.
///
/// It does not wait for output, because a waiting page would occupy one of the server's slots for short requests.
pub(super) async fn page(
    visitor: &RequestContext,
    tenant: &str,
    id: &str,
) -> Result<Reply, PageError> {
    if let Some(cursor) = visitor.param("cursor") {
        return render(&LogFragment::read(visitor, tenant, id, &[("cursor", cursor)]).await?);
    }
    let path = api_path(tenant, id) + ":download";
    let query = Vec::from_iter(visitor.param("attempt").map(|it| ("attempt", it)));
    let reply = visitor.call("GET", &path, &query, &[], Bytes::new());
    match reply.await {
        reply if reply.status < 300 => Ok(reply),
        reply => Err(PageError::Problem(Box::new(problem(&reply)))),
    }
}
