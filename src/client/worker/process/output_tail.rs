//! Keeps the last part of a child process's output, up to a size limit.

use std::collections::VecDeque;

/// Maximum number of bytes kept from the end of a command's output.
pub const TAIL_MAX: usize = 16 << 10;
/// Maximum size of the kept text as JSON, so that an error that includes it stays within the 16 KiB limit for errors.
const JSON_MAX: usize = 14 << 10;

/// A buffer that keeps only the most recent output.
#[derive(Debug, Default)]
pub(super) struct OutputTail {
    bytes: VecDeque<u8>,
    truncated: bool,
}

/// The part of a command's output that is stored with the attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Output {
    /// The output as text, with invalid UTF-8 replaced.
    pub text: String,
    /// Whether earlier output was dropped.
    pub truncated: bool,
}

impl Output {
    /// The last line before any stack trace, truncated and without terminal codes. It is used in one-line error
    /// messages.
    pub(super) fn last_line(&self) -> String {
        let text = punctual_wire::terminal::plain(self.text.as_bytes());
        super::error_line::find(&text).chars().take(200).collect()
    }
}

impl OutputTail {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        let keep = bytes.len().min(TAIL_MAX);
        let (dropped, kept) = bytes.split_at(bytes.len() - keep);
        self.bytes.extend(kept);
        let over = self.bytes.len().saturating_sub(TAIL_MAX);
        self.bytes.drain(..over);
        self.truncated |= over > 0 || !dropped.is_empty();
    }

    /// Returns the kept output. It starts at a character boundary, and fits into `JSON_MAX` bytes of JSON.
    pub(super) fn output(&self) -> Output {
        let bytes: Vec<u8> = self.bytes.iter().copied().collect();
        // Truncation may have split a UTF-8 character. Skip its remaining bytes, of which there are at most three.
        let broken = bytes
            .iter()
            .take(3)
            .take_while(|b| (**b & 0xC0) == 0x80)
            .count();
        let start = if self.truncated { broken } else { 0 };
        let text = String::from_utf8_lossy(bytes.get(start..).unwrap_or_default()).into_owned();
        let mut budget = JSON_MAX;
        let mut from = text.len();
        for (at, c) in text.char_indices().rev() {
            let Some(left) = budget.checked_sub(json_len(c)) else {
                break;
            };
            budget = left;
            from = at;
        }
        Output {
            truncated: self.truncated || from > 0,
            text: text.get(from..).unwrap_or_default().to_owned(),
        }
    }
}

/// Number of bytes that a character takes inside a JSON string.
const fn json_len(c: char) -> usize {
    match c {
        '"' | '\\' | '\n' | '\r' | '\t' | '\u{8}' | '\u{c}' => 2,
        '\0'..='\u{1f}' => 6,
        c => c.len_utf8(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(pieces: &[&[u8]]) -> Output {
        let mut tail = OutputTail::default();
        for piece in pieces {
            tail.push(piece);
        }
        tail.output()
    }

    #[test]
    fn short_output_is_kept_whole() {
        let out = tail(&[b"one\n", b"two\n\n"]);
        assert_eq!(out.text, "one\ntwo\n\n");
        assert!(!out.truncated);
        assert_eq!(out.last_line(), "two");
    }

    #[test]
    fn the_last_line_has_no_progress_bar_or_escape_sequence() {
        let bar = b"\x1b[32mcopying a large file\x1b[0m\r".repeat(400);
        for end in [
            "disk full\n",
            "\x1b[Kdisk full\r\n\x1b[0m\n",
            "disk full\r  \r",
        ] {
            assert_eq!(tail(&[&bar, end.as_bytes()]).last_line(), "disk full");
        }
    }

    #[test]
    fn long_output_keeps_its_end_and_is_marked_truncated() {
        let long = vec![b'a'; 3 * TAIL_MAX];
        let out = tail(&[&long, b"END"]);
        assert!(out.truncated && out.text.ends_with("aEND"));
        assert_eq!(out.text.len(), JSON_MAX);
        assert!(tail(&[&vec![b'x'; TAIL_MAX + 1]]).truncated);
    }

    #[test]
    fn text_fits_as_json_whatever_it_holds() {
        for byte in [0u8, b'"', b'\n', 0xff, b'z'] {
            let out = tail(&[&vec![byte; TAIL_MAX]]);
            let json = serde_json::to_string(&out.text).unwrap();
            assert!(json.len() <= JSON_MAX + 2, "{byte}: {}", json.len());
            assert!(json.len() > JSON_MAX - 8, "{byte}: {}", json.len());
        }
    }

    #[test]
    fn a_split_utf8_character_is_dropped() {
        let mut text = "é".repeat(TAIL_MAX / 2 + 5).into_bytes();
        text.push(b'!');
        let out = tail(&[&text]);
        assert!(
            out.text.starts_with('é') && out.text.ends_with('!'),
            "{:?}",
            &out.text[..9]
        );
        assert!(tail(&[b"a\xffb"]).text == "a\u{fffd}b");
    }
}
