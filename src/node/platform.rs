//! Holds the code of this crate that differs between operating systems.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::statvfs::Statvfs;
use nix::unistd::{AccessFlags, access};

#[cfg(target_os = "linux")]
mod linux;
mod loader;
#[cfg(target_os = "macos")]
mod macos;

#[cfg(target_os = "linux")]
pub(crate) use linux::*;
#[cfg(target_os = "macos")]
pub(crate) use macos::*;

/// Converts a number of blocks to bytes. That number has 64 bits on Linux, and 32 on macOS.
pub(crate) fn bytes_of(blocks: impl Into<u64>, disk: &Statvfs) -> u64 {
    blocks.into().saturating_mul(disk.fragment_size())
}

/// Whether `program` is found and executable for a process whose working directory is `directory`. A name without a
/// slash is looked up in `PATH`.
#[must_use]
pub fn can_run(program: &str, directory: &Path) -> bool {
    let is_program = |path: PathBuf| path.is_file() && access(&path, AccessFlags::X_OK).is_ok();
    if program.contains('/') {
        return is_program(directory.join(program));
    }
    let search = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    std::env::split_paths(&search).any(|folder| is_program(directory.join(folder).join(program)))
}

/// A command that starts this program again. With `/proc`, it still works after an upgrade has replaced the program's file,
/// unless the dynamic loader started it.
///
/// # Errors
/// The program's file cannot be found.
pub fn running_command() -> io::Result<Command> {
    match Path::new("/proc/self/exe") {
        link if link.is_symlink() => Ok(command(link.to_owned())),
        _ => installed_command(),
    }
}

/// Returns a command that starts this program from its installed path. Unlike [`running_command`], it starts the new
/// version after an upgrade, and it also works when another process runs it.
///
/// # Errors
/// The program's file cannot be found.
pub fn installed_command() -> io::Result<Command> {
    program_path().map(command)
}

/// Builds the command that starts this program again. If this process was started through the dynamic loader
/// (`ld.so ./punctual`), `executable` is the loader, and the loader's arguments are added to the command.
fn command(executable: PathBuf) -> Command {
    let mut command = Command::new(executable);
    command.args(loader::arguments());
    command
}

/// A command's program and arguments.
#[must_use]
pub fn words_of(command: &Command) -> Vec<String> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(|it| it.to_string_lossy().into_owned()).collect()
}

/// The path of this program's file. Linux reports it only through `/proc`, which a chroot may lack.
fn program_path() -> io::Result<PathBuf> {
    std::env::current_exe().or_else(|error| {
        let name = std::env::args_os().next().unwrap_or_default();
        let search =
            std::env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".into());
        find_program(&name, &search).ok_or(error)?.canonicalize()
    })
}

/// Finds the file that a shell would run for `name`, with `search` as its `PATH`.
fn find_program(name: &OsStr, search: &OsStr) -> Option<PathBuf> {
    if name.as_encoded_bytes().contains(&b'/') {
        return Some(name.into());
    }
    std::env::split_paths(search)
        .map(|folder| folder.join(name))
        .find(|path| path.is_file() && access(path, AccessFlags::X_OK).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_found_by_the_name_that_started_it() {
        let first = tempfile::tempdir().unwrap();
        std::fs::write(first.path().join("sh"), "not executable").unwrap();
        let search = std::env::join_paths([first.path(), Path::new("/bin")]).unwrap();
        let find = |name: &str| find_program(OsStr::new(name), &search);
        assert_eq!(find("sh"), Some(PathBuf::from("/bin/sh")));
        assert_eq!(find("./sh"), Some(PathBuf::from("./sh")));
        assert_eq!(find(""), None);
    }

    #[test]
    fn the_system_reports_its_memory_and_a_stable_boot_id() {
        assert!(total_memory() > Some(1 << 20));
        let id = boot_id().unwrap();
        assert_eq!(id.len(), 36);
        assert_eq!(boot_id(), Some(id));
    }
}
