//! Checks links between pages, references to pages and to releases, the index and the README's size.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::{read, root};

/// Directories with build output, installed packages or other people's files.
const IGNORED: &[&str] = &[
    "target",
    "node_modules",
    "dist",
    "fixtures",
    "punctual-data",
];

/// Every text file of the repository, by its path from the root.
pub(super) fn files() -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut directories = vec![root().to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).expect("a directory").flatten() {
            let (name, path) = (
                entry.file_name().to_string_lossy().into_owned(),
                entry.path(),
            );
            if name.starts_with('.') || IGNORED.contains(&name.as_str()) {
                continue;
            }
            if path.is_dir() {
                directories.push(path);
            } else if let Ok(text) = fs::read_to_string(&path) {
                let path = path.strip_prefix(root()).expect("a path below the root");
                found.insert(path.to_string_lossy().into_owned(), text);
            }
        }
    }
    found
}

pub(super) fn is_page(path: &str) -> bool {
    Path::new(path).extension().is_some_and(|end| end == "md")
}

/// The lines outside code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// The anchors that GitHub and mdBook give to a page's headings.
fn anchors(page: &str) -> Vec<String> {
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        let is_kept = |c: &char| c.is_alphanumeric() || matches!(c, '-' | '_');
        title.replace(' ', "-").chars().filter(is_kept).collect()
    };
    let headings = prose(page).filter(|line| line.starts_with('#'));
    headings.map(anchor).collect()
}

/// The targets of a page's links and pictures, without those on other sites.
fn links(page: &str) -> Vec<String> {
    let mut found = Vec::new();
    for line in prose(page) {
        let without_code: String = line.split('`').step_by(2).collect();
        for (start, end) in [("](", ')'), ("src=\"", '"')] {
            let rests = without_code.split(start).skip(1);
            found.extend(rests.filter_map(|rest| Some(rest.split_once(end)?.0.to_owned())));
        }
    }
    found.retain(|link| !link.contains(':'));
    found
}

/// Finds the paths of manual pages in `text`, such as those in errors, help texts and alerts.
fn mentions(text: &str) -> Vec<&str> {
    let is_path = |c: char| c.is_ascii_alphanumeric() || "/-_.#".contains(c);
    let words = text.split(|c| !is_path(c));
    words
        .filter_map(|word| word.get(word.find("docs/")?..))
        .filter(|path| path.contains(".md"))
        .map(|path| path.trim_end_matches('.'))
        .collect()
}

/// Whether `link` leads from the file `from` to a file, and to a heading if it names one.
fn resolves(from: &str, link: &str) -> bool {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let from = root().join(from);
    let target = if path.is_empty() {
        from
    } else {
        from.with_file_name(path)
    };
    if anchor.is_empty() {
        return target.exists();
    }
    fs::read_to_string(target).is_ok_and(|page| anchors(&page).iter().any(|a| a == anchor))
}

#[test]
fn links_between_pages_resolve() {
    let (mut count, mut broken) = (0, Vec::new());
    for (path, page) in files().iter().filter(|(path, _)| is_page(path)) {
        for link in links(page) {
            count += 1;
            if !resolves(path, &link) {
                broken.push(format!("{path}: {link}"));
            }
        }
    }
    assert!(count > 200, "found only {count} links");
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn pages_named_in_errors_alerts_and_comments_exist() {
    let (mut count, mut broken) = (0, Vec::new());
    for (path, text) in files().iter().filter(|(path, _)| !is_page(path)) {
        for page in mentions(text) {
            count += 1;
            if !resolves("README.md", page) {
                broken.push(format!("{path}: {page}"));
            }
        }
    }
    assert!(count > 30, "found only {count} references");
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn a_missing_file_or_heading_is_detected() {
    let page =
        "[a](README.md#guarantees) `[b](code)` [c](gone.md) [d](#gone) [e](https://example.com)";
    let results: Vec<_> = links(page)
        .iter()
        .map(|link| resolves("README.md", link))
        .collect();
    assert_eq!(results, [true, false, false]);
    assert_eq!(
        mentions("(see docs/README.md#concepts)."),
        ["docs/README.md#concepts"]
    );
}

/// `scripts/docs` builds only the pages that the index lists.
#[test]
fn the_index_lists_every_page() {
    let listed = links(&read("docs/README.md"));
    let files = files();
    let pages = files.keys().filter_map(|path| path.strip_prefix("docs/"));
    let missing: Vec<_> = pages
        .filter(|page| is_page(page) && *page != "README.md")
        .filter(|page| !listed.iter().any(|link| link == page))
        .collect();
    assert!(missing.is_empty(), "docs/README.md lacks {missing:?}");
}

#[test]
fn the_readme_stays_short() {
    let words = read("README.md").split_whitespace().count();
    assert!(words <= 900, "the README has {words} words");
}

#[test]
fn only_the_upgrade_guide_and_the_changelog_name_releases() {
    let changelog = read("CHANGELOG.md");
    let headings = changelog
        .lines()
        .filter_map(|line| line.strip_prefix("## "));
    let releases: Vec<_> = headings.collect();
    assert!(releases.contains(&"0.4.0"), "{releases:?}");
    let mut pages = files();
    pages.retain(|path, text| {
        let mut numbers = text.split(|c: char| !c.is_ascii_digit() && c != '.');
        is_page(path) && numbers.any(|number| releases.contains(&number.trim_matches('.')))
    });
    let paths: Vec<_> = pages.into_keys().collect();
    assert_eq!(paths, ["CHANGELOG.md", "docs/guides/upgrade.md"]);
}
