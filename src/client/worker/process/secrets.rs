//! Reads the secrets of a command from files, and masks them in its output.
//!
//! Invariant: errors may name a secret, but never contain its value.

use std::path::Path;

use punctual_wire::http_call::is_secret_name;

const MASK: &[u8] = b"[secret]";
/// Linux cannot start a program with an environment variable of 128 KiB or more.
const SECRET_BYTES_MAX: usize = 64 << 10;
/// The lines of a secret are also masked on their own, from this length. Shorter ones would match ordinary text.
const LINE_BYTES_MIN: usize = 8;

/// Reads a tenant's secret, without surrounding whitespace. Unlike for HTTP jobs, the environment is never consulted.
pub(super) fn read(directory: Option<&Path>, tenant: &str, name: &str) -> Result<String, String> {
    if !is_secret_name(name) {
        return Err("the name of a secret may contain only letters, digits, '_' and '-'".into());
    }
    let directory = directory.ok_or_else(|| {
        format!("the command needs the secret {name}; start the worker with --command-secrets DIR")
    })?;
    let path = directory.join(crate::worker::http::secret_file(tenant, name));
    let failed = |why: &str| {
        format!(
            "secret {name} cannot be read from {}: {why}",
            path.display()
        )
    };
    if path.exists() && !path.is_file() {
        return Err(failed("it is not a regular file"));
    }
    let value = punctual_wire::text::read_secret(&path).map_err(|why| failed(&why.to_string()))?;
    if value.is_empty() {
        return Err(failed("the file is empty"));
    }
    if value.len() > SECRET_BYTES_MAX || value.contains('\0') {
        return Err(failed(
            "a variable must be text of at most 64 KiB, without NUL bytes",
        ));
    }
    Ok(value)
}

/// Replaces secrets in one stream of output, wherever its chunks end.
#[derive(Clone, Default)]
pub(super) struct SecretMask {
    /// Sorted, and never empty strings.
    needles: Vec<Vec<u8>>,
    /// Output that is held back, because it may be the start of a secret.
    pending: Vec<u8>,
    /// How many of the next bytes belong to a secret that was already replaced.
    hidden: usize,
}

impl SecretMask {
    pub(super) fn new<'a>(secrets: impl IntoIterator<Item = &'a str>) -> Self {
        let mut needles = Vec::new();
        for secret in secrets.into_iter().filter(|secret| !secret.is_empty()) {
            let lines = secret
                .lines()
                .map(str::trim)
                .filter(|line| line.len() >= LINE_BYTES_MIN);
            needles.extend(lines.chain([secret]).map(|text| text.as_bytes().to_vec()));
        }
        needles.sort();
        needles.dedup();
        Self {
            needles,
            ..Self::default()
        }
    }

    /// Takes the next chunk, and returns the output that is safe to show so far.
    pub(super) fn push(&mut self, chunk: &[u8]) -> Vec<u8> {
        if self.needles.is_empty() {
            return chunk.to_vec();
        }
        self.pending.extend_from_slice(chunk);
        self.release(false)
    }

    /// Returns the output that was held back, at the end of the stream.
    pub(super) fn finish(&mut self) -> Vec<u8> {
        self.release(true)
    }

    fn release(&mut self, is_end: bool) -> Vec<u8> {
        let mut shown = Vec::with_capacity(self.pending.len());
        let mut rest = self.pending.as_slice();
        while let Some((byte, after)) = rest.split_first() {
            let from = self.needles.partition_point(|it| it.first() < Some(byte));
            let candidates = self
                .needles
                .iter()
                .skip(from)
                .take_while(|it| it.first() == Some(byte));
            if !is_end
                && candidates
                    .clone()
                    .any(|it| it.len() > rest.len() && it.starts_with(rest))
            {
                break;
            }
            let found = candidates
                .filter(|it| rest.starts_with(it))
                .map(Vec::len)
                .max();
            match (self.hidden, found) {
                (0, None) => shown.push(*byte),
                (0, Some(_)) => shown.extend_from_slice(MASK),
                _ => {}
            }
            self.hidden = self.hidden.max(found.unwrap_or(0)).saturating_sub(1);
            rest = after;
        }
        self.pending = rest.to_vec();
        shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_masked_wherever_the_chunks_end() {
        let secrets = ["abc", "abcdef", "efgh", "", "{\n  first line\n}"];
        let text = "ababc, abcdefgh, abcabc {} > first line < {\n  first line\n} ab";
        for size in 1..=text.len() {
            let mut mask = SecretMask::new(secrets);
            let chunks = text.as_bytes().chunks(size);
            let mut shown: Vec<u8> = chunks.flat_map(|chunk| mask.push(chunk)).collect();
            shown.extend(mask.finish());
            assert_eq!(
                String::from_utf8(shown).unwrap(),
                "ab[secret], [secret], [secret][secret] {} > [secret] < [secret] ab"
            );
        }
    }

    #[test]
    fn other_output_is_not_held_back() {
        assert_eq!(SecretMask::new(["abc"]).push(b"50% a"), b"50% ");
    }
}
