//! Records which node and cluster own a data directory, so that a node cannot start with another node's data or in
//! another cluster.
//!
//! Invariant: the file is written once, before anything else in the directory, and is never changed.

use std::fmt::{self, Write as _};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_64;

use super::atomic_file;
use super::format_line::is_newer_format;
use punctual_base::fault::Fault;

/// A cluster name and a node id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    /// The cluster's name: at most 64 letters, digits, `.`, `-` or `_`.
    pub cluster: String,
    /// The node's id, from 1.
    pub node: u64,
}

const HEAD: &str = "punctual identity 1";

/// Why a node may not use a data directory.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryClaimError {
    /// The directory belongs to another node or cluster.
    #[error(
        "data directory {directory} belongs to {owner}, but the configuration says {claimant}. If it is the right \
         directory, correct node_id and cluster_name. If the node is new and was never added to a cluster, empty the \
         directory and start it again"
    )]
    Taken {
        directory: PathBuf,
        /// The identity recorded in the directory.
        owner: NodeIdentity,
        /// The identity in the configuration.
        claimant: NodeIdentity,
    },
    /// The directory cannot be read or written.
    #[error(transparent)]
    Fault(#[from] Fault),
}

impl fmt::Display for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} of cluster {:?}", self.node, self.cluster)
    }
}

fn render(identity: &NodeIdentity) -> String {
    let mut text = format!(
        "{HEAD}\ncluster {}\nnode {}\n",
        identity.cluster, identity.node
    );
    let sum = xxh3_64(text.as_bytes());
    // Writing to a string cannot fail.
    let _infallible = writeln!(text, "checksum {sum:016x}");
    text
}

impl NodeIdentity {
    /// Whether the cluster name and node id are valid for the identity file and the peer protocol.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let plain = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
        self.node > 0 && (1..=64).contains(&self.cluster.len()) && self.cluster.chars().all(plain)
    }

    /// Reads the identity of `directory`; `None` if it has none yet.
    ///
    /// # Errors
    /// [`Fault::Corrupt`], [`Fault::UnknownFormat`], [`Fault::Storage`].
    pub fn read(directory: &Path) -> Result<Option<Self>, Fault> {
        let path = directory.join("identity");
        let Some(bytes) = atomic_file::read(&path)? else {
            return Ok(None);
        };
        let corrupt = || Fault::corrupt(format!("{} is damaged", path.display()));
        let text = String::from_utf8(bytes).map_err(|_| corrupt())?;
        let mut lines = text.lines().skip(1);
        if is_newer_format(&text, HEAD) {
            return Err(Fault::UnknownFormat(path.display().to_string()));
        }
        let cluster = lines.next().and_then(|l| l.strip_prefix("cluster "));
        let node = lines.next().and_then(|l| l.strip_prefix("node "));
        let node = node.and_then(|n| n.parse().ok());
        let (Some(cluster), Some(node)) = (cluster, node) else {
            return Err(corrupt());
        };
        let identity = Self {
            cluster: cluster.to_owned(),
            node,
        };
        if render(&identity) != text {
            return Err(corrupt());
        }
        Ok(Some(identity))
    }

    /// Deletes the directory's identity and recorded directory ids, so that it can be claimed again. Only safe if its
    /// log has never held a vote or an entry.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn give_up(directory: &Path) -> std::io::Result<()> {
        std::fs::remove_file(directory.join("births"))?;
        std::fs::remove_file(directory.join("identity"))
    }

    /// Writes this identity into `directory`, or confirms that it is already there.
    ///
    /// # Errors
    /// [`DirectoryClaimError`]; the text of [`DirectoryClaimError::Taken`] says what to do.
    pub fn claim(&self, directory: &Path) -> Result<(), DirectoryClaimError> {
        if !self.is_valid() {
            return Err(Fault::invariant(format!("unusable identity {self:?}")).into());
        }
        match Self::read(directory)? {
            Some(present) if present == *self => Ok(()),
            Some(owner) => Err(DirectoryClaimError::Taken {
                directory: directory.to_owned(),
                owner,
                claimant: self.clone(),
            }),
            None => Ok(atomic_file::replace(
                &directory.join("identity"),
                render(self).as_bytes(),
            )?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(error: std::io::Error) -> Fault {
        Fault::storage("test directory", error)
    }

    fn identity(node: u64) -> NodeIdentity {
        NodeIdentity {
            cluster: "demo".into(),
            node,
        }
    }

    #[test]
    fn directory_is_claimed_once() -> Result<(), DirectoryClaimError> {
        let dir = tempfile::tempdir().map_err(fault)?;
        assert_eq!(NodeIdentity::read(dir.path())?, None);
        identity(2).claim(dir.path())?;
        identity(2).claim(dir.path())?;
        assert_eq!(NodeIdentity::read(dir.path())?, Some(identity(2)));
        Ok(())
    }

    #[test]
    fn a_wrong_identity_gets_an_error_with_instructions() -> Result<(), DirectoryClaimError> {
        let dir = tempfile::tempdir().map_err(fault)?;
        identity(4).claim(dir.path())?;
        let wrong = NodeIdentity {
            cluster: "demo.two".into(),
            node: 4,
        };
        let text = wrong.claim(dir.path()).expect_err("taken").to_string();
        for part in [
            "belongs to node 4 of cluster \"demo\"",
            "the configuration says node 4 of cluster \"demo.two\"",
            "correct node_id and cluster_name",
            "empty the directory and start it again",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(
            !text.contains("invariant"),
            "a mistake, not a fault of ours: {text}"
        );
        Ok(())
    }

    #[test]
    fn an_edited_file_and_invalid_names_are_rejected() -> Result<(), DirectoryClaimError> {
        let dir = tempfile::tempdir().map_err(fault)?;
        identity(2).claim(dir.path())?;
        let path = dir.path().join("identity");
        let text = std::fs::read_to_string(&path).map_err(fault)?;
        std::fs::write(&path, text.replace("node 2", "node 3")).map_err(fault)?;
        assert!(NodeIdentity::read(dir.path()).is_err());
        assert!(identity(0).claim(dir.path()).is_err());
        let spaced = NodeIdentity {
            cluster: "a b".into(),
            node: 1,
        };
        assert!(!spaced.is_valid());
        Ok(())
    }
}
