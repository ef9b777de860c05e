//! Puts the files of a complete backup back.
//!
//! Invariants:
//! 1. An existing file on this machine is never overwritten with different content.
//! 2. With the Debian package, this code runs as root, so it writes only inside the configuration directory.
//! 3. A file or directory that cannot be restored to its old path goes below `restored`, and the settings are updated
//!    to name the new path.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::machine::{
    ADMIN_TOKEN, AUTHORITY, Access, CERTIFICATE, CONFIG, HOST_TOKEN, Machine, PENDING, SERVERS,
    file_error,
};
use punctual_backup::recovery::{Entry, Files};
use punctual_config::BACKUP_DEFAULTS;
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;

const ASIDE: &str = "restored";
pub(super) const OF_NODE: [&str; 7] = [
    CONFIG,
    BACKUP_DEFAULTS,
    AUTHORITY,
    ADMIN_TOKEN,
    CERTIFICATE,
    SERVERS,
    PENDING,
];
const OF_HOST: [&str; 3] = [HOST_TOKEN, "cron.env", "command-secrets"];

/// Maps file paths on the old node to the paths at which the files are restored.
#[derive(Default)]
pub(super) struct Moves(Vec<(String, String)>);

impl Moves {
    pub(super) fn add(&mut self, old: PathBuf, new: PathBuf) {
        let [old, new] = [old, new].map(|it| it.display().to_string());
        self.0.push((old, new));
    }

    /// Replaces the old node's paths in `text` with their new locations. `text` is a path or a command's argument. If
    /// several old paths match, the longest one is used.
    pub(super) fn apply(&self, text: &str) -> String {
        let is_in_name = |c: char| c.is_alphanumeric() || "._-".contains(c);
        let (mut changed, mut rest, mut is_in_word) = (String::new(), text, false);
        while let Some(next) = rest.chars().next() {
            let found = self.0.iter().filter(|_| !is_in_word && next == '/');
            let found =
                found.filter_map(|(old, new)| Some((new, rest.strip_prefix(old.as_str())?)));
            let whole = found.filter(|(_, after)| !after.starts_with(is_in_name));
            // Use the longest matching path. If several are equally long, use the one that was
            // added last.
            match whole.rev().min_by_key(|(_, after)| after.len()) {
                Some((new, after)) if after.len() < rest.len() => {
                    changed += new;
                    (rest, is_in_word) = (after, true);
                }
                _ => {
                    changed.push(next);
                    rest = rest.get(next.len_utf8()..).unwrap_or_default();
                    // Do not replace a path that follows a colon. It is on another machine, as in `remote:/backups`.
                    is_in_word = is_in_name(next) || "/:".contains(next);
                }
            }
        }
        changed
    }
}

pub(super) fn put_back(
    machine: &Machine,
    files: &Files,
    moves: &mut Moves,
    output: &Output,
) -> Result<(), Failure> {
    let is_root = |path: &&PathBuf| !path.ancestors().skip(1).any(|it| files.contains_key(it));
    for root in files.keys().filter(is_root) {
        let below = |place: &Path| -> Vec<(PathBuf, &Entry)> {
            let inside = files.range(root.clone()..).map_while(|(path, entry)| {
                let relative = path.strip_prefix(root).ok()?;
                Some((
                    place.components().chain(relative.components()).collect(),
                    entry,
                ))
            });
            inside.collect()
        };
        let mut place = PathBuf::from(moves.apply(&root.to_string_lossy()));
        let entries = below(&place);
        let is_placed = is_allowed(machine, &place)
            && entries.iter().all(|(path, entry)| is_free(path, entry))
            && write(machine, &entries).is_ok();
        if !is_placed {
            place = machine
                .path(ASIDE)
                .join(root.strip_prefix("/").unwrap_or(root));
            write(machine, &below(&place))?;
        }
        output.note(&match place == *root {
            true => format!("restored {}", root.display()),
            false => format!(
                "restored {} as {}, and changed the settings that name it",
                root.display(),
                place.display()
            ),
        });
        moves.add(root.clone(), place);
    }
    Ok(())
}

fn is_allowed(machine: &Machine, place: &Path) -> bool {
    let mut own = OF_NODE
        .iter()
        .chain(&OF_HOST)
        .map(|name| machine.path(name))
        .chain([machine.data_dir.clone()]);
    !own.any(|it| it.starts_with(place) || place.starts_with(&it))
        && (!machine.is_packaged() || place.starts_with(&machine.directory))
}

/// Whether `entry` can be restored at `path` without overwriting anything. That is so if nothing exists at `path`, or
/// if the same directory or an identical file is already there.
fn is_free(path: &Path, entry: &Entry) -> bool {
    match (fs::symlink_metadata(path), entry) {
        (Err(_), _) => true,
        (Ok(about), Entry::Directory) => about.is_dir(),
        (Ok(about), Entry::File { content, .. }) => {
            about.is_file() && fs::read(path).is_ok_and(|it| it == *content)
        }
    }
}

fn write(machine: &Machine, entries: &[(PathBuf, &Entry)]) -> Result<(), Failure> {
    for (path, entry) in entries {
        let missing = path.ancestors().skip(1).take_while(|it| !it.exists());
        for directory in Vec::from_iter(missing).into_iter().rev() {
            machine.give_to_node(directory)?;
        }
        match entry {
            // Leave an existing directory's owner unchanged, because it may hold files that the
            // node's user must not get.
            Entry::Directory if path.exists() => {}
            Entry::Directory => machine.give_to_node(path)?,
            Entry::File {
                content,
                is_executable,
            } => {
                machine.write(path, content, Access::Node)?;
                if *is_executable {
                    fs::set_permissions(path, Permissions::from_mode(0o700))
                        .map_err(file_error(path))?;
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_local_paths_are_moved() {
        let mut moves = Moves::default();
        for (old, new) in [
            ("/old", "/new"),
            ("/old/a.conf", "/aside/old/a.conf"),
            ("/new", "/wrong"),
        ] {
            moves.add(old.into(), new.into());
        }
        for (text, expected) in [
            ("/old", "/new"),
            ("/old/old/b", "/new/old/b"),
            ("--config=/old/a.conf", "--config=/aside/old/a.conf"),
            ("é '/old/a.conf2' >/old/x", "é '/new/a.conf2' >/new/x"),
            ("/older /mnt/old host:/old", "/older /mnt/old host:/old"),
        ] {
            assert_eq!(moves.apply(text), expected);
        }
    }
}
