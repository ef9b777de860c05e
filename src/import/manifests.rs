//! Parses manifest files in YAML, JSON or TOML into JSON values, and remembers each value's line and column.
//!
//! Invariant: in YAML, every scalar is a string, except `null`, `true`, `false` and JSON numbers. So `on`, `no` and
//! `010` stay strings.

use serde_json::Value;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::yaml_tree::{self, NodeKind, YamlDialect, YamlNode};
use punctual_validate::body;
use punctual_validate::problem::Error;
use punctual_wire::Manifest;

pub use super::yaml_tree::{AliasBudget, quote};

/// A position in a file: line and column, both counted from 1.
pub type Place = (usize, usize);

/// One manifest, not checked yet.
#[derive(Debug)]
pub struct Document(YamlNode);

impl Document {
    #[must_use]
    pub fn json(&self) -> Value {
        self.0.json()
    }

    /// Parses the document as a manifest, without checking its `spec`.
    ///
    /// # Errors
    /// The error that the server would return for the same document in a request body.
    pub fn manifest(&self) -> Result<Manifest, Error> {
        body::read(self.json().to_string().as_bytes())
    }

    /// Returns the position of the field at a JSON pointer, or of its nearest existing parent.
    #[must_use]
    pub fn place_of(&self, pointer: &str) -> Place {
        let mut node = &self.0;
        for part in pointer.split('/').skip(1) {
            let name = part.replace("~1", "/").replace("~0", "~");
            let member = node.children.iter().find(|child| child.name == name);
            match member.or_else(|| node.children.get(part.parse::<usize>().ok()?)) {
                Some(child) => node = child,
                None => break,
            }
        }
        (node.line, node.column)
    }
}

/// Parses the manifests in a file: its documents, the items of a list, or the `[[manifests]]` tables in TOML.
///
/// # Errors
/// The first syntax error.
pub fn read(text: &str, is_toml: bool) -> Result<Vec<Document>, (Place, String)> {
    read_within(text, is_toml, &mut AliasBudget::default())
}

/// Like [`read`], for one of several files that share a size limit for expanding YAML aliases.
///
/// # Errors
/// The first syntax error, or the limit is reached.
pub fn read_within(
    text: &str,
    is_toml: bool,
    budget: &mut AliasBudget,
) -> Result<Vec<Document>, (Place, String)> {
    let text = text.trim_start_matches(punctual_base::text::MARK);
    let documents = match is_toml {
        true => TomlParser::read(text)?,
        false => yaml_tree::parse(text, YamlDialect::Manifest, budget)?.documents,
    };
    let manifests = documents.into_iter().flat_map(|node| match node.shape {
        NodeKind::List | NodeKind::Scalar(Value::Null) => node.children,
        _ => vec![node],
    });
    Ok(manifests.map(Document).collect())
}

struct TomlParser<'a> {
    text: &'a str,
    /// The byte offset at which each line starts.
    lines: Vec<usize>,
}

impl<'a> TomlParser<'a> {
    fn read(text: &'a str) -> Result<Vec<YamlNode>, (Place, String)> {
        let file = Self {
            text,
            lines: [0]
                .into_iter()
                .chain(text.match_indices('\n').map(|(at, _)| at + 1))
                .collect(),
        };
        let table = DeTable::parse(text).map_err(|error| {
            (
                file.place(error.span().unwrap_or_default().start),
                format!("is not TOML: {}", error.message()),
            )
        })?;
        let root = file.node("", 0, &DeValue::Table(table.into_inner()))?;
        Ok(
            if root.children.iter().all(|child| child.name == "manifests") {
                root.children
            } else {
                vec![root]
            },
        )
    }

    fn place(&self, offset: usize) -> Place {
        let line = self.lines.partition_point(|start| *start <= offset);
        let before = self
            .lines
            .get(line - 1)
            .and_then(|start| self.text.get(*start..offset));
        (line, before.unwrap_or_default().chars().count() + 1)
    }

    fn node(
        &self,
        name: &str,
        offset: usize,
        value: &DeValue<'_>,
    ) -> Result<YamlNode, (Place, String)> {
        let (line, column) = self.place(offset);
        let number = |number: Option<serde_json::Number>| match number {
            Some(number) => Ok(NodeKind::Scalar(number.into())),
            None => Err((
                (line, column),
                "is a number that JSON cannot represent".to_owned(),
            )),
        };
        let mut children = Ok(Vec::new());
        let shape = match value {
            DeValue::String(text) => NodeKind::Scalar(text.to_string().into()),
            DeValue::Datetime(at) => NodeKind::Scalar(at.to_string().into()),
            DeValue::Boolean(flag) => NodeKind::Scalar((*flag).into()),
            DeValue::Integer(whole) => number(
                i64::from_str_radix(whole.as_str(), whole.radix())
                    .ok()
                    .map(Into::into),
            )?,
            DeValue::Float(float) => number(
                float
                    .as_str()
                    .parse()
                    .ok()
                    .and_then(serde_json::Number::from_f64),
            )?,
            DeValue::Array(items) => {
                children = items
                    .iter()
                    .map(|item: &Spanned<_>| self.node("", item.span().start, item.get_ref()))
                    .collect();
                NodeKind::List
            }
            DeValue::Table(table) => {
                children = table
                    .iter()
                    .map(|(name, value)| {
                        self.node(name.get_ref(), name.span().start, value.get_ref())
                    })
                    .collect();
                NodeKind::Map
            }
        };
        Ok(YamlNode {
            line,
            column,
            last_line: line,
            name: name.to_owned(),
            shape,
            children: children?,
        })
    }
}
