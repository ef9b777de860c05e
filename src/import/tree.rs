//! YAML and JSON as a tree that knows its lines.
//!
//! Callers: `kubernetes`, `eventbridge`, `manifests`. Invariants: for [`read`] plain scalars mean what they mean to `kubectl` (YAML 1.1: `no` is false,
//! `0644` is octal); a name that stands twice is refused; depth and size are bounded, also through aliases.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, Span, StrInput};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::account::{Account, Lines};
use super::{Fate, Objection};

const DEPTH_MAX: usize = 60;
/// Bytes, about, that the anchors and aliases of a file may copy.
const COPIED_MAX: usize = 32 << 20;

#[derive(Clone, Debug)]
pub(super) struct Node {
    /// Where it begins; of a member, where its name stands.
    pub(super) line: usize,
    pub(super) column: usize,
    pub(super) last_line: usize,
    /// Empty unless it is a member of a map.
    pub(super) name: String,
    pub(super) shape: Shape,
    /// Items of a list, or members of a map.
    pub(super) children: Vec<Node>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Shape {
    Scalar(Value),
    List,
    Map,
}

impl Node {
    pub(super) fn lines(&self) -> Lines {
        self.line..=self.last_line
    }

    pub(super) fn objection(&self, reason: &str) -> Objection {
        (
            self.line,
            format!("{} {reason}", self.name).trim_start().to_owned(),
        )
    }

    pub(super) fn unknown(&self) -> Objection {
        self.objection(
            "is not known at this place; correct its name or its indentation, or remove it",
        )
    }

    fn is_null(&self) -> bool {
        self.shape == Shape::Scalar(Value::Null)
    }

    /// Without those that are `null`, which stands for "not set".
    pub(super) fn members(&self) -> Result<impl Iterator<Item = &Self>, Objection> {
        match self.shape {
            Shape::Map => Ok(self.children.iter().filter(|c| !c.is_null())),
            _ => Err(self.objection("must be a map of names and values")),
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&Self> {
        self.members().ok()?.find(|c| c.name == name)
    }

    pub(super) fn need(&self, name: &str) -> Result<&Self, Objection> {
        self.get(name)
            .ok_or_else(|| self.objection(&format!("has no {name}; add it")))
    }

    /// Whether a member has this name, at any depth.
    pub(super) fn holds(&self, name: &str) -> bool {
        self.name == name || self.children.iter().any(|c| c.holds(name))
    }

    pub(super) fn text(&self) -> Result<&str, Objection> {
        match &self.shape {
            Shape::Scalar(Value::String(text)) => Ok(text),
            _ => Err(self.objection("must be text; put it in quotes")),
        }
    }

    pub(super) fn number(&self, min: u64, max: u64) -> Result<u64, Objection> {
        let number = self.json().as_u64().filter(|n| (min..=max).contains(n));
        number.ok_or_else(|| self.objection(&format!("must be a whole number from {min} to {max}")))
    }

    /// What its text stands for.
    pub(super) fn one_of<T: Clone>(&self, words: &[(&str, T)]) -> Result<T, Objection> {
        let found = words.iter().find(|(word, _)| self.text() == Ok(word));
        found.map(|(_, meaning)| meaning.clone()).ok_or_else(|| {
            let words: Vec<_> = words.iter().map(|(word, _)| *word).collect();
            self.objection(&format!("must be {}", words.join(" or ")))
        })
    }

    pub(super) fn json(&self) -> Value {
        match &self.shape {
            Shape::Scalar(value) => value.clone(),
            Shape::List => self.children.iter().map(Self::json).collect(),
            Shape::Map => self
                .children
                .iter()
                .map(|c| (c.name.clone(), c.json()))
                .collect(),
        }
    }

    /// Bytes, about, and levels.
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

type Reader = fn(&Node, &mut Account<'_>);

/// Hands every object of a file to `object`: documents, JSON values one after the other, and the items of lists.
pub(super) fn read(text: &str, account: &mut Account<'_>, object: Reader) {
    match documents(text, plain) {
        Ok(documents) => {
            for document in documents.iter().filter(|d| !d.is_null()) {
                visit(document, account, object);
            }
        }
        Err(((line, _), mut reason)) => {
            if text.contains("{{") {
                reason
                    .push_str("; if this is a template, import what it renders to (helm template)");
            }
            account.refuse_file((line, reason));
        }
    }
}

/// `plain` says what a scalar without quotes means. A mistake comes with its line and column.
pub(super) fn documents(
    text: &str,
    plain: fn(&str) -> Value,
) -> Result<Vec<Node>, ((usize, usize), String)> {
    let mut documents = Vec::new();
    let mut lines_before = 0;
    for piece in json_values(text).unwrap_or_else(|| vec![text.to_owned()]) {
        let mut builder = Builder {
            parser: Parser::new_from_str(&piece),
            plain,
            lines_before,
            column: 1,
            anchors: BTreeMap::new(),
            copied: 0,
        };
        if let Err((line, reason)) = builder.documents(&mut documents) {
            return Err(((line, builder.column), reason));
        }
        lines_before += piece.matches('\n').count();
    }
    Ok(documents)
}

fn visit(node: &Node, account: &mut Account<'_>, object: Reader) {
    let is_list =
        |c: &Node| c.shape == Shape::List && ["items", "Schedules"].contains(&c.name.as_str());
    let is_wrapping = |c: &Node| {
        ["apiVersion", "kind", "metadata"].contains(&c.name.as_str())
            && !c.holds("schedule")
            && !c.holds("ScheduleExpression")
    };
    let children = || node.children.iter();
    if node.shape == Shape::List {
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

/// A loop in a shell prints JSON values one after the other, which is no YAML.
fn json_values(text: &str) -> Option<Vec<String>> {
    let mut stream = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let (mut pieces, mut from) = (Vec::new(), 0);
    while stream.next().transpose().ok()?.is_some() {
        pieces.push(with_plain_strings(text.get(from..stream.byte_offset())?)?);
        from = stream.byte_offset();
    }
    Some(pieces)
}

/// JSON escapes an emoji as two halves, which YAML does not know. No line moves: a string of JSON holds no line end.
fn with_plain_strings(mut json: &str) -> Option<String> {
    let mut plain = String::new();
    while let Some((before, rest)) = json.find('"').map(|at| json.split_at(at)) {
        let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<Value>();
        plain.push_str(&format!("{before}{}", strings.next()?.ok()?));
        json = rest.get(strings.byte_offset()..)?;
    }
    Some(plain + json)
}

struct Builder<'a> {
    parser: Parser<'a, StrInput<'a>>,
    plain: fn(&str) -> Value,
    lines_before: usize,
    /// Of what was read last.
    column: usize,
    anchors: BTreeMap<usize, Node>,
    copied: usize,
}

impl<'a> Builder<'a> {
    fn next(&mut self) -> Result<(Event<'a>, Span), Objection> {
        let next = self
            .parser
            .next()
            .unwrap_or(Ok((Event::StreamEnd, Span::default())));
        self.column = 1 + match &next {
            Ok((_, span)) => span.start.col(),
            Err(error) => error.marker().col(),
        };
        next.map_err(|e| {
            (
                self.lines_before + e.marker().line(),
                format!("is neither YAML nor JSON: {}", e.info()),
            )
        })
    }

    fn documents(&mut self, into: &mut Vec<Node>) -> Result<(), Objection> {
        loop {
            match self.next()?.0 {
                Event::StreamEnd => return Ok(()),
                Event::DocumentStart(_) => into.extend(self.node(0)?),
                _ => {}
            }
        }
    }

    /// `None` at the end of a list or map.
    fn node(&mut self, depth: usize) -> Result<Option<Node>, Objection> {
        let (event, span) = self.next()?;
        let line = self.lines_before + span.start.line();
        let (mut last_line, column) = (line, self.column);
        let (shape, anchor, tag) = match event {
            Event::Scalar(text, style, anchor, tag) => {
                last_line = self.lines_before + span.end.line();
                // A block ends in front of the next line that is indented less.
                if matches!(style, ScalarStyle::Literal | ScalarStyle::Folded)
                    && span.end.col() < span.start.col()
                {
                    last_line = line.max(last_line - 1);
                }
                let is_plain = style == ScalarStyle::Plain && tag.is_none();
                let read = if is_plain { self.plain } else { quoted };
                (Shape::Scalar(read(&text)), anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => (Shape::List, anchor, tag),
            Event::MappingStart(anchor, tag) => (Shape::Map, anchor, tag),
            Event::Alias(anchor) => {
                let known = self.anchors.get(&anchor).cloned();
                let mut copy = known.ok_or((
                    line,
                    "has an alias inside its own anchor; write the value out".to_owned(),
                ))?;
                copy.move_to(line);
                return self.charge(&copy, depth).map(|()| Some(copy));
            }
            _ => return Ok(None),
        };
        if let Some(tag) = tag.filter(|t| !(t.is_yaml_core_schema() && t.suffix == "str")) {
            return Err((
                line,
                format!(
                    "has the tag !{}, as templates do; write the value out",
                    tag.suffix
                ),
            ));
        }
        if depth > DEPTH_MAX {
            return Err((line, format!("is nested deeper than {DEPTH_MAX} levels")));
        }
        let children = match shape {
            Shape::Scalar(_) => Vec::new(),
            Shape::List => {
                std::iter::from_fn(|| self.node(depth + 1).transpose()).collect::<Result<_, _>>()?
            }
            Shape::Map => self.members(depth + 1, &mut last_line)?,
        };
        let last_line = children
            .iter()
            .map(|c| c.last_line)
            .fold(last_line, usize::max);
        let node = Node {
            line,
            column,
            last_line,
            name: String::new(),
            shape,
            children,
        };
        if anchor != 0 {
            self.charge(&node, depth)?;
            self.anchors.insert(anchor, node.clone());
        }
        Ok(Some(node))
    }

    fn charge(&mut self, copy: &Node, depth: usize) -> Result<(), Objection> {
        let (bytes, levels) = copy.size();
        self.copied += bytes;
        if self.copied > COPIED_MAX || depth + levels > DEPTH_MAX {
            let most = COPIED_MAX >> 20;
            return Err((
                copy.line,
                format!("aliases stand for more than {most} MiB or {DEPTH_MAX} levels; use fewer"),
            ));
        }
        Ok(())
    }

    fn members(&mut self, depth: usize, last_line: &mut usize) -> Result<Vec<Node>, Objection> {
        let (mut own, mut merged) = (BTreeMap::new(), Vec::new());
        while let Some(key) = self.node(depth)? {
            let (Shape::Scalar(name), Some(mut value)) = (&key.shape, self.node(depth)?) else {
                return Err(key.objection("has a list or a map where a name should stand"));
            };
            value.name = name
                .as_str()
                .map_or_else(|| name.to_string(), str::to_owned);
            (value.line, value.column, self.column) = (key.line, key.column, key.column);
            *last_line = value.last_line.max(key.line);
            if value.name == "<<" {
                // Parsers differ in whether a merge replaces what stands before it.
                if value.members()?.any(|m| own.contains_key(&m.name)) {
                    return Err(value.objection("brings a name that stands above it; put it first"));
                }
                merged.append(&mut value.children);
            }
            if let Some(first) = own.insert(value.name.clone(), value) {
                return Err((
                    key.line,
                    format!(
                        "{} stands in line {} too; remove one, or put --- between documents",
                        first.name, first.line
                    ),
                ));
            }
        }
        own.remove("<<");
        for member in merged {
            own.entry(member.name.clone()).or_insert(member);
        }
        Ok(own.into_values().collect())
    }
}

fn quoted(text: &str) -> Value {
    text.into()
}

fn plain(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "true" | "True" | "TRUE" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "y" | "Y" => {
            return json!(true);
        }
        "false" | "False" | "FALSE" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "n" | "N" => {
            return json!(false);
        }
        _ => {}
    }
    let whole = [("0x", 16), ("0o", 8), ("0", 8), ("", 10)]
        .iter()
        .find_map(|(prefix, radix)| {
            let digits = text
                .strip_prefix(prefix)
                .filter(|d| !d.starts_with(['+', '_']))?;
            u64::from_str_radix(&digits.replace('_', ""), *radix).ok()
        });
    let number = whole.map(Into::into).or_else(|| text.parse().ok());
    number.map_or_else(|| json!(text), Value::Number)
}
