//! Represents YAML and JSON as a tree whose nodes have line numbers. `parser` builds the tree, using `scalar` and
//! `yaml11_rewrite`.

mod parser;
mod scalar;
mod yaml11_rewrite;

use serde_json::Value;

use super::line_tracker::{LineRange, LineTracker};
use super::{Fate, LineError};

pub use parser::AliasBudget;
pub(super) use parser::{YamlDialect, parse};
pub use scalar::quote;

/// Maximum number of notes about repeated keys.
const LINES_SHOWN: usize = 20;

#[derive(Clone, Debug)]
pub(super) struct YamlNode {
    /// The node's first line. For a map entry, this is the line of its key.
    pub(super) line: usize,
    pub(super) column: usize,
    pub(super) last_line: usize,
    /// The node's key if it is a map entry, and otherwise empty.
    pub(super) name: String,
    pub(super) shape: NodeKind,
    /// Items of a list, or members of a map.
    pub(super) children: Vec<YamlNode>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum NodeKind {
    Scalar(Value),
    List,
    Map,
}

impl YamlNode {
    pub(super) fn lines(&self) -> LineRange {
        self.line..=self.last_line
    }

    pub(super) fn line_error(&self, reason: &str) -> LineError {
        (
            self.line,
            format!("{} {reason}", self.name).trim_start().to_owned(),
        )
    }

    pub(super) fn unknown(&self) -> LineError {
        self.line_error(
            "is not known as a field at this position; correct its name or its indentation, or remove it",
        )
    }

    fn is_null(&self) -> bool {
        self.shape == NodeKind::Scalar(Value::Null)
    }

    /// Returns a map's entries, skipping those that are `null`, which means "not set".
    pub(super) fn members(&self) -> Result<impl Iterator<Item = &Self>, LineError> {
        match self.shape {
            NodeKind::Map => Ok(self.children.iter().filter(|c| !c.is_null())),
            _ => Err(self.line_error("must be a map of names and values")),
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&Self> {
        self.members().ok()?.find(|c| c.name == name)
    }

    pub(super) fn need(&self, name: &str) -> Result<&Self, LineError> {
        self.get(name)
            .ok_or_else(|| self.line_error(&format!("has no {name}; add it")))
    }

    /// Whether this node or any descendant has the key `name`.
    pub(super) fn contains_key(&self, name: &str) -> bool {
        self.name == name || self.children.iter().any(|c| c.contains_key(name))
    }

    pub(super) fn text(&self) -> Result<&str, LineError> {
        match &self.shape {
            NodeKind::Scalar(Value::String(text)) => Ok(text),
            _ => Err(self.line_error("must be text; put it in quotes")),
        }
    }

    pub(super) fn number(&self, min: u64, max: u64) -> Result<u64, LineError> {
        let number = self.json().as_u64().filter(|n| (min..=max).contains(n));
        number
            .ok_or_else(|| self.line_error(&format!("must be a whole number from {min} to {max}")))
    }

    /// Looks up the node's text in `words`, and returns the matching value.
    pub(super) fn one_of<T: Clone>(&self, words: &[(&str, T)]) -> Result<T, LineError> {
        let found = words.iter().find(|(word, _)| self.text() == Ok(word));
        found.map(|(_, meaning)| meaning.clone()).ok_or_else(|| {
            let words: Vec<_> = words.iter().map(|(word, _)| *word).collect();
            self.line_error(&format!("must be {}", words.join(" or ")))
        })
    }

    pub(super) fn json(&self) -> Value {
        match &self.shape {
            NodeKind::Scalar(value) => value.clone(),
            NodeKind::List => self.children.iter().map(Self::json).collect(),
            NodeKind::Map => self
                .children
                .iter()
                .map(|c| (c.name.clone(), c.json()))
                .collect(),
        }
    }

    /// Returns the subtree's approximate size in bytes, and its depth.
    fn size(&self) -> (usize, usize) {
        let own = size_of::<Self>() + self.name.len() + self.text().map_or(0, str::len);
        let below = self.children.iter().map(Self::size);
        below.fold((own, 1), |(bytes, levels), (b, l)| {
            (bytes + b, levels.max(l + 1))
        })
    }

    fn move_to(&mut self, line: usize) {
        (self.line, self.last_line) = (line, line);
        self.children.iter_mut().for_each(|c| c.move_to(line));
    }
}

type ObjectParser = fn(&YamlNode, &mut LineTracker<'_>);

/// Calls `object` for every object in a file: YAML documents, concatenated JSON values, and list items.
pub(super) fn read(
    text: &str,
    dialect: YamlDialect,
    account: &mut LineTracker<'_>,
    object: ObjectParser,
) {
    match parse(text, dialect, &mut AliasBudget::default()) {
        Ok(parsed) => {
            for document in parsed.documents.iter().filter(|d| !d.is_null()) {
                visit(document, account, object);
            }
            for line in parsed.overridden.iter().take(LINES_SHOWN) {
                account.note(&format!(
                    "the key in line {line} is set again further down; the last value counts, as it does for kubectl"
                ));
            }
        }
        Err(((line, _), mut reason)) => {
            if text.contains("{{") {
                reason
                    .push_str("; if this is a template, import what it renders to (helm template)");
            }
            account.reject_file((line, reason));
        }
    }
}

fn visit(node: &YamlNode, account: &mut LineTracker<'_>, object: ObjectParser) {
    let is_list = |c: &YamlNode| {
        c.shape == NodeKind::List && ["items", "Schedules"].contains(&c.name.as_str())
    };
    let is_wrapping = |c: &YamlNode| {
        ["apiVersion", "kind", "metadata"].contains(&c.name.as_str())
            && !c.contains_key("schedule")
            && !c.contains_key("ScheduleExpression")
    };
    let children = || node.children.iter();
    if node.shape == NodeKind::List {
        children().for_each(|item| visit(item, account, object));
    } else if children().any(is_list) && children().all(|c| is_list(c) || is_wrapping(c)) {
        account.mark(node.lines(), Fate::Ignored);
        children()
            .filter(|c| is_list(c))
            .for_each(|list| visit(list, account, object));
    } else {
        object(node, account);
    }
}
