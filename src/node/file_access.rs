//! Finds the files that a node's service cannot read, although the user who checks the configuration can.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::unistd::{Gid, Group, Uid, User};

use punctual_config::ServeConfig;

const READ: u32 = 0o4;
const SEARCH: u32 = 0o1;

/// Returns a warning for each file of the configuration that the service's user cannot read. `file` is the configuration's own.
#[must_use]
pub fn unreadable_files(config: &ServeConfig, file: Option<&Path>) -> Vec<String> {
    let Some(user) = service_user(config, file) else {
        return Vec::new();
    };
    let named = [
        &config.admin_token_file,
        &config.authority_file,
        &config.peer_secret_file,
        &config.tls.certificate_file,
        &config.tls.key_file,
        &config.console_tls.certificate_file,
        &config.console_tls.key_file,
        &config.peer_ca_file,
        &config.peer_tls.certificate_file,
        &config.peer_tls.key_file,
        &config.oidc.client_secret_file,
        &config.oidc.ca_file,
    ];
    let files = named.into_iter().filter_map(Option::as_deref).chain(file);
    files.filter_map(|path| warning(&user, path)).collect()
}

/// The owner of the data directory or, before the first start, the package's user.
fn service_user(config: &ServeConfig, file: Option<&Path>) -> Option<User> {
    let owner = fs::metadata(&config.data_dir)
        .ok()
        .map(|it| Uid::from_raw(it.uid()));
    let user = match owner.filter(|uid| !uid.is_root()) {
        Some(uid) => User::from_uid(uid),
        None if std::path::absolute(file?)
            .ok()?
            .starts_with("/etc/punctual") =>
        {
            User::from_name("punctual")
        }
        None => return None,
    };
    user.ok()?.filter(|user| user.uid != Uid::effective())
}

fn warning(user: &User, path: &Path) -> Option<String> {
    let (real, name) = (path.canonicalize().ok()?, &user.name);
    // A symbolic link, as certbot makes, needs the directories of both paths.
    let mut directories = real.ancestors().skip(1).chain(path.ancestors().skip(1));
    let fix = match directories.find(|it| !allows(user, it, SEARCH)) {
        Some(closed) => format!(
            "let that user enter {}, or copy the file elsewhere",
            closed.display()
        ),
        None if allows(user, &real, READ) => return None,
        None => format!("run `chown {name} {}`", real.display()),
    };
    Some(format!(
        "the user {name} cannot read {}, so a service that runs as {name} cannot start; {fix}",
        path.display()
    ))
}

/// Judges by owner and mode. Access control lists are not read.
fn allows(user: &User, path: &Path, bit: u32) -> bool {
    let Ok(file) = fs::metadata(path) else {
        return true;
    };
    let group = Gid::from_raw(file.gid());
    let shift = if file.uid() == user.uid.as_raw() {
        6
    } else if group == user.gid
        || Group::from_gid(group)
            .ok()
            .flatten()
            .is_some_and(|it| it.mem.contains(&user.name))
    {
        3
    } else {
        0
    };
    (file.mode() >> shift) & bit != 0
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_private_key_or_directory_of_another_user_gets_a_warning() {
        let user = User::from_name("daemon").unwrap().unwrap();
        let directory = tempfile::tempdir_in("/tmp").unwrap();
        let key = directory.path().join("key.pem");
        fs::write(&key, "").unwrap();
        let with_modes = |outer, inner| {
            fs::set_permissions(directory.path(), fs::Permissions::from_mode(outer)).unwrap();
            fs::set_permissions(&key, fs::Permissions::from_mode(inner)).unwrap();
            warning(&user, &key)
        };
        assert!(with_modes(0o755, 0o600).unwrap().contains("chown daemon"));
        assert!(with_modes(0o700, 0o644).unwrap().contains("enter"));
        assert_eq!(with_modes(0o711, 0o644), None);
    }
}
