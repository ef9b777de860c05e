//! Turns the settings in a complete backup into those of the new cluster's first node.

use toml::{Table, Value};

use super::files::{Moves, OF_NODE, put_back};
use crate::address::Endpoints;
use crate::inherited::default_backup_directory;
use crate::machine::Machine;
use crate::node::render_config;
use punctual_backup::recovery::Bundle;
use punctual_config::ServeConfig;
use punctual_config::keys::keys;
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;

/// Restores the files in `bundle`, and returns the new node's configuration both as text and parsed. The text omits the
/// `[backup]` table, because that table is saved in a separate file.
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
        // If `backup.files` names the whole configuration directory, restore its files one by one,
        // and skip those that the new node writes itself.
        if files.remove(directory).is_some() {
            for name in OF_NODE {
                files.remove(&directory.join(name));
            }
        }
    }
    put_back(machine, &files, &mut moves, output)?;
    adapt(&mut table, &moves);
    let http_calls = match table.remove("http_calls") {
        Some(Value::Table(keys)) => keys.to_string(),
        _ => String::new(),
    };
    let backup = Table::from_iter(table.remove("backup").map(|it| ("backup".to_owned(), it)));
    let (own, _) = render_config(machine, endpoints, (1, &old.cluster_name), &http_calls)?;
    // Insert the restored settings just before the first `[section]` of the generated configuration. They include
    // top-level keys, which TOML requires to come before all sections.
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
    for (key, path) in config.files_read() {
        if key.is_restored() && !path.exists() {
            output.note(&format!(
                "warning: {} names {}, which neither the backup nor this machine has; add the file, or remove that setting",
                key.path,
                path.display()
            ));
        }
    }
    Ok((text, config))
}

/// Removes the settings that apply only to the old machine, and updates the file paths in the remaining settings to
/// their new locations.
fn adapt(table: &mut Table, moves: &Moves) {
    for key in keys() {
        let (section, name) = match key.path.split_once('.') {
            Some((section, name)) => (table.get_mut(section).and_then(Value::as_table_mut), name),
            None => (Some(&mut *table), key.path),
        };
        let Some(section) = section else { continue };
        if !key.is_restored() {
            section.remove(name);
        } else if let Some(value) = section.get_mut(name) {
            for path in key.paths_in(value) {
                *path = moves.apply(path);
            }
        }
    }
    table.retain(|_, value| !value.as_table().is_some_and(Table::is_empty));
}
