//! From a method and a path to the row of the table.
//!
//! Callers: `server`, before a body is read, and `dispatch`. Invariant: the first pattern that fits says what the path is;
//! literal parts win over actions, actions over bare names. So `a:drain` is an action on `a`, and no worker's name (that one is
//! written `a%3Adrain`).

use std::collections::{BTreeMap, BTreeSet};

use crate::routes::Route;
use punctual_validate::query::percent_decode;

/// One part of a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Literal(&'static str),
    /// Name, and the `:action` behind it.
    Named(&'static str, &'static str),
}

impl Part {
    fn fits(self, segment: &str) -> bool {
        match self {
            Self::Literal(text) => text == segment,
            Self::Named(name, action) => segment.strip_suffix(action).is_some_and(|value| {
                // A name that holds a colon could only be an unknown action; keys, kinds and workers may hold one.
                !value.is_empty()
                    && (!value.contains(':') || matches!(name, "key" | "kind" | "worker"))
                    && (!value.contains('%') || percent_decode(value).is_some())
            }),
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

/// The patterns that begin alike.
#[derive(Debug, Default)]
struct Branch {
    /// By rank.
    next: Vec<(Part, Branch)>,
    /// Numbers of the rows whose pattern ends here, one a method.
    rows: Vec<usize>,
}

impl Branch {
    fn insert(&mut self, parts: &[Part], number: usize) {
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

/// What a path leads to.
#[derive(Debug)]
pub enum Matched<'a> {
    /// A row, with the decoded parts of the path.
    Route(&'a Route, BTreeMap<&'static str, String>),
    /// The path is known, with these methods.
    OtherMethods(BTreeSet<&'static str>),
    Nothing,
}

/// All rows, ready to match.
#[derive(Debug)]
pub struct Routes {
    rows: Vec<(Vec<Part>, Route)>,
    root: Branch,
}

impl Routes {
    #[must_use]
    pub fn new(rows: Vec<Route>) -> Self {
        let mut rows: Vec<_> = rows.into_iter().map(|r| (parts(r.pattern), r)).collect();
        rows.sort_by_cached_key(|(parts, _)| parts.iter().map(Part::rank).collect::<Vec<_>>());
        let mut root = Branch::default();
        for (number, (parts, route)) in rows.iter_mut().enumerate() {
            route.number = number;
            root.insert(parts, number);
        }
        Self { rows, root }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Route> {
        self.rows.iter().map(|(_, route)| route)
    }

    /// Finds the row for a method and a path (percent-encoded, without query).
    #[must_use]
    pub fn find(&self, method: &str, path: &str) -> Matched<'_> {
        if let Some(route) = self.row(method, path) {
            return Matched::Route(route, self.names(route, path));
        }
        let methods: BTreeSet<_> = self.at(path).map(|route| route.method).collect();
        match methods.is_empty() {
            true => Matched::Nothing,
            false => Matched::OtherMethods(methods),
        }
    }

    /// The row alone, which allocates nothing.
    pub fn row(&self, method: &str, path: &str) -> Option<&Route> {
        let method = if method == "HEAD" { "GET" } else { method };
        self.at(path).find(|route| route.method == method)
    }

    fn at(&self, path: &str) -> impl Iterator<Item = &Route> + use<'_> {
        let numbers = self.root.rows(path.split('/').skip(1)).unwrap_or_default();
        numbers
            .iter()
            .filter_map(|number| Some(&self.rows.get(*number)?.1))
    }

    fn names(&self, route: &Route, path: &str) -> BTreeMap<&'static str, String> {
        let mut names = BTreeMap::new();
        let parts = self
            .rows
            .get(route.number)
            .map_or(&[][..], |(parts, _)| parts);
        for (part, segment) in parts.iter().zip(path.split('/').skip(1)) {
            if let Part::Named(name, action) = part
                && let Some(value) = segment.strip_suffix(action).and_then(percent_decode)
            {
                names.insert(*name, value);
            }
        }
        names
    }
}
