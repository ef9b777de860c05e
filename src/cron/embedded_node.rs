//! Configures, starts and stops the node inside `punctual cron`.

use std::io::{IsTerminal, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use nix::unistd::{AccessFlags, access};
use tempfile::{NamedTempFile, TempDir};
use tokio::sync::oneshot;

use super::{CronArgs, Program};
use punctual_client::{ApiToken, Client, random_id};
use punctual_config::{Loaded, Overrides, ServeConfig, variable_of};
use punctual_node::{self as node, NodeError};
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;
use punctual_wire::v1::CreateToken;

type NodeEnd = oneshot::Receiver<Result<(), NodeError>>;

pub(super) struct EmbeddedNode {
    /// A client with the admin token.
    pub(super) client: Client,
    /// Dropping it stops the node.
    running: oneshot::Sender<()>,
    ended: NodeEnd,
    _temporary: Option<TempDir>,
}

impl EmbeddedNode {
    /// Starts the node, and prints how to reach its console.
    pub(super) async fn start(
        args: &CronArgs,
        program: &dyn Program,
        output: &Output,
    ) -> Result<Self, Failure> {
        let (mut config, temporary) = configure(args, program, output)?;
        // The node's own logger would block if the jobs' output filled the pipe.
        let level = format!("openraft=error,{}", config.log.level);
        program.start_logging(&level, config.log.format)?;
        let token_file = match config.admin_token_file.clone() {
            Some(path) => path,
            None => create_token_file(&config.data_dir).map_err(|why| {
                Failure::other(format!(
                    "cannot write to {}: {why}; choose another --data-dir",
                    config.data_dir.display()
                ))
            })?,
        };
        config.admin_token_file = Some(token_file.clone());
        let url = local_url(&config);
        let client = program.node_client(&url, ApiToken::from_file(&token_file)?)?;
        let console = config.console_url.get_or_insert(url).clone();
        let (ready, is_ready) = oneshot::channel();
        let (running, stop) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        let serve = move || {
            end.send(node::run_embedded(
                config,
                punctual_backup::on_schedule,
                node::Embedding { ready, stop },
            ))
        };
        // The node expects as much stack as a main thread has.
        let thread = std::thread::Builder::new()
            .name("node".into())
            .stack_size(8 << 20);
        thread
            .spawn(serve)
            .map_err(|why| Failure::other(format!("cannot start the node's thread: {why}")))?;
        if is_ready.await.is_err() {
            outcome(ended).await?;
            return Err(Failure::other("the node stopped while it was starting"));
        }
        let node = Self {
            client,
            running,
            ended,
            _temporary: temporary,
        };
        if let Err(failure) = super::until_available(output, async || {
            node.announce(&console, &token_file, output).await
        })
        .await
        {
            node.stop().await?;
            return Err(failure);
        }
        Ok(node)
    }

    async fn announce(
        &self,
        console: &str,
        token_file: &Path,
        output: &Output,
    ) -> Result<(), Failure> {
        let token_file = token_file.display();
        self.client.v1().own_token().await.map_err(|error| match error.status() {
            Some(401) => Failure::other(format!(
                "the token in {token_file} is not valid for this data directory; put an admin token there, or use an empty --data-dir"
            )),
            _ => error.into(),
        })?;
        output.note(&format!(
            "console and API at {console}; the admin token is in {token_file}"
        ));
        // Other output is usually collected in logs, where no token belongs.
        if std::io::stderr().is_terminal() {
            let mut session = CreateToken::default();
            session.payloads = Some(true);
            output.note(&match self.client.v1().mint_token(&session).await {
                Ok(new) => format!(
                    "sign in (valid for 12 hours): {}/sign-in#token={}",
                    console.trim_end_matches('/'),
                    new.value.secret
                ),
                Err(error) => format!("warning: cannot create a sign-in link: {error}"),
            });
        }
        Ok(())
    }

    pub(super) async fn stop(self) -> Result<(), Failure> {
        drop(self.running);
        outcome(self.ended).await
    }
}

async fn outcome(ended: NodeEnd) -> Result<(), Failure> {
    let ended = ended
        .await
        .map_err(|_| Failure::other("the node's thread has crashed"))?;
    ended.map_err(|why| Failure::other(why.to_string()))
}

/// Builds the configuration from the flags and the `PUNCTUAL_` variables. Also returns the data directory if it is temporary.
fn configure(
    args: &CronArgs,
    program: &dyn Program,
    output: &Output,
) -> Result<(ServeConfig, Option<TempDir>), Failure> {
    let mut environment = node::environment();
    // The API can start the file's commands and read their output, so it always needs a token.
    for key in ["dev", "insecure_no_auth"] {
        environment.variables.remove(&variable_of(key));
    }
    let flags = Overrides {
        listen: args.listen,
        data_dir: args.data_dir.clone(),
        environment,
        ..Overrides::default()
    };
    let loaded = Loaded::read(None, &flags).map_err(|why| Failure::usage(why.to_string()))?;
    loaded
        .refuse(node::wrong_files(&loaded.config))
        .map_err(|why| Failure::usage(why.to_string()))?;
    let settings = loaded.settings();
    let is_default = |key: &str| {
        settings
            .iter()
            .any(|it| it.key == key && it.source == "default")
    };
    let mut config = loaded.config;
    for warning in loaded
        .warnings
        .iter()
        .map(String::as_str)
        .chain(program.config_warnings(&config))
    {
        output.note(&format!("warning: {warning}"));
    }
    if is_default("log.level") {
        config.log.level = "warn".into();
    }
    // A webhook is often another container.
    if is_default("http_calls.private_networks") {
        config.http_calls.private_networks = args.notify_url().is_some();
    }
    if config.listen.port() == 0
        || (is_default("listen") && TcpListener::bind(config.listen).is_err())
    {
        let free = TcpListener::bind((config.listen.ip(), 0)).and_then(|it| it.local_addr());
        config.listen = free.map_err(|why| {
            Failure::other(format!("cannot find a free port: {why}; pass --listen"))
        })?;
    }
    let mut temporary = None;
    if is_default("data_dir") {
        config.data_dir = match state_directory(&args.file) {
            Some(directory) => directory,
            None => {
                let directory = TempDir::with_prefix("punctual-").map_err(|why| {
                    Failure::other(format!("no directory is writable: {why}; pass --data-dir"))
                })?;
                output.note("warning: the home directory is not writable, so history is lost at exit; pass --data-dir to keep it");
                temporary.insert(directory).path().join("data")
            }
        };
    }
    Ok((config, temporary))
}

/// Creates the crontab's default data directory. It is not in the working directory, which belongs to the jobs.
fn state_directory(crontab: &Path) -> Option<PathBuf> {
    let variable = |name| {
        std::env::var_os(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let state =
        variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")))?;
    let crontab = std::path::absolute(crontab).ok()?;
    let name = punctual_crontab::schedule_id("cron", &[&crontab.to_string_lossy()]);
    let directory = state.join("punctual").join(name);
    create_private(&directory).ok()?;
    access(&directory, AccessFlags::W_OK).ok()?;
    Some(directory)
}

fn create_private(directory: &Path) -> std::io::Result<()> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
}

/// Returns the admin token's file. A new token is on disk before the node learns it, so a crash cannot lose it.
fn create_token_file(directory: &Path) -> std::io::Result<PathBuf> {
    let path = directory.join("admin-token");
    if !path.exists() {
        create_private(directory)?;
        let mut draft = NamedTempFile::new_in(directory)?;
        writeln!(draft, "punctual_{}{}", random_id(), random_id())?;
        draft.persist_noclobber(&path)?.sync_all()?;
        std::fs::File::open(directory)?.sync_all()?;
    }
    Ok(path)
}

/// The URL at which this process reaches its node.
fn local_url(config: &ServeConfig) -> String {
    // A certificate is issued for a name.
    if config.tls.certificate_file.is_some() {
        return config.own_api_url();
    }
    let ip = match config.listen.ip() {
        ip if !ip.is_unspecified() => ip,
        ip if ip.is_ipv4() => Ipv4Addr::LOCALHOST.into(),
        _ => Ipv6Addr::LOCALHOST.into(),
    };
    format!("http://{}", SocketAddr::new(ip, config.listen.port()))
}
