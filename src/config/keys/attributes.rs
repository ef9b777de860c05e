//! Says whether a key belongs to one machine, and whether it names files. Backups, restores and `join` act on these two
//! attributes, and keep no lists of keys.

use std::path::PathBuf;

use toml::Value;

use super::{Key, keys};
use crate::ServeConfig;

/// What a key's value describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The cluster. A restore brings the value back, and `join` copies it or warns that it did not.
    Cluster,
    /// The key's default depends on the machine's memory or disk, so each node computes it. A restore brings the value
    /// back only if the user has set it.
    Hardware,
    /// One machine, or the way in which it is protected. A restore drops the value, and `join` warns that it was not
    /// copied.
    Machine,
    /// One machine, for which `init` and `join` choose the value.
    Setup,
}

/// The paths in a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    None,
    /// One or more files or directories that the node reads.
    Read,
    /// A list of tables, in which these fields name files that the node reads.
    ReadIn(&'static [&'static str]),
    /// A directory that the node fills.
    Written,
    /// The words of a command, which can contain paths.
    InCommand,
}

impl Key {
    /// Whether a restore brings the value back, with the files that the node reads for it.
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
    /// Every file or directory that the node reads because a key names it, with that key.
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
