//! Turns the settings in a complete backup into those of the new cluster's first node.

use toml::{Table, Value};

use super::files::{Moves, OF_NODE, put_back};
use crate::address::Endpoints;
use crate::inherited::default_backup_directory;
use crate::machine::Machine;
use crate::node::render_config;
use punctual_backup::recovery::Bundle;
use punctual_config::ServeConfig;
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;

/// The keys that describe the old node itself. A backup may also date from the minutes in which `insecure_no_auth` was set
/// to replace a lost token, when only the old `listen` kept the node safe.
const NOT_RESTORED: [&str; 16] = [
    "node_id",
    "node_id_from_hostname",
    "cluster_name",
    "data_dir",
    "listen",
    "api_url",
    "peer_listen",
    "peer_addr",
    "peer_secret_file",
    "peer_port_unprotected",
    "join",
    "auto_join",
    "authority_file",
    "console_tls",
    "admin_token_file",
    "insecure_no_auth",
];
const WITH_PATHS: [(&str, &str); 6] = [
    ("http_calls", "secrets"),
    ("oidc", "client_secret_file"),
    ("oidc", "ca_file"),
    ("backup", "directory"),
    ("backup", "command"),
    ("backup", "files"),
];

/// Writes the backup's files. Returns the text of the node's configuration, which lacks `[backup]` as on a node that has
/// joined, and all its settings.
pub(crate) fn settings(
    machine: &Machine,
    bundle: &Bundle,
    endpoints: &Endpoints,
    output: &Output,
) -> Result<(String, ServeConfig), Failure> {
    let invalid = || Failure::other("the backup's settings are not valid; use another backup");
    let old = bundle.config().map_err(Failure::other)?;
    let mut table: Table = bundle.settings.parse().map_err(|_| invalid())?;
    let (mut moves, mut files) = (Moves::default(), bundle.files.clone());
    moves.add(old.backups_beside_data(), default_backup_directory(machine));
    if let Some(directory) = old.authority_file.as_ref().and_then(|it| it.parent()) {
        moves.add(directory.to_owned(), machine.directory.clone());
        // If backup.files names the whole directory, each file in it gets its own place. The new node writes its own.
        if files.remove(directory).is_some() {
            for name in OF_NODE {
                files.remove(&directory.join(name));
            }
        }
    }
    put_back(machine, &files, &mut moves, output)?;
    for (section, key) in WITH_PATHS {
        if let Some(value) = table.get_mut(section).and_then(|it| it.get_mut(key)) {
            relocate(value, &moves);
        }
    }
    table.retain(|key, _| !NOT_RESTORED.contains(&key));
    let http_calls = match table.remove("http_calls") {
        Some(Value::Table(keys)) => keys.to_string(),
        _ => String::new(),
    };
    let backup = Table::from_iter(table.remove("backup").map(|it| ("backup".to_owned(), it)));
    let (own, _) = render_config(machine, endpoints, (1, &old.cluster_name), &http_calls)?;
    // In TOML, all top-level keys precede the first section.
    let (top, http_calls) = own.split_at(own.find("\n[").unwrap_or(own.len()));
    let text = format!("{top}\n# These settings come from the backup.\n{table}{http_calls}");
    let config = ServeConfig::parse(&format!("{text}\n{backup}")).map_err(|_| invalid())?;

    output.note(&format!(
        "restored the certificate authority, and the settings of the old node {}",
        old.node_id
    ));
    if let Some(name) = old.console_tls_name() {
        output.note(&format!(
            "warning: [console_tls] was not restored; install a certificate for {name}, and add that section again"
        ));
    }
    if old.insecure_no_auth {
        output.note("warning: insecure_no_auth was not restored, so every request needs a token");
    }
    for why in &bundle.left_out {
        output.note(&format!(
            "warning: the backup lacks files that the settings name, because on the old node {why}"
        ));
    }
    Ok((text, config))
}

fn relocate(value: &mut Value, moves: &Moves) {
    match value {
        Value::String(text) => *text = moves.apply(text),
        Value::Array(items) => items.iter_mut().for_each(|it| relocate(it, moves)),
        _ => {}
    }
}
