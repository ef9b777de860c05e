//! From a method and a path to the row of the table.

use std::collections::{BTreeMap, BTreeSet};

use crate::call::percent_decode;
use crate::routes::Route;

/// One part of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Literal(&'static str),
    /// Name, and the `:action` behind it.
    Named(&'static str, &'static str),
}

fn parts(pattern: &'static str) -> Vec<Part> {
    let part = |text: &'static str| {
        text.strip_prefix('{')
            .and_then(|rest| rest.split_once('}'))
            .map_or(Part::Literal(text), |(name, action)| {
                Part::Named(name, action)
            })
    };
    pattern.split('/').skip(1).map(part).collect()
}

/// What a path leads to.
#[derive(Debug)]
pub enum Matched<'a> {
    /// A row, with the decoded parts of the path.
    Route(&'a Route, BTreeMap<&'static str, String>),
    /// The path is known, with these methods.
    OtherMethods(BTreeSet<&'static str>),
    /// A known call that this version does not have: what it would be.
    Later(&'static str),
    Nothing,
}

/// All rows, ready to match.
#[derive(Debug)]
pub struct Routes {
    rows: Vec<(Vec<Part>, Route)>,
    later: Vec<(&'static str, Vec<Part>, &'static str)>,
}

impl Routes {
    /// From rows and from the list of calls that are known but missing (method, pattern, what).
    #[must_use]
    pub fn new(rows: Vec<Route>, later: &[(&'static str, &'static str, &'static str)]) -> Self {
        let mut rows: Vec<_> = rows.into_iter().map(|r| (parts(r.pattern), r)).collect();
        // Literal parts win over actions, actions over bare names.
        let rank = |part: &Part| match part {
            Part::Literal(_) => 0_u8,
            Part::Named(_, action) if !action.is_empty() => 1,
            Part::Named(..) => 2,
        };
        rows.sort_by_key(|(parts, _)| parts.iter().map(rank).collect::<Vec<_>>());
        for (number, (_, route)) in rows.iter_mut().enumerate() {
            route.number = number;
        }
        let later = later
            .iter()
            .map(|(m, p, what)| (*m, parts(p), *what))
            .collect();
        Self { rows, later }
    }

    /// The rows.
    pub fn iter(&self) -> impl Iterator<Item = &Route> {
        self.rows.iter().map(|(_, route)| route)
    }

    /// Finds the row for a method and a path (percent-encoded, without query).
    #[must_use]
    pub fn find(&self, method: &str, path: &str) -> Matched<'_> {
        let method = if method == "HEAD" { "GET" } else { method };
        let segments: Vec<&str> = path.split('/').skip(1).collect();
        let mut methods = BTreeSet::new();
        let mut known = None;
        for (parts, route) in &self.rows {
            // The first pattern that fits says what the path is: `a:drain` is an action on `a`, and no worker's name
            // (that one is written `a%3Adrain`).
            if known.is_some_and(|pattern| pattern != route.pattern) {
                continue;
            }
            let Some(names) = fit(parts, &segments) else {
                continue;
            };
            known = Some(route.pattern);
            if route.method == method {
                return Matched::Route(route, names);
            }
            methods.insert(route.method);
        }
        for (later_method, parts, what) in &self.later {
            if *later_method == method && fit(parts, &segments).is_some() {
                return Matched::Later(what);
            }
        }
        if methods.is_empty() {
            Matched::Nothing
        } else {
            Matched::OtherMethods(methods)
        }
    }
}

fn fit(parts: &[Part], segments: &[&str]) -> Option<BTreeMap<&'static str, String>> {
    if parts.len() != segments.len() {
        return None;
    }
    let mut names = BTreeMap::new();
    for (part, segment) in parts.iter().zip(segments) {
        match part {
            Part::Literal(text) => {
                if text != segment {
                    return None;
                }
            }
            Part::Named(name, action) => {
                let value = segment.strip_suffix(action)?;
                // A name that holds a colon could only be an unknown action; keys, kinds and workers may hold one.
                let colon_allowed = matches!(*name, "key" | "kind" | "worker");
                if value.is_empty() || (value.contains(':') && !colon_allowed) {
                    return None;
                }
                names.insert(*name, percent_decode(value)?);
            }
        }
    }
    Some(names)
}
