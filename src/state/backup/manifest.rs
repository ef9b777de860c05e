//! The list of a backup's files, and what they are a backup of.
//!
//! Callers: [`super::archive`] writes it; the binary's room `backup` reads it.
//! Format: text, for people too. A head line with the format's number; `<word> <value>` for each fact;
//! `file <name> <length> <XXH3 sum>` for each file; `sum <XXH3 sum of the lines before>`.

use std::fmt::Write as _;

use xxhash_rust::xxh3::xxh3_64;

use punctual_base::fault::Fault;
use punctual_base::time::Timestamp;
use punctual_store::is_plain_file_name;

/// Its own name in a backup.
pub const NAME: &str = "manifest";
/// The folder of the files that it lists.
pub const FOLDER: &str = "state";

const HEAD: &str = "punctual backup, format ";
const FORMAT: &str = "1";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// Name of the cluster.
    pub cluster: String,
    /// The number that it drew; 0: none yet.
    pub cluster_id: u64,
    /// The last entry in the backup, as tokens and `X-Log-Index` count.
    pub index: u64,
    /// Replicated time after it.
    pub log_time: Timestamp,
    /// The clock of the node that made the backup.
    pub taken_at: Timestamp,
    /// Version of that node.
    pub version: String,
    /// Feature level of the cluster: what a build must read.
    pub level: u16,
    /// Zone data that the schedules were planned with.
    pub zones: String,
    /// In order of their names.
    pub files: Vec<Listed>,
}

/// One file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    /// Its name in [`FOLDER`].
    pub name: String,
    /// Bytes.
    pub len: u64,
    /// XXH3 of them.
    pub sum: u64,
}

impl Manifest {
    /// As text. Its length does not depend on the sums.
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
        for Listed { name, len, sum } in &self.files {
            let _infallible = writeln!(text, "file {name} {len} {sum:016x}");
        }
        let sum = xxh3_64(text.as_bytes());
        let _infallible = writeln!(text, "sum {sum:016x}");
        text
    }

    /// Reads it.
    ///
    /// # Errors
    /// [`Fault::UnknownFormat`] for one of a newer build; [`Fault::Corrupt`].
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
        // Whatever was edited, cut or repeated renders to another text.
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
                    read.files.push(Listed {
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

    /// Bytes of all files.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let lengths = self.files.iter().map(|file| file.len);
        lengths.fold(0, u64::saturating_add)
    }
}
