//! Locates and writes this machine's files, and starts its services.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, fchown, lchown};
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::unistd::{User, geteuid};
use serde_json::Value;

use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;

pub(crate) const CONFIG: &str = "punctual.toml";
pub(crate) const AUTHORITY: &str = "authority.pem";
pub(crate) const ADMIN_TOKEN: &str = "admin-token";
pub(crate) const HOST_TOKEN: &str = "cron-token";
pub(crate) const PERSON_TOKEN: &str = "person-token";
pub(crate) const CERTIFICATE: &str = "ca.pem";
pub(crate) const SERVERS: &str = "servers";
/// Exists until `join` has finished.
pub(crate) const PENDING: &str = "join-pending";
/// Begins the name of a secret file while it is written. The next command removes any that an interruption has left.
const UNFINISHED: &str = ".tmp-secret-";

pub(crate) const SYSTEM_DIRECTORY: &str = "/etc/punctual";
const UNITS: [&str; 2] = [
    "/usr/lib/systemd/system/punctual.service",
    "/lib/systemd/system/punctual.service",
];

/// Who can read a file.
#[derive(Clone, Copy)]
pub(crate) enum Access {
    Public,
    /// Only the user who runs this command.
    Private,
    /// Only the user who runs the node.
    Node,
    /// Both, but the packaged node cannot change it.
    Config,
}

pub(crate) fn named_home() -> Option<PathBuf> {
    std::path::absolute(std::env::var_os("PUNCTUAL_HOME")?).ok()
}

/// Punctual's directory below an XDG base directory.
pub(crate) fn user_directory(variable: &str, in_home: &str) -> Option<PathBuf> {
    let named = std::env::var_os(variable)
        .map(PathBuf::from)
        .filter(|it| it.is_absolute());
    let base = named.or_else(|| Some(std::env::home_dir()?.join(in_home)))?;
    base.is_absolute().then(|| base.join("punctual"))
}

pub(crate) fn file_error(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::other(format!("cannot use {}: {error}", path.display()))
}

/// Replaces a file atomically. Its content is never readable with wider permissions than `mode`.
pub(crate) fn write_file(
    path: &Path,
    content: &(impl AsRef<[u8]> + ?Sized),
    mode: u32,
    (user, group): (Option<u32>, Option<u32>),
) -> io::Result<()> {
    let directory = path.parent().unwrap_or(path);
    let prefix = if mode == 0o644 { ".tmp" } else { UNFINISHED };
    let mut file = tempfile::NamedTempFile::with_prefix_in(prefix, directory)?;
    file.write_all(content.as_ref())?;
    fchown(file.as_file(), user, group)?;
    file.as_file()
        .set_permissions(Permissions::from_mode(mode))?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(directory)?.sync_all()
}

pub(crate) struct Machine {
    pub(crate) directory: PathBuf,
    pub(crate) data_dir: PathBuf,
    /// With the package: the user and group of the node.
    service_user: Option<(u32, u32)>,
    /// Extra fields that setup steps add to the command's JSON output, such as `recovery_key`.
    pub(crate) result_fields: serde_json::Map<String, Value>,
    _lock: File,
}

impl Machine {
    pub(crate) fn open() -> Result<Self, Failure> {
        Self::open_in(UNITS.iter().any(|unit| Path::new(unit).exists()))
    }

    /// Opens the current user's own configuration directory, even if the Debian package is installed.
    pub(crate) fn of_user() -> Result<Self, Failure> {
        Self::open_in(false)
    }

    fn open_in(is_installed: bool) -> Result<Self, Failure> {
        let (directory, data_dir, service_user) = match named_home() {
            Some(home) if !is_installed || home != Path::new(SYSTEM_DIRECTORY) => (home.clone(), home.join("data"), None),
            _ if is_installed => (SYSTEM_DIRECTORY.into(), "/var/lib/punctual".into(), Some(service_user()?)),
            _ => user_directory("XDG_CONFIG_HOME", ".config")
                .zip(user_directory("XDG_DATA_HOME", ".local/share"))
                .map(|(config, data)| (config, data.join("data"), None))
                .ok_or_else(|| Failure::usage("this user has no home directory; set PUNCTUAL_HOME to a directory for Punctual's files"))?,
        };
        let created = DirBuilder::new()
            .recursive(true)
            .mode(0o755)
            .create(&directory);
        let lock = created
            .and_then(|()| File::open(&directory))
            .map_err(file_error(&directory))?;
        if matches!(lock.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            return Err(Failure::other(
                "another `punctual init` or `punctual join` is running; wait until it has finished",
            ));
        }
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(UNFINISHED) {
                fs::remove_file(entry.path()).map_err(file_error(&entry.path()))?;
            }
        }
        Ok(Self {
            directory,
            data_dir,
            service_user,
            result_fields: serde_json::Map::new(),
            _lock: lock,
        })
    }

    pub(crate) const fn is_packaged(&self) -> bool {
        self.service_user.is_some()
    }

    pub(crate) fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.directory.join(name)
    }

    pub(crate) fn read(&self, name: &str) -> Result<Option<String>, Failure> {
        let path = self.path(name);
        match punctual_base::text::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(file_error(&path)),
        }
    }

    pub(crate) fn write(
        &self,
        name: impl AsRef<Path>,
        content: &(impl AsRef<[u8]> + ?Sized),
        access: Access,
    ) -> Result<(), Failure> {
        let (path, (user, group)) = (self.path(name), self.service_user.unzip());
        let (mode, owner) = match access {
            Access::Public => (0o644, (None, None)),
            Access::Config if self.is_packaged() => (0o640, (None, group)),
            Access::Private | Access::Config => (0o600, (None, None)),
            Access::Node => (0o600, (user, group)),
        };
        write_file(&path, content, mode, owner).map_err(file_error(&path))
    }

    /// Like [`Self::write`], but keeps the first file that it replaces as `NAME.old`, because the user may have made it.
    pub(crate) fn replace(&self, name: &str, text: &str, access: Access) -> Result<(), Failure> {
        let copy = self.path(format!("{name}.old"));
        if let Some(old) = self.read(name)?.filter(|old| old != text && !copy.exists()) {
            self.write(copy, &old, Access::Private)?;
        }
        self.write(name, text, access)
    }

    pub(crate) fn remove(&self, name: impl AsRef<Path>) -> Result<(), Failure> {
        let path = self.path(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(file_error(&path)),
        }
    }

    /// Creates a directory if it is missing, and gives it and its content to the node's user.
    pub(crate) fn give_to_node(&self, directory: &Path) -> Result<(), Failure> {
        let created = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory);
        created
            .and_then(|()| {
                self.service_user
                    .map_or(Ok(()), |owner| chown_all(&directory.canonicalize()?, owner))
            })
            .map_err(file_error(directory))
    }

    /// Whether the saved settings are those of a cluster with another authority.
    pub(crate) fn is_in_other_cluster(&self, certificate: &str) -> Result<bool, Failure> {
        let differs = |saved: String| !saved.split_whitespace().eq(certificate.split_whitespace());
        Ok(self.path(SERVERS).exists() && self.read(CERTIFICATE)?.is_some_and(differs))
    }

    pub(crate) fn save_settings(&self, servers: &str, certificate: &str) -> Result<(), Failure> {
        self.replace(CERTIFICATE, certificate, Access::Public)?;
        self.write(SERVERS, &format!("{servers}\n"), Access::Public)
    }

    /// Enables a packaged service, and runs `systemctl VERB` on it. Returns `false` without the package or systemd.
    pub(crate) fn start(&self, unit: &str, verb: &str) -> Result<bool, Failure> {
        if !self.is_packaged() || !Path::new("/run/systemd/system").exists() {
            return Ok(false);
        }
        for verb in ["enable", verb] {
            let cause = match Command::new("systemctl").args([verb, unit]).output() {
                Ok(done) if done.status.success() => continue,
                Ok(done) => String::from_utf8_lossy(&done.stderr).trim().to_owned(),
                Err(error) => error.to_string(),
            };
            return Err(Failure::other(format!(
                "`systemctl {verb} {unit}` failed: {cause}\nsee `journalctl -u {unit}`, then repeat this command"
            )));
        }
        Ok(true)
    }

    /// Prints the result of `init` or `join`. Unless the service has started, that is the `command` that starts it.
    pub(crate) fn report(
        &self,
        mut result: Value,
        has_started: bool,
        command: &[&str],
        output: &Output,
    ) {
        if self.path(AUTHORITY).exists() && self.path(HOST_TOKEN).exists() {
            output.note("warning: this machine is both a node and a host, so its commands can read the node's keys and control the cluster; \
                 limit the worker's users with USERS in cron.env or --users");
        }
        if std::env::var_os("PUNCTUAL_SERVER").is_some() {
            output.note(
                "warning: PUNCTUAL_SERVER is set, so the CLI ignores the saved settings; unset it",
            );
        }
        if output.is_json() {
            result["started"] = has_started.into();
            result["command"] = command.into();
            for (name, value) in &self.result_fields {
                result[name] = value.clone();
            }
            output.json(&result);
        } else if !has_started {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-=".contains(c);
            let quote = |word: &&str| match word.chars().all(is_plain) {
                true => (*word).to_owned(),
                false => format!("'{}'", word.replace('\'', r"'\''")),
            };
            output.note("start it with this command, under a supervisor that restarts it:");
            output.line(&Vec::from_iter(command.iter().map(quote)).join(" "));
        }
    }
}

fn service_user() -> Result<(u32, u32), Failure> {
    if !geteuid().is_root() {
        return Err(Failure::usage(
            "only root can set up the package's services; use sudo, or set PUNCTUAL_HOME to a directory of your own",
        ));
    }
    let user = User::from_name("punctual").ok().flatten();
    let user = user.ok_or_else(|| {
        Failure::other("the user punctual does not exist; install the package again")
    })?;
    Ok((user.uid.as_raw(), user.gid.as_raw()))
}

fn chown_all(path: &Path, owner: (u32, u32)) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        for entry in fs::read_dir(path)? {
            chown_all(&entry?.path(), owner)?;
        }
    }
    lchown(path, Some(owner.0), Some(owner.1))
}

/// Returns the program path and arguments that start this program, for use in the commands shown to the user.
pub(crate) fn program() -> Vec<String> {
    use punctual_node::platform::{installed_command, words_of};
    installed_command().map_or_else(|_| vec!["punctual".to_owned()], |it| words_of(&it))
}
