//! Writes and reads sequences of little-endian fields, which frame every log record and peer message.
//!
//! Invariants:
//! 1. The writer and reader never panic, and never allocate more than the size of the input.
//! 2. [`Reader`] returns [`Fault::Corrupt`] for input that is too short, too long or out of range.

use bytes::Bytes;

use crate::fault::Fault;

/// Appends fields to a buffer.
#[derive(Debug, Default)]
pub struct Writer {
    buffer: Vec<u8>,
}

impl Writer {
    /// Creates a writer with `capacity` bytes preallocated.
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        Self {
            buffer: Vec::with_capacity(capacity),
        }
    }

    /// Appends one byte.
    pub fn u8(&mut self, value: u8) {
        self.buffer.push(value);
    }

    /// Appends a boolean as the byte 0 or 1.
    pub fn bool(&mut self, value: bool) {
        self.buffer.push(u8::from(value));
    }

    /// Appends a little-endian `u16`.
    pub fn u16(&mut self, value: u16) {
        self.buffer.extend_from_slice(&value.to_le_bytes());
    }

    /// Appends a little-endian `u32`.
    pub fn u32(&mut self, value: u32) {
        self.buffer.extend_from_slice(&value.to_le_bytes());
    }

    /// Appends a little-endian `u64`.
    pub fn u64(&mut self, value: u64) {
        self.buffer.extend_from_slice(&value.to_le_bytes());
    }

    /// Appends a count as a `u32`. A count that is too large saturates, so the reader rejects it.
    pub fn count(&mut self, count: usize) {
        self.u32(u32::try_from(count).unwrap_or(u32::MAX));
    }

    /// Appends a length-prefixed byte string.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.buffer.extend_from_slice(bytes);
    }

    /// Appends a length-prefixed UTF-8 string.
    pub fn text(&mut self, text: &str) {
        self.bytes(text.as_bytes());
    }

    /// The bytes written so far.
    #[must_use]
    pub fn written(&self) -> &[u8] {
        &self.buffer
    }

    /// The finished buffer.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        self.buffer
    }
}

/// Reads fields from a buffer without copying their contents.
#[derive(Clone, Debug)]
pub struct Reader {
    rest: Bytes,
    what: &'static str,
}

impl Reader {
    /// Creates a reader for `input`. `what` describes the input in error messages.
    #[must_use]
    pub fn new(input: Bytes, what: &'static str) -> Self {
        Self { rest: input, what }
    }

    fn truncated_error(&self) -> Fault {
        Fault::corrupt(format!("{}: the stored data ends too early", self.what))
    }

    /// Creates a [`Fault::Corrupt`] from the input's description and the reason `why`.
    #[must_use]
    pub fn bad(&self, why: &str) -> Fault {
        Fault::corrupt(format!("{}: {why}", self.what))
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        let head = self
            .rest
            .first_chunk::<N>()
            .copied()
            .ok_or_else(|| self.truncated_error())?;
        self.rest = self.rest.slice(N..);
        Ok(head)
    }

    /// Reads one byte.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if the input ends early.
    pub fn u8(&mut self) -> Result<u8, Fault> {
        self.take::<1>().map(u8::from_le_bytes)
    }

    /// Reads a boolean.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if the byte is missing, or is neither 0 nor 1.
    pub fn bool(&mut self) -> Result<bool, Fault> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(self.bad("a stored boolean is neither 0 nor 1")),
        }
    }

    /// Reads a little-endian `u16`.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if the input ends early.
    pub fn u16(&mut self) -> Result<u16, Fault> {
        self.take::<2>().map(u16::from_le_bytes)
    }

    /// Reads a little-endian `u32`.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if the input ends early.
    pub fn u32(&mut self) -> Result<u32, Fault> {
        self.take::<4>().map(u32::from_le_bytes)
    }

    /// Reads a little-endian `u64`.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if the input ends early.
    pub fn u64(&mut self) -> Result<u64, Fault> {
        self.take::<8>().map(u64::from_le_bytes)
    }

    /// Reads a count of items that take at least `item_min` bytes each.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if the items cannot fit in the remaining input, so a corrupt count cannot cause a large
    /// allocation.
    pub fn count(&mut self, item_min: usize) -> Result<usize, Fault> {
        let count = self.u32()? as usize;
        if count.saturating_mul(item_min) > self.rest.len() {
            return Err(self.truncated_error());
        }
        Ok(count)
    }

    /// Reads a length-prefixed byte string. The result shares the input's memory.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if the input ends early.
    pub fn bytes(&mut self) -> Result<Bytes, Fault> {
        let len = self.count(1)?;
        let bytes = self.rest.slice(..len);
        self.rest = self.rest.slice(len..);
        Ok(bytes)
    }

    /// Reads a length-prefixed string.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if the input ends early or is not UTF-8.
    pub fn text(&mut self) -> Result<String, Fault> {
        let bytes = self.bytes()?;
        String::from_utf8(bytes.to_vec()).map_err(|_| self.bad("text is not UTF-8"))
    }

    /// Number of bytes not read yet.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Checks that the whole input has been read.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if there are trailing bytes.
    pub fn end(self) -> Result<(), Fault> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(self.bad("has unexpected trailing bytes"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_come_back_as_written() -> Result<(), Fault> {
        let mut w = Writer::default();
        w.u8(7);
        w.bool(true);
        w.u16(300);
        w.u32(70_000);
        w.u64(u64::MAX);
        w.bytes(b"abc");
        w.text("é");
        let mut r = Reader::new(Bytes::from(w.finish()), "test");
        assert_eq!(r.u8()?, 7);
        assert!(r.bool()?);
        assert_eq!(r.u16()?, 300);
        assert_eq!(r.u32()?, 70_000);
        assert_eq!(r.u64()?, u64::MAX);
        assert_eq!(r.bytes()?, Bytes::from_static(b"abc"));
        assert_eq!(r.text()?, "é");
        r.end()
    }

    #[test]
    fn truncated_and_invalid_input_is_rejected() {
        let mut r = Reader::new(Bytes::from_static(&[1, 0, 0]), "test");
        assert!(r.u32().is_err());
        let mut r = Reader::new(Bytes::from_static(&[255, 255, 255, 255, 1]), "test");
        assert!(r.bytes().is_err());
        let mut r = Reader::new(Bytes::from_static(&[2]), "test");
        assert!(r.bool().is_err());
        assert!(Reader::new(Bytes::from_static(&[0]), "test").end().is_err());
    }
}
