//! Signs a backup while it is sent, and verifies that signature.
//!
//! The signed message is [`CONTEXT`] and one SHA-256 hash. That hash covers the manifest without its checksums, which
//! fixes each file's name and length, and then the content of each file but the signature.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use sha2::{Digest as _, Sha256};

use super::{BUNDLE, SIGNATURE, read_whole};
use crate::check::read_file;
use punctual_base::fault::Fault;
use punctual_base::width;
use punctual_http::tls::authority::Authority;
use punctual_state::backup::manifest::{BackupFile, Manifest};
use punctual_store::{Checkpoint, CheckpointFile, View};

const CONTEXT: &[u8] = b"punctual backup signature, format 1\n";
/// The file is a length byte, the signature in DER, and zeros, because an archive's length is announced in advance.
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

/// A checkpoint with the two files of a complete backup at its end. It must be read once, in order.
pub(super) struct SignedCheckpoint {
    data: Arc<dyn Checkpoint>,
    files: Vec<CheckpointFile>,
    bundle: Vec<u8>,
    authority: Authority,
    hash: Mutex<Sha256>,
}

impl SignedCheckpoint {
    pub(super) fn new(
        data: Arc<dyn Checkpoint>,
        bundle: Vec<u8>,
        authority: Authority,
        about: &Manifest,
    ) -> Self {
        let added = [(BUNDLE, bundle.len()), (SIGNATURE, SIGNATURE_BYTES)];
        let added = added.map(|(name, len)| CheckpointFile {
            name: name.to_owned(),
            len: width::to_u64(len),
        });
        let files = [data.files(), &added].concat();
        let hash = begin_hash(about, files.iter().map(|it| (&it.name, it.len)));
        Self {
            data,
            files,
            bundle,
            authority,
            hash: Mutex::new(hash),
        }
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
        let piece = match name {
            SIGNATURE => return self.signature_file(hash.clone()).map_err(Fault::invariant),
            BUNDLE => {
                let rest = self.bundle.iter().skip(width::to_usize(offset));
                rest.take(len).copied().collect()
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

/// Reads the whole backup in `path`. A file that does not match its checksum is an error.
pub(super) fn is_signed_by(
    path: &Path,
    manifest: &Manifest,
    authority: &Authority,
) -> Result<bool, String> {
    let last = manifest.files.split_last();
    let Some((last, signed)) = last.filter(|(it, _)| it.name == SIGNATURE) else {
        return Ok(false);
    };
    let mut hash = begin_hash(manifest, manifest.files.iter().map(|it| (&it.name, it.len)));
    for listed in signed {
        let read = read_file(path, listed, |piece| {
            hash.update(piece);
            Ok(())
        });
        read.map_err(|fault| fault.to_string())?;
    }
    let file = read_whole(path, last, width::to_u64(SIGNATURE_BYTES))?;
    let signature = file.split_first();
    let signature = signature.and_then(|(len, rest)| rest.get(..usize::from(*len)));
    Ok(signature.is_some_and(|it| authority.has_signed(&message(hash), it)))
}
