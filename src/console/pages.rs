//! Maps URLs to the console's pages, and provides their shared pagination and error handling.
//!
//! Each page makes a few API reads and renders a template. Lists show fifty rows and a link to the next page.

mod batches;
mod calendar;
mod chain;
mod channels;
mod cluster;
mod cross_tenant;
mod dead_letters;
mod drift;
mod execution;
mod executions;
mod failing_first;
mod forecast;
mod hosts;
mod log;
mod log_search;
mod operations;
mod outcomes;
mod overview;
pub(crate) mod people;
mod plans;
mod problems;
mod queues;
mod recent_runs;
mod schedule_groups;
mod schedule_settings;
mod schedules;
mod search;
mod sequence;
mod versions;

use askama::Template;
use punctual_api::reply::Reply;
use punctual_wire::{Page, Problem};
use serde::de::DeserializeOwned;

use crate::formatting::encoded;
use crate::layout::Layout;
use crate::navigation::{LISTS, Tenants, list_address};
use crate::visitor::{PageError, RequestContext};
use crate::{form, session};

pub(crate) const HTML: &str = "text/html; charset=utf-8";
/// The number of rows on a page of a list.
const ROWS: &str = "50";

/// Renders the page for the requested URL.
pub(crate) async fn route_page(visitor: &RequestContext) -> Result<Reply, PageError> {
    let parts: Vec<String> = visitor.path().split('/').skip(1).map(decoded).collect();
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    match parts.as_slice() {
        ["sign-in"] => session::page(visitor).await,
        ["sign-in", "sso"] => session::sso::start(visitor).await,
        ["sign-in", "callback"] => session::sso::callback(visitor).await,
        ["sign-in", invitation, ..] => session::link::page(visitor, invitation).await,
        // Redirect to the sign-in page before any API request, so that the audit log gets no denial.
        _ if !visitor.has_token() && !visitor.may("getOwnToken") => {
            Err(PageError::new(401, "", ""))
        }
        [""] => overview::page(visitor).await,
        ["problems"] => problems::page(visitor).await,
        ["find"] => search::page(visitor).await,
        ["forecast"] => forecast::page(visitor).await,
        ["do", _] => form::page(visitor).await,
        ["hosts", "new"] => form::new_host::page(visitor).await,
        ["people"] => people::page(visitor).await,
        ["people", _] => form::people::page(visitor).await,
        ["operations"] => operations::all(visitor).await,
        ["operations", operation] => operations::one(visitor, operation).await,
        ["plans"] => plans::all(visitor).await,
        ["plans", plan] => plans::one(visitor, plan).await,
        ["drift"] => drift::all(visitor).await,
        ["drift", resource @ ..] => drift::one(visitor, &resource.join("/")).await,
        ["queues"] => queues::all(visitor).await,
        ["queues", queue] => queues::one(visitor, queue).await,
        ["tenants"] => queues::tenants(visitor).await,
        ["workers"] => queues::workers(visitor).await,
        ["cluster"] => cluster::page(visitor).await,
        ["audit"] => cluster::audit(visitor).await,
        [list] if LISTS.contains(list) => match Tenants::of(visitor).await.select("").as_str() {
            "" => list_in(visitor, "", list).await,
            only => Err(PageError::Redirect(
                list_address(only, list) + &visitor.filters(),
            )),
        },
        ["t", tenant, list] if !tenant.is_empty() => list_in(visitor, tenant, list).await,
        ["t", tenant, "schedules", schedule] => schedules::one(visitor, tenant, schedule).await,
        ["t", tenant, "schedules", schedule, "versions"] => {
            versions::page(visitor, tenant, schedule).await
        }
        ["t", tenant, "executions", execution] => execution::page(visitor, tenant, execution).await,
        ["t", tenant, "executions", execution, "log"] => {
            log::page(visitor, tenant, execution).await
        }
        ["t", tenant, "executions", execution, "search"] => {
            log_search::page(visitor, tenant, execution).await
        }
        ["t", tenant, "batches", batch] => batches::one(visitor, tenant, batch).await,
        ["t", tenant, "dead-letters", group] => dead_letters::group(visitor, tenant, group).await,
        _ => Err(PageError::no_page()),
    }
}

/// Renders the list page `list` for one tenant or, if `tenant` is empty, for all tenants.
async fn list_in(visitor: &RequestContext, tenant: &str, list: &str) -> Result<Reply, PageError> {
    match list {
        "schedules" => schedules::all(visitor, tenant).await,
        "executions" => executions::all(visitor, tenant).await,
        "dead-letters" => dead_letters::groups(visitor, tenant).await,
        "batches" => batches::all(visitor, tenant).await,
        "hosts" => hosts::all(visitor, tenant).await,
        "channels" => channels::all(visitor, tenant).await,
        _ => Err(PageError::no_page()),
    }
}

fn decoded(part: &str) -> String {
    punctual_validate::query::percent_decode(part).unwrap_or_default()
}

/// Renders a template into an HTML response.
pub(crate) fn render(page: &impl Template) -> Result<Reply, PageError> {
    let text = page
        .render()
        .map_err(|error| PageError::render_failed(&error))?;
    Ok(Reply::raw(200, HTML, text))
}

/// A 303 redirect to `address`.
pub(crate) fn redirect_to(address: &str) -> Reply {
    Reply::raw(303, HTML, "").with("location", address)
}

#[derive(Template)]
#[template(path = "refused.html")]
struct ErrorPage<'a> {
    f: &'a Layout,
    problem: &'a Problem,
}

/// Turns a failure into an error page or a redirect.
pub(crate) async fn error_response(visitor: &RequestContext, refused: PageError) -> Reply {
    let problem = match refused {
        PageError::Redirect(address) => return redirect_to(&address),
        PageError::Problem(problem) if problem.status == 401 => {
            return redirect_to(&format!("/sign-in?to={}", encoded(&visitor.address())));
        }
        PageError::Problem(problem) => problem,
    };
    let title = match problem.title.is_empty() {
        true => "Something went wrong".to_owned(),
        false => problem.title.clone(),
    };
    let f = &Layout::new(visitor, "", title).await.every(0);
    let status = problem.status;
    match render(&ErrorPage {
        f,
        problem: &problem,
    }) {
        Ok(reply) => Reply { status, ..reply },
        Err(_) => Reply::raw(status, "text/plain; charset=utf-8", problem.detail.clone()),
    }
}

/// A page of a list.
struct PagedList<T> {
    items: Vec<T>,
    /// The URL of the next page.
    next: Option<String>,
    /// Whether this page has no matches, but the search continues on the next page.
    goes_on: bool,
    is_filtered: bool,
}

impl<T> PagedList<T> {
    fn map<U>(self, row: impl FnMut(T) -> U) -> PagedList<U> {
        PagedList {
            items: self.items.into_iter().map(row).collect(),
            next: self.next,
            goes_on: self.goes_on,
            is_filtered: self.is_filtered,
        }
    }
}

/// Reads one page of a list. `filters` names the parameters to copy from the page's URL, and `fixed` are always sent.
async fn list<T: DeserializeOwned>(
    visitor: &RequestContext,
    path: &str,
    filters: &[&str],
    fixed: &[(&str, &str)],
) -> Result<PagedList<T>, PageError> {
    let asked = filters
        .iter()
        .filter_map(|name| Some((*name, visitor.param(name)?)));
    let asked: Vec<(&str, &str)> = asked.collect();
    let cursor = visitor.param("cursor").map(|cursor| ("cursor", cursor));
    let mut query = [fixed, &asked, &[("page_size", ROWS)]].concat();
    query.extend(cursor);
    let page: Page<T> = visitor.get(path, &query).await?;
    let next = page.next_cursor.map(|cursor| {
        let kept = asked
            .iter()
            .map(|(name, value)| format!("{name}={}&", encoded(value)));
        format!(
            "{}?{}cursor={}",
            visitor.path(),
            kept.collect::<String>(),
            encoded(&cursor)
        )
    });
    Ok(PagedList {
        goes_on: page.items.is_empty() && next.is_some(),
        is_filtered: !asked.is_empty() || cursor.is_some(),
        items: page.items,
        next,
    })
}

/// Builds the API path `/v1/tenants/{tenant}/{rest}`.
fn of_tenant(tenant: &str, rest: &str) -> String {
    format!("/v1/tenants/{}/{rest}", encoded(tenant))
}
