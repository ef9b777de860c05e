//! Suggests an endpoint for a path that does not exist.
//!
//! Paths are compared by their words, so a guess may lack the tenant, have another prefix, or use `/` for `:`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::Route;

/// Longer paths get no suggestion. This limits the work for a request that is not authenticated yet.
const PATH_BYTES_MAX: usize = 256;
const WORDS_MAX: usize = 10;
/// How similar a misspelt word must be, from 0 to 1.
const SIMILARITY_MIN: f64 = 0.7;

/// Words of the API, and other schedulers' words for them.
const SYNONYMS: &[(&str, &str)] = &[
    (
        "schedules",
        "job jobs cron crons cronjob cronjobs task tasks timers",
    ),
    ("executions", "runs history"),
    ("occurrences", "executions runs history"),
    ("trigger", "run start execute"),
    ("cancel", "kill stop abort"),
    ("pause", "disable suspend toggle"),
    ("resume", "enable unpause"),
    ("replay", "rerun retry"),
    ("logs", "log output stdout"),
    ("channels", "notifications alerts"),
    ("cluster", "nodes leader members"),
    ("overview", "status"),
    ("healthz", "health ping"),
    ("openapi.json", "openapi swagger swagger.json"),
];

/// The route's pattern without its version and tenant.
fn tail(route: &Route) -> &'static str {
    let rest = route.pattern.trim_start_matches("/v1");
    rest.strip_prefix("/tenants/{tenant}/").unwrap_or(rest)
}

fn words(path: &str) -> impl Iterator<Item = &str> {
    path.split(['/', ':']).filter(|word| !word.is_empty())
}

/// The words of all routes.
#[derive(Debug, Default)]
pub(super) struct Vocabulary {
    literals: BTreeSet<&'static str>,
    /// The literals that an object's name follows.
    collections: BTreeSet<&'static str>,
}

impl Vocabulary {
    pub(super) fn add(&mut self, route: &Route) {
        let mut previous = "";
        for word in words(tail(route)) {
            match word.starts_with('{') {
                true => self.collections.insert(previous),
                false => self.literals.insert(word),
            };
            previous = word;
        }
    }

    /// The literals that `word` may mean.
    fn meanings(&self, word: &str) -> Vec<&'static str> {
        let synonyms = SYNONYMS
            .iter()
            .filter(|(_, others)| others.split(' ').any(|other| other == word));
        let mut found: Vec<_> = synonyms.map(|(literal, _)| *literal).collect();
        found.extend(self.literals.get(word));
        if found.is_empty() {
            let near = self
                .literals
                .iter()
                .filter(|it| it.len().abs_diff(word.len()) <= 2);
            found.extend(
                near.filter(|it| strsim::normalized_levenshtein(it, word) >= SIMILARITY_MIN),
            );
        }
        found
    }

    /// The route that shares the most words with `path`, if any does.
    pub(super) fn nearest<'a>(
        &self,
        routes: impl Iterator<Item = &'a Route>,
        method: &str,
        path: &str,
    ) -> Option<&'a Route> {
        let path = (path.len() <= PATH_BYTES_MAX).then(|| path.to_ascii_lowercase())?;
        let (mut wanted, mut has_name) = (Vec::new(), false);
        let mut typed = words(&path).take(WORDS_MAX);
        while let Some(word) = typed.next() {
            let meanings = self.meanings(word);
            if meanings.iter().any(|it| self.collections.contains(it)) {
                has_name = typed.next().is_some();
            }
            wanted.push(meanings);
        }
        let ranked = routes.filter_map(|route| {
            let tail = tail(route);
            let literals: Vec<_> = words(tail).filter(|word| !word.starts_with('{')).collect();
            // Later words are more specific, so each outweighs all words before it.
            let shared = wanted.iter().rev().fold(0_u32, |bits, meanings| {
                bits * 2 + u32::from(meanings.iter().any(|it| literals.contains(it)))
            });
            let rank = (
                shared,
                Reverse(literals.len()),
                route.method == method,
                tail.contains('{') == has_name,
                tail.starts_with("schedules"),
                tail.starts_with("executions"),
            );
            (shared > 0).then_some((rank, route))
        });
        ranked.max_by_key(|(rank, _)| *rank).map(|(_, route)| route)
    }
}
