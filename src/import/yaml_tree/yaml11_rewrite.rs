//! Rewrites the YAML 1.1 that `kubectl` accepts into the stricter YAML 1.2 that the parser requires. It is used only
//! for text that the parser rejected.
//!
//! The main difference is that `kubectl` ignores the indentation of lines inside quotes and brackets.
//!
//! Invariant: no line moves, so errors keep their line numbers.

use punctual_base::text::MARK;

const BLANKS: [char; 2] = [' ', '\t'];
/// Lines inside quotes or brackets are not re-indented if their key starts at or beyond this column, because each line
/// would grow by that much.
const INDENT_MAX: usize = 200;

pub(super) fn to_strict(text: &str) -> String {
    let mut rewriter = YamlRewriter {
        rest: text,
        out: String::with_capacity(text.len()),
        parent: None,
    };
    while !rewriter.rest.is_empty() {
        rewriter.line();
    }
    rewriter.out
}

struct YamlRewriter<'a> {
    rest: &'a str,
    out: String,
    /// The column of the key or dash that the current value belongs to.
    parent: Option<usize>,
}

/// Whether `text` begins with `indicator` as a word of its own.
fn begins(text: &str, indicator: &str) -> bool {
    let after = text.strip_prefix(indicator);
    after.is_some_and(|after| after.is_empty() || after.starts_with([' ', '\t', '\n']))
}

fn indent_of(text: &str) -> usize {
    text.len() - text.trim_start_matches(' ').len()
}

fn is_document_marker(line: &str) -> bool {
    begins(line, "---") || begins(line, "...")
}

impl YamlRewriter<'_> {
    fn copy(&mut self, bytes: usize) {
        let (taken, rest) = self.rest.split_at_checked(bytes).unwrap_or((self.rest, ""));
        self.out.push_str(taken);
        self.rest = rest;
    }

    fn copy_until(&mut self, ends: impl Fn(char) -> bool) {
        self.copy(self.rest.find(ends).unwrap_or(self.rest.len()));
    }

    fn replace(&mut self, old: &str, new: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(old) else {
            return false;
        };
        self.rest = rest;
        self.out.push_str(new);
        true
    }

    /// Copies the rest of the line, including the newline.
    fn end_line(&mut self) {
        self.copy_until(|c| c == '\n');
        self.copy(1);
    }

    /// Rewrites a line that starts outside quotes, brackets and multi-line values.
    fn line(&mut self) {
        // Files that were joined with `cat` each bring their own byte order mark.
        self.replace(MARK, "");
        let start = self.rest.len();
        if is_document_marker(self.rest) {
            self.parent = None;
            self.copy(3);
        }
        self.copy(indent_of(self.rest));
        if self.rest.starts_with('\t') {
            return self.end_line();
        }
        // Track the column at which the key starts, including any anchor or tag before it.
        let mut key = None;
        loop {
            while self.replace(" ", " ") || self.replace("\t", " ") {}
            let column = *key.get_or_insert(start - self.rest.len());
            match self.rest.chars().next() {
                None | Some('\n') => return self.end_line(),
                Some('#') => return self.comment(),
                _ if ["-", "?", ":"].iter().any(|it| begins(self.rest, it)) => {
                    (self.parent, key) = (Some(column), None);
                    self.copy(1);
                }
                Some('&' | '!' | '*') => self.copy_until(|c| c == '\n' || BLANKS.contains(&c)),
                Some(quote @ ('"' | '\'')) => self.quoted(quote),
                Some('[' | '{') => self.bracketed(),
                Some('|' | '>') => {
                    self.copy_until(|c| c == '#' || c == '\n');
                    self.comment();
                    return self.continued();
                }
                Some(_) => match self.plain_key() {
                    Some(length) => self.copy(length),
                    None => {
                        self.end_line();
                        return self.continued();
                    }
                },
            }
        }
    }

    /// Copies the rest of the line, adding the space that YAML 1.2 requires before a comment.
    fn comment(&mut self) {
        if self.rest.starts_with('#') && self.out.ends_with(|c: char| !c.is_whitespace()) {
            self.out.push(' ');
        }
        self.end_line();
    }

    /// If the remaining text starts with an unquoted map key, returns that key's length.
    fn plain_key(&self) -> Option<usize> {
        let mut places = self.rest.match_indices([':', ' ', '\n']);
        let (end, what) = places.find(|(at, what)| {
            let from = self.rest.get(*at..).unwrap_or_default();
            *what == "\n" || from.starts_with(" #") || begins(from, ":")
        })?;
        (what == ":").then_some(end)
    }

    /// Copies the continuation lines of a block scalar or unquoted value, in which quotes and brackets are ordinary
    /// text.
    fn continued(&mut self) {
        while !self.rest.is_empty() && !is_document_marker(self.rest) {
            let is_blank = self.rest.trim_start_matches(' ').starts_with('\n');
            if !is_blank && Some(indent_of(self.rest)) <= self.parent {
                return;
            }
            self.end_line();
        }
    }

    /// Indents a line that begins inside quotes or brackets.
    fn indent(&mut self) {
        let parent = self.parent.filter(|parent| *parent < INDENT_MAX);
        if let Some(parent) = parent.filter(|_| !is_document_marker(self.rest)) {
            let missing = (parent + 1).saturating_sub(indent_of(self.rest));
            self.out.extend(std::iter::repeat_n(' ', missing));
        }
    }

    /// Copies a quoted string, indenting its continuation lines. An escaped `''` is treated as two adjacent strings.
    fn quoted(&mut self, quote: char) {
        self.copy(1);
        loop {
            self.copy_until(|c| c == quote || c == '\n' || c == '\\');
            if quote == '"' && self.rest.starts_with('\\') {
                let escapes = [("\\'", "'"), ("\\\"", "\\\""), ("\\\\", "\\\\")];
                if escapes.iter().any(|(old, new)| self.replace(old, new)) {
                    continue;
                }
            }
            let next = self.rest.chars().next();
            self.copy(1);
            match next {
                Some('\n') => self.indent(),
                Some('\\') => {}
                _ => return,
            }
        }
    }

    /// Copies a `[…]` or `{…}` collection, indenting its continuation lines.
    fn bracketed(&mut self) {
        // Inside an unquoted value, a quote is ordinary text.
        let (mut depth, mut is_plain) = (0_usize, false);
        while let Some(next) = self.rest.chars().next() {
            let after = self.rest.get(1..).unwrap_or_default();
            match next {
                '\n' => {
                    self.copy(1);
                    self.indent();
                }
                ' ' | '\t' => self.copy(1),
                '#' if !is_plain || self.out.ends_with(char::is_whitespace) => {
                    self.comment();
                    self.indent();
                    is_plain = false;
                }
                '"' | '\'' if !is_plain => self.quoted(next),
                '&' | '!' if !is_plain => {
                    self.copy_until(|c| c.is_whitespace() || ",[]{}".contains(c));
                }
                '-' if !is_plain && after.trim_start().starts_with([',', ']', '}']) => {
                    self.replace("-", "\"-\"");
                }
                _ => {
                    let is_colon = next == ':' && (!is_plain || begins(self.rest, ":"));
                    is_plain = !is_colon && !",[]{}".contains(next);
                    depth += usize::from(matches!(next, '[' | '{'));
                    depth -= usize::from(matches!(next, ']' | '}'));
                    self.copy(next.len_utf8());
                    if depth == 0 {
                        return;
                    }
                }
            }
        }
    }
}
