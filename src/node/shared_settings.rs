//! Summarises a node's configuration for the leader, and for nodes that join.

use std::path::{Path, PathBuf};

use punctual_api::Api;
use punctual_api::invitations::recovery_recipient;
use punctual_api::node_settings::{InheritedBackup, NodeSettings};
use punctual_config::keys::{Key, Owner, Scope, keys};
use punctual_config::{PACKAGED_BACKUPS, ServeConfig};

/// The config keys that must be set on all nodes or on none, although their values may differ. They tell a node the
/// host name that clients use. If one node lacks them, a cluster that is restored from its backup lacks them too.
const SET_ON_ALL_OR_NONE: [&str; 2] = ["api_hosts", "console_url"];

/// Gives `api` the settings that this node reports to the leader and stores in backups. Other machines reuse these
/// settings, so pass `config` as it was before it was adjusted to this machine's disk. Blocks on the file system.
pub(super) fn publish(config: &ServeConfig, api: &Api) {
    let mut settings = summarise(config);
    if let Some(inviter) = api.inviter.get() {
        *inviter.settings.lock() = config.changed_settings();
        let recipient = recovery_recipient(&inviter.authority).map(str::to_owned);
        settings.shared.insert("recovery key".to_owned(), recipient);
    }
    *api.settings.own.lock() = settings.into();
}

fn summarise(config: &ServeConfig) -> NodeSettings {
    let defaults = ServeConfig::default();
    let is_left_out = |key: &&Key| {
        let is_inherited = key.path.starts_with("http_calls.")
            || key.path.starts_with("backup.")
            || key.path == "auto_repair";
        let is_secret_set = key.path == "peer_secret"
            && config.peer_secrets.are_set()
            && config.peer_secret_file.is_none();
        matches!(key.owner, Owner::Cluster | Owner::Machine)
            && !is_inherited
            && (is_secret_set || (key.get)(config) != (key.get)(&defaults))
    };
    let shared = keys().filter(|key| {
        (key.scope == Scope::Cluster && key.path != "admin_token_file")
            || SET_ON_ALL_OR_NONE.contains(&key.path)
    });
    let mut files = config.files_read();
    files.retain(|(key, _)| key.owner != Owner::Setup && !key.path.starts_with("backup."));
    files.dedup_by(|a, b| a.1 == b.1);
    NodeSettings {
        shared: shared
            .map(|key| (key.path.to_owned(), comparable(key, config)))
            .collect(),
        backup: inherited_backup(config),
        left_out: keys()
            .filter(is_left_out)
            .map(|key| key.path.to_owned())
            .collect(),
        files: names(files.into_iter().map(|(_, path)| path)),
        console_url: config.console_url.clone(),
    }
}

/// Returns the value of `key` in a form that can be compared across nodes. Expected differences, such as each machine's
/// default backup directory, are removed.
fn comparable(key: &Key, config: &ServeConfig) -> Option<String> {
    let directory = config.backup.directory.as_deref();
    let is_default =
        |it: &Path| it == Path::new(PACKAGED_BACKUPS) || it == config.backups_beside_data();
    match key.path {
        "backup.directory" if directory.is_some_and(is_default) => Some("default".to_owned()),
        path if SET_ON_ALL_OR_NONE.contains(&path) => {
            ((key.get)(config) != (key.get)(&ServeConfig::default())).then(|| "set".to_owned())
        }
        _ => (key.get)(config),
    }
}

fn inherited_backup(config: &ServeConfig) -> Option<InheritedBackup> {
    let mut backup = config.backup.clone();
    // Omit the default backup directory, so that a joining node uses the one beside its own data
    // directory.
    backup
        .directory
        .take_if(|it| *it == config.backups_beside_data());
    let words = backup.command.iter();
    let paths =
        words.flat_map(|word| word.split(|c: char| c.is_whitespace() || "=\"';|<>()".contains(c)));
    let is_installed = |it: &Path| {
        ["/bin", "/usr/bin"]
            .iter()
            .any(|system| it.starts_with(system))
    };
    let used = paths
        .map(PathBuf::from)
        .filter(|it| it.is_file() && !is_installed(it));
    Some(InheritedBackup {
        has_schedule: backup.schedule.is_some(),
        table: backup.to_toml()?,
        files: names(used.chain(backup.files.iter().cloned())),
    })
}

fn names(paths: impl Iterator<Item = PathBuf>) -> Vec<String> {
    paths.map(|it| it.display().to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> NodeSettings {
        summarise(&ServeConfig::parse(text).unwrap())
    }

    #[test]
    fn only_what_a_joining_node_lacks_is_named() {
        let script = tempfile::NamedTempFile::new().unwrap();
        let path = script.path().display().to_string();
        let settings = of(&format!(
            "node_id = 4\npurge_after = \"3d\"\napi_hosts = [\"jobs\"]\n\
             [http_calls]\nslots = 3\nsecrets = \"/etc/secrets\"\n\
             [backup]\nschedule = \"0 3 * * *\"\ndirectory = \"/b\"\n\
             command = [\"/bin/sh\", \"-c\", \"up --config={path} >/mnt/{{name}} 2>/dev/null\"]"
        ));
        assert_eq!(settings.left_out, ["api_hosts", "purge_after"]);
        assert_eq!(settings.files, ["/etc/secrets"]);
        assert_eq!(settings.backup.unwrap().files, [path]);
    }

    #[test]
    fn nodes_may_have_different_names_but_none_may_lack_one() {
        let named = of("api_hosts = [\"jobs\", \"a\"]").shared;
        assert_eq!(named, of("api_hosts = [\"jobs\", \"b\"]").shared);
        assert_ne!(named, of("").shared);
    }

    #[test]
    fn each_machine_has_its_own_default_paths() {
        let node = |home: &str, backups: &str| {
            of(&format!(
                "data_dir = \"{home}/data\"\nadmin_token_file = \"{home}/token\"\n\
                 [backup]\nschedule = \"0 3 * * *\"\ndirectory = \"{backups}\""
            ))
        };
        let (first, moved) = (node("/a", "/a/backups"), node("/b", "/mnt"));
        assert_eq!(first.shared, node("/b", "/b/backups").shared);
        assert_ne!(first.shared, moved.shared);
        assert!(!first.backup.unwrap().table.contains("directory"));
        assert!(moved.backup.unwrap().table.contains("directory = \"/mnt\""));
    }
}
