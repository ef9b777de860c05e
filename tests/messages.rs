//! Checks that no message or help text refers to a file of the manual. A copied binary or an installed library has no such
//! file, so the text must give the fix itself.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::Path;

use crate::tidy::{is_test_file, product};

/// The lines of a source file that users can see, and that name a page of the manual.
fn references<'a>(path: &str, text: &'a str) -> Vec<&'a str> {
    // In these crates, doc comments become help texts and API descriptions.
    let shows_docs = ["cli", "cron", "import", "join", "terminal", "wire"]
        .iter()
        .any(|name| path.starts_with(&format!("src/{name}/")));
    let mut is_in_docstring = false;
    let is_shown = |line: &&str| {
        let is_docstring = is_in_docstring || line.starts_with(r#"""""#);
        is_in_docstring ^= line.matches(r#"""""#).count() % 2 == 1;
        let is_comment = ["//", "/*", "* ", "# ", "#[allow"]
            .iter()
            .any(|start| line.starts_with(start));
        (shows_docs && line.starts_with("///"))
            || !(is_comment || is_docstring || line.contains("include_str!"))
    };
    let names_page = |line: &&str| {
        let mut rests = line.split(".md").skip(1);
        rests.any(|rest| !rest.starts_with(char::is_alphanumeric))
    };
    product(text)
        .lines()
        .map(str::trim)
        .filter(is_shown)
        .filter(names_page)
        .collect()
}

fn source_files(root: &Path, folder: &str) -> Vec<String> {
    let mut files = Vec::new();
    for entry in fs::read_dir(root.join(folder)).expect(folder).flatten() {
        let path = format!("{folder}/{}", entry.file_name().display());
        let is_test =
            (path.starts_with("src/") && is_test_file(&path)) || path.ends_with("_test.go");
        match path.rsplit('.').next() {
            _ if is_test || path.ends_with("node_modules") => {}
            // This file generates a page of the manual.
            _ if path == "src/config/reference.rs" => {}
            Some("rs" | "html" | "js" | "txt" | "py" | "ts" | "go") => files.push(path),
            _ if entry.path().is_dir() => files.extend(source_files(root, &path)),
            _ => {}
        }
    }
    files
}

#[test]
fn no_message_sends_the_user_to_a_file_of_the_manual() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut found = Vec::new();
    for folder in [
        "src",
        "clients/python/src",
        "clients/typescript/src",
        "clients/go",
    ] {
        let files = source_files(root, folder);
        assert!(files.len() > 5, "{folder} has only {files:?}");
        for path in files {
            let text = fs::read_to_string(root.join(&path)).expect(&path);
            found.extend(
                references(&path, &text)
                    .iter()
                    .map(|line| format!("{path}: {line}")),
            );
        }
    }
    assert!(
        found.is_empty(),
        "give the fix in the text itself: {found:#?}"
    );
}

#[test]
fn the_check_tells_messages_from_comments() {
    for (path, text, count) in [
        ("src/api/a.rs", "Err(\"see a.md\")", 1),
        ("src/api/a.rs", "/// See a.md.", 0),
        ("src/cli/a.rs", "/// See a.md.", 1),
        (
            "a.py",
            "\"\"\"A.\nSee a.md.\n\"\"\"\nraise Error('see a.md')",
            1,
        ),
        ("a.py", "hashlib.md5()", 0),
    ] {
        assert_eq!(references(path, text).len(), count, "{text}");
    }
}
