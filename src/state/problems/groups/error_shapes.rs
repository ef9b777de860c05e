//! Decides which errors in a schedule group are the same, although each may name another user.
//!
//! Invariant: shapes are stored, so the same line must give the same words on every node and in every version.

use std::collections::BTreeMap;

use crate::dead_letter_groups::normalize;
use crate::problems::fingerprint;
use punctual_model::problem::ErrorShape;

/// Stands for all errors beyond the first [`ERRORS_MAX`] of a group.
const OTHER_ERRORS: u64 = 0;
const ERRORS_MAX: usize = 20;
const WORDS_MAX: usize = 16;
/// A word that differs between users.
const ANY: u64 = 0;
/// Only a shape with this many fixed words can stand for lines that have other words in its variable places.
const FIXED_MIN: usize = 2;

/// Hashes the words of an error line. The first hash covers the error's type, and any exit status or HTTP status.
fn words(line: &str) -> Vec<u64> {
    let (kind, message) = line.split_once(": ").unwrap_or((line, ""));
    let mut head = normalize(kind);
    let plain = line.split([' ', ':', '=', ',']).filter(|it| !it.is_empty());
    for (before, word) in plain.clone().zip(plain.skip(1)) {
        let introduces = |it: &&str| it.eq_ignore_ascii_case(before);
        if ["status", "http", "code", "errno"].iter().any(introduces)
            && word.len() <= 3
            && word.bytes().all(|it| it.is_ascii_digit())
        {
            head.push_str(word);
        }
    }
    // A line that was cut short ends in a part of a word.
    let whole = message.strip_suffix('…').and_then(|it| it.rsplit_once(' '));
    let message = normalize(whole.map_or(message, |it| it.0));
    // Email addresses, URLs, paths and host names.
    let is_name = |word: &str| word.trim_end_matches('.').contains(['@', '/', '.']);
    let rest =
        message
            .split_whitespace()
            .map(|word| match word.contains(['#', '…']) || is_name(word) {
                true => ANY,
                false => fingerprint(word),
            });
    let all = [fingerprint(&head)].into_iter().chain(rest);
    all.take(WORDS_MAX).collect()
}

fn fixed_words(words: &[u64]) -> usize {
    words.iter().filter(|it| **it != ANY).count()
}

/// The places at which `words` do not fit `shape`. `None` if their type or length differs.
fn differences(shape: &[u64], words: &[u64]) -> Option<Vec<usize>> {
    let pairs = shape.iter().zip(words).enumerate();
    let different = pairs.filter(|(_, (known, word))| **known != ANY && known != word);
    (shape.len() == words.len() && shape.first() == words.first())
        .then(|| different.map(|(place, _)| place).collect())
}

/// Returns the id of the error that `line` is a case of, and adds the error if it is new.
pub(super) fn classify(errors: &mut BTreeMap<u64, ErrorShape>, line: &str) -> u64 {
    let words = words(line);
    let id = fingerprint(&format!("{words:?}")).max(OTHER_ERRORS + 1);
    if errors.contains_key(&id) {
        return id;
    }
    let mut similar = BTreeMap::new();
    let mut varying = None;
    for (&known, shape) in errors.iter() {
        let fixed = fixed_words(&shape.words);
        match differences(&shape.words, &words).as_deref() {
            Some([]) if fixed >= FIXED_MIN => return known,
            // Two lines that differ in one word can be two errors. With a third, that word is taken to be a name.
            Some(&[place]) if fixed > FIXED_MIN => {
                varying = varying.or(similar.insert(place, known).map(|first| (first, place)));
            }
            _ => {}
        }
    }
    if let Some((known, place)) = varying
        && let Some(word) = errors
            .get_mut(&known)
            .and_then(|it| it.words.get_mut(place))
    {
        *word = ANY;
        return known;
    }
    let (id, words) = match errors.len() < ERRORS_MAX {
        true => (id, words),
        false => (OTHER_ERRORS, Vec::new()),
    };
    errors.entry(id).or_insert(ErrorShape {
        words,
        low_count: 0,
        surged_at: None,
    });
    id
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors(lines: &[&str]) -> usize {
        let mut errors = BTreeMap::new();
        let ids = Vec::from_iter(lines.iter().map(|it| classify(&mut errors, it)));
        let again = Vec::from_iter(lines.iter().map(|it| classify(&mut errors, it)));
        assert_eq!(ids, again, "a line keeps its error");
        errors.len()
    }

    #[test]
    fn errors_that_differ_only_by_a_user_are_the_same() {
        for lines in [
            ["Gone: user 17 not found", "Gone: user 4711 not found"],
            ["Gone: user 0a1f not found", "Gone: user beef not found"],
            ["Smtp: rejected ann@example.com", "Smtp: rejected b@x.org"],
            ["KeyError: 'ann'", "KeyError: 'Bob Smith'"],
            [
                "Connection: no route to a.example",
                "Connection: no route to b.example.",
            ],
            [
                "Http: status 500 for /users/ann",
                "Http: status 500 for /users/bob",
            ],
        ] {
            assert_eq!(errors(&lines), 1, "{lines:?}");
        }
    }

    #[test]
    fn types_statuses_and_messages_tell_errors_apart() {
        for lines in [
            ["Smtp: timed out", "Sql: timed out"],
            ["Http: status 404", "Http: status 500"],
            ["Error: connection refused", "Error: connection reset"],
            ["Error: 17", "Error: timeout"],
            ["lease_expired", "attempt_timeout"],
        ] {
            assert_eq!(errors(&lines), 2, "{lines:?}");
        }
    }

    #[test]
    fn names_without_digits_make_two_errors_and_unrelated_lines_a_limited_number() {
        let names = Vec::from_iter(('a'..='z').map(|it| format!("{it}nn")));
        let count = |line: fn(&String) -> String| {
            let lines = Vec::from_iter(names.iter().map(line));
            errors(&Vec::from_iter(lines.iter().map(String::as_str)))
        };
        assert_eq!(count(|it| format!("Gone: user {it} not found")), 2);
        assert_eq!(count(|it| format!("Gone: {it} {it}")), ERRORS_MAX + 1);
    }
}
