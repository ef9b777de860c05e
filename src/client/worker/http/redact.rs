//! Removes secrets from the responses to HTTP jobs. Targets often echo what they were sent ("no such key: …"), and
//! responses are kept in the history.
//!
//! Invariant: a secret is found behind up to [`LAYERS_MAX`] layers of JSON, URL and HTML escaping, in any mixture of
//! escaped and plain characters, and in Base64 or hexadecimal.

use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};

const MASK: &str = "[secret]";
/// Maximum number of nested escaping layers to undo, such as a URL inside HTML inside JSON.
const LAYERS_MAX: usize = 3;
/// The assumed maximum factor by which escaping lengthens a secret.
const GROWTH: usize = 12;
/// A secret's Base64 and hexadecimal forms are redacted only if it has at least this many bytes. Shorter ones would
/// match ordinary text.
const ENCODED_MIN: usize = 6;
/// The HTML entities for ASCII punctuation, such as `&amp;`.
const ENTITIES: [(&str, char); 33] = [
    ("amp", '&'),
    ("lt", '<'),
    ("gt", '>'),
    ("quot", '"'),
    ("apos", '\''),
    ("plus", '+'),
    ("sol", '/'),
    ("equals", '='),
    ("excl", '!'),
    ("num", '#'),
    ("dollar", '$'),
    ("percnt", '%'),
    ("lpar", '('),
    ("rpar", ')'),
    ("ast", '*'),
    ("comma", ','),
    ("period", '.'),
    ("colon", ':'),
    ("semi", ';'),
    ("quest", '?'),
    ("commat", '@'),
    ("lbrack", '['),
    ("lsqb", '['),
    ("bsol", '\\'),
    ("rbrack", ']'),
    ("rsqb", ']'),
    ("Hat", '^'),
    ("lowbar", '_'),
    ("grave", '`'),
    ("lbrace", '{'),
    ("lcub", '{'),
    ("rcub", '}'),
    ("vert", '|'),
];

/// Removes the secrets of one request from text.
#[derive(Default)]
pub(super) struct Redactor {
    /// Every form in which a secret may appear in unescaped text.
    needles: Vec<Vec<u8>>,
    longest: usize,
}

impl Redactor {
    pub(super) fn add(&mut self, secret: &str) {
        self.longest = self.longest.max(secret.len());
        let unescaped = views(secret.as_bytes()).into_iter().map(|view| view.bytes);
        let forms = unescaped.chain(encodings(secret.as_bytes()));
        let forms = forms.filter(|form| !form.is_empty());
        self.needles.extend(forms.map(|form| folded(&form)));
    }

    /// Returns `text` with the secrets redacted.
    pub(super) fn hide(&self, text: &str) -> String {
        self.hide_start(text.as_bytes(), usize::MAX, false)
    }

    /// Returns the first `wanted` bytes of `text` with the secrets redacted. If `is_cut`, the text may have been
    /// truncated inside a secret, so its end is dropped.
    pub(super) fn hide_start(&self, text: &[u8], wanted: usize, is_cut: bool) -> String {
        let margin = self.longest * GROWTH;
        let end = match is_cut {
            true => text.len().saturating_sub(margin).min(wanted),
            false => text.len().min(wanted),
        };
        let searched = text.get(..end + margin).unwrap_or(text);
        let (mut clean, mut at) = (Vec::new(), 0);
        for found in self.find(searched).iter().filter(|found| found.start < end) {
            if found.start >= at {
                clean.extend(text.get(at..found.start).unwrap_or_default());
                clean.extend(MASK.as_bytes());
            }
            at = at.max(found.end);
        }
        clean.extend(text.get(at..end).unwrap_or_default());
        String::from_utf8_lossy(&clean).into_owned()
    }

    /// Finds the byte ranges of secrets in `text`, in order. The ranges may overlap.
    fn find(&self, text: &[u8]) -> Vec<Range<usize>> {
        if self.needles.is_empty() {
            return Vec::new();
        }
        let mut found = Vec::new();
        for view in views(text) {
            let haystack = folded(&view.bytes);
            let origin = |at: usize| view.origins.get(at).copied().unwrap_or(text.len());
            for needle in &self.needles {
                let windows = haystack.windows(needle.len()).enumerate();
                let starts = windows.filter(|(_, window)| window == needle);
                found.extend(starts.map(|(at, _)| origin(at)..origin(at + needle.len())));
            }
        }
        found.sort_by_key(|range| range.start);
        found
    }
}

/// Normalises text for matching, because form encoding writes a space as `+`, and some targets change the case.
fn folded(bytes: &[u8]) -> Vec<u8> {
    let fold = |byte: &u8| match byte {
        b'+' => b' ',
        other => other.to_ascii_lowercase(),
    };
    bytes.iter().map(fold).collect()
}

/// Encodes a secret in hexadecimal, and in Base64 at each of the three alignments that it can have in a longer text.
fn encodings(secret: &[u8]) -> Vec<Vec<u8>> {
    if secret.len() < ENCODED_MIN {
        return Vec::new();
    }
    let hex: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    let mut forms = vec![hex.into_bytes()];
    for offset in 0..3 {
        let shifted = [&vec![0; offset], secret].concat();
        // Keep only the Base64 characters that depend on the secret alone. Those at either end also encode bits of the
        // surrounding text.
        let own = (offset * 8).div_ceil(6)..shifted.len() * 8 / 6;
        for engine in [STANDARD_NO_PAD, URL_SAFE_NO_PAD] {
            let encoded = engine.encode(&shifted).into_bytes();
            forms.extend(encoded.get(own.clone()).map(<[u8]>::to_vec));
        }
    }
    forms.dedup();
    forms
}

/// A text with some layers of escaping removed.
struct UnescapedText {
    bytes: Vec<u8>,
    /// For each byte, where its source starts in the original text.
    origins: Vec<usize>,
}

/// The byte or character that an escape sequence stands for.
enum DecodedEscape {
    Byte(u8),
    Char(char),
}

/// Reads one escape sequence at the start of a text, and returns its length too.
type Unescape = fn(&[u8]) -> Option<(DecodedEscape, usize)>;

impl UnescapedText {
    fn unescaped(&self, unescape: Unescape) -> Self {
        let (mut bytes, mut origins, mut at) = (Vec::new(), Vec::new(), 0);
        while let (Some(rest @ [first, ..]), Some(origin)) =
            (self.bytes.get(at..), self.origins.get(at))
        {
            let (plain, length) = unescape(rest).unwrap_or((DecodedEscape::Byte(*first), 1));
            match plain {
                DecodedEscape::Byte(byte) => bytes.push(byte),
                DecodedEscape::Char(c) => bytes.extend(c.encode_utf8(&mut [0; 4]).as_bytes()),
            }
            origins.resize(bytes.len(), *origin);
            at += length;
        }
        Self { bytes, origins }
    }
}

/// The text itself, and every different text that results from removing layers of escaping in any order.
fn views(text: &[u8]) -> Vec<UnescapedText> {
    let mut all = vec![UnescapedText {
        bytes: text.to_vec(),
        origins: (0..text.len()).collect(),
    }];
    let mut done = 0;
    for _ in 0..LAYERS_MAX {
        let outer = all.iter().skip(done);
        let inner: Vec<UnescapedText> = outer
            .flat_map(|view| [backslash, percent, entity].map(|kind| view.unescaped(kind)))
            .collect();
        done = all.len();
        for view in inner {
            if all.iter().all(|seen| seen.bytes != view.bytes) {
                all.push(view);
            }
        }
    }
    all
}

fn number(digits: &[u8], radix: u32) -> Option<u32> {
    let text = std::str::from_utf8(digits).ok()?;
    u32::from_str_radix(text, radix)
        .ok()
        .filter(|_| !text.starts_with('+'))
}

fn hex_byte(text: &[u8]) -> Option<DecodedEscape> {
    u8::try_from(number(text.get(..2)?, 16)?)
        .ok()
        .map(DecodedEscape::Byte)
}

fn percent(text: &[u8]) -> Option<(DecodedEscape, usize)> {
    Some((hex_byte(text.strip_prefix(b"%")?)?, 3))
}

fn backslash(text: &[u8]) -> Option<(DecodedEscape, usize)> {
    let unit = |at: usize| {
        let digits = text.get(at..)?.strip_prefix(b"\\u")?.get(..4)?;
        u16::try_from(number(digits, 16)?).ok()
    };
    match text.strip_prefix(b"\\")? {
        [b'u', ..] => {
            let units = [Some(unit(0)?), unit(6)];
            let c = char::decode_utf16(units.into_iter().flatten())
                .next()?
                .ok()?;
            Some((DecodedEscape::Char(c), 6 * c.len_utf16()))
        }
        [b'x', rest @ ..] => Some((hex_byte(rest)?, 4)),
        [b'n', ..] => Some((DecodedEscape::Byte(b'\n'), 2)),
        [b'r', ..] => Some((DecodedEscape::Byte(b'\r'), 2)),
        [b't', ..] => Some((DecodedEscape::Byte(b'\t'), 2)),
        [other, ..] if other.is_ascii_punctuation() => Some((DecodedEscape::Byte(*other), 2)),
        _ => None,
    }
}

fn entity(text: &[u8]) -> Option<(DecodedEscape, usize)> {
    let rest = text.strip_prefix(b"&")?;
    let length = rest.iter().take(10).position(|byte| *byte == b';')?;
    let c = match rest.get(..length)? {
        [b'#', b'x' | b'X', digits @ ..] => char::from_u32(number(digits, 16)?)?,
        [b'#', digits @ ..] => char::from_u32(number(digits, 10)?)?,
        name => {
            ENTITIES
                .iter()
                .find(|(known, _)| known.as_bytes() == name)?
                .1
        }
    };
    Some((DecodedEscape::Char(c), length + 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hiding(secret: &str) -> Redactor {
        let mut redactor = Redactor::default();
        redactor.add(secret);
        redactor
    }

    #[test]
    fn a_secret_is_found_in_common_escapings() {
        let redactor = hiding("s3+cr/et=&TAIL");
        for form in [
            "s3+cr/et=&TAIL",
            "s3^u002Bcr/et=&TAIL",
            "s3+cr^/et^u003d^u0026TAIL",
            "s3+cr/et=&amp;TAIL",
            "s3&#43;cr&#x2F;et&equals;&amp;amp;TAIL",
            "s3%2Bcr/et%3D%26TAIL",
            "s3%252bcr%252fet%253d%2526TAIL",
            "s3+cr/et=^u0026amp;TAIL",
            "s3^^u002Bcr/et=^x26TAIL",
            "s3 cr/et=&tail",
            "73332b63722f65743d265441494c",
        ] {
            let text = format!("100% no {} &here;", form.replace('^', "\\"));
            assert_eq!(redactor.hide(&text), "100% no [secret] &here;", "{form}");
        }
        let text = "a^u00e4^ud83d^ude00 a%C3%A4%F0%9F%98%80".replace('^', "\\");
        assert_eq!(hiding("aä😀").hide(&text), "[secret] [secret]");
    }

    #[test]
    fn a_secret_is_found_in_base64_at_any_offset() {
        for prefix in ["", "a", "Bearer ", "Basic Abc"] {
            let encoded = STANDARD_NO_PAD.encode(format!("{prefix}s3+cr/et=&TAIL!"));
            let hidden = hiding("s3+cr/et=&TAIL").hide(&encoded);
            assert!(hidden.contains(MASK), "{hidden}");
        }
    }

    #[test]
    fn no_part_of_a_secret_survives_a_cut() {
        let redactor = hiding("s3cret-TAIL");
        assert_eq!(
            redactor.hide_start(b"key s3cret-TAIL", 8, false),
            "key [secret]"
        );
        assert_eq!(redactor.hide_start(b"key s3cret-TA", 100, true), "");
        assert_eq!(Redactor::default().hide_start(b"half", 100, true), "half");
    }
}
