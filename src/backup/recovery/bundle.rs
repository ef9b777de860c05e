//! Packs and unpacks the encrypted part of a complete backup. It is a tar archive, so `age` and `tar` can open it.

use std::io::{self, Read as _};
use std::path::Path;

use serde::{Deserialize, Serialize};
use tar::{Archive, Builder, EntryType, Header};

use super::files::{self, Entry, Files};
use punctual_config::ServeConfig;
use punctual_http::tls::authority::Authority;

const AUTHORITY: &str = "authority.pem";
const SETTINGS: &str = "punctual.toml";
const ABOUT: &str = "about.toml";
/// The directory in the archive for the files that the node's settings refer to. Each file is stored below it under its
/// absolute path.
const FILES: &str = "files";

/// Everything besides the data that is needed to restore a cluster: its certificate authority,
/// settings, files and members.
pub struct Bundle {
    pub authority: Authority,
    /// The settings of the node that took the backup, in TOML.
    pub settings: String,
    pub files: Files,
    pub members: Vec<Member>,
    /// One error message for each file that the settings refer to, but that could not be added to the bundle.
    pub left_out: Vec<String>,
}

/// The addresses of a voter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub api: String,
    pub peer: String,
}

#[derive(Serialize, Deserialize)]
struct About {
    left_out: Vec<String>,
    members: Vec<Member>,
}

impl Bundle {
    /// Builds a bundle, including every file that `settings` refers to. An unreadable file is left out instead of
    /// failing the backup, because the data must still be saved, especially if this is the last surviving node.
    pub(super) fn collect(
        authority: Authority,
        settings: String,
        members: Vec<Member>,
    ) -> Result<Self, String> {
        let mut bundle = Self {
            authority,
            settings,
            files: Files::new(),
            members,
            left_out: Vec::new(),
        };
        let mut named = bundle.config()?.files_read();
        named.retain(|(key, _)| key.is_restored());
        // Add the paths in `backup.files` first, so that other files cannot use up the bundle's size limit. The node
        // regularly checks that these paths alone fit in the limit, and a backup must not then leave them out for lack
        // of space.
        named.sort_by_key(|(key, _)| key.path != "backup.files");
        for (_, path) in named {
            if let Err(why) = files::add(&mut bundle.files, &path)
                && !bundle.left_out.contains(&why)
            {
                tracing::warn!("the backup lacks files that the settings name: {why}");
                bundle.left_out.push(why);
            }
        }
        Ok(bundle)
    }

    /// Parses the settings in the bundle.
    ///
    /// # Errors
    /// If a newer release wrote settings that this one does not know.
    pub fn config(&self) -> Result<ServeConfig, String> {
        ServeConfig::parse(&self.settings).map_err(|all| {
            let keys = Vec::from_iter(all.into_iter().map(|it| it.key)).join(", ");
            format!("this release cannot read the backup's settings ({keys}); install the release that took the backup")
        })
    }

    pub(super) fn pack(&self) -> io::Result<Vec<u8>> {
        let mut archive = Builder::new(Vec::new());
        let mut append = |path: &Path, kind: EntryType, mode: u32, content: &[u8]| {
            let mut header = Header::new_gnu();
            header.set_entry_type(kind);
            header.set_mode(mode);
            header.set_size(punctual_base::width::to_u64(content.len()));
            archive.append_data(&mut header, path, content)
        };
        let about = About {
            left_out: self.left_out.clone(),
            members: self.members.clone(),
        };
        for (name, text) in [
            (AUTHORITY, self.authority.to_pem()),
            (SETTINGS, self.settings.clone()),
            (ABOUT, toml::to_string(&about).map_err(io::Error::other)?),
        ] {
            append(Path::new(name), EntryType::Regular, 0o600, text.as_bytes())?;
        }
        for (path, entry) in &self.files {
            let path = Path::new(FILES).join(path.strip_prefix("/").unwrap_or(path));
            match entry {
                Entry::Directory => append(&path, EntryType::Directory, 0o700, &[])?,
                Entry::File {
                    content,
                    is_executable,
                } => {
                    let mode = if *is_executable { 0o700 } else { 0o600 };
                    append(&path, EntryType::Regular, mode, content)?;
                }
            }
        }
        archive.into_inner()
    }

    /// Reads a bundle from its tar archive. Nothing is written to disk, because the archive is not trusted yet. Unknown
    /// entries, which a later release may add, are skipped.
    pub(super) fn unpack(archive: &[u8]) -> Option<Self> {
        let (mut authority, mut settings, mut about) = (None, None, None);
        let mut files = Files::new();
        for entry in Archive::new(archive).entries().ok()? {
            let mut entry = entry.ok()?;
            let (path, kind) = (entry.path().ok()?.into_owned(), entry.header().entry_type());
            // Accept only regular files and directories inside the archive. A sparse entry, for
            // example, could expand to any size.
            if !(kind.is_file() || kind.is_dir()) || !files::is_contained(&path) {
                return None;
            }
            let mut content = Vec::new();
            entry.read_to_end(&mut content).ok()?;
            match (path.to_str(), path.strip_prefix(FILES)) {
                (Some(AUTHORITY), _) => authority = Authority::from_pem(&content),
                (Some(SETTINGS), _) => settings = String::from_utf8(content).ok(),
                (Some(ABOUT), _) => about = toml::from_slice::<About>(&content).ok(),
                (_, Ok(relative)) => {
                    let file = Entry::File {
                        content,
                        is_executable: entry.header().mode().ok()? & 0o100 != 0,
                    };
                    let entry = if kind.is_dir() {
                        Entry::Directory
                    } else {
                        file
                    };
                    files.insert(Path::new("/").join(relative), entry);
                }
                _ => {}
            }
        }
        let About { left_out, members } = about?;
        Some(Self {
            authority: authority?,
            settings: settings?,
            files,
            members,
            left_out,
        })
    }
}
