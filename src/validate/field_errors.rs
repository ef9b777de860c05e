//! Collects the validation errors of a request, so that the client learns of all invalid fields at once.
//!
//! Invariant: a converter's result is used only if [`ValidationErrors::finish`] returns `Ok`.

use crate::problem::{Code, Error};
use punctual_base::excerpt::{excerpt, short_message};
use punctual_base::time::Millis;
use punctual_base::width;
use punctual_wire::limits::Bound;
use punctual_wire::{FieldError, Span};

/// Maximum number of invalid fields in one error response.
const ISSUES_MAX: usize = 50;

/// The path of a value in the request body. Each level borrows its parent, so a string is built only for an error.
#[derive(Clone, Copy, Debug)]
pub enum FieldPath<'a> {
    /// The body itself.
    Root,
    /// A field of an object.
    Key(&'a FieldPath<'a>, &'a str),
    /// An element of an array.
    Index(&'a FieldPath<'a>, usize),
}

impl<'a> FieldPath<'a> {
    /// Returns the path of the field `name` under this path.
    #[must_use]
    pub const fn key(&'a self, name: &'a str) -> FieldPath<'a> {
        FieldPath::Key(self, name)
    }

    /// Returns the path of the array element `index` under this path.
    #[must_use]
    pub const fn index(&'a self, index: usize) -> FieldPath<'a> {
        FieldPath::Index(self, index)
    }

    /// Formats the path as a JSON pointer (RFC 6901).
    #[must_use]
    pub fn pointer(&self) -> String {
        match self {
            Self::Root => String::new(),
            Self::Key(parent, name) => {
                let mut text = parent.pointer();
                text.push('/');
                text.push_str(&escape(name));
                text
            }
            Self::Index(parent, index) => format!("{}/{index}", parent.pointer()),
        }
    }
}

/// Shortens and escapes a field name for use in an error's JSON pointer.
#[must_use]
pub fn escape(name: &str) -> String {
    excerpt(name).replace('~', "~0").replace('/', "~1")
}

#[derive(Debug, Default)]
pub struct ValidationErrors {
    errors: Vec<FieldError>,
}

impl ValidationErrors {
    /// Records an error for the field at `at`.
    pub fn add(&mut self, at: &FieldPath<'_>, code: &str, detail: impl Into<String>) {
        if self.errors.len() < ISSUES_MAX {
            self.add_at(at.pointer(), code, detail);
        }
    }

    /// Records an error for the field at a JSON pointer.
    pub fn add_at(&mut self, pointer: String, code: &str, detail: impl Into<String>) {
        if self.errors.len() < ISSUES_MAX {
            self.errors.push(FieldError {
                pointer: short_message(pointer),
                code: code.to_owned(),
                detail: short_message(detail.into()),
            });
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }

    /// Ends the validation.
    ///
    /// # Errors
    /// One error that lists all invalid fields, if any were recorded.
    pub fn finish(self) -> Result<(), Error> {
        if self.errors.is_empty() {
            Ok(())
        } else {
            Err(Error::fields(self.errors))
        }
    }

    /// Ends the validation and unwraps `made`, the converter's result. It must be `Some` if no error was recorded.
    ///
    /// # Errors
    /// As [`ValidationErrors::finish`].
    pub fn finish_with<T>(self, made: Option<T>) -> Result<T, Error> {
        self.finish()?;
        made.ok_or_else(|| {
            Error::new(
                Code::Internal,
                "internal error: a field passed validation but has no value",
            )
        })
    }

    /// Clamps `value` to `bound`, and records an error if it was out of range.
    pub fn number(&mut self, at: &FieldPath<'_>, value: u64, bound: &Bound) -> u64 {
        if value < bound.min || value > bound.max {
            self.add(at, "out_of_range", range_text(value, bound));
        }
        value.clamp(bound.min, bound.max)
    }

    /// Clamps a `u32` to `bound`, and records an error if it was out of range.
    pub fn count(&mut self, at: &FieldPath<'_>, value: u32, bound: &Bound) -> u32 {
        u32::try_from(self.number(at, u64::from(value), bound)).unwrap_or(u32::MAX)
    }

    /// Clamps a duration to `bound` (in milliseconds), and records an error if it was out of range.
    pub fn span(&mut self, at: &FieldPath<'_>, value: Span, bound: &Bound) -> Millis {
        let ms = value.0.0;
        if ms < bound.min || ms > bound.max {
            let (min, max) = (Span(Millis(bound.min)), Span(Millis(bound.max)));
            let detail = format!("{value} is out of range: {min} to {max}");
            self.add(at, "out_of_range", detail);
        }
        Millis(ms.clamp(bound.min, bound.max))
    }

    /// Records an error if `length`, in bytes or items, is outside `bound`.
    pub fn length(&mut self, at: &FieldPath<'_>, length: usize, bound: &Bound) {
        let length = width::to_u64(length);
        if length > bound.max {
            let detail = format!(
                "has {length} {}; the maximum is {} ({} of /v1/limits)",
                bound.unit,
                bound.max,
                bound.name.to_ascii_lowercase()
            );
            self.add(at, "too_long", detail);
        } else if length < bound.min {
            let detail = format!("has {length} {}; the minimum is {}", bound.unit, bound.min);
            self.add(at, "too_short", detail);
        }
    }
}

fn range_text(value: u64, bound: &Bound) -> String {
    format!(
        "{value} is out of range: {} to {} ({} of /v1/limits)",
        bound.min,
        bound.max,
        bound.name.to_ascii_lowercase()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use punctual_wire::limits;

    #[test]
    fn a_field_path_becomes_an_escaped_pointer() {
        let root = FieldPath::Root;
        let items = root.key("items");
        let third = items.index(2);
        assert_eq!(third.key("a/b~c").pointer(), "/items/2/a~1b~0c");
        assert_eq!(root.pointer(), "");
    }

    #[test]
    fn every_wrong_field_is_reported_at_once() {
        let mut issues = ValidationErrors::default();
        let root = FieldPath::Root;
        issues.number(&root.key("priority"), 10, &limits::PRIORITY);
        issues.span(
            &root.key("jitter"),
            Span(Millis::days(8)),
            &limits::JITTER_MS,
        );
        let error = issues.finish().unwrap_err();
        let places: Vec<_> = error.errors.iter().map(|e| e.pointer.as_str()).collect();
        assert_eq!(places, ["/priority", "/jitter"]);
        assert!(error.errors[1].detail.contains("0s to 7d"), "{error:?}");
    }
}
