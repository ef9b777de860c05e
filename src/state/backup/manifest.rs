//! Reads and writes a backup's manifest, which lists the files and identifies the cluster and log position.
//!
//! The format is human-readable text: a header line with the format version, `<name> <value>` for each field,
//! `file <name> <length> <XXH3 sum>` for each file, and finally `sum <XXH3 sum of the lines before>`.

use std::fmt::Write as _;

use xxhash_rust::xxh3::xxh3_64;

use punctual_base::fault::Fault;
use punctual_base::time::Timestamp;
use punctual_store::is_plain_file_name;

/// File name of the manifest in a backup.
pub const NAME: &str = "manifest";
/// The folder that contains the files listed in the manifest.
pub const FOLDER: &str = "state";

const HEAD: &str = "punctual backup, format ";
const FORMAT: &str = "1";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// Name of the cluster.
    pub cluster: String,
    /// The cluster's random id, or 0 if it has none yet.
    pub cluster_id: u64,
    /// Log index of the last entry in the backup, in the numbering of fencing tokens and `X-Log-Index`.
    pub index: u64,
    /// The replicated clock's time at the last log entry in the backup.
    pub log_time: Timestamp,
    /// Wall-clock time of the backup, on the node that made it.
    pub taken_at: Timestamp,
    /// Punctual version of the node that made the backup.
    pub version: String,
    /// The version of the cluster's stored data (its feature level). Only a build that supports it can read the backup.
    pub level: u16,
    /// The time zone data release that the schedules were planned with.
    pub zones: String,
    /// The backup's files, sorted by name.
    pub files: Vec<BackupFile>,
}

/// A file listed in the manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupFile {
    /// The file's name in [`FOLDER`].
    pub name: String,
    /// The file's length in bytes.
    pub len: u64,
    /// XXH3 checksum of the file's content.
    pub sum: u64,
}

impl Manifest {
    /// Formats the manifest as text. The text's length does not depend on the checksum values.
    #[must_use]
    pub fn render(&self) -> String {
        let mut text = format!(
            "{HEAD}{FORMAT}\ncluster {}\nnumber {:016x}\nindex {}\nlog-time {}\ntaken {}\nversion {}\nlevel {}\nzones {}\n",
            self.cluster,
            self.cluster_id,
            self.index,
            self.log_time,
            self.taken_at,
            self.version,
            self.level,
            self.zones,
        );
        // Writing to a string cannot fail.
        for BackupFile { name, len, sum } in &self.files {
            let _infallible = writeln!(text, "file {name} {len} {sum:016x}");
        }
        let sum = xxh3_64(text.as_bytes());
        let _infallible = writeln!(text, "sum {sum:016x}");
        text
    }

    /// Parses a manifest and verifies its checksum.
    ///
    /// # Errors
    /// [`Fault::UnknownFormat`] if a newer build wrote the manifest, or [`Fault::Corrupt`] if it is damaged.
    pub fn parse(bytes: &[u8]) -> Result<Self, Fault> {
        let damaged = || Fault::corrupt("the backup's manifest is damaged");
        let text = str::from_utf8(bytes).map_err(|_| damaged())?;
        let head = text.lines().next().unwrap_or_default();
        match head.strip_prefix(HEAD) {
            Some(FORMAT) => {}
            Some(other) => return Err(Fault::UnknownFormat(format!("backup of format {other}"))),
            None => return Err(damaged()),
        }
        let manifest = Self::read(text).ok_or_else(damaged)?;
        // If any line was edited, removed or repeated, rendering the parsed manifest gives different text.
        match manifest.render() == text {
            true => Ok(manifest),
            false => Err(damaged()),
        }
    }

    fn read(text: &str) -> Option<Self> {
        let hex = |digits: &str| u64::from_str_radix(digits, 16).ok();
        let mut read = Self::default();
        for line in text.lines().skip(1) {
            let (word, value) = line.split_once(' ')?;
            match word {
                "cluster" => value.clone_into(&mut read.cluster),
                "number" => read.cluster_id = hex(value)?,
                "index" => read.index = value.parse().ok()?,
                "log-time" => read.log_time = Timestamp::parse_rfc3339(value)?,
                "taken" => read.taken_at = Timestamp::parse_rfc3339(value)?,
                "version" => value.clone_into(&mut read.version),
                "level" => read.level = value.parse().ok()?,
                "zones" => value.clone_into(&mut read.zones),
                "file" => {
                    let mut parts = value.split(' ');
                    let name = parts.next().filter(|name| is_plain_file_name(name))?;
                    read.files.push(BackupFile {
                        name: name.to_owned(),
                        len: parts.next()?.parse().ok()?,
                        sum: hex(parts.next()?)?,
                    });
                }
                _ => {}
            }
        }
        Some(read)
    }

    /// Total size of all files in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let lengths = self.files.iter().map(|file| file.len);
        lengths.fold(0, u64::saturating_add)
    }
}
