//! Turns on daily, complete backups, and issues their recovery key.
//!
//! Invariant: the key's secret half goes only to standard output.

use std::path::Path;

use crate::inherited::write_backup_defaults;
use crate::machine::{Access, CONFIG, Machine, file_error};
use crate::node::{Node, existing_config};
use punctual_backup::recovery::RecoveryKey;
use punctual_config::BackupConfig;
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;

const DAILY: &str = "0 3 * * *";

pub(crate) fn existing_node(machine: &Machine) -> Result<Node, Failure> {
    let is_set_up = machine
        .read(CONFIG)?
        .is_some_and(|text| text.contains("authority_file"));
    let node = match is_set_up {
        true => Node::existing(machine, None)?,
        false => None,
    };
    node.ok_or_else(|| {
        Failure::usage(
            "this machine is not a node that `punctual init` or `join` set up; run this command on such a node, or start a \
             new cluster with `punctual init --address NAME --backups`",
        )
    })
}

/// Adds a daily backup schedule to `settings`, unless they have a schedule already. Returns whether it added one.
pub(crate) fn make_daily(
    settings: &mut BackupConfig,
    directory: Option<&Path>,
    output: &Output,
) -> Result<bool, Failure> {
    let absolute = |it: &Path| std::path::absolute(it).map_err(file_error(it));
    let directory = directory.map(absolute).transpose()?;
    if settings.schedule.is_none() {
        (settings.schedule, settings.directory) = (Some(DAILY.to_owned()), directory);
        output.note(
            "the leader takes a backup every day at 03:00 UTC, on its own disk; set backup.command to upload it to another \
             machine",
        );
        return Ok(true);
    }
    if directory.is_some() && directory != settings.directory {
        output.note("warning: this node already has a backup schedule, and keeps its directory; edit backup.directory to change it");
    }
    Ok(false)
}

/// Turns on complete backups on an existing node: adds a daily schedule and a recovery key, if either is missing.
pub(crate) fn turn_on(
    machine: &mut Machine,
    node: &mut Node,
    directory: Option<&Path>,
    output: &Output,
) -> Result<(), Failure> {
    let mut settings = node.config.backup.clone();
    let is_scheduled = make_daily(&mut settings, directory, output)?;
    if is_scheduled {
        write_backup_defaults(machine, settings.to_toml().as_deref(), output)?;
        if existing_config(machine)?.is_some_and(|it| it.backup.schedule.is_none()) {
            return Err(Failure::usage(format!(
                "{} has a [backup] table without a schedule, which overrides these settings; remove the table, and repeat \
                 this command",
                machine.path(CONFIG).display()
            )));
        }
    }
    let needs_key = node.authority.recovery_recipient.is_none();
    if needs_key {
        issue_key(
            machine,
            node,
            "run `punctual init --backups` there, ",
            output,
        )?;
    } else {
        show_key(machine, None, output);
        if is_scheduled {
            output.note("restart this node to start its backups");
        }
    }
    let has_changed = is_scheduled || needs_key;
    machine
        .result_fields
        .insert("changed".into(), has_changed.into());
    Ok(())
}

pub(crate) fn replace_key(machine: &mut Machine, output: &Output) -> Result<(), Failure> {
    let mut node = existing_node(machine)?;
    issue_key(machine, &mut node, "", output)
}

/// Creates a recovery key, saves its public half in the authority file, and prints what to do next. `step` is inserted
/// into those instructions, as an extra step for the user to take on the other nodes.
fn issue_key(
    machine: &mut Machine,
    node: &mut Node,
    step: &str,
    output: &Output,
) -> Result<(), Failure> {
    let key = RecoveryKey::issue(&mut node.authority);
    let path = node.config.authority_file.clone().unwrap_or_default();
    machine.write(&path, &node.authority.to_pem(), Access::Node)?;
    output.note(&format!(
        "now copy {} to each other node, {step}and restart all nodes. The new key opens only backups from then on. With a \
         backup schedule, the leader takes one at once",
        path.display()
    ));
    show_key(machine, Some(&key), output);
    Ok(())
}

/// Prints the new recovery key. If `key` is `None`, tells the user that the node already has one.
pub(crate) fn show_key(machine: &mut Machine, key: Option<&RecoveryKey>, output: &Output) {
    let word = key.map(RecoveryKey::reveal);
    output.note(match word {
        Some(_) => "this is the recovery key. It is shown only once; keep it in a password manager, and not on a node or with the backups:",
        None => "this node already has a recovery key; if you do not have it, run `punctual init --new-recovery-key`",
    });
    if let Some(word) = word.as_ref().filter(|_| !output.is_json()) {
        output.line(word);
    }
    machine
        .result_fields
        .insert("recovery_key".into(), word.into());
}
