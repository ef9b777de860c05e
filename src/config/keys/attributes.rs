//! Defines two attributes of each configuration key: whether its value is specific to one machine, and whether it names
//! files. Backups, restores and `join` read these attributes instead of keeping their own lists of keys.

use std::path::PathBuf;

use toml::Value;

use super::{Key, keys};
use crate::ServeConfig;

/// What a key's value describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The value applies to the whole cluster. A restore brings it back, and `join` copies it to the new node or warns
    /// that it did not.
    Cluster,
    /// The key's default depends on the machine's memory or disk, so each node computes it. A restore brings the value
    /// back only if the user has set it.
    Hardware,
    /// The value is specific to one machine, or to how that machine is secured. A restore drops it, and `join` warns
    /// that it was not copied to the new node.
    Machine,
    /// The value is specific to one machine, and `init` or `join` chooses it when setting that machine up.
    Setup,
}

/// The paths in a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    None,
    /// One or more files or directories that the node reads.
    Read,
    /// The value is a list of tables. In each table, the fields named here hold paths of files that the node reads.
    ReadIn(&'static [&'static str]),
    /// A directory that the node fills.
    Written,
    /// The words of a command, which can contain paths.
    InCommand,
}

impl Key {
    /// Whether restoring a backup also restores this key's value, and any files that the key tells the node to read.
    #[must_use]
    pub const fn is_restored(&self) -> bool {
        matches!(self.owner, Owner::Cluster | Owner::Hardware)
    }

    /// The strings in this key's `value` that are paths, or that can contain paths.
    pub fn paths_in<'v>(&self, value: &'v mut Value) -> Vec<&'v mut String> {
        match (self.files, value) {
            (Files::None, _) => Vec::new(),
            (_, Value::String(path)) => vec![path],
            (_, Value::Array(items)) => items.iter_mut().flat_map(|it| self.paths_in(it)).collect(),
            (Files::ReadIn(fields), Value::Table(table)) => table
                .iter_mut()
                .filter(|(name, _)| fields.contains(&name.as_str()))
                .flat_map(|(_, it)| self.paths_in(it))
                .collect(),
            _ => Vec::new(),
        }
    }
}

impl ServeConfig {
    /// Returns the files and directories that the configuration tells the node to read, each with the key that names
    /// it.
    #[must_use]
    pub fn files_read(&self) -> Vec<(&'static Key, PathBuf)> {
        let mut found = Vec::new();
        for key in keys().filter(|it| matches!(it.files, Files::Read | Files::ReadIn(_))) {
            if let Some(mut value) = (key.get)(self).and_then(|it| it.parse::<Value>().ok()) {
                let paths = key.paths_in(&mut value).into_iter();
                found.extend(paths.map(|it| (key, PathBuf::from(it.as_str()))));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_whose_values_are_described_as_files_says_so() {
        for key in keys() {
            let is_path = |it: &&str| it.ends_with("_file") && *it != "authority_file";
            let fields = Vec::from_iter(key.range.split([' ', ',']).filter(is_path));
            if key.range.starts_with("tables") && !fields.is_empty() {
                let has_all = matches!(key.files, Files::ReadIn(named) if named == fields);
                assert!(has_all, "set `files` of {} to {fields:?}", key.path);
            }
            let names_files = key.path.ends_with("_file")
                || ["a file", "a directory", "files"]
                    .iter()
                    .any(|it| key.range.starts_with(it));
            let says_so = matches!(key.files, Files::Read | Files::Written);
            assert_eq!(says_so, names_files, "check `files` of {}", key.path);
        }
    }
}
