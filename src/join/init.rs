//! Implements `punctual init`, which sets up the first node of a cluster.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::address::{Address, Endpoints, Ports};
use crate::first_start::JOINER_MARKER;
use crate::machine::{AUTHORITY, Access, CERTIFICATE, CONFIG, Machine, SERVERS, file_error};
use crate::node::{Node, existing_config, has_data, prepare_data_dir, render_config};
use punctual_api::invitations::greeting;
use punctual_base::rt::{Runtime as _, SystemClock, TokioRuntime};
use punctual_base::time::Clock as _;
use punctual_config::ServeConfig;
use punctual_http::tls::authority::Authority;
use punctual_node::FOUNDER_MARKER;
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;

/// A file in the data directory with the path of its backup, by which a repeated restore is recognised.
const RESTORED_FROM: &str = "restored-from";

/// The arguments of `punctual init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// DNS name or IP address at which other machines reach this one.
    #[arg(long, value_name = "NAME", required_unless_present = "new_authority")]
    address: Option<Address>,
    #[command(flatten)]
    ports: Ports,
    /// Start with the data of a backup, or of a stopped node's data directory.
    #[arg(long, value_name = "PATH")]
    restore: Option<PathBuf>,
    /// Replace this node's certificate authority after a theft. Afterwards, copy authority.pem and ca.pem to the other
    /// nodes, restart all nodes, and invite each host again.
    #[arg(long, conflicts_with_all = ["address", "restore", "port", "peer_port"])]
    new_authority: bool,
}

/// # Errors
/// A message with the cause and the fix.
pub async fn init(args: &InitArgs, output: &Output) -> Result<(), Failure> {
    let machine = Machine::open()?;
    let Some(address) = args.address.as_ref().filter(|_| !args.new_authority) else {
        return replace_authority(&machine, output);
    };
    if let Some(node) = Node::existing(&machine, Some(address))? {
        let data = &node.config.data_dir;
        if let Some(backup) = &args.restore {
            if std::fs::read_to_string(data.join(RESTORED_FROM))
                .is_ok_and(|it| backup == Path::new(&it))
            {
                output.note(&format!("this node was already restored from that path, and keeps its data; to restore again, stop it and move {} away", data.display()));
                return node.start(&machine, false, output).await;
            }
            prepare_data_dir(&machine, data)?;
            restore(&machine, &node.config, backup, output)?;
        } else if !has_data(data)?
            && ![FOUNDER_MARKER, JOINER_MARKER]
                .iter()
                .any(|it| data.join(it).exists())
        {
            output.note(&format!(
                "warning: this node has lost its data, and will wait for the other nodes. If there are none, add --restore \
                 BACKUP, or start over by removing {CONFIG} and {SERVERS} from {}",
                machine.directory.display()
            ));
        }
        return node.start(&machine, args.restore.is_some(), output).await;
    }

    // With a saved authority, hosts and applications keep working after a restore.
    let authority = match args.restore.is_some() && machine.path(AUTHORITY).exists() {
        true => Authority::read(&machine.path(AUTHORITY)),
        false => Authority::generate(),
    };
    let authority = authority.map_err(Failure::other)?;
    if machine.is_in_other_cluster(&authority.certificate())? {
        return Err(Failure::usage(format!(
            "this machine belongs to another cluster; to leave that cluster, remove {}",
            machine.path(SERVERS).display()
        )));
    }
    prepare_data_dir(&machine, &machine.data_dir)?;
    let (endpoints, token) = (
        Endpoints::resolve(address, args.ports, machine.is_packaged()).await?,
        crate::new_token()?,
    );
    endpoints.check_locally(&greeting(&token)).await?;
    let (text, config) = render_config(
        &machine,
        &endpoints,
        (1, "punctual"),
        "require_secret_list = true",
    )?;
    let node = Node { config, authority };
    node.write_secrets(&machine, &token)?;
    match &args.restore {
        Some(backup) => {
            restore(&machine, &node.config, backup, output)?;
            output.note(&format!(
                "a backup has no node settings, such as [http_calls]; add yours to {CONFIG}"
            ));
        }
        None => machine.write(machine.data_dir.join(FOUNDER_MARKER), "", Access::Node)?,
    }
    machine.write(CONFIG, &text, Access::Config)?;
    node.start(&machine, true, output).await
}

/// Also adds this machine's admin token, because the old ones may have been lost with their machines.
fn restore(
    machine: &Machine,
    config: &ServeConfig,
    backup: &Path,
    output: &Output,
) -> Result<(), Failure> {
    let read = |path: &PathBuf| punctual_base::text::read_secret(path).map_err(file_error(path));
    let token = config.admin_token_file.as_ref().map(read).transpose()?;
    let cluster_id = TokioRuntime::new(
        tokio::runtime::Handle::current(),
        std::sync::Arc::new(SystemClock),
    )
    .random_u64();
    let restored = punctual_backup::Source::open(backup).and_then(|source| {
        punctual_backup::restore_with_admin(
            &source.path,
            config,
            SystemClock.wall(),
            cluster_id,
            token.as_deref(),
        )
    });
    let restored = restored.map_err(|why| Failure::other(why.to_string()))?;
    output.note(&format!(
        "restored the state of {}; later writes are lost, and jobs that already ran can run again",
        restored.manifest.log_time
    ));
    for lease in &restored.renewed.leased {
        output.note(&format!(
            "the job {}/{} was running, and its lease has ended",
            lease.tenant, lease.execution
        ));
    }
    machine.write(
        config.data_dir.join(RESTORED_FROM),
        &backup.to_string_lossy(),
        Access::Node,
    )?;
    machine.give_to_node(&config.data_dir)
}

fn replace_authority(machine: &Machine, output: &Output) -> Result<(), Failure> {
    let path = existing_config(machine)?.and_then(|config| config.authority_file);
    let path = path.ok_or_else(|| {
        Failure::usage("this machine is not a node; run this command on a remaining node")
    })?;
    let authority = Authority::generate().map_err(Failure::other)?;
    machine.write(&path, &authority.to_pem(), Access::Node)?;
    machine.write(CERTIFICATE, &authority.certificate(), Access::Public)?;
    output.note(&format!(
        "created a new authority; copy {} and {} to the other nodes, restart all nodes, and invite each host again",
        path.display(),
        machine.path(CERTIFICATE).display()
    ));
    if output.is_json() {
        output.json(&serde_json::json!({"changed": true}));
    }
    Ok(())
}
