//! Finds out whether the dynamic loader started this program, as in `ld-linux-x86-64.so.2 --library-path lib ./punctual`.
//!
//! The loader removes itself and its options from the program's arguments, but Linux still shows the whole command line.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

const LIBRARY_PATH: &str = "--library-path";

/// The arguments that make the loader start this program again, or none if the program was started directly.
pub(super) fn arguments() -> Vec<OsString> {
    // Detect a start through the dynamic loader by comparing two files: the process's executable, and the file that
    // contains this code. They differ only if the loader was used. Extra arguments in the command line would be no
    // proof, because emulators such as Rosetta add some too.
    let maps = std::fs::read("/proc/self/maps").unwrap_or_default();
    let maps = String::from_utf8_lossy(&maps);
    let executable = std::env::current_exe().unwrap_or_default();
    let program = mapped_file(&maps, LIBRARY_PATH.as_ptr().addr());
    if program.is_none_or(|it| it == executable.to_string_lossy()) {
        return Vec::new();
    }
    let line = std::fs::read("/proc/self/cmdline").unwrap_or_default();
    let own = Vec::from_iter(std::env::args_os().skip(1));
    let directory = std::env::current_dir().unwrap_or_default();
    let library_path = std::env::var_os("LD_LIBRARY_PATH");
    from_command_line(&line, &own, &directory, library_path.as_deref())
}

/// The file that is mapped at `address`, according to the text of `/proc/self/maps`.
fn mapped_file(maps: &str, address: usize) -> Option<&str> {
    maps.lines().find_map(|line| {
        let (start, end) = line.split(' ').next()?.split_once('-')?;
        let [start, end] = [start, end].map(|it| usize::from_str_radix(it, 16).ok());
        let path = line.get(line.find('/')?..)?;
        (start?..end?).contains(&address).then_some(path)
    })
}

/// Extracts the dynamic loader's arguments from the full command `line`, which ends with the program's `own` arguments.
///
/// The result is used to start a child process, whose working directory and environment may differ. So relative paths
/// are resolved against `directory`, and `library_path` is passed as `--library-path`.
fn from_command_line(
    line: &[u8],
    own: &[OsString],
    directory: &Path,
    library_path: Option<&OsStr>,
) -> Vec<OsString> {
    let words = line
        .strip_suffix(b"\0")
        .unwrap_or(line)
        .split(|it| *it == 0);
    let words = Vec::from_iter(words.map(|it| OsString::from_vec(it.to_vec())));
    let Some([_loader, options @ .., program]) = words.strip_suffix(own) else {
        return Vec::new();
    };
    // Put the value of `LD_LIBRARY_PATH` first, so that an explicit `--library-path` overrides it. The loader uses the
    // last value that it is given.
    let inherited = library_path.filter(|it| !it.is_empty());
    let inherited = inherited.map(|path| [OsStr::new(LIBRARY_PATH), path]);
    let options = options.iter().map(OsString::as_os_str);
    let (mut arguments, mut previous) = (Vec::new(), OsStr::new(""));
    for word in inherited.into_iter().flatten().chain(options) {
        arguments.push(match previous.to_str() {
            Some(LIBRARY_PATH) => absolute(word, b":;", directory, |_| true),
            // Leave a library name without a slash unchanged, because the loader searches for it.
            Some("--preload" | "--audit") => {
                absolute(word, b": ", directory, |it| it.contains(&b'/'))
            }
            _ => word.to_owned(),
        });
        previous = word;
    }
    let is_path = |it: &[u8]| it.contains(&b'/') || directory.join(program).is_file();
    arguments.push(absolute(program, b"", directory, is_path));
    arguments
}

/// Makes the paths in `list` absolute, by resolving them against `directory`. Entries such as `$ORIGIN/lib` stay
/// unchanged, because the loader expands them.
fn absolute(
    list: &OsStr,
    separators: &[u8],
    directory: &Path,
    is_path: impl Fn(&[u8]) -> bool,
) -> OsString {
    let entries = list.as_bytes().split(|it| separators.contains(it));
    let entries = entries.map(|entry| match is_path(entry) && !entry.starts_with(b"$") {
        true => directory
            .join(OsStr::from_bytes(entry))
            .into_os_string()
            .into_vec(),
        false => entry.to_vec(),
    });
    OsString::from_vec(Vec::from_iter(entries).join(&b':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(line: &str, library_path: Option<&str>) -> String {
        let line = format!("{line} cron  x ").replace(' ', "\0");
        let own = ["cron", "", "x"].map(OsString::from);
        let path = library_path.map(OsStr::new);
        let words = from_command_line(line.as_bytes(), &own, Path::new("/in"), path);
        words.join(OsStr::new(" ")).into_string().unwrap()
    }

    #[test]
    fn the_programs_file_is_found_among_the_mappings() {
        let maps = "1000-2000 r--p 00000000 fe:00 7    /lib/ld.so\n\
                    2000-3000 r--p 00000000 fe:00 8    /my tools/punctual\n\
                    3000-4000 rw-p 00000000 00:00 0    [heap]\n";
        assert_eq!(mapped_file(maps, 0x2000), Some("/my tools/punctual"));
        assert_eq!(mapped_file(maps, 0x3000), None);
    }

    #[test]
    fn the_loaders_options_are_repeated_with_absolute_paths() {
        assert_eq!(found("punctual", Some("lib")), "");
        assert_eq!(found("ld.so /bin/punctual", None), "/bin/punctual");
        assert_eq!(
            found("ld.so --inhibit-cache bin/punctual", Some("lib")),
            "--library-path /in/lib --inhibit-cache /in/bin/punctual"
        );
        assert_eq!(
            found(
                "ld.so --library-path a:/b;$ORIGIN --preload c.so:d/e.so --argv0 f/g /p",
                None
            ),
            "--library-path /in/a:/b:$ORIGIN --preload c.so:/in/d/e.so --argv0 f/g /p"
        );
    }
}
