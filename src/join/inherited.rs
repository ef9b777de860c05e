//! Saves the backup settings that a joining node inherits from the cluster. Tells the user which settings and files the
//! node does not inherit.

use std::path::{Path, PathBuf};

use crate::machine::{Access, CONFIG, Machine};
use punctual_config::{BACKUP_DEFAULTS, BackupConfig, PACKAGED_BACKUPS, ServeConfig};
use punctual_node::platform::can_run;
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;
use punctual_wire::JoinSettings;

pub(crate) fn default_backup_directory(machine: &Machine) -> PathBuf {
    match machine.is_packaged() {
        true => PACKAGED_BACKUPS.into(),
        false => machine.data_dir.with_file_name("backups"),
    }
}

/// Saves `table`, a `[backup]` table in TOML, as this node's default backup settings. If `table` is `None`, removes any
/// defaults that an earlier node left on this machine.
pub(crate) fn write_backup_defaults(
    machine: &Machine,
    table: Option<&str>,
    output: &Output,
) -> Result<(), Failure> {
    let Some(table) = table else {
        return machine.remove(BACKUP_DEFAULTS);
    };
    let parsed = ServeConfig::parse(table).map_err(|all| {
        let causes = Vec::from_iter(all.iter().map(|it| format!("{}: {}", it.key, it.message)));
        Failure::other(format!(
            "the cluster's backup settings are invalid; install the same release on all machines:\n{}",
            causes.join("\n")
        ))
    });
    let mut backup = parsed?.backup;
    if backup.schedule.is_some() && backup.directory.is_none() {
        backup.directory = Some(default_backup_directory(machine));
    }
    let text = format!(
        "# These settings apply unless {CONFIG} has a [backup] table.\n{}",
        backup.to_toml().unwrap_or_default()
    );
    machine.replace(BACKUP_DEFAULTS, &text, Access::Config)?;
    output.note(&format!(
        "this node's backup settings are in {}",
        machine.path(BACKUP_DEFAULTS).display()
    ));
    for warning in prepare_for_backups(machine, &backup) {
        output.note(&format!("warning: {warning}"));
    }
    Ok(())
}

/// Creates the backup directory, and returns a warning for anything that would make backups fail.
/// Such a failure would otherwise show only once this node becomes leader.
fn prepare_for_backups(machine: &Machine, backup: &BackupConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(directory) = backup.directory.as_ref().filter(|it| it.is_absolute()) {
        let shown = directory.display();
        let create = || {
            std::fs::create_dir_all(directory.parent()?).ok()?;
            machine.give_to_node(directory).ok()
        };
        if !directory.exists() && create().is_none() {
            warnings.push(format!(
                "cannot create the backup directory {shown}; create it for the node's user"
            ));
        }
        let is_writable = [PACKAGED_BACKUPS, "/backups", "/var/lib/punctual"]
            .iter()
            .any(|it| directory.starts_with(it));
        if machine.is_packaged() && !is_writable {
            warnings.push(format!(
                "the service cannot write to {shown} until you add it to ReadWritePaths= with `systemctl edit punctual`"
            ));
        }
    }
    if let Some(program) = backup
        .command
        .first()
        .filter(|it| !can_run(it, Path::new(".")))
    {
        warnings.push(format!(
            "backup.command needs {program}, which this machine lacks or cannot execute; install it"
        ));
    }
    warnings
}

pub(crate) fn name_left_out(machine: &Machine, settings: &JoinSettings, output: &Output) {
    if !settings.left_out_settings.is_empty() {
        output.note(&format!(
            "warning: these settings of the leader were not copied: {}; add them to {}, and restart this node",
            settings.left_out_settings.join(", "),
            machine.path(CONFIG).display()
        ));
    }
    if !settings.left_out_files.is_empty() {
        output.note(&format!(
            "warning: these files were not copied: {}; copy them from another node",
            settings.left_out_files.join(", ")
        ));
    }
}
