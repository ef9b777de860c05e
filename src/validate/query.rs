//! Decodes query strings and percent-encoded text.

use crate::problem::Error;
use punctual_base::excerpt::excerpt;

/// Splits and decodes a query string.
///
/// # Errors
/// `invalid_parameter` if the text is not percent-encoded UTF-8.
pub fn parse_query(text: &str) -> Result<Vec<(String, String)>, Error> {
    let mut out = Vec::new();
    if text.is_empty() {
        return Ok(out);
    }
    for part in text.split('&').filter(|p| !p.is_empty()) {
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        let decode = |t: &str| {
            percent_decode(&t.replace('+', " ")).ok_or_else(|| {
                Error::parameter(
                    "query",
                    format!("{:?} is not percent-encoded UTF-8", excerpt(part)),
                )
            })
        };
        out.push((decode(name)?, decode(value)?));
    }
    Ok(out)
}

/// Decodes escapes such as `%41`. Returns `None` for an invalid escape or invalid UTF-8.
#[must_use]
pub fn percent_decode(text: &str) -> Option<String> {
    if !text.contains('%') {
        return Some(text.to_owned());
    }
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        if byte != b'%' {
            out.push(byte);
            continue;
        }
        let high = char::from(bytes.next()?).to_digit(16)?;
        let low = char::from(bytes.next()?).to_digit(16)?;
        out.push(u8::try_from(high * 16 + low).ok()?);
    }
    String::from_utf8(out).ok()
}
