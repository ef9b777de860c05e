//! Finds the unusual lines among many similar error lines, even if the similar ones all differ in a
//! detail such as a user's name.
//!
//! Similar lines share most of their words. A line's *shape* is the set of its words that also
//! occur in many other lines.

use std::collections::{BTreeMap, BTreeSet};

/// A word counts as rare if it occurs in at most this many error lines, or in at most one of every [`RARE_SHARE`]
/// lines. A whole line counts as rare if equally few lines match it once all rare words are removed.
const RARE_LINES: usize = 3;
const RARE_SHARE: usize = 50;

fn words(line: &str) -> BTreeSet<&str> {
    let all = line.split(|it: char| !it.is_alphanumeric());
    all.filter(|it| !it.is_empty() && !it.contains(char::is_numeric))
        .collect()
}

fn counted<T: Ord>(all: impl Iterator<Item = T>) -> BTreeMap<T, usize> {
    let mut counts = BTreeMap::new();
    for it in all {
        *counts.entry(it).or_default() += 1;
    }
    counts
}

/// For each line, whether few of the others resemble it.
pub(super) fn rare_lines(lines: &[&str]) -> Vec<bool> {
    let few = RARE_LINES.max(lines.len() / RARE_SHARE);
    let mut shapes = Vec::from_iter(lines.iter().map(|it| words(it)));
    let by_word = counted(shapes.iter().flatten().copied());
    for shape in &mut shapes {
        shape.retain(|word| by_word.get(word) > Some(&few));
    }
    let by_shape = counted(shapes.iter());
    Vec::from_iter(shapes.iter().map(|it| by_shape.get(it) <= Some(&few)))
}
