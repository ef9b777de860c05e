//! Parses the list of server URLs, and tracks which server is in use.
//!
//! Invariant: the list is never empty.

use std::str::FromStr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use super::error::Error;
use super::failover::is_silent;

const HTTP: &str = "http://";
const HTTPS: &str = "https://";
const REPLACEMENTS_MAX: usize = 1_000;

/// A shared list of URLs that dereferences to its latest version. Earlier versions are kept, because callers borrow them.
#[derive(Clone, Debug)]
pub(super) struct Urls(Arc<(Vec<String>, OnceLock<Urls>)>);

impl Urls {
    fn versions(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |it| it.0.1.get())
    }
}

impl std::ops::Deref for Urls {
    type Target = [String];

    fn deref(&self) -> &[String] {
        &self.versions().last().unwrap_or(self).0.0
    }
}

/// Base URLs of the nodes of one cluster. Any node accepts any request.
#[derive(Debug)]
pub struct ServerList {
    urls: Urls,
    current: AtomicUsize,
}

impl ServerList {
    /// How many servers there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.urls.len()
    }

    /// Always false, because a list has at least one server.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.urls.is_empty()
    }

    /// Whether some server is in both lists.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.urls.iter().any(|url| other.urls.contains(url))
    }

    pub(super) fn urls(&self) -> &Urls {
        &self.urls
    }

    /// Replaces the servers of a running client. It is for `punctual worker`, and not part of the stable API.
    #[doc(hidden)]
    pub fn replace(&self, servers: &str) -> Result<(), Error> {
        let new = servers.parse::<Self>()?.urls;
        let mut versions = self.urls.versions().take(REPLACEMENTS_MAX);
        match versions.any(|it| it.0.1.set(new.clone()).is_ok()) {
            true => Ok(()),
            false => Err(Error::Settings(
                "the list of servers has changed too often; restart".into(),
            )),
        }
    }

    /// Whether any server uses HTTPS.
    pub(super) fn any_secured(&self) -> bool {
        self.urls.iter().any(|url| url.starts_with(HTTPS))
    }

    /// Returns the index and URL of the current server.
    #[must_use]
    pub fn current(&self) -> (usize, &str) {
        let urls = &*self.urls;
        let at = self.current.load(Ordering::Relaxed) % urls.len().max(1);
        (at, urls.get(at).map_or("", String::as_str))
    }

    /// Like [`ServerList::current`], but first moves past servers that were just found silent.
    pub(super) fn responsive(&self) -> (usize, &str) {
        for _ in &*self.urls {
            match self.current() {
                (at, server) if is_silent(server, None) => self.leave(at),
                current => return current,
            }
        }
        self.current()
    }

    /// Switches from the server at index `at` to the next one, unless another task has already switched.
    pub fn leave(&self, at: usize) {
        let count = self.urls.len().max(1);
        // The stored index can be beyond the end of a list that was replaced.
        let current = self.current.load(Ordering::Relaxed);
        if current % count != at {
            return;
        }
        // If this fails, another task has already switched servers, and its choice is kept.
        let _moved = self.current.compare_exchange(
            current,
            (at + 1) % count,
            Ordering::Relaxed,
            Ordering::Relaxed,
        );
    }
}

impl FromStr for ServerList {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let urls = text
            .split(',')
            .map(str::trim)
            .filter(|t| !t.is_empty())
            .map(base_url)
            .collect::<Result<Vec<_>, _>>()
            .map_err(Error::Settings)?;
        if urls.is_empty() {
            return Err(Error::Settings(
                "no server given; write --server http://127.0.0.1:7070 or set PUNCTUAL_SERVER"
                    .into(),
            ));
        }
        Ok(Self {
            urls: Urls(Arc::new((urls, OnceLock::new()))),
            current: AtomicUsize::new(0),
        })
    }
}

pub(super) fn base_url(text: &str) -> Result<String, String> {
    let (scheme, rest) = match text.strip_prefix(HTTPS) {
        Some(rest) => (HTTPS, rest),
        None => (HTTP, text.strip_prefix(HTTP).unwrap_or(text)),
    };
    let rest = rest.trim_end_matches('/');
    let host_and_port = !rest.is_empty() && !rest.contains(['/', '?', '#', '@', ' ']);
    let url = format!("{scheme}{rest}");
    if host_and_port && !rest.contains("://") && reqwest::Url::parse(&url).is_ok() {
        Ok(url)
    } else {
        Err(format!(
            "{text:?} is not a valid server URL; use http://host:port or https://host:port"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<String>, String> {
        text.parse::<ServerList>()
            .map(|l| l.urls.to_vec())
            .map_err(|e| e.to_string())
    }

    #[test]
    fn a_list_is_read_with_or_without_scheme() {
        assert_eq!(
            read("http://a:1/, b:2 ,https://c/,http://[::1]:3"),
            Ok(vec![
                "http://a:1".into(),
                "http://b:2".into(),
                "https://c".into(),
                "http://[::1]:3".into()
            ])
        );
    }

    #[test]
    fn lists_overlap_however_a_server_is_spelled() {
        let list = |text: &str| text.parse::<ServerList>().unwrap();
        assert!(list("a:1,b:1").overlaps(&list("http://b:1/")));
        assert!(!list("a:1,").overlaps(&list("https://a:1,")));
    }

    #[test]
    fn invalid_server_urls_are_rejected_with_a_hint() {
        assert!(read("").unwrap_err().contains("PUNCTUAL_SERVER"));
        for bad in [
            "http://",
            "https://",
            "ftp://a",
            "http://a/b",
            "a b",
            "http://a:999999",
            "u@h",
        ] {
            assert!(read(bad).unwrap_err().contains("http://host:port"), "{bad}");
        }
    }

    #[test]
    fn a_list_that_was_replaced_by_a_shorter_one_still_fails_over() {
        let list: ServerList = "a:1,b:1,c:1".parse().unwrap();
        list.leave(0);
        list.leave(1);
        list.replace("d:1,e:1").unwrap();
        assert_eq!(list.current(), (0, "http://d:1"));
        list.leave(0);
        assert_eq!(list.current(), (1, "http://e:1"));
    }

    #[test]
    fn repeated_failures_of_one_server_switch_only_once() {
        let list: ServerList = "a:1,b:1,c:1".parse().unwrap();
        assert_eq!(list.current(), (0, "http://a:1"));
        list.leave(0);
        list.leave(0);
        assert_eq!(list.current().0, 1);
        list.leave(1);
        list.leave(2);
        assert_eq!(list.current().0, 0);
    }
}
