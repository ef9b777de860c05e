//! Defines the API types for paginated lists, basic and full views, and the result of each item in a batch request.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Problem;

/// One page of a list, in key order. A page may be shorter than asked for (even empty) while `next_cursor` is set.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Page<T> {
    /// The items, up to `page_size` of them.
    pub items: Vec<T>,
    /// Pass this as `cursor` to get the next page; `null` on the last page.
    #[serde(default)]
    pub next_cursor: Option<String>,
}

impl<T> Default for Page<T> {
    fn default() -> Self {
        Self {
            items: Vec::new(),
            next_cursor: None,
        }
    }
}

/// How much of an object a response includes. Complete objects have no `view` field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum View {
    /// Without the payload. An object in this view cannot be written back.
    Basic,
    /// With everything.
    Full,
}

/// The result of one item in a batch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ItemStatus {
    /// The HTTP status that the same request would have got alone.
    pub status: u16,
    /// The error if the item was rejected, otherwise `null`.
    #[serde(default)]
    pub problem: Option<Problem>,
}
