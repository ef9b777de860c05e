//! Limits the total size of the errors in a batch response, whose 1,000 items can each have 50 invalid fields.

use super::Error;
use punctual_base::excerpt::excerpt;

/// Once the errors in a batch response exceed this total size, later errors are shortened.
const FULL_BYTES: usize = 1 << 20;
/// The size of a field error's JSON without its pointer and message.
const FIELD_BYTES: usize = 50;

/// Counts the size of a batch's errors so far.
#[derive(Debug, Default)]
pub struct BatchErrors {
    bytes: usize,
}

impl BatchErrors {
    /// Adds an item's error to the total size, and returns the error. Once the total exceeds the limit, each further
    /// error keeps only its first invalid field, and its texts are shortened.
    pub fn fit(&mut self, mut error: Error) -> Error {
        if self.bytes <= FULL_BYTES {
            let fields = error.errors.iter();
            let fields = fields.map(|it| FIELD_BYTES + size(&it.pointer) + size(&it.detail));
            self.bytes += size(&error.detail) + fields.sum::<usize>();
            return error;
        }
        error.detail = excerpt(&error.detail).into_owned();
        error.errors.truncate(1);
        error.errors.shrink_to_fit();
        for field in &mut error.errors {
            field.pointer = excerpt(&field.pointer).into_owned();
            field.detail = excerpt(&field.detail).into_owned();
        }
        error
    }
}

/// The approximate size of `text` as JSON, where a control character takes six bytes.
fn size(text: &str) -> usize {
    text.len() + 5 * text.bytes().filter(|byte| *byte < b' ').count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::field_errors::{FieldPath, ValidationErrors};

    /// Returns the errors of 1,000 items that each have `count` invalid fields.
    fn batch(count: usize, detail: &str) -> Vec<Error> {
        let mut issues = ValidationErrors::default();
        for index in 0..count {
            issues.add(&FieldPath::Root.index(index), "invalid", detail);
        }
        let (error, mut all) = (issues.finish().unwrap_err(), BatchErrors::default());
        (0..1_000).map(|_| all.fit(error.clone())).collect()
    }

    #[test]
    fn a_full_batch_of_ordinary_errors_is_shown_whole() {
        let detail = "x".repeat(100);
        let last = batch(5, &detail).pop().unwrap();
        assert_eq!(last.errors.len(), 5);
        assert_eq!(last.detail, format!("/0: {detail} (and 4 more)"));
    }

    #[test]
    fn beyond_the_limit_each_item_keeps_its_code_and_first_field() {
        let errors = batch(50, &"x".repeat(2_000));
        let (first, last) = (&errors[0], &errors[999]);
        assert_eq!((first.errors.len(), last.errors.len()), (50, 1));
        assert_eq!((last.code, &*last.errors[0].pointer), (first.code, "/0"));
        let json = |error: &Error| serde_json::to_vec(&error.to_wire("")).unwrap().len();
        assert!(errors.iter().map(json).sum::<usize>() < 2 * FULL_BYTES);
    }
}
