//! Holds the value of a row in memory, in either encoded or decoded form.
//!
//! Invariant: encoding and then decoding a row gives an equal row, so the state machine gets the same result with
//! either form.

mod hot_rows;

use std::any::Any;
use std::borrow::Cow;
use std::fmt::Debug;
use std::sync::Arc;

use crate::value::{self, StoredRow};
use punctual_base::fault::Fault;
use punctual_base::record;
use punctual_model::execution::Execution;
use punctual_model::schedule::{Schedule, ScheduleStatus};

pub use hot_rows::HotRow;

/// Maximum size of a row that stays decoded. A larger row is encoded at once, so that a size error is reported for the
/// command that wrote the row.
const DECODED_BYTES_MAX: u16 = 16 << 10;

/// The value of a row, encoded or decoded. Clones share the content.
#[derive(Clone, Debug)]
pub struct Row(RowContent);

#[derive(Clone, Debug)]
enum RowContent {
    Encoded(Arc<[u8]>),
    /// The decoded row, and its estimated memory use in bytes.
    Decoded(Arc<dyn DecodedRow>, u16),
}

/// The methods of a [`HotRow`] that are needed through a trait object.
trait DecodedRow: Any + Debug + Send + Sync {
    fn encode(&self) -> Result<Vec<u8>, Fault>;
    fn equals(&self, encoded: &[u8]) -> bool;
}

impl<T: HotRow> DecodedRow for T {
    fn encode(&self) -> Result<Vec<u8>, Fault> {
        value::encode(self)
    }

    fn equals(&self, encoded: &[u8]) -> bool {
        value::decode::<T>(encoded).is_ok_and(|row| row == *self)
    }
}

impl Row {
    /// Copies an encoded row.
    #[must_use]
    pub fn copy_of(bytes: &[u8]) -> Self {
        // Avoid allocating for empty values, which are common because every timer's row is empty.
        Self(RowContent::Encoded(match bytes.is_empty() {
            true => Arc::default(),
            false => bytes.into(),
        }))
    }

    /// Keeps `row` decoded if it is small, and encodes it otherwise.
    ///
    /// # Errors
    /// As [`value::encode`].
    pub fn hot<T: HotRow>(row: Arc<T>) -> Result<Self, Fault> {
        match decoded_bytes(&*row) {
            Some(bytes) => Ok(Self(RowContent::Decoded(row, bytes))),
            None => value::encode(&*row).map(Self::from),
        }
    }

    /// Replaces this encoded row with its decoded form, `decoded`, if that is small enough.
    pub(crate) fn with_decoded<T: HotRow>(self, decoded: &Arc<T>) -> Self {
        // A row in an earlier format stays encoded, because encoding it again would give different bytes.
        let is_current =
            matches!(&self.0, RowContent::Encoded(bytes) if bytes.first() == Some(&record::FORMAT));
        match decoded_bytes(&**decoded).filter(|_| is_current) {
            Some(bytes) => Self(RowContent::Decoded(Arc::<T>::clone(decoded), bytes)),
            None => self,
        }
    }

    /// Decodes a small schedule, status or execution. A damaged row stays as it is, for its reader to report.
    pub(crate) fn decode_in_place(&mut self) {
        fn decoded<T: HotRow>(row: &Row) -> Option<Row> {
            Some(row.clone().with_decoded(&row.share::<T>().ok()?))
        }
        let kind = match &self.0 {
            RowContent::Encoded(bytes) if bytes.len() <= DECODED_BYTES_MAX.into() => {
                value::kind(bytes)
            }
            _ => None,
        };
        let row = match kind {
            Some(Schedule::KIND) => decoded::<Schedule>(self),
            Some(ScheduleStatus::KIND) => decoded::<ScheduleStatus>(self),
            Some(Execution::KIND) => decoded::<Execution>(self),
            _ => None,
        };
        if let Some(row) = row {
            *self = row;
        }
    }

    /// The length of this row, if it is encoded.
    pub(crate) fn encoded_len(&self) -> Option<usize> {
        match &self.0 {
            RowContent::Encoded(bytes) => Some(bytes.len()),
            RowContent::Decoded(..) => None,
        }
    }

    /// The bytes that the store has, or will have, for this row.
    ///
    /// # Errors
    /// As [`value::encode`].
    pub fn encoded(&self) -> Result<Cow<'_, [u8]>, Fault> {
        match &self.0 {
            RowContent::Encoded(bytes) => Ok(Cow::Borrowed(bytes)),
            RowContent::Decoded(row, _) => row.encode().map(Cow::Owned),
        }
    }

    /// Returns a decoded copy of the row that the caller may change.
    ///
    /// # Errors
    /// As [`value::decode`].
    pub fn decode<T: StoredRow>(&self) -> Result<T, Fault> {
        if let RowContent::Decoded(row, _) = &self.0
            && let Some(row) = (&**row as &dyn Any).downcast_ref::<T>()
        {
            return Ok(row.clone());
        }
        value::decode(&self.encoded()?)
    }

    /// [`Self::decode`] without a copy if the row is decoded already.
    ///
    /// # Errors
    /// As [`value::decode`].
    pub fn share<T: HotRow>(&self) -> Result<Arc<T>, Fault> {
        if let RowContent::Decoded(row, _) = &self.0
            && let Ok(row) = (Arc::clone(row) as Arc<dyn Any + Send + Sync>).downcast()
        {
            return Ok(row);
        }
        value::decode(&self.encoded()?).map(Arc::new)
    }

    /// Estimates the row's memory use in bytes. The result is at least the length of [`Self::encoded`].
    #[must_use]
    pub fn memory(&self) -> usize {
        match &self.0 {
            RowContent::Encoded(bytes) => bytes.len(),
            RowContent::Decoded(_, bytes) => usize::from(*bytes),
        }
    }

    pub(crate) const fn is_decoded(&self) -> bool {
        matches!(self.0, RowContent::Decoded(..))
    }

    pub(crate) fn to_vec(&self) -> Result<Vec<u8>, Fault> {
        self.encoded().map(Cow::into_owned)
    }

    /// Encodes the row for the in-memory test store. Also checks that it decodes to an equal row, and that it does not
    /// exceed its memory estimate.
    pub(crate) fn into_checked_bytes(self) -> Result<Arc<[u8]>, Fault> {
        let (row, memory) = match self.0 {
            RowContent::Encoded(bytes) => return Ok(bytes),
            RowContent::Decoded(row, memory) => (row, usize::from(memory)),
        };
        let bytes = row.encode()?;
        if bytes.len() > memory || !row.equals(&bytes) {
            return Err(Fault::invariant(format!(
                "a row changes when it is encoded, or exceeds its estimate of {memory} bytes: {row:?}"
            )));
        }
        Ok(bytes.into())
    }
}

/// Returns the memory use of `row` in bytes, or `None` if the row must not stay decoded.
fn decoded_bytes<T: HotRow>(row: &T) -> Option<u16> {
    let bytes = u16::try_from(size_of::<T>() + row.heap_bytes()?).ok()?;
    (bytes <= DECODED_BYTES_MAX).then_some(bytes)
}

impl From<Vec<u8>> for Row {
    fn from(bytes: Vec<u8>) -> Self {
        Self::copy_of(&bytes)
    }
}

impl PartialEq for Row {
    fn eq(&self, other: &Self) -> bool {
        self.encoded().ok() == other.encoded().ok()
    }
}

impl Eq for Row {}
