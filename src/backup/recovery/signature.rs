//! Signs a backup while it is sent, and verifies that signature.
//!
//! The signed message is [`CONTEXT`] followed by one SHA-256 hash. The hash covers the manifest, which has each file's
//! name and length, with the checksums set to zero. It then covers the content of each file that precedes the signature
//! file in the backup.
//!
//! Only one file comes after the signature file and is thus unsigned: `LISTING`, which must contain the signature
//! file's checksum. Tampering with `LISTING` can only make a restore fail.

use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use sha2::{Digest as _, Sha256};

use super::listing::{LISTING, extended};
use super::{BUNDLE, SIGNATURE, read_whole};
use crate::check::read_file;
use punctual_base::fault::Fault;
use punctual_base::width;
use punctual_http::tls::authority::Authority;
use punctual_state::backup::manifest::{BackupFile, Manifest};
use punctual_store::{Checkpoint, CheckpointFile, View};

const CONTEXT: &[u8] = b"punctual backup signature, format 1\n";
/// The size of the signature file: a length byte, the signature in DER, and zeros as padding. The
/// size is fixed because the archive's length is announced before the signature exists.
const SIGNATURE_BYTES: usize = 128;

fn begin_hash<'a>(about: &Manifest, files: impl Iterator<Item = (&'a String, u64)>) -> Sha256 {
    let listed = |(name, len): (&String, u64)| BackupFile {
        name: name.clone(),
        len,
        sum: 0,
    };
    let manifest = Manifest {
        files: files.map(listed).collect(),
        ..about.clone()
    };
    Sha256::new_with_prefix(manifest.render())
}

fn message(hash: Sha256) -> Vec<u8> {
    [CONTEXT, &hash.finalize()[..]].concat()
}

/// A checkpoint extended with the encrypted bundle and the signature, which make it a complete backup. The signature is
/// computed while the files are read, so they must be read once, in order.
pub(super) struct SignedCheckpoint {
    data: Arc<dyn Checkpoint>,
    files: Vec<CheckpointFile>,
    bundle: Vec<u8>,
    authority: Authority,
    /// The checkpoint's own list of its files, as read from `data`.
    listing: String,
    hash: Mutex<Sha256>,
    signature: OnceLock<Vec<u8>>,
}

impl SignedCheckpoint {
    pub(super) fn new(
        data: Arc<dyn Checkpoint>,
        bundle: Vec<u8>,
        authority: Authority,
        about: &Manifest,
    ) -> Result<Self, Fault> {
        let listing = String::from_utf8_lossy(&data.read(LISTING, 0, usize::MAX)?).into_owned();
        let unsigned = [(BUNDLE, &bundle[..]), (SIGNATURE, &[0; SIGNATURE_BYTES])];
        let added = [
            (BUNDLE, bundle.len()),
            (SIGNATURE, SIGNATURE_BYTES),
            (LISTING, extended(&listing, unsigned).len()),
        ];
        let added = added.map(|(name, len)| CheckpointFile {
            name: name.to_owned(),
            len: width::to_u64(len),
        });
        let kept = data.files().iter().filter(|it| it.name != LISTING);
        let files = Vec::from_iter(kept.cloned().chain(added));
        let hash = begin_hash(about, files.iter().map(|it| (&it.name, it.len)));
        Ok(Self {
            data,
            files,
            bundle,
            authority,
            listing,
            hash: Mutex::new(hash),
            signature: OnceLock::new(),
        })
    }

    fn signature_file(&self, hash: Sha256) -> Result<Vec<u8>, String> {
        let mut file = self.authority.sign(&message(hash))?;
        let len = u8::try_from(file.len()).ok();
        let len = len.filter(|it| usize::from(*it) < SIGNATURE_BYTES);
        file.insert(0, len.ok_or("the authority's key is not a P-384 key")?);
        file.resize(SIGNATURE_BYTES, 0);
        Ok(file)
    }
}

impl Checkpoint for SignedCheckpoint {
    fn files(&self) -> &[CheckpointFile] {
        &self.files
    }

    fn read(&self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, Fault> {
        let mut hash = self.hash.lock().unwrap_or_else(PoisonError::into_inner);
        let piece_of = |all: &[u8]| -> Vec<u8> {
            let rest = all.iter().skip(width::to_usize(offset));
            rest.take(len).copied().collect()
        };
        let piece = match name {
            BUNDLE => piece_of(&self.bundle),
            SIGNATURE => {
                let file = self.signature_file(hash.clone());
                let file = file.map_err(Fault::invariant)?;
                piece_of(self.signature.get_or_init(|| file))
            }
            LISTING => {
                let signature = self.signature.get();
                let signature =
                    signature.ok_or_else(|| Fault::invariant("the signature is read first"))?;
                let added = [(BUNDLE, &self.bundle[..]), (SIGNATURE, &signature[..])];
                piece_of(&extended(&self.listing, added))
            }
            _ => self.data.read(name, offset, len)?,
        };
        hash.update(&piece);
        Ok(piece)
    }

    fn verify(&self) -> Result<(), Fault> {
        self.data.verify()
    }

    fn view(&self) -> Result<Arc<dyn View>, Fault> {
        self.data.view()
    }
}

/// Checks whether `authority` signed the backup in `path`. Reads the whole backup, and fails if a file does not match
/// its checksum.
pub(super) fn is_signed_by(
    path: &Path,
    manifest: &Manifest,
    authority: &Authority,
) -> Result<bool, String> {
    let [signed @ .., signature, listing] = &manifest.files[..] else {
        return Ok(false);
    };
    if signature.name != SIGNATURE || listing.name != LISTING {
        return Ok(false);
    }
    let mut hash = begin_hash(manifest, manifest.files.iter().map(|it| (&it.name, it.len)));
    for listed in signed {
        let read = read_file(path, listed, |piece| {
            hash.update(piece);
            Ok(())
        });
        read.map_err(|fault| fault.to_string())?;
    }
    let file = read_whole(path, signature, width::to_u64(SIGNATURE_BYTES))?;
    let signature = file.split_first();
    let signature = signature.and_then(|(len, rest)| rest.get(..usize::from(*len)));
    Ok(signature.is_some_and(|it| authority.has_signed(&message(hash), it)))
}
