//! Limits the size of a submitted form. Forms need their own limit, because the memory for parsing a form and rendering
//! it again does not count against the API's memory budget for requests.
//!
//! Invariant: a field that the user did not change does not count towards the limit. Otherwise a stored payload alone
//! could exceed the limit, because the form shows it with indentation, which can make it much longer.

use super::{ActionContext, BEFORE, FormValues, plain};
use crate::actions::{Action, FormField};
use crate::visitor::{PageError, RequestContext};

/// Maximum number of values in a submitted form. This is ten times as many as in the console's largest form, the one
/// for selecting executions.
const VALUES_MAX: usize = 10_000;
/// Maximum size of the entered values: four times the largest payload.
const ENTERED_BYTES: usize = 1 << 20;

fn too_large() -> PageError {
    let detail = format!(
        "A form can have {VALUES_MAX} values, and {} MiB of entered text. Go back and enter less.",
        ENTERED_BYTES >> 20
    );
    PageError::new(413, "The form is too large", detail)
}

/// Rejects a submitted form before it is parsed, if it has too many values. Forms outside `/do/` are also rejected if
/// they are too long. The action forms under `/do/` may be longer, because they include stored values.
pub(crate) fn check_body(visitor: &RequestContext) -> Result<(), PageError> {
    let body = visitor.body();
    let action = visitor.path().strip_prefix("/do/").and_then(Action::named);
    let is_too_long = action.is_none() && body.len() > ENTERED_BYTES;
    match is_too_long || body.split(|byte| *byte == b'&').nth(VALUES_MAX).is_some() {
        true => Err(too_large()),
        false => Ok(()),
    }
}

impl ActionContext<'_> {
    /// Checks the size of the values that the user entered in an action's form.
    pub(super) fn check_entered(&self, sent: &FormValues) -> Result<(), PageError> {
        let is_unchanged = |field: &&FormField| sent.text(field) == self.text_before(field, sent);
        let unchanged: Vec<_> = self.action.fields.iter().filter(is_unchanged).collect();
        let entered = sent.0.iter().filter(|(name, _)| {
            !name.starts_with(BEFORE) && !unchanged.iter().any(|field| field.place == name)
        });
        match entered.map(|(_, value)| value.len()).sum::<usize>() > ENTERED_BYTES {
            true => Err(too_large()),
            false => Ok(()),
        }
    }

    /// The text that a field had before the user edited it.
    pub(super) fn text_before(&self, field: &FormField, sent: &FormValues) -> Option<String> {
        match self.target.method {
            "PUT" => Some(field.text_of(&self.begin)),
            _ => sent.get(&format!("{BEFORE}{}", field.place)).map(plain),
        }
    }
}
