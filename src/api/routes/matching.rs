//! Finds the route for a request's method and path.
//!
//! Invariant: the first matching pattern wins. Literal segments come before actions, and actions before plain names. So
//! `a:drain` is the action `drain` on `a`; a worker with that name is written `a%3Adrain`.

use std::collections::{BTreeMap, BTreeSet};

use super::nearest::Vocabulary;
use crate::routes::Route;
use punctual_base::excerpt::excerpt;
use punctual_validate::query::percent_decode;

/// One segment of a path pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PathSegment {
    Literal(&'static str),
    /// A parameter name and its `:action` suffix, which may be empty.
    Named(&'static str, &'static str),
}

impl PathSegment {
    #[inline]
    fn fits(self, segment: &str) -> bool {
        match self {
            Self::Literal(text) => text == segment,
            Self::Named(name, action) => segment
                .strip_suffix(action)
                .is_some_and(|value| is_value_of(name, value)),
        }
    }

    const fn rank(&self) -> u8 {
        match self {
            Self::Literal(_) => 0,
            Self::Named(_, action) if !action.is_empty() => 1,
            Self::Named(..) => 2,
        }
    }
}

/// Whether the path parameter `name` can have this percent-encoded value.
fn is_value_of(name: &str, value: &str) -> bool {
    // A colon normally starts an `:action` suffix. It can be part of the name only for a concurrency key, a job kind, a
    // worker, or a schedule written as `GROUP=KEY`.
    !value.is_empty()
        && (!value.contains(':')
            || matches!(name, "key" | "kind" | "worker")
            || (name == "schedule" && value.contains('=')))
        && (!value.contains('%') || percent_decode(value).is_some())
}

/// Splits `path` into the segments that follow each slash. Segments are short, so a plain loop is much faster here than
/// `str::split`.
fn segments(path: &str) -> impl Iterator<Item = &str> + Clone {
    let slash = |text: &str| text.bytes().position(|byte| byte == b'/');
    let mut rest = slash(path).and_then(|at| path.get(at + 1..));
    std::iter::from_fn(move || {
        let text = rest?;
        let end = slash(text).unwrap_or(text.len());
        rest = text.get(end + 1..);
        text.get(..end)
    })
}

fn parts(pattern: &'static str) -> Vec<PathSegment> {
    let part = |text: &'static str| {
        text.strip_prefix('{')
            .and_then(|rest| rest.split_once('}'))
            .map_or(PathSegment::Literal(text), |(name, action)| {
                PathSegment::Named(name, action)
            })
    };
    segments(pattern).map(part).collect()
}

/// A node in the prefix tree of path patterns.
#[derive(Debug, Default)]
struct TrieNode {
    /// Child nodes, in matching order.
    next: Vec<(PathSegment, TrieNode)>,
    /// Numbers of the routes whose pattern ends here, one per method.
    rows: Vec<usize>,
}

impl TrieNode {
    fn insert(&mut self, parts: &[PathSegment], number: usize) {
        let Some((part, rest)) = parts.split_first() else {
            return self.rows.push(number);
        };
        if self.next.iter().all(|(known, _)| known != part) {
            self.next.push((*part, Self::default()));
            self.next.sort_by_key(|(part, _)| part.rank());
        }
        if let Some((_, branch)) = self.next.iter_mut().find(|(known, _)| known == part) {
            branch.insert(rest, number);
        }
    }

    fn rows<'s>(&self, mut segments: impl Iterator<Item = &'s str> + Clone) -> Option<&[usize]> {
        let Some(segment) = segments.next() else {
            return (!self.rows.is_empty()).then_some(&self.rows);
        };
        let mut fitting = self.next.iter().filter(|(part, _)| part.fits(segment));
        fitting.find_map(|(_, branch)| branch.rows(segments.clone()))
    }
}

/// The result of matching a request against the route table.
#[derive(Debug)]
pub enum RouteMatch<'a> {
    /// The matching route, with the decoded path parameters.
    Route(&'a Route, BTreeMap<&'static str, String>),
    /// The path exists, but supports only these methods.
    OtherMethods(BTreeSet<&'static str>),
    Nothing,
}

/// The route table, indexed for matching.
#[derive(Debug)]
pub struct Routes {
    rows: Vec<(Vec<PathSegment>, Route)>,
    root: TrieNode,
    vocabulary: Vocabulary,
}

impl Routes {
    #[must_use]
    pub fn new(rows: Vec<Route>) -> Self {
        let mut rows: Vec<_> = rows.into_iter().map(|r| (parts(r.pattern), r)).collect();
        rows.sort_by_cached_key(|(parts, _)| {
            parts.iter().map(PathSegment::rank).collect::<Vec<_>>()
        });
        let mut root = TrieNode::default();
        let mut vocabulary = Vocabulary::default();
        for (number, (parts, route)) in rows.iter_mut().enumerate() {
            route.number = number;
            root.insert(parts, number);
            vocabulary.add(route);
        }
        Self {
            rows,
            root,
            vocabulary,
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Route> {
        self.rows.iter().map(|(_, route)| route)
    }

    /// Finds the route for a method and a path (percent-encoded, without query).
    #[must_use]
    pub fn find(&self, method: &str, path: &str) -> RouteMatch<'_> {
        if let Some(route) = self.route(method, path) {
            return RouteMatch::Route(route, self.names(route, path));
        }
        let methods: BTreeSet<_> = self.at(path).map(|route| route.method).collect();
        match methods.is_empty() {
            true => RouteMatch::Nothing,
            false => RouteMatch::OtherMethods(methods),
        }
    }

    /// The error message for a path that matches no route. It suggests the nearest one.
    pub(crate) fn not_found(&self, method: &str, path: &str) -> String {
        let advice = match self.vocabulary.nearest(self.iter(), method, path) {
            Some(route) => format!(
                "did you mean {} {}? For all endpoints, ",
                route.method, route.pattern
            ),
            None => String::new(),
        };
        let tenant = match advice.contains("{tenant}") && !path.contains("/tenants/") {
            true => ". The built-in tenant is named default",
            false => "",
        };
        let (method, path) = (excerpt(method), excerpt(path));
        format!("there is no endpoint {method} {path}; {advice}see /docs{tenant}")
    }

    /// Finds the route without decoding its path parameters, so nothing is allocated.
    pub fn route(&self, method: &str, path: &str) -> Option<&Route> {
        let method = if method == "HEAD" { "GET" } else { method };
        self.at(path).find(|route| route.method == method)
    }

    fn at(&self, path: &str) -> impl Iterator<Item = &Route> + use<'_> {
        let numbers = self.root.rows(segments(path)).unwrap_or_default();
        numbers
            .iter()
            .filter_map(|number| Some(&self.rows.get(*number)?.1))
    }

    /// The decoded parameters of a path that matches `route`.
    pub(crate) fn names(&self, route: &Route, path: &str) -> BTreeMap<&'static str, String> {
        let mut names = BTreeMap::new();
        let parts = self
            .rows
            .get(route.number)
            .map_or(&[][..], |(parts, _)| parts);
        for (part, segment) in parts.iter().zip(segments(path)) {
            if let PathSegment::Named(name, action) = part
                && let Some(value) = segment.strip_suffix(action).and_then(percent_decode)
            {
                names.insert(*name, value);
            }
        }
        names
    }
}
