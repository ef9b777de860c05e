//! Where a request ends in the bytes of a connection.
//!
//! Purpose: hyper is given one request at a time. What follows stays with us, so that the peer's end is seen behind it, and so
//! that every head is looked at from its first byte: a line that ends in a bare line feed is one line to some proxies and two
//! to hyper, which would let a caller hide a request in a header. Callers: `server::deadline`.
//! Invariant: head and body end where hyper lets them end. Where both cannot agree (a broken chunk, a bad length), hyper
//! refuses the request and closes, and nothing is held back any more.

use punctual_base::width;

/// Longest begin of a line that is looked at: the name of a header, and a length.
const LINE_KEPT: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Framing {
    part: Part,
    /// The line that arrives, cut to [`LINE_KEPT`] and without its end; of a head or of chunks.
    line: Vec<u8>,
    /// The last byte was a carriage return.
    is_returned: bool,
    has_lines: bool,
    is_chunked: bool,
    length: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Part {
    #[default]
    Head,
    /// So many bytes of the body are to come.
    Body(u64),
    /// The line with the size of a chunk.
    Size,
    /// So many bytes of a chunk, and the end of its line.
    Chunk(u64),
    Trailers,
    Complete,
    /// Hyper refuses it.
    Broken,
}

impl Framing {
    /// Whether the head has not ended yet.
    pub(super) fn is_head(&self) -> bool {
        self.part == Part::Head
    }

    /// Whether all of the request is there.
    pub(super) fn is_complete(&self) -> bool {
        self.part == Part::Complete
    }

    /// Whether a line of the head ended in a bare line feed.
    pub(super) fn is_broken(&self) -> bool {
        self.part == Part::Broken
    }

    /// Whether something of a request arrived, and not all of it.
    pub(super) fn is_begun(&self) -> bool {
        !matches!(self.part, Part::Head | Part::Complete) || self.has_lines || !self.line.is_empty()
    }

    /// How many of `bytes`, which come next, belong to the request. A bare line feed in the head becomes a zero, which hyper
    /// refuses.
    pub(super) fn take(&mut self, bytes: &mut [u8]) -> usize {
        let mut at = 0;
        while at < bytes.len() && self.part != Part::Complete {
            at += match self.part {
                Part::Broken => bytes.len() - at,
                Part::Body(left) | Part::Chunk(left) => {
                    let taken = width::to_usize(left).min(bytes.len() - at);
                    self.passed(taken);
                    taken
                }
                _ => self.text(bytes.get_mut(at..).unwrap_or_default()),
            };
        }
        at
    }

    fn passed(&mut self, taken: usize) {
        let less = |left: u64| left.saturating_sub(width::to_u64(taken));
        self.part = match self.part {
            Part::Body(left) if less(left) > 0 => Part::Body(less(left)),
            Part::Body(_) => Part::Complete,
            Part::Chunk(left) if less(left) > 0 => Part::Chunk(less(left)),
            _ => Part::Size,
        };
    }

    /// Takes what of `bytes` is inside a line, or one byte of its end. Answers how many.
    fn text(&mut self, bytes: &mut [u8]) -> usize {
        let was_returned = std::mem::take(&mut self.is_returned);
        match bytes {
            [feed @ b'\n', ..] if !was_returned => {
                if self.part == Part::Head {
                    *feed = 0;
                }
                self.part = Part::Broken;
            }
            [b'\n', ..] => self.line_ended(),
            [b'\r', ..] => self.is_returned = true,
            _ => {
                let end = bytes.iter().position(|byte| matches!(byte, b'\r' | b'\n'));
                let (inside, room) = (end.unwrap_or(bytes.len()), LINE_KEPT - self.line.len());
                self.line.reserve_exact(room);
                self.line
                    .extend_from_slice(bytes.get(..inside.min(room)).unwrap_or_default());
                return inside;
            }
        }
        1
    }

    fn line_ended(&mut self) {
        let line = std::mem::take(&mut self.line);
        self.part = match (self.part, line.is_empty()) {
            // Some clients send an empty line behind a body.
            (Part::Head, true) if !self.has_lines => Part::Head,
            (Part::Head, true) => match (self.is_chunked, self.length) {
                (true, _) => Part::Size,
                (false, 0) => Part::Complete,
                (false, length) => Part::Body(length),
            },
            (Part::Head, false) => {
                self.has_lines = true;
                self.header(&line);
                Part::Head
            }
            (Part::Size, _) => match size(&line) {
                Some(0) => Part::Trailers,
                // With the end of its line.
                Some(size) => Part::Chunk(size.saturating_add(2)),
                None => Part::Broken,
            },
            (Part::Trailers, true) => Part::Complete,
            (part, _) => part,
        };
        self.line = line;
        self.line.clear();
    }

    fn header(&mut self, line: &[u8]) {
        let Some(colon) = line.iter().position(|b| *b == b':') else {
            return;
        };
        let (name, value) = line.split_at(colon);
        if name.eq_ignore_ascii_case(b"transfer-encoding") {
            self.is_chunked = true;
        } else if name.eq_ignore_ascii_case(b"content-length") {
            let value = std::str::from_utf8(value.get(1..).unwrap_or_default());
            self.length = value.ok().and_then(|v| v.trim().parse().ok()).unwrap_or(0);
        }
    }
}

/// The size at the head of a chunk, before its extensions.
fn size(line: &[u8]) -> Option<u64> {
    let digits = line.split(|b| matches!(b, b';' | b' ' | b'\t')).next()?;
    u64::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The requests in `bytes`, when they arrive `step` at a time.
    fn split(bytes: &[u8], step: usize) -> Vec<String> {
        let mut found = vec![Vec::new()];
        let mut framing = Framing::default();
        for part in bytes.chunks(step) {
            let mut part = part.to_vec();
            while !part.is_empty() {
                if framing.is_complete() {
                    framing = Framing::default();
                    found.push(Vec::new());
                }
                let taken = framing.take(&mut part);
                found.last_mut().unwrap().extend(part.drain(..taken));
            }
        }
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        found.into_iter().map(text).collect()
    }

    #[test]
    fn requests_are_told_apart_however_they_arrive() {
        let requests = [
            "GET / HTTP/1.1\r\nHost: a\r\n\r\n",
            "POST / HTTP/1.1\r\ncontent-LENGTH:  5 \r\n\r\n\n\n\r\n\n",
            "\r\nPOST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3;a=\"b\"\r\nx\ny\r\n0A\r\n0123456789\r\n0\r\nA: b\r\n\r\n",
            "PUT / HTTP/1.1\r\nContent-Length: 0\r\n\r\n",
        ];
        let all = requests.concat();
        for step in 1..all.len() {
            assert_eq!(split(all.as_bytes(), step), requests, "{step} at a time");
        }
    }

    #[test]
    fn a_bare_line_feed_in_a_head_is_made_unreadable() {
        let head = "GET / HTTP/1.1\r\nX-A: a\nContent-Length: 46\r\n\r\n";
        let seen = split(head.as_bytes(), 7).concat();
        assert_eq!(seen, head.replacen("a\nC", "a\0C", 1));
    }
}
