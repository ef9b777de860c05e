//! Finds and reads the files to import, and determines each file's origin, such as `host:/etc/crontab`.
//!
//! Files that cron would ignore in a directory are skipped here too, and reported.

use std::path::{Path, PathBuf};

use serde::Serialize;

use super::{CrontabArgs, ImportCommand};
use crate::failure::Failure;
use crate::flags::request_body::read_bytes;
use punctual_base::limits;
use punctual_crontab::Flavour;

/// Maximum number of files in one import.
const FILES_MAX: usize = 10_000;

/// The message for a file name that Debian's cron ignores but cronie reads.
const DOTTED: &str = "Debian's cron ignores this file name but cronie reads it; specify --flavour debian or --flavour cronie";

/// The message for a systemd timer that drop-in files may override.
const DROP_INS: &str = "the timer has drop-in files, which may change its schedule; import the output of `systemctl cat` instead";

/// An input file that has been read but not yet parsed.
pub(super) struct InputFile {
    /// The file name for display.
    pub(super) name: String,
    /// The file's absolute path, or `None` for standard input.
    pub(super) path: Option<String>,
    /// The origin label for the file's jobs, such as `host:/etc/crontab`.
    pub(super) origin: String,
    pub(super) bytes: Vec<u8>,
}

/// A file that was not read.
#[derive(Serialize)]
pub(super) struct SkippedFile {
    file: String,
    reason: &'static str,
    /// Whether the file may contain jobs that run today. If so, the import treats the skipped file like a rejected
    /// line.
    pub(super) in_doubt: bool,
}

impl SkippedFile {
    pub(super) fn line(&self) -> String {
        format!("skipped {}: {}", self.file, self.reason)
    }
}

/// The files that the command's path arguments refer to.
#[derive(Default)]
pub(super) struct InputFiles {
    pub(super) sources: Vec<InputFile>,
    pub(super) skipped: Vec<SkippedFile>,
    /// The `origin` label of each path argument, such as `host:/etc/cron.d`. Empty directories are included.
    pub(super) origins: Vec<String>,
}

/// Reads files, the files of directories, and standard input (`-`).
pub(super) fn read(what: &ImportCommand) -> Result<InputFiles, Failure> {
    let mut found = InputFiles::default();
    for argument in &what.files().paths {
        let origin = match (&what.files().origin, absolute_path(argument), what) {
            (Some(origin), ..) => origin.clone(),
            (None, Some(path), _) => local_origin(&path.to_string_lossy()),
            (
                None,
                None,
                ImportCommand::Crontab(CrontabArgs { machine, .. })
                | ImportCommand::Systemd { machine, .. },
            ) => local_origin(&machine.user.clone().or_else(own_user).unwrap_or("-".into())),
            // Require `--origin`. With a default, imports from two clusters would be treated as coming from the same
            // source.
            (None, None, _) => {
                return Err(Failure::usage(
                    "when importing from standard input, pass --origin NAME to name the cluster or account that the jobs come from",
                ));
            }
        };
        let longest = limits::LABEL_VALUE_BYTES.longest();
        if origin.len() > longest {
            return Err(Failure::usage(format!(
                "the name of the import's source is longer than {longest} bytes; pass a shorter one with --origin"
            )));
        }
        if !found.origins.contains(&origin) {
            found.origins.push(origin.clone());
        }
        if argument.is_dir() {
            directory(argument, &origin, what, &mut found)?;
        } else {
            found.file(argument, &origin, what)?;
        }
        if found.sources.len() > FILES_MAX {
            return Err(too_many());
        }
    }
    Ok(found)
}

fn too_many() -> Failure {
    Failure::usage(format!(
        "cannot import more than {FILES_MAX} files at once; split them over several imports"
    ))
}

impl InputFiles {
    fn file(&mut self, file: &Path, origin: &str, what: &ImportCommand) -> Result<(), Failure> {
        let path = absolute_path(file).map(|p| p.to_string_lossy().into_owned());
        if self.sources.iter().any(|s| s.path == path) {
            self.skip(
                file,
                "the file was named twice, and is imported only once",
                false,
            );
        } else if matches!(what, ImportCommand::Systemd { .. })
            && path.as_deref().is_some_and(has_drop_ins)
        {
            self.skip(file, DROP_INS, true);
        } else {
            let (name, origin) = (file.display().to_string(), origin.to_owned());
            self.sources.push(InputFile {
                name,
                path,
                origin,
                bytes: read_bytes(file)?,
            });
        }
        Ok(())
    }

    fn skip(&mut self, file: &Path, reason: &'static str, in_doubt: bool) {
        let file = file.display().to_string();
        self.skipped.push(SkippedFile {
            file,
            reason,
            in_doubt,
        });
    }
}

/// Whether a timer has drop-in directories. Looks next to the file and, for this machine's own units, in all of
/// systemd's unit directories.
fn has_drop_ins(path: &str) -> bool {
    let (directory, name) = path.rsplit_once('/').unwrap_or_default();
    let system = [
        "/etc/systemd/system",
        "/run/systemd/system",
        "/usr/lib/systemd/system",
        "/lib/systemd/system",
    ];
    let mut places = vec![directory];
    if system.iter().any(|s| path.starts_with(s)) {
        places.extend(system);
    }
    let mut names = vec![format!("{name}.d"), "timer.d".to_owned()];
    names.extend(
        name.match_indices(['-', '@'])
            .filter_map(|(at, _)| Some(format!("{}.timer.d", name.get(..=at)?))),
    );
    places.iter().any(|place| {
        names
            .iter()
            .any(|name| Path::new(place).join(name).is_dir())
    })
}

fn directory(
    path: &Path,
    origin: &str,
    what: &ImportCommand,
    found: &mut InputFiles,
) -> Result<(), Failure> {
    let failed = |e: std::io::Error| Failure::usage(format!("{}: {e}", path.display()));
    let entries = std::fs::read_dir(path).map_err(failed)?;
    let entries = entries.take(FILES_MAX + 1).collect::<Result<Vec<_>, _>>();
    let mut files: Vec<PathBuf> = entries
        .map_err(failed)?
        .iter()
        .map(std::fs::DirEntry::path)
        .collect();
    if files.len() > FILES_MAX {
        return Err(too_many());
    }
    files.sort();
    let is_system = absolute_path(path).is_some_and(|p| p.ends_with("cron.d"));
    let mut others = false;
    for file in &files {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let ends = |endings: &[&str]| endings.iter().any(|e| name.ends_with(e));
        match what {
            // Report non-timer units once rather than individually, because there can be hundreds.
            ImportCommand::Systemd { .. } if !ends(&[".timer"]) => others = true,
            _ if !file.is_file() => {
                found.skip(file, "it is not a file; subdirectories are not read", false)
            }
            ImportCommand::Crontab(tab) => match why_skipped(&name, is_system, tab.flavour()) {
                Some(reason) => {
                    found.skip(file, reason, reason == DOTTED && tab.flavour().is_none())
                }
                None => found.file(file, origin, what)?,
            },
            _ if ends(&[".timer", ".yaml", ".yml", ".json"]) => found.file(file, origin, what)?,
            _ => found.skip(file, "its name does not end in .yaml, .yml or .json", false),
        }
    }
    if others {
        found.skip(path, "files whose names do not end in .timer", false);
    }
    Ok(())
}

/// Why cron does not read a file of this name.
fn why_skipped(name: &str, is_system: bool, flavour: Option<Flavour>) -> Option<&'static str> {
    let left = [".rpmsave", ".rpmorig", ".rpmnew"];
    if name.starts_with(['.', '#']) || name.ends_with('~') || left.iter().any(|l| name.ends_with(l))
    {
        return Some("cron ignores hidden files and backup copies left by editors and packages");
    }
    let plain = name
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-'));
    if is_system && !plain && matches!(flavour, None | Some(Flavour::Debian)) {
        return Some(DOTTED);
    }
    None
}

/// Returns the absolute path. Symbolic links are resolved only in directories, because `/etc/cron.d/x` may be a link
/// into a package.
fn absolute_path(path: &Path) -> Option<PathBuf> {
    if path == Path::new("-") {
        return None;
    }
    if path.is_dir() {
        return std::fs::canonicalize(path).ok();
    }
    let directory = match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    };
    // A missing directory is reported later, when the file is read.
    let directory = std::fs::canonicalize(directory).unwrap_or_else(|_| directory.into());
    Some(directory.join(path.file_name()?))
}

pub(super) fn own_user() -> Option<String> {
    Some(
        nix::unistd::User::from_uid(nix::unistd::getuid())
            .ok()??
            .name,
    )
}

/// Builds the origin label `host:what` for a file or user on this machine.
fn local_origin(what: &str) -> String {
    let host = nix::sys::utsname::uname()
        .map(|u| u.nodename().to_string_lossy().into_owned())
        .unwrap_or_default();
    format!("{host}:{what}")
}
