//! Checks that every limit in `src` is in `tests/limits.txt`, and that this file agrees with the reference page and
//! names existing tests.

use std::collections::BTreeMap;

use super::read;
use crate::tidy::{is_test_file, product, sources};

const TABLE: &str = "base/limits.rs";
const ENDINGS: [&str; 5] = ["MAX", "SHOWN", "KEPT", "NAMED", "EXAMINED"];
const OTHER_UNITS: [&str; 3] = ["BYTES", "CHAR", "_MS"];

/// The constants of a file that may limit a number of items, with their values. They are recognised
/// by their name, or by their use in `take` or `truncate`.
fn constants(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.lines().filter_map(move |line| {
        let (name, rest) = line.split_once("const ")?.1.split_once(": ")?;
        let (kind, value) = rest.split_once(" =")?;
        let cuts = |verb| text.contains(&format!("{verb}({name})"));
        let is_limit = ["usize", "u64", "u32"].contains(&kind)
            && !OTHER_UNITS.iter().any(|unit| name.contains(unit))
            && (ENDINGS.iter().any(|it| name.ends_with(it)) || cuts("take") || cuts("truncate"));
        is_limit.then_some((name, value.trim_matches([' ', ';'])))
    })
}

/// The rows of the table of limits that count items, with their maximum.
fn table_rows(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.lines().filter_map(|line| {
        let (row, range) = line.split_once(" \"items\"")?.0.split_once(": ")?;
        Some((row.trim(), range.split_once(" ..= ")?.1))
    })
}

/// Whether `row` has `value`. A value that is no literal repeats another limit.
fn states(row: &str, value: &str) -> bool {
    let (row, value) = (row.replace(',', ""), value.replace('_', ""));
    let mut numbers = row.split(|c: char| !c.is_ascii_digit());
    value.parse::<u64>().is_err() || numbers.any(|it| it == value)
}

#[test]
fn every_limit_is_on_the_page_with_a_test_or_is_no_limit_on_a_list() {
    let sources = sources();
    let mut limits = BTreeMap::new();
    for (path, text) in &sources {
        if !is_test_file(path) && !path.starts_with("src/state/reference") {
            let file = path.trim_start_matches("src/");
            let rows = table_rows(text).filter(|_| file == TABLE);
            let found = constants(product(text)).chain(rows);
            limits.extend(found.map(|(name, value)| ((file, name), value)));
        }
    }
    assert!(limits.len() > 300, "found only {} limits", limits.len());

    let (page, register) = (read("docs/reference/limits.md"), read("tests/limits.txt"));
    let all_code: String = sources.values().map(String::as_str).collect();
    let (mut wrong, mut row, mut has_tests) = (Vec::new(), None, false);
    for line in register.lines().filter(|it| !it.starts_with('#')) {
        match line.split_once(' ') {
            None => {}
            Some(("row:", start)) => {
                row = page
                    .lines()
                    .find(|it| it.starts_with(&format!("| {start}")));
                has_tests = false;
                wrong.extend(row.is_none().then(|| format!("the page has no {line}")));
            }
            Some(("unlisted:", _)) => row = None,
            Some(("tests:", names)) => {
                has_tests = true;
                let is_gone = |name: &&str| !all_code.contains(&format!("fn {name}("));
                let gone = names.split(' ').filter(is_gone);
                wrong.extend(gone.map(|name| format!("there is no test {name}")));
            }
            Some((file, names)) => wrong.extend(names.split(' ').filter_map(|name| {
                let fault = match (limits.remove(&(file, name)), row) {
                    (None, _) => "is gone, or is listed twice",
                    (Some(_), Some(_)) if !has_tests => "has no test",
                    (Some(value), Some(row)) if !states(row, value) => "differs from the page",
                    _ => return None,
                };
                Some(format!("{file} {name} {fault}"))
            })),
        }
    }
    let missing = limits.keys();
    wrong.extend(missing.map(|(file, name)| format!("{file} {name} is missing")));
    assert!(wrong.is_empty(), "tests/limits.txt:\n{}", wrong.join("\n"));
}
