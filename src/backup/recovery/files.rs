//! Reads the files that a node's settings refer to, such as those in `backup.files`, so that a backup can include them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use punctual_base::width;

const ENTRIES_MAX: usize = 10_000;
const BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    Directory,
    File {
        content: Vec<u8>,
        is_executable: bool,
    },
}

/// Entries by absolute path. A directory is directly followed by its content.
pub type Files = BTreeMap<PathBuf, Entry>;

/// Adds a file, or a directory with its content. Follows symbolic links. After an error, `files` is unchanged.
pub(super) fn add(files: &mut Files, root: &Path) -> Result<(), String> {
    let size = |entry: &Entry| match entry {
        Entry::File { content, .. } => content.len(),
        Entry::Directory => 0,
    };
    let mut bytes: usize = files.values().map(size).sum();
    let (mut added, mut waiting) = (Files::new(), vec![root.to_owned()]);
    while let Some(path) = waiting.pop() {
        if files.contains_key(&path) {
            continue;
        }
        let entry = read(&path, &mut waiting)
            .map_err(|error| format!("{} cannot be read: {error}", path.display()))?;
        bytes += size(&entry);
        added.insert(path, entry);
        if bytes > BYTES_MAX || files.len() + added.len() + waiting.len() > ENTRIES_MAX {
            return Err(format!(
                "{} exceeds the limit of 10,000 files and 16 MiB in all",
                root.display()
            ));
        }
    }
    files.append(&mut added);
    Ok(())
}

/// Reads the file or directory at `path`. For a directory, it appends the paths of its children to `waiting`.
fn read(path: &Path, waiting: &mut Vec<PathBuf>) -> io::Result<Entry> {
    let about = fs::metadata(path)?;
    if about.is_dir() {
        for entry in fs::read_dir(path)?.take(ENTRIES_MAX) {
            waiting.push(entry?.path());
        }
        return Ok(Entry::Directory);
    }
    // Opening a named pipe would wait for ever.
    if !about.is_file() {
        return Err(io::Error::other("it is neither a file nor a directory"));
    }
    let mut content = Vec::new();
    let limit = width::to_u64(BYTES_MAX) + 1;
    File::open(path)?.take(limit).read_to_end(&mut content)?;
    Ok(Entry::File {
        content,
        is_executable: about.permissions().mode() & 0o111 != 0,
    })
}

/// Whether `relative` stays inside the directory that it is joined to.
pub(super) fn is_contained(relative: &Path) -> bool {
    let mut parts = relative.components();
    parts.all(|it| matches!(it, Component::Normal(_)))
}
