//! Implements `punctual backup`, which creates, lists, verifies and restores backups.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::args::Connection;
use crate::display::progress::Progress;
use crate::exit::Code;
use crate::failure::Failure;
use crate::output::Output;
use crate::servers::serve::secrets_of_environment;
use crate::servers::{scheduled_backups, store};
use punctual_backup::recovery::{self, RecoveryKey};
use punctual_backup::{
    Found, Incoming, RestoreOptions, Restored, Source, check_with_cache, list, restore_unfinished,
};
use punctual_base::fault::Fault;
use punctual_base::rt::{Runtime, SystemClock, TokioRuntime};
use punctual_base::time::Clock;
use punctual_base::width;
use punctual_client::{Backup, Client};
use punctual_config::{Loaded, Overrides, ServeConfig};
use punctual_state::backup::manifest::Manifest;
use punctual_state::backup::restore::InterruptedLease;

/// Maximum number of leases that `backup restore` prints as a table. JSON output lists all of them.
const LEASES_SHOWN: usize = 100;

/// The subcommands of `punctual backup`.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Back up a running cluster. The backup contains job payloads, so store it securely.
    Create {
        /// Directory in which to create the backup. `-` writes a tar archive to standard output.
        #[arg(value_name = "DIR")]
        to: PathBuf,
        /// Back up the responding node's state, even without a majority. It may lack the latest writes.
        #[arg(long)]
        stale: bool,
    },
    /// Make the leader take a backup now and upload it, like a scheduled one. Waits up to two hours for the result.
    Now,
    /// List the backups in a directory.
    List {
        /// Directory that contains the backups.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Check a backup's checksums and the consistency of its data.
    Verify {
        /// A backup's directory or tar file, or a stopped node's data directory.
        #[arg(value_name = "BACKUP")]
        backup: PathBuf,
        /// Size of the block cache. A node with a memory limit sets it for its scheduled backups.
        #[arg(long, value_name = "BYTES", hide = true)]
        cache_bytes: Option<usize>,
        /// File with the recovery key, or - for standard input. The command then also checks that the key decrypts
        /// the certificate authority and settings in the backup, and that this authority signed the backup.
        #[arg(long, value_name = "FILE")]
        recovery_key_file: Option<PathBuf>,
    },
    /// Restore a backup as the data directory of a new cluster's first node.
    Restore(RestoreArgs),
    /// Confirm that you switched scheduled backups off on purpose, so that missing backups are no longer reported as a
    /// problem.
    ConfirmOff {
        /// Confirm only that you switched off the upload of backups, not the backups themselves.
        #[arg(long)]
        uploads: bool,
    },
}

/// The arguments of `punctual backup restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// A backup's directory or tar file, or a stopped node's data directory.
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,
    /// Configuration file of the node that will use the restored data. Not needed with --dev or PUNCTUAL_DATA_DIR.
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Restore for a node that will be started with --dev.
    #[arg(long)]
    dev: bool,
    /// Data directory to create. It must be empty or absent. Pass the same flag when you start the node.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Accept a backup that the node's certificate authority did not sign. A node without a recovery key does not check
    /// the signature, and so does not need this flag.
    #[arg(long)]
    allow_unsigned: bool,
    /// Put the restored cluster on hold: it starts no jobs until you run `punctual restore continue`. Review the
    /// waiting work first with `punctual restore show`.
    #[arg(long)]
    hold: bool,
}

pub(crate) async fn run(
    verb: BackupCommand,
    connection: &Connection,
    output: &Output,
) -> Result<Code, Failure> {
    match verb {
        BackupCommand::Create { to, stale } => create(&to, stale, connection, output).await,
        BackupCommand::List { dir } => {
            let found = list(&dir).map_err(failed)?;
            show_list(&found, output);
            if found.is_empty() && !output.is_json() {
                output.note("only backup directories are listed; check a tar file with `punctual backup verify FILE`");
            }
            Ok(Code::Ok)
        }
        BackupCommand::Verify {
            backup,
            cache_bytes,
            recovery_key_file,
        } => verify(&backup, cache_bytes, recovery_key_file.as_deref(), output),
        BackupCommand::Now => scheduled_backups::take_now(&connection.client()?, output).await,
        BackupCommand::ConfirmOff { uploads } => {
            scheduled_backups::confirm_off(&connection.client()?, uploads, output).await
        }
        BackupCommand::Restore(args) => run_restore(&args, output),
    }
}

#[allow(clippy::needless_pass_by_value, reason = "the form that map_err takes")]
fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::other(error.to_string())
}

async fn request(client: &Client, stale: bool, output: &Output) -> Result<Backup, Failure> {
    let backup = match stale {
        true => client.stale_backup().await,
        false => client.backup().await,
    };
    match &backup {
        Ok(_) if stale => output.note("warning: this backup holds one node's state, and may lack the latest acknowledged writes"),
        Err(error) if error.is_transient() && !output.is_json() => output.note(
            "if the majority is lost, use --stale; if the surviving node has restarted, stop it and restore from its data \
             directory with `punctual backup restore DIRECTORY --config FILE`",
        ),
        _ => {}
    }
    Ok(backup?)
}

async fn create(
    to: &Path,
    stale: bool,
    connection: &Connection,
    output: &Output,
) -> Result<Code, Failure> {
    let client = connection.client()?;
    let mut incoming = match to == Path::new("-") {
        true => None,
        false => Some(Incoming::begin(to).map_err(failed)?),
    };
    let mut backup = request(&client, stale, output).await?;
    let (mut progress, mut came) = (Progress::new(output), 0);
    while let Some(piece) = backup.piece().await? {
        match &mut incoming {
            Some(incoming) => {
                let taken = tokio::task::block_in_place(|| incoming.take(&piece));
                taken.map_err(failed)?;
            }
            None => output.write_all(&piece).map_err(failed)?,
        }
        came += width::to_u64(piece.len());
        let total = backup.total.unwrap_or(came);
        progress.show(
            Some((came, total)),
            &format!("{} of {}", size(came), size(total)),
        );
    }
    drop(progress);
    let Some(incoming) = incoming else {
        return Ok(Code::Ok);
    };
    let ended: Result<_, Fault> = tokio::task::block_in_place(|| incoming.finish());
    let (path, manifest) = ended.map_err(failed)?;
    match output.is_json() {
        true => output.json(&described(&path, &manifest)),
        false => output.line(&format!(
            "{}: {} as of {}",
            path.display(),
            size(manifest.bytes()),
            manifest.log_time
        )),
    }
    Ok(Code::Ok)
}

fn size(bytes: u64) -> String {
    match bytes >> 20 {
        0 => format!("{} KiB", bytes.div_ceil(1 << 10)),
        mib => format!("{mib} MiB"),
    }
}

fn described(path: &Path, manifest: &Manifest) -> Value {
    json!({
        "path": path.display().to_string(),
        "cluster": manifest.cluster,
        "log_index": manifest.index,
        "log_time": manifest.log_time.to_string(),
        "taken_at": manifest.taken_at.to_string(),
        "version": manifest.version,
        "feature_level": manifest.level,
        "tzdata": manifest.zones,
        "bytes": manifest.bytes(),
        "complete": recovery::is_complete(manifest),
    })
}

fn show_list(found: &[Found], output: &Output) {
    if output.is_json() {
        let items: Vec<Value> = found
            .iter()
            .map(|found| match &found.manifest {
                Ok(manifest) => described(&found.path, manifest),
                Err(why) => json!({"path": found.path.display().to_string(), "problem": why}),
            })
            .collect();
        output.json(&json!({ "items": items }));
        return;
    }
    let rows: Vec<Vec<String>> = found
        .iter()
        .map(|found| {
            let path = found.path.display().to_string();
            match &found.manifest {
                Ok(manifest) => vec![
                    path,
                    manifest.log_time.to_string(),
                    manifest.index.to_string(),
                    size(manifest.bytes()),
                    manifest.version.clone(),
                    String::new(),
                ],
                Err(why) => {
                    let none = String::new;
                    vec![path, none(), none(), none(), none(), why.clone()]
                }
            }
        })
        .collect();
    output.table(
        &["BACKUP", "AS OF", "INDEX", "SIZE", "VERSION", "PROBLEM"],
        &rows,
    );
}

fn verify(
    backup: &Path,
    cache_bytes: Option<usize>,
    key_file: Option<&Path>,
    output: &Output,
) -> Result<Code, Failure> {
    let key = key_file.map(|path| {
        RecoveryKey::read(path, |prompt| {
            punctual_terminal::paste::read(prompt, output)
        })
    });
    let key = key.transpose().map_err(Failure::usage)?;
    let source = if let Some(key) = key {
        let (source, bundle) = recovery::open(backup, &key).map_err(failed)?;
        let addresses = Vec::from_iter(bundle.members.iter().map(|it| it.api.as_str()));
        output.note(&format!(
            "the recovery key opens this backup, and the cluster's authority signed it. Its nodes were at {}",
            addresses.join(", ")
        ));
        for why in &bundle.left_out {
            output.note(&format!(
                "warning: the backup lacks files that the settings name, because on its node {why}"
            ));
        }
        source
    } else {
        Source::open(backup).map_err(failed)?
    };
    let report = check_with_cache(&source.path, cache_bytes).map_err(failed)?;
    // A backup contains no Raft log, so there are no entries to replay.
    store::show(&report, &store::UnappliedEntries::default(), output);
    Ok(match report.is_sound() {
        true => Code::Ok,
        false => Code::Failed,
    })
}

fn run_restore(args: &RestoreArgs, output: &Output) -> Result<Code, Failure> {
    let flags = Overrides {
        dev: args.dev,
        data_dir: args.data_dir.clone(),
        // A restore opens no port, so it needs no authentication. `serve` checks this setting again.
        insecure_no_auth: true,
        peer_secrets: secrets_of_environment()?,
        environment: punctual_node::environment(),
        ..Overrides::default()
    };
    if args.config.is_none() && !args.dev && !flags.environment.replaces_file() {
        let what = "specify the node's configuration with --config FILE or PUNCTUAL_DATA_DIR, or use --dev";
        return Err(Failure::usage(what));
    }
    let Loaded {
        config, warnings, ..
    } = Loaded::read(args.config.as_deref(), &flags)
        .map_err(|why| Failure::usage(why.to_string()))?;
    for warning in warnings {
        output.note(&format!("warning: {warning}"));
    }
    let signer = config.authority_file.as_deref();
    let signer = signer.filter(|_| !args.allow_unsigned);
    let source = recovery::open_for_authority(&args.backup, signer).map_err(failed)?;
    let runtime = TokioRuntime::new(
        tokio::runtime::Handle::current(),
        std::sync::Arc::new(SystemClock),
    );
    let (wall, draw) = (SystemClock.wall(), runtime.random_u64());
    let options = RestoreOptions {
        admin: None,
        is_held: args.hold,
    };
    let made = tokio::task::block_in_place(|| {
        restore_unfinished(&source.path, &config, wall, draw, options)
    });
    let (made, data) = made.map_err(failed)?;
    // Delete the temporary copy of the backup before marking the restore as finished. Deleting can take long, and if
    // the command is interrupted meanwhile, the user must be able to run it again.
    drop(source);
    data.restored().map_err(failed)?;
    show_restored(&made, &config, output);
    Ok(Code::Ok)
}

fn show_restored(made: &Restored, config: &ServeConfig, output: &Output) {
    let Restored {
        manifest,
        renewed,
        work,
        is_held,
        old_nodes,
    } = made;
    punctual_terminal::restored_work::announce(work, *is_held, output);
    if let Some(warning) = punctual_backup::old_address_warning(old_nodes) {
        output.note(&warning);
    }
    if recovery::is_complete(manifest) {
        output.note(
            "this command restores only the data; `punctual init --restore` with the recovery key also restores the \
             certificate authority and the settings",
        );
    }
    let held = |held: &InterruptedLease| {
        json!({
            "tenant": held.tenant, "execution_id": held.execution.to_string(), "queue": held.queue,
            "worker_id": held.worker.to_string(), "attempt": held.attempt, "fencing_token": held.fencing_token,
        })
    };
    if output.is_json() {
        let mut value = described(&config.data_dir, manifest);
        value["first_token"] = json!(renewed.log_index + 1);
        value["leased"] = renewed.leased.iter().map(held).collect();
        output.json(&value);
        return;
    }
    let count = renewed.leased.len();
    if count > 0 {
        let rows: Vec<Vec<String>> = renewed
            .leased
            .iter()
            .take(LEASES_SHOWN)
            .map(|held| {
                vec![
                    held.tenant.clone(),
                    held.execution.to_string(),
                    held.queue.clone(),
                    held.worker.to_string(),
                    held.attempt.to_string(),
                ]
            })
            .collect();
        output.table(
            &["TENANT", "EXECUTION", "QUEUE", "WORKER", "ATTEMPT"],
            &rows,
        );
        if count > LEASES_SHOWN {
            output.line(&format!(
                "and {} more running attempts; --output json lists them all",
                count - LEASES_SHOWN
            ));
        }
        output.line(&format!(
            "{count} attempts were running when the backup was made. When the node starts, their leases expire and their retry policies apply. The backup does not record what they did afterwards"
        ));
    }
    output.line(&format!(
        "{}: restored the state as of {} for node {} of the new cluster {:?}. Start this node, then add empty nodes with `punctual cluster add-member`",
        config.data_dir.display(),
        manifest.log_time,
        config.node_id,
        config.cluster_name
    ));
    output.note(
        "warning: writes after that time are lost, even acknowledged ones. Jobs that ran since then can run again, and \
         tokens that were revoked since then are valid again. Never start the old cluster's nodes with their old data",
    );
}
