//! Removes secrets from the output of commands and from the responses to HTTP jobs. Both often echo a secret ("no such
//! key: …"), and both are kept in the history.
//!
//! Invariant: a secret is found behind up to [`LAYERS_MAX`] layers of JSON, URL and HTML escaping, in any mixture of
//! escaped and plain characters, in a shell's quotes, and in Base64 or hexadecimal. Letter case is ignored, except that a
//! short secret in a command's output must match exactly.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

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
/// The lines of a secret are also masked on their own, from this length. Shorter ones would match ordinary text.
const LINE_BYTES_MIN: usize = 8;
/// In a command's output, a secret with at least this many characters is masked in any letter case. A shorter secret is
/// masked only in its own case, because it may be an ordinary word, such as a user name.
const ANY_CASE_CHARACTERS_MIN: usize = 16;
/// The length of the longest escape sequence, a UTF-16 surrogate pair.
const ESCAPE_BYTES_MAX: usize = 12;
/// A stream keeps this much of the text that it has shown, because a chunk can end inside nested escape sequences.
const CONTEXT_BYTES: usize = 64;
/// How shells, SQL and CSV write a quote inside quotes.
const QUOTINGS: [(&str, &str); 4] = [
    ("'", r"'\''"),
    ("'", r#"'"'"'"#),
    ("'", "''"),
    ("\"", "\"\""),
];
/// Each kind of escape sequence, with its first byte.
const ESCAPES: [(u8, Unescape); 3] = [(b'\\', backslash), (b'%', percent), (b'&', entity)];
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

/// A byte string to search for: one of the forms in which a secret can appear. Escape sequences in the searched text
/// are decoded first.
#[derive(PartialEq, Eq)]
struct Needle {
    folded: Vec<u8>,
    /// The secret's bytes in their original letter case. `None` if the secret is matched case-insensitively.
    exact: Option<Vec<u8>>,
}

impl Needle {
    /// Whether the start of `text` has the letter case that this needle requires. The caller must have checked that
    /// `text` matches when case is ignored (see [`folded`]).
    fn has_case_of(&self, text: &[u8]) -> bool {
        let mut pairs = self.exact.iter().flatten().zip(text);
        pairs.all(|(own, other)| own == other || !own.is_ascii_alphabetic())
    }
}

/// Removes the secrets of one job from text.
#[derive(Default)]
pub(super) struct Redactor {
    /// Every form in which a secret may appear in unescaped text, by its first byte.
    needles: BTreeMap<u8, Vec<Needle>>,
    /// For each first byte, the [`bit`] of each byte that follows it in a needle. This rules out most positions quickly.
    second_bytes: Vec<u64>,
    longest: usize,
}

/// Stands for a byte in a set. The end of a text or needle stands for any byte.
fn bit(byte: Option<&u8>) -> u64 {
    byte.map_or(u64::MAX, |byte| 1 << (byte % 64))
}

impl Redactor {
    /// Adds a secret that is masked in any letter case.
    pub(super) fn add(&mut self, secret: &str) {
        self.add_with_case(secret, |_| false);
    }

    /// Adds a secret to mask. `is_exact` is called with the secret or one of its lines, and returns whether that text
    /// must be matched case-sensitively.
    fn add_with_case(&mut self, secret: &str, is_exact: impl Fn(&str) -> bool) {
        self.add_forms(secret, &is_exact);
        // The search ignores case only for ASCII letters, so add the lower-case and upper-case
        // forms of other text.
        let others = secret.lines().filter(|it| !it.is_ascii() && !is_exact(it));
        for line in others.filter(|line| line.len() >= LINE_BYTES_MIN) {
            self.add_forms(&line.to_lowercase(), &is_exact);
            self.add_forms(&line.to_uppercase(), &is_exact);
        }
    }

    fn add_forms(&mut self, secret: &str, is_exact: impl Fn(&str) -> bool) {
        self.longest = self.longest.max(secret.len());
        self.second_bytes.resize(256, 0);
        let unescaped = views(secret.as_bytes(), true)
            .into_iter()
            .map(|view| view.bytes);
        let quoted = QUOTINGS.map(|(quote, written)| secret.replace(quote, written).into_bytes());
        let lines = secret.lines().map(str::trim);
        let lines = lines.filter(|line| line.len() >= LINE_BYTES_MIN);
        let encoded = encodings(secret.as_bytes()).into_iter();
        let forms = unescaped
            .chain(quoted)
            .map(|form| (form, is_exact(secret)))
            .chain(lines.map(|line| (line.as_bytes().to_vec(), is_exact(line))))
            .chain(encoded.map(|form| (form, false)));
        for (form, is_exact) in forms {
            let needle = Needle {
                folded: folded(&form),
                exact: is_exact.then_some(form),
            };
            let Some(&first) = needle.folded.first() else {
                continue;
            };
            if let Some(set) = self.second_bytes.get_mut(usize::from(first)) {
                *set |= bit(needle.folded.get(1));
            }
            let similar = self.needles.entry(first).or_default();
            if !similar.contains(&needle) {
                similar.push(needle);
            }
        }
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
        let (found, _) = self.find(searched, true);
        String::from_utf8_lossy(&masked(text, &found, &mut 0, end)).into_owned()
    }

    /// Finds the byte ranges of secrets in `text`, in order. The ranges may overlap. Unless the text `is_whole`, it may end
    /// inside a secret; the second result is the earliest position at which that secret could start.
    fn find(&self, text: &[u8], is_whole: bool) -> (Vec<Range<usize>>, usize) {
        let (mut found, mut undecided) = (Vec::new(), text.len());
        if self.needles.is_empty() {
            return (found, undecided);
        }
        for view in views(text, is_whole) {
            undecided = undecided.min(view.end);
            let haystack = folded(&view.bytes);
            for (at, first) in haystack.iter().enumerate() {
                let seconds = self.second_bytes.get(usize::from(*first));
                if seconds.is_none_or(|set| set & bit(haystack.get(at + 1)) == 0) {
                    continue;
                }
                let rest = haystack.get(at..).unwrap_or_default();
                let written = view.bytes.get(at..).unwrap_or_default();
                for needle in self.needles.get(first).into_iter().flatten() {
                    let form = &needle.folded;
                    if rest.starts_with(form) && needle.has_case_of(written) {
                        found.push(view.origin(at)..view.origin(at + form.len()));
                    } else if !is_whole && form.starts_with(rest) && needle.has_case_of(written) {
                        undecided = undecided.min(view.origin(at));
                    }
                }
            }
        }
        found.sort_by_key(|range| range.start);
        (found, undecided)
    }
}

/// Returns the text from `at` to `end` with the `found` ranges replaced, and moves `at` past all that it has covered.
fn masked(text: &[u8], found: &[Range<usize>], at: &mut usize, end: usize) -> Vec<u8> {
    let mut clean = Vec::new();
    for found in found.iter().filter(|found| found.start < end) {
        if found.start >= *at {
            clean.extend(text.get(*at..found.start).unwrap_or_default());
            clean.extend(MASK.as_bytes());
        }
        *at = found.end.max(*at);
    }
    clean.extend(text.get(*at..end).unwrap_or_default());
    *at = end.max(*at);
    clean
}

/// Applies a [`Redactor`] to one stream of output, wherever its chunks end.
#[derive(Clone)]
pub(super) struct SecretMask {
    redactor: Arc<Redactor>,
    /// The end of the output so far.
    recent: Vec<u8>,
    /// How much of `recent` was shown or masked. The rest is held back, because it may be the start of a secret.
    done: usize,
}

impl SecretMask {
    pub(super) fn new<'a>(secrets: impl IntoIterator<Item = &'a str>) -> Self {
        let mut redactor = Redactor::default();
        for secret in secrets {
            redactor.add_with_case(secret, |it| it.chars().count() < ANY_CASE_CHARACTERS_MIN);
        }
        Self {
            redactor: Arc::new(redactor),
            recent: Vec::new(),
            done: 0,
        }
    }

    /// Takes the next chunk, and returns the output that is safe to show so far.
    pub(super) fn push(&mut self, chunk: &[u8]) -> Vec<u8> {
        self.recent.extend_from_slice(chunk);
        self.release(false)
    }

    /// Returns the output that was held back, at the end of the stream.
    pub(super) fn finish(&mut self) -> Vec<u8> {
        self.release(true)
    }

    fn release(&mut self, is_end: bool) -> Vec<u8> {
        let (found, undecided) = self.redactor.find(&self.recent, is_end);
        let shown = masked(&self.recent, &found, &mut self.done, undecided);
        let forgotten = undecided.saturating_sub(CONTEXT_BYTES);
        self.recent.drain(..forgotten);
        self.done -= forgotten;
        shown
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
    /// Where its source ends. An escape sequence that the next chunk may complete is left out.
    end: usize,
}

/// The byte or character that an escape sequence stands for.
enum DecodedEscape {
    Byte(u8),
    Char(char),
}

/// Reads one escape sequence at the start of a text, and returns its length too.
type Unescape = fn(&[u8]) -> Option<(DecodedEscape, usize)>;

impl UnescapedText {
    fn origin(&self, at: usize) -> usize {
        self.origins.get(at).copied().unwrap_or(self.end)
    }

    /// Removes one layer of one kind of escaping. Returns `None` if the text has no such escape sequence.
    fn unescaped(&self, (first, unescape): (u8, Unescape), is_whole: bool) -> Option<Self> {
        let mut inner = Self {
            bytes: Vec::new(),
            origins: Vec::new(),
            end: self.end,
        };
        let mut copied = 0;
        let may_continue = |byte: &u8| byte.is_ascii_alphanumeric() || b"#\\".contains(byte);
        for (at, _) in self
            .bytes
            .iter()
            .enumerate()
            .filter(|(_, it)| **it == first)
        {
            let rest = self.bytes.get(at..)?;
            let escape = unescape(rest);
            let is_cut =
                !is_whole && rest.len() < ESCAPE_BYTES_MAX && rest.iter().skip(1).all(may_continue);
            if at < copied || (escape.is_none() && !is_cut) {
                continue;
            }
            inner.bytes.extend(self.bytes.get(copied..at)?);
            inner.origins.extend(self.origins.get(copied..at)?);
            let Some((plain, length)) = escape else {
                inner.end = self.origin(at);
                return Some(inner);
            };
            match plain {
                DecodedEscape::Byte(byte) => inner.bytes.push(byte),
                DecodedEscape::Char(c) => inner.bytes.extend(c.encode_utf8(&mut [0; 4]).as_bytes()),
            }
            inner.origins.resize(inner.bytes.len(), self.origin(at));
            copied = at + length;
        }
        inner
            .bytes
            .extend(self.bytes.get(copied..).filter(|_| copied > 0)?);
        inner.origins.extend(self.origins.get(copied..)?);
        Some(inner)
    }
}

/// The text itself, and every different text that results from removing layers of escaping in any order.
fn views(text: &[u8], is_whole: bool) -> Vec<UnescapedText> {
    let mut all = vec![UnescapedText {
        bytes: text.to_vec(),
        origins: (0..text.len()).collect(),
        end: text.len(),
    }];
    let mut done = 0;
    for _ in 0..LAYERS_MAX {
        let outer = all.iter().skip(done);
        let inner: Vec<UnescapedText> = outer
            .flat_map(|view| ESCAPES.map(|kind| view.unescaped(kind, is_whole)))
            .flatten()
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
        digits @ [b'0'..=b'3', ..] => {
            let byte = u8::try_from(number(digits.get(..3)?, 8)?).ok()?;
            Some((DecodedEscape::Byte(byte), 4))
        }
        [other, ..] if other.is_ascii_punctuation() || *other == b' ' => {
            Some((DecodedEscape::Byte(*other), 2))
        }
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

    fn assert_streams_as(secrets: &[&str], text: &str, wanted: &str) {
        let fresh = SecretMask::new(secrets.iter().copied());
        for size in 1..=text.len() {
            let mut mask = fresh.clone();
            let chunks = text.as_bytes().chunks(size);
            let mut shown: Vec<u8> = chunks.flat_map(|chunk| mask.push(chunk)).collect();
            shown.extend(mask.finish());
            assert_eq!(
                String::from_utf8(shown).unwrap(),
                wanted,
                "chunks of {size}"
            );
        }
    }

    #[test]
    fn secrets_are_masked_wherever_the_chunks_end() {
        assert_streams_as(
            &["abc", "abcdef", "efgh", "", "{\n  first line\n}"],
            &"ababc, abcdefgh, abcabc {} > first line < {\n  first line\n} ab".repeat(2),
            &"ab[secret], [secret], [secret][secret] {} > [secret] < [secret] ab".repeat(2),
        );
    }

    #[test]
    fn a_command_masks_a_short_secret_only_in_its_own_case() {
        let text = "orders ORDERS-2027.csv Orders %4Frders %6Frders %6frders 6F7264657273";
        let wanted = "[secret] ORDERS-2027.csv Orders %4Frders [secret] [secret] [secret]";
        assert_streams_as(&["orders"], text, wanted);
        assert_eq!(SecretMask::new(["orders"]).push(b"ORD"), b"ORD");
        for (secret, text, wanted) in [
            ("fifteen-letterß", "FIFTEEN-LETTERß", "FIFTEEN-LETTERß"),
            ("sixteen-letters!", "SIXTEEN-Letters%21", "[secret]"),
            ("Größenwahn-Über-Alles", "größenwahn-über-alles", "[secret]"),
            (
                "Größenwahn-Über-Alles",
                "GRÖSSENWAHN-ÜBER-ALLES",
                "[secret]",
            ),
            (
                "database\nand a much longer line",
                "DATABASE\nAND A MUCH LONGER LINE",
                "[secret]",
            ),
            (
                "database\nand a much longer line",
                "DATABASE, database, AND A MUCH LONGER LINE",
                "DATABASE, [secret], [secret]",
            ),
        ] {
            assert_streams_as(&[secret], text, wanted);
        }
    }

    #[test]
    fn an_http_job_masks_a_short_secret_in_any_case() {
        assert_eq!(hiding("orders").hide("ORDERS.csv"), "[secret].csv");
        assert_eq!(hiding("s3+cr/et=&TAIL").hide("s3 cr/et=&tail"), "[secret]");
    }

    #[test]
    fn a_secret_is_found_in_the_quotes_of_shells_and_sql() {
        for form in [
            r"it'\''s ä",
            r#"it'"'"'s ä"#,
            r"it\'s\ \303\244",
            "it''s ä",
            r"it'\\''s ä",
        ] {
            assert_streams_as(&["it's ä"], &format!("+ key '{form}'"), "+ key '[secret]'");
        }
    }

    #[test]
    fn other_output_is_neither_changed_nor_held_back() {
        let mut mask = SecretMask::new(["abc"]);
        let line = b"\xff%41 \\n &amp; 100%\n";
        assert_eq!(mask.push(line), line);
        assert_eq!(mask.push(b"50% a"), b"50% ");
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
            "s3 cr/et=&TAIL",
            "73332b63722f65743d265441494c",
        ] {
            let text = format!("100% no {} &here;", form.replace('^', "\\"));
            assert_eq!(redactor.hide(&text), "100% no [secret] &here;", "{form}");
            assert_streams_as(&["s3+cr/et=&TAIL"], &text, "100% no [secret] &here;");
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
