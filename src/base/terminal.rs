//! Makes a job's output safe to show in a terminal or a web page.
//!
//! The result is valid UTF-8 without control characters, except newline, tab and complete colour codes. So it cannot
//! move the cursor, set the title or write to the clipboard. [`clean_with`] can also keep carriage returns.

use std::borrow::Cow;
use std::io::{self, Write};

const ESC: u8 = 0x1b;
const BEL: u8 = 0x07;
/// An escape sequence that has not ended after this many bytes is shown as text.
const SEQUENCE_MAX: usize = 2_048;
/// Maximum length of a colour code in bytes. Longer codes are removed.
const COLOUR_MAX: usize = 64;

/// Whether colour codes (SGR sequences) stay in the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colours {
    Keep,
    Remove,
}

/// Cleans complete output. Invalid UTF-8 and control characters become U+FFFD, and a carriage return becomes a newline.
#[must_use]
pub fn clean(bytes: &[u8], colours: Colours) -> String {
    let options = CleanOptions {
        colours,
        keeps_returns: false,
        may_continue: false,
    };
    clean_with(bytes, options).0
}

/// Cleans output that may continue, and returns how many bytes it used. It stops before an unfinished character or escape
/// sequence, so the result does not depend on where the output is split.
#[must_use]
pub fn clean_prefix(bytes: &[u8]) -> (String, usize) {
    let options = CleanOptions {
        colours: Colours::Keep,
        keeps_returns: false,
        may_continue: true,
    };
    clean_with(bytes, options)
}

/// Converts a job's complete output to plain text. If carriage returns redraw a line, as in a progress bar, only its
/// last non-empty version remains. The result is replicated state, so changing this function needs a new data version
/// (feature level).
#[must_use]
pub fn plain(bytes: &[u8]) -> String {
    let options = CleanOptions {
        colours: Colours::Remove,
        keeps_returns: true,
        may_continue: false,
    };
    let (text, _) = clean_with(bytes, options);
    let lines = text.split('\n').map(|line| {
        line.rsplit('\r')
            .find(|part| !part.trim().is_empty())
            .unwrap_or_default()
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Whether `character` is a Unicode control that starts or ends a bidirectional embedding, override or isolate.
///
/// These controls reorder the text after them, so they can disguise a line. Arabic and Hebrew are readable without
/// them. [`clean`] and [`plain`] do not remove them, because the output of those functions is part of the replicated
/// state and must not change.
#[must_use]
pub const fn is_direction_control(character: char) -> bool {
    matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces control characters other than tab, and [direction controls](is_direction_control), with U+FFFD.
#[must_use]
pub fn replace_controls(line: &str) -> String {
    let is_control = |c: char| (c.is_control() && c != '\t') || is_direction_control(c);
    line.replace(is_control, "\u{fffd}")
}

/// Writes each [direction control](is_direction_control) as an escape such as `\u202e`. The escape does not change the
/// value of a JSON string or a double-quoted YAML string.
#[must_use]
pub fn escape_direction_controls(text: &str) -> Cow<'_, str> {
    if text.is_ascii() || !text.contains(is_direction_control) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match is_direction_control(character) {
            true => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
            false => escaped.push(character),
        }
    }
    Cow::Owned(escaped)
}

/// A writer for log lines that applies [`escape_direction_controls`]. Each write must consist of whole characters.
#[derive(Debug)]
pub struct EscapingWriter<W>(pub W);

impl<W: Write> Write for EscapingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        let escaped = escape_direction_controls(&text);
        self.0.write_all(escaped.as_bytes()).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// The options of [`clean_with`].
#[derive(Clone, Copy, Debug)]
pub struct CleanOptions {
    pub colours: Colours,
    /// Whether a carriage return stays, instead of becoming a newline.
    pub keeps_returns: bool,
    /// Whether to stop before an unfinished character or escape sequence.
    pub may_continue: bool,
}

impl CleanOptions {
    const fn carriage_return(self) -> char {
        if self.keeps_returns { '\r' } else { '\n' }
    }
}

/// Removes unsafe control characters from a job's output. Returns the text and the number of input bytes consumed.
#[must_use]
pub fn clean_with(bytes: &[u8], options: CleanOptions) -> (String, usize) {
    let mut text = String::with_capacity(bytes.len());
    let mut rest = bytes;
    while !rest.is_empty() {
        let used = match step(rest, options, &mut text) {
            Some(used) => used,
            None if options.may_continue => break,
            None if rest == b"\r" => {
                text.push(options.carriage_return());
                1
            }
            None => {
                text.push(char::REPLACEMENT_CHARACTER);
                1
            }
        };
        rest = rest.get(used..).unwrap_or_default();
    }
    (text, bytes.len() - rest.len())
}

/// Converts the first character or sequence and returns its length; `None` if that depends on bytes yet to come.
fn step(bytes: &[u8], options: CleanOptions, text: &mut String) -> Option<usize> {
    let (shown, used) = match bytes {
        [byte @ (b' '..=b'~' | b'\n' | b'\t'), ..] => (char::from(*byte), 1),
        [b'\r'] => return None,
        [b'\r', b'\r' | b'\n', ..] => return Some(1),
        [b'\r', ..] => (options.carriage_return(), 1),
        [ESC, ..] => match sequence_len(bytes)? {
            0 => (char::REPLACEMENT_CHARACTER, 1),
            len => {
                let sequence = bytes.get(..len)?;
                if options.colours == Colours::Keep && is_colour(sequence) {
                    text.extend(sequence.iter().copied().map(char::from));
                }
                return Some(len);
            }
        },
        _ => character(bytes)?,
    };
    text.push(shown);
    Some(used)
}

fn character(bytes: &[u8]) -> Option<(char, usize)> {
    let start = bytes.get(..4).unwrap_or(bytes);
    match start.utf8_chunks().next()?.valid().chars().next() {
        Some(found) if found.is_control() => Some((char::REPLACEMENT_CHARACTER, found.len_utf8())),
        Some(found) => Some((found, found.len_utf8())),
        None => {
            let invalid = std::str::from_utf8(start).err()?.error_len()?;
            Some((char::REPLACEMENT_CHARACTER, invalid))
        }
    }
}

/// The length of the escape sequence (ECMA-48) at the start; 0 if it is malformed, `None` if it is unfinished.
fn sequence_len(bytes: &[u8]) -> Option<usize> {
    let introducer = *bytes.get(1)?;
    let is_string = matches!(introducer, b']' | b'P' | b'X' | b'^' | b'_');
    let (first, last_inner) = match introducer {
        b'[' => (2, 0x3f),
        _ if is_string => (2, 0),
        _ => (1, 0x2f),
    };
    for at in first..SEQUENCE_MAX {
        let byte = *bytes.get(at)?;
        match byte {
            BEL if is_string => return Some(at + 1),
            ESC if is_string && *bytes.get(at + 1)? == b'\\' => return Some(at + 2),
            ..b' ' => return Some(0),
            _ if is_string || byte <= last_inner => {}
            b' '..=b'~' => return Some(at + 1),
            _ => return Some(0),
        }
    }
    Some(0)
}

fn is_colour(sequence: &[u8]) -> bool {
    let is_parameter = |byte: &u8| byte.is_ascii_digit() || *byte == b';';
    sequence.len() <= COLOUR_MAX
        && matches!(sequence, [ESC, b'[', inner @ .., b'm'] if inner.iter().all(is_parameter))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CASES: &[(&[u8], &str)] = &[
        (b"plain\ttext\n", "plain\ttext\n"),
        ("größe 日本 🎉".as_bytes(), "größe 日本 🎉"),
        (b"\x1b[1;31mred\x1b[m", "\x1b[1;31mred\x1b[m"),
        (b"a\x1b[2J\x1b[10;10H\x1b[?25l\x1b[>4;2mb", "ab"),
        (b"a\x1b]0;title\x07b\x1b]52;c;eA==\x1b\\c", "abc"),
        (b"a\x1bcb\x1b(Bc\x1bP$q\x1b\\d", "abcd"),
        (b"\x1b]unended\nnext", "\u{fffd}]unended\nnext"),
        (b"10%\r20%\r\nend\r", "10%\n20%\nend\n"),
        (
            b"\0\x07\x08\x7f\xc2\x9b",
            "\u{fffd}\u{fffd}\u{fffd}\u{fffd}\u{fffd}",
        ),
        (b"caf\xe9 \xff \xe6", "caf\u{fffd} \u{fffd} \u{fffd}"),
        (b"\x1b[31", "\u{fffd}[31"),
    ];

    #[test]
    fn only_text_and_colours_remain() {
        for (bytes, expected) in CASES {
            assert_eq!(clean(bytes, Colours::Keep), *expected);
        }
        assert_eq!(clean(b"\x1b[31mred\x1b[0m", Colours::Remove), "red");
    }

    #[test]
    fn the_result_does_not_depend_on_where_the_output_is_split() {
        for (bytes, expected) in CASES {
            for split in 0..=bytes.len() {
                let (first, used) = clean_prefix(&bytes[..split]);
                let whole = first + &clean(&bytes[used..], Colours::Keep);
                assert_eq!(whole, *expected, "split at {split}");
            }
        }
    }

    #[test]
    fn replicated_text_keeps_its_direction_controls() {
        let text = "a\u{202e}b\u{2066}c";
        assert_eq!(plain(text.as_bytes()), text);
        assert_eq!(clean(text.as_bytes(), Colours::Remove), text);
        assert_eq!(escape_direction_controls(text), r"a\u202eb\u2066c");
    }

    #[test]
    fn an_endless_sequence_does_not_hold_back_the_output() {
        let bytes = [b"\x1b]".as_slice(), &[b'x'; SEQUENCE_MAX]].concat();
        assert_eq!(clean_prefix(&bytes).1, bytes.len());
    }
}
