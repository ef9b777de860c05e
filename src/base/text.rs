//! Reads the text files that users supply: requests, manifests, configuration, tokens, secrets and certificates.
//!
//! Invariants:
//! 1. A byte order mark, CRLF line ends and UTF-16 (which Windows PowerShell writes for `>`) do not change the result.
//! 2. An error names the cause and the fix. It never quotes the file, which may hold a secret.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::Path;

use crate::limits::BODY_BYTES;

/// The byte order mark.
pub const MARK: &str = "\u{feff}";

/// Reads a file as text with `\n` line ends.
///
/// # Errors
/// The file cannot be read, is larger than a request body may be, or is not text.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&read_bytes(File::open(path)?)?)
}

/// Reads a file that holds one secret or token, without the white space around it.
///
/// # Errors
/// The same as [`read`].
pub fn read_secret(path: impl AsRef<Path>) -> io::Result<String> {
    read(path).map(|text| trim(&text).to_owned())
}

/// Reads a PEM file. Text between its sections may be in any encoding.
///
/// # Errors
/// The same as [`read`].
pub fn read_pem(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    pem(&read_bytes(File::open(path)?)?)
}

/// Removes byte order marks from PEM text. A bundle made with `cat` has one in front of each file that it joins.
///
/// # Errors
/// The same as [`to_utf8`].
pub fn pem(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let text = String::from_utf8_lossy(&to_utf8(bytes)?).replace(MARK, "");
    Ok(text.into_bytes())
}

/// Reads everything from `source`, without decoding it.
///
/// # Errors
/// The source cannot be read, or is larger than a request body may be.
pub fn read_bytes(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(BODY_BYTES.max + 1).read_to_end(&mut bytes)?;
    if bytes.len() > BODY_BYTES.longest() {
        let limit = BODY_BYTES.max >> 20;
        return Err(invalid(format!("the file is larger than {limit} MiB")));
    }
    Ok(bytes)
}

/// Returns the non-blank lines of a file of any size, with their line numbers. Invalid UTF-8 becomes U+FFFD.
///
/// # Errors
/// The source cannot be read, or is not text.
pub fn lines<'a>(
    source: impl Read + 'a,
) -> io::Result<impl Iterator<Item = io::Result<(u64, String)>> + 'a> {
    let mut source = BufReader::new(source);
    let source: Box<dyn BufRead + 'a> = if encoding(source.fill_buf()?) == Encoding::Utf8 {
        Box::new(source)
    } else {
        let mut bytes = Vec::new();
        source.read_to_end(&mut bytes)?;
        Box::new(Cursor::new(to_utf8(&bytes)?.into_owned()))
    };
    let numbered = (1..).zip(source.split(b'\n')).map(|(number, line)| {
        line.map(|line| (number, trim(&String::from_utf8_lossy(&line)).to_owned()))
    });
    Ok(numbered.filter(|line| !line.as_ref().is_ok_and(|(_, text)| text.is_empty())))
}

/// Decodes the contents of a file as text with `\n` line ends.
///
/// # Errors
/// The contents are neither UTF-8 nor UTF-16 with a byte order mark.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let bytes = to_utf8(bytes)?;
    let text = std::str::from_utf8(&bytes).map_err(|error| {
        let valid = bytes.iter().take(error.valid_up_to());
        let line = valid.filter(|byte| **byte == b'\n').count() + 1;
        invalid(format!(
            "line {line} is not UTF-8; save the file as UTF-8 (for example: iconv -f WINDOWS-1252 -t UTF-8)"
        ))
    })?;
    Ok(text.trim_start_matches(MARK).replace("\r\n", "\n"))
}

/// Converts UTF-16 to UTF-8 and leaves other input unchanged, for callers that validate each line separately. A UTF-8
/// byte order mark is kept.
///
/// # Errors
/// The contents are UTF-32, damaged UTF-16, or UTF-16 without a byte order mark.
pub fn to_utf8(bytes: &[u8]) -> io::Result<Cow<'_, [u8]>> {
    let unit = match encoding(bytes) {
        Encoding::Utf8 => return Ok(Cow::Borrowed(bytes)),
        Encoding::Utf16Little => u16::from_le_bytes,
        Encoding::Utf16Big => u16::from_be_bytes,
        Encoding::Unsupported(name) => {
            return Err(invalid(format!(
                "the file is {name}, not UTF-8; save it as UTF-8 (iconv -f {name} -t UTF-8)"
            )));
        }
    };
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units = pairs.iter().skip(1).map(|pair| unit(*pair));
    match char::decode_utf16(units).collect::<Result<String, _>>() {
        Ok(text) if rest.is_empty() => Ok(Cow::Owned(text.into_bytes())),
        _ => Err(invalid(
            "the file is damaged UTF-16, not UTF-8; save it again as UTF-8".into(),
        )),
    }
}

/// Removes white space and byte order marks from both ends of a secret, a token or a line.
#[must_use]
pub fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || MARK.contains(c))
}

#[derive(PartialEq, Eq)]
enum Encoding {
    Utf8,
    Utf16Little,
    Utf16Big,
    /// An unsupported encoding, with the name that `iconv` uses for it.
    Unsupported(&'static str),
}

fn encoding(start: &[u8]) -> Encoding {
    match start {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Encoding::Unsupported("UTF-32"),
        [0xff, 0xfe, ..] => Encoding::Utf16Little,
        [0xfe, 0xff, ..] => Encoding::Utf16Big,
        [1..=0x7f, 0, 1..=0x7f, 0, ..] => Encoding::Unsupported("UTF-16LE"),
        [0, 1..=0x7f, 0, 1..=0x7f, ..] => Encoding::Unsupported("UTF-16BE"),
        _ => Encoding::Utf8,
    }
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn the_way_a_file_was_saved_does_not_change_its_text() {
        let windows = "\u{feff}café 🎉\r\n\r\nb\r\n";
        for saved in [
            windows.as_bytes().to_vec(),
            utf16(windows, u16::to_le_bytes),
            utf16(windows, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&saved).unwrap(), "café 🎉\n\nb\n");
            let lines: Vec<_> = lines(&saved[..]).unwrap().map(Result::unwrap).collect();
            assert_eq!(lines, [(1, "café 🎉".into()), (3, "b".into())]);
        }
    }

    #[test]
    fn errors_name_the_encoding_and_do_not_quote_the_file() {
        let mut cut = utf16("\u{feff}s3cret", u16::to_le_bytes);
        cut.pop();
        for (saved, expected) in [
            (utf16("s3cret", u16::to_le_bytes), "is UTF-16LE"),
            (utf16("s3cret", u16::to_be_bytes), "is UTF-16BE"),
            (b"\xff\xfe\0\0s\0\0\0".to_vec(), "is UTF-32"),
            (cut, "damaged UTF-16"),
            (b"s3cret\ncaf\xe9".to_vec(), "line 2 is not UTF-8"),
        ] {
            let error = decode(&saved).unwrap_err().to_string();
            assert!(
                error.contains(expected) && !error.contains("s3cret"),
                "{error}"
            );
        }
        let endless = read_bytes(io::repeat(b'a')).unwrap_err().to_string();
        assert!(endless.contains("8 MiB"), "{endless}");
    }

    #[test]
    fn secrets_and_certificate_bundles_lose_their_marks() {
        assert_eq!(trim("\u{feff} a b\u{a0}\t\r\n\r\n"), "a b");
        let bundle = pem("\u{feff}A\n\u{feff}B\n".as_bytes()).unwrap();
        assert_eq!(bundle, b"A\nB\n");
    }
}
