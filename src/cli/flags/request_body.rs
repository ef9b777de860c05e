//! Builds JSON request bodies from a file and command-line flags. Flags override the file.
//!
//! Invariant: the file's content is sent unchanged, so that the server validates every field. Values keep their exact
//! text, and duplicate keys are kept.

use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::failure::Failure;
use punctual_base::text;
pub(crate) use punctual_terminal::input::read_bytes;
use punctual_terminal::input::unreadable;
use punctual_wire::Json;

/// A JSON object that is being built. The file's fields come first, in their order, followed by those that flags added.
#[derive(Clone, Debug, Default)]
pub(crate) struct Body(Vec<(String, BodyField)>);

/// The value of one field in a [`Body`].
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
enum BodyField {
    /// Raw JSON, exactly as the user wrote it.
    Given(Json),
    /// A flag's value.
    Flag(Value),
    /// A nested object in which flags have changed fields.
    Object(Body),
}

impl Body {
    /// Reads the body from a JSON file (`-` is standard input). Without a path, the body is empty.
    pub(crate) fn from_file(path: Option<&Path>) -> Result<Self, Failure> {
        let Some(path) = path else {
            return Ok(Self::default());
        };
        Self::from_json(path, &read_text(path)?)
    }

    /// Parses the body from `text`. `path` is used only in error messages.
    pub(crate) fn from_json(path: &Path, text: &str) -> Result<Self, Failure> {
        serde_json::from_str(text).map_err(|error| {
            Failure::usage(format!("{}: not a JSON object: {error}", path.display()))
        })
    }

    /// Sets a field when there is a value.
    pub(crate) fn set(&mut self, name: &str, value: Option<impl Into<Value>>) {
        if let Some(value) = value {
            self.put(name, BodyField::Flag(value.into()));
        }
    }

    /// Sets a field to raw JSON, if there is a value.
    pub(crate) fn set_json(&mut self, name: &str, value: Option<Json>) {
        if let Some(value) = value {
            self.put(name, BodyField::Given(value));
        }
    }

    /// Sets the field `name` of the nested object `outer`, if there is a value.
    pub(crate) fn set_in(&mut self, outer: &str, name: &str, value: Option<impl Into<Value>>) {
        if value.is_some() {
            let mut inner = self.inner(outer);
            inner.set(name, value);
            self.put(outer, BodyField::Object(inner));
        }
    }

    pub(crate) fn set_object(&mut self, name: &str, value: Self) {
        self.put(name, BodyField::Object(value));
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.retain(|(n, _)| n != name);
    }

    /// Removes the field `name` from the nested object `outer`.
    pub(crate) fn drop_in(&mut self, outer: &str, name: &str) {
        let mut inner = self.inner(outer);
        if inner.has(name) {
            inner.0.retain(|(n, _)| n != name);
            self.put(outer, BodyField::Object(inner));
        }
    }

    /// Sets each (name, value) pair as a field of the nested object `outer`.
    pub(crate) fn add_pairs(&mut self, outer: &str, pairs: &[(String, String)]) {
        for (name, value) in pairs {
            self.set_in(outer, name, Some(value.clone()));
        }
    }

    /// Adds the fields of `other`, which replace those of the same name.
    pub(crate) fn extend(&mut self, other: Self) {
        self.0.retain(|(name, _)| !other.has(name));
        self.0.extend(other.0);
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(n, _)| n == name)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a copy of the nested object `name`. It is empty if the field is missing or is not an object.
    pub(crate) fn inner(&self, name: &str) -> Self {
        match self.0.iter().find(|(n, _)| n == name) {
            Some((_, BodyField::Object(body))) => body.clone(),
            Some((_, BodyField::Given(json))) => json.parse().unwrap_or_default(),
            _ => Self::default(),
        }
    }

    /// Replaces the first field with this name, or adds one. A duplicate is kept, so that the server rejects it.
    fn put(&mut self, name: &str, member: BodyField) {
        match self.0.iter_mut().find(|(n, _)| n == name) {
            Some((_, slot)) => *slot = member,
            None => self.0.push((name.to_owned(), member)),
        }
    }
}

impl Serialize for Body {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, member)| (name, member)))
    }
}

impl<'de> Deserialize<'de> for Body {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct BodyVisitor;
        impl<'de> Visitor<'de> for BodyVisitor {
            type Value = Body;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Body, A::Error> {
                let mut body = Body::default();
                while let Some((name, json)) = map.next_entry()? {
                    body.0.push((name, BodyField::Given(json)));
                }
                Ok(body)
            }
        }
        deserializer.deserialize_map(BodyVisitor)
    }
}

/// The flags that supply a job's payload.
#[derive(Debug, Args)]
pub(crate) struct PayloadArgs {
    /// The payload for the worker, as JSON.
    #[arg(long, value_name = "JSON", conflicts_with = "payload_file")]
    payload: Option<String>,
    /// Read the payload from a JSON file; `-` is standard input.
    #[arg(long, value_name = "FILE")]
    payload_file: Option<PathBuf>,
}

impl PayloadArgs {
    pub(crate) fn read(&self) -> Result<Option<Json>, Failure> {
        let (name, text) = match (&self.payload, &self.payload_file) {
            (Some(text), _) => ("--payload".to_owned(), text.clone()),
            (None, Some(path)) => (path.display().to_string(), read_text(path)?),
            (None, None) => return Ok(None),
        };
        Json::from_text(text).map(Some).map_err(|e| {
            Failure::usage(format!(
                "{name}: {e}; a JSON string needs quotes, such as '\"text\"'"
            ))
        })
    }
}

/// The text of a file; `-` is standard input.
pub(crate) fn read_text(path: &Path) -> Result<String, Failure> {
    text::decode(&read_bytes(path)?).map_err(|error| unreadable(path, &error))
}

/// Like [`read_text`], but with a higher size limit, for files that are sent in several requests.
pub(crate) fn read_long_text(path: &Path) -> Result<String, Failure> {
    const MIB_MAX: u64 = 512;
    let read = || {
        let source: Box<dyn Read> = match path == Path::new("-") {
            true => Box::new(std::io::stdin()),
            false => Box::new(std::fs::File::open(path)?),
        };
        let (mut source, mut bytes) = (source.take((MIB_MAX << 20) + 1), Vec::new());
        source.read_to_end(&mut bytes)?;
        match source.limit() {
            0 => Err(std::io::Error::other(format!(
                "the file is larger than {MIB_MAX} MiB; split it"
            ))),
            _ => text::decode(&bytes),
        }
    };
    read().map_err(|error| unreadable(path, &error))
}
