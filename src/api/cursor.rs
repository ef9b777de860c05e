//! Paginates lists with opaque cursors, which contain the position and the filters.
//!
//! Invariants: a cursor works only for the list that returned it. A request that changes the filters is rejected, so
//! all pages belong to the same query.

use std::collections::BTreeMap;

use bincode::Options;
use serde::Serialize;

use crate::reply::Reply;
use crate::request::Call;
use punctual_base::excerpt::excerpt;
use punctual_base::framing::bincode;
use punctual_base::width;
use punctual_state::reader::lists::PageLimits;
use punctual_validate::defaults;
use punctual_validate::problem::{Code, Error, serialisation_error};
use punctual_wire::{Json, Page, limits};

/// Query parameters that are not filters.
const NO_FILTER: &[&str] = &["page_size", "cursor", "view", "consistency", "min_index"];

type CursorContent = (String, Vec<(String, String)>, Vec<u8>);

/// The parameters of a list request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListQuery {
    /// Maximum number of items in the page.
    pub page_size: usize,
    /// Filters, by name.
    pub filters: BTreeMap<String, String>,
    /// Where the page begins; `None`: at the start.
    pub position: Option<Vec<u8>>,
    /// Whether items include their payloads.
    pub is_full: bool,
    list: String,
}

impl ListQuery {
    /// Reads the page size, cursor, view and filters of a request. The router has already rejected unknown parameters.
    ///
    /// # Errors
    /// `invalid_parameter`, `invalid_cursor`.
    pub fn of(call: &Call) -> Result<Self, Error> {
        let page_size = call
            .number("page_size", &limits::PAGE_SIZE)?
            .unwrap_or(defaults::PAGE_SIZE);
        let is_full = match call.param("view")? {
            None | Some("basic") => false,
            Some("full") => true,
            Some(other) => {
                let detail = format!("{:?} is not valid; use basic or full", excerpt(other));
                return Err(Error::parameter("query:view", detail));
            }
        };
        let mut filters = BTreeMap::new();
        for (name, _) in &call.query {
            if NO_FILTER.contains(&name.as_str()) {
                continue;
            }
            if let Some(value) = call.param(name)? {
                filters.insert(name.clone(), value.to_owned());
            }
        }
        let list = call.request.path.clone();
        let mut query = Self {
            page_size: width::to_usize(page_size),
            filters,
            position: None,
            is_full: is_full && call.rights.sees_payloads(),
            list,
        };
        if let Some(cursor) = call.param("cursor")? {
            query.resume(cursor)?;
        }
        Ok(query)
    }

    fn resume(&mut self, cursor: &str) -> Result<(), Error> {
        let (list, filters, position) = decode(cursor).ok_or_else(|| {
            Error::new(
                Code::InvalidCursor,
                "the cursor is not valid; start again without it",
            )
        })?;
        let filters: BTreeMap<String, String> = filters.into_iter().collect();
        if list != self.list {
            let detail = "the cursor belongs to another list; start again without it";
            return Err(Error::new(Code::InvalidCursor, detail));
        }
        if !self.filters.is_empty() && self.filters != filters {
            let detail = "the cursor was created with different filters; start again without it";
            return Err(Error::new(Code::InvalidCursor, detail));
        }
        self.filters = filters;
        self.position = Some(position);
        Ok(())
    }

    /// The cursor of the page that follows.
    #[must_use]
    pub fn next(&self, position: Option<Vec<u8>>) -> Option<String> {
        let position = position?;
        let filters = self
            .filters
            .iter()
            .map(|(n, v)| (n.clone(), v.clone()))
            .collect();
        encode(&(self.list.clone(), filters, position))
    }

    /// The size limits of the requested page.
    #[must_use]
    pub const fn size(&self) -> PageLimits {
        PageLimits {
            payloads: self.is_full,
            ..PageLimits::of(self.page_size)
        }
    }

    #[must_use]
    pub fn filter(&self, name: &str) -> Option<&str> {
        self.filters.get(name).map(String::as_str)
    }
}

fn encode(content: &CursorContent) -> Option<String> {
    let mut bytes = bincode(limits::CURSOR_BYTES.max).serialize(content).ok()?;
    bytes.extend_from_slice(&checksum(&bytes));
    let mut text = String::with_capacity(bytes.len() * 2);
    for byte in bytes {
        text.push_str(&format!("{byte:02x}"));
    }
    Some(text)
}

fn decode(text: &str) -> Option<CursorContent> {
    if text.len() > limits::CURSOR_BYTES.longest()
        || !text.is_ascii()
        || !text.len().is_multiple_of(2)
    {
        return None;
    }
    let bytes: Vec<u8> = text
        .as_bytes()
        .as_chunks::<2>()
        .0
        .iter()
        .map(|pair| {
            let pair = std::str::from_utf8(pair).ok()?;
            u8::from_str_radix(pair, 16).ok()
        })
        .collect::<Option<_>>()?;
    let (content, sum) = bytes.split_at_checked(bytes.len().checked_sub(4)?)?;
    if checksum(content) != sum {
        return None;
    }
    bincode(limits::CURSOR_BYTES.max).deserialize(content).ok()
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    let hash = xxhash_rust::xxh3::xxh3_64(bytes).to_be_bytes();
    let mut first = [0; 4];
    for (to, from) in first.iter_mut().zip(hash) {
        *to = from;
    }
    first
}

/// Returns one page of in-memory items, which must be sorted by name. The page also has a byte limit, because items
/// vary in size: a queue can have a thousand tenant weights.
pub fn page_of<K: AsRef<str>, T: Serialize>(
    query: &ListQuery,
    all: impl Iterator<Item = (K, T)>,
) -> Result<Reply, Error> {
    let start = query
        .position
        .as_deref()
        .and_then(|p| std::str::from_utf8(p).ok())
        .map(str::to_owned);
    let (mut items, mut bytes) = (Vec::new(), 0);
    let mut last: Option<Vec<u8>> = None;
    for (name, item) in all {
        if start.as_deref().is_some_and(|start| name.as_ref() <= start) {
            continue;
        }
        let item = Json::from_value(&item).map_err(|error| serialisation_error(&error))?;
        bytes += item.text().len();
        let is_full = items.len() >= query.page_size || bytes > limits::PAGE_BYTES.longest();
        if is_full && !items.is_empty() {
            let next_cursor = query.next(last);
            return Reply::json(200, &Page { items, next_cursor });
        }
        last = Some(name.as_ref().as_bytes().to_vec());
        items.push(item);
    }
    let next_cursor = None;
    Reply::json(200, &Page { items, next_cursor })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::Request;
    use punctual_model::command::Actor;
    use punctual_validate::query::parse_query;

    fn call(path: &str, query: &str) -> Call {
        Call {
            request: Request {
                path: path.into(),
                ..Request::default()
            },
            path: BTreeMap::new(),
            query: parse_query(query).unwrap(),
            actor: Actor::Anonymous,
            rights: std::sync::Arc::new(crate::access::CallerPermissions::everything()),
            dry_run: None,
        }
    }

    #[test]
    fn a_cursor_keeps_position_and_filters_for_its_own_list_only() {
        let first = ListQuery::of(&call("/a", "state=ready&page_size=3")).unwrap();
        let cursor = first.next(Some(b"place".to_vec())).unwrap();
        let next = ListQuery::of(&call("/a", &format!("cursor={cursor}"))).unwrap();
        assert_eq!(next.filter("state"), Some("ready"));
        assert_eq!(next.position.as_deref(), Some(b"place" as &[u8]));
        for (path, query) in [
            ("/b", format!("cursor={cursor}")),
            ("/a", format!("cursor={cursor}&state=leased")),
            ("/a", format!("cursor={}", &cursor[2..])),
            ("/a", "cursor=zz".into()),
            ("/a", "cursor=%C3%A9%C3%A9".into()),
            ("/a", "cursor=".into()),
        ] {
            let error = ListQuery::of(&call(path, &query)).unwrap_err();
            assert_eq!(error.code, Code::InvalidCursor, "{path} {query}");
        }
    }

    #[test]
    fn page_size_and_view_are_checked() {
        for query in ["page_size=0", "page_size=1001", "page_size=x", "view=all"] {
            assert!(ListQuery::of(&call("/a", query)).is_err(), "{query}");
        }
    }
}
