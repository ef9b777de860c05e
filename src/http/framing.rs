//! Finds where each HTTP/1.1 request ends in a connection's bytes, so that hyper gets one request at a time.
//!
//! This lets the server detect a disconnect behind pipelined data, and check every request's headers for bare line
//! feeds. Some proxies read such a line as one line and hyper as two, which would allow request smuggling.
//!
//! Invariant: headers and body end where hyper thinks they end. If the two could disagree, as with a broken chunk or an
//! invalid length, all bytes go to hyper, which rejects the request and closes the connection.

use punctual_base::width;

/// Maximum number of bytes examined per line. This is enough for a header name and a length.
const LINE_KEPT: usize = 64;

#[derive(Debug, Default)]
pub(super) struct RequestFramer {
    part: ParserState,
    /// The start of a header or chunk-size line whose end has not arrived, truncated to [`LINE_KEPT`] bytes.
    line: Vec<u8>,
    /// The last byte was a carriage return.
    after_cr: bool,
    has_lines: bool,
    is_chunked: bool,
    length: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ParserState {
    #[default]
    Head,
    /// Inside the body, with this many bytes left.
    Body(u64),
    /// Inside the line that gives a chunk's size.
    Size,
    /// Inside a chunk, with this many bytes left, including its line ending.
    Chunk(u64),
    Trailers,
    Complete,
    /// The request is malformed, and hyper will reject it.
    Broken,
}

impl RequestFramer {
    /// Whether the headers are still incomplete.
    pub(super) fn is_head(&self) -> bool {
        self.part == ParserState::Head
    }

    /// Whether the whole request has arrived.
    pub(super) fn is_complete(&self) -> bool {
        self.part == ParserState::Complete
    }

    /// Whether the request has a bare line feed or an invalid chunk size.
    pub(super) fn is_broken(&self) -> bool {
        self.part == ParserState::Broken
    }

    /// Whether a request has started to arrive.
    pub(super) fn is_begun(&self) -> bool {
        !matches!(self.part, ParserState::Head | ParserState::Complete)
            || self.has_lines
            || !self.line.is_empty()
    }

    /// Consumes the next `bytes`, and returns how many of them belong to the request. Replaces a bare line feed in the
    /// headers with a zero byte, which hyper rejects.
    pub(super) fn take(&mut self, bytes: &mut [u8]) -> usize {
        let mut at = 0;
        while at < bytes.len() && self.part != ParserState::Complete {
            at += match self.part {
                ParserState::Broken => bytes.len() - at,
                ParserState::Body(left) | ParserState::Chunk(left) => {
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
            ParserState::Body(left) if less(left) > 0 => ParserState::Body(less(left)),
            ParserState::Body(_) => ParserState::Complete,
            ParserState::Chunk(left) if less(left) > 0 => ParserState::Chunk(less(left)),
            _ => ParserState::Size,
        };
    }

    /// Consumes input from the start of `bytes` while parsing a line, such as a header, and returns how many bytes it
    /// consumed. If the whole line is in `bytes`, it consumes the line and its CRLF. Otherwise it consumes either the
    /// text up to the line ending, or a single CR or LF.
    fn text(&mut self, bytes: &mut [u8]) -> usize {
        let was_returned = std::mem::take(&mut self.after_cr);
        match bytes {
            [feed @ b'\n', ..] if !was_returned => {
                if self.part == ParserState::Head {
                    *feed = 0;
                }
                self.part = ParserState::Broken;
            }
            [b'\n', ..] => {
                let line = std::mem::take(&mut self.line);
                self.line_ended(&line);
            }
            [b'\r', ..] => self.after_cr = true,
            _ => {
                let end = memchr::memchr2(b'\r', b'\n', bytes).unwrap_or(bytes.len());
                let kept = &bytes[..end.min(LINE_KEPT - self.line.len())];
                if self.line.is_empty() && bytes[end..].starts_with(b"\r\n") {
                    self.line_ended(kept);
                    return end + 2;
                }
                self.line.extend_from_slice(kept);
                return end;
            }
        }
        1
    }

    fn line_ended(&mut self, line: &[u8]) {
        self.part = match (self.part, line.is_empty()) {
            // Skip the empty line that some clients send after the previous request's body.
            (ParserState::Head, true) if !self.has_lines => ParserState::Head,
            (ParserState::Head, true) => match (self.is_chunked, self.length) {
                (true, _) => ParserState::Size,
                (false, 0) => ParserState::Complete,
                (false, length) => ParserState::Body(length),
            },
            (ParserState::Head, false) => {
                self.has_lines = true;
                self.header(line);
                ParserState::Head
            }
            (ParserState::Size, _) => match size(line) {
                Some(0) => ParserState::Trailers,
                // Add two bytes for the chunk's CR LF.
                Some(size) => ParserState::Chunk(size.saturating_add(2)),
                None => ParserState::Broken,
            },
            (ParserState::Trailers, true) => ParserState::Complete,
            (part, _) => part,
        };
    }

    fn header(&mut self, line: &[u8]) {
        let after = |name: &[u8]| {
            let (start, value) = line.split_at_checked(name.len())?;
            (start.ends_with(b":") && start.eq_ignore_ascii_case(name)).then_some(value)
        };
        if after(b"transfer-encoding:").is_some() {
            self.is_chunked = true;
        } else if let Some(value) = after(b"content-length:") {
            let value = std::str::from_utf8(value).ok();
            self.length = value.and_then(|v| v.trim().parse().ok()).unwrap_or(0);
        }
    }
}

/// Parses a chunk's size line, ignoring its extensions.
fn size(line: &[u8]) -> Option<u64> {
    let digits = line.split(|b| matches!(b, b';' | b' ' | b'\t')).next()?;
    u64::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Splits `bytes` into requests, feeding the parser `step` bytes at a time.
    fn split(bytes: &[u8], step: usize) -> Vec<String> {
        let mut found = vec![Vec::new()];
        let mut framing = RequestFramer::default();
        for part in bytes.chunks(step) {
            let mut part = part.to_vec();
            while !part.is_empty() {
                if framing.is_complete() {
                    framing = RequestFramer::default();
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
            "PUT / HTTP/1.1\r\nContent-Lengths: 9\r\nX-Longer-Than-The-Kept-Part-Of-A-Line: 123456789 123456789 content-length: 9\r\n\r\n",
        ];
        let all = requests.concat();
        for step in 1..=all.len() {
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
