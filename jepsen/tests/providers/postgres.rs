//! Runs a private PostgreSQL server with pg_cron, behind a proxy that can lose COMMITs and block statements.

use std::collections::VecDeque;
use std::process::Command;
use std::sync::{Arc, Mutex};

use jepsen::fault_server::BlockedRequest;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::fixture::Process;

#[derive(Clone, Copy)]
struct CommitFault {
    /// Whether the COMMIT reaches the server. The client gets no response either way.
    arrives: bool,
    /// Whether the connection hangs instead of closing.
    hangs: bool,
}

#[derive(Default)]
struct ProxyFaults {
    cuts: VecDeque<CommitFault>,
    trap: Option<(&'static str, oneshot::Sender<BlockedRequest>)>,
}

pub(super) struct Postgres {
    _process: Process,
    _proxy: JoinSet<()>,
    pub dir: tempfile::TempDir,
    port: jepsen::port::Port,
    proxy_port: u16,
    faults: Arc<Mutex<ProxyFaults>>,
}

async fn relay(
    mut client: TcpStream,
    port: u16,
    plot: Arc<Mutex<ProxyFaults>>,
) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut up, mut down) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    loop {
        let asked = tokio::select! {
            read = client.read(&mut up) => &up[..read?],
            read = server.read(&mut down) => match read? {
                0 => return Ok(()),
                length => {
                    client.write_all(&down[..length]).await?;
                    continue;
                }
            },
        };
        if asked.is_empty() {
            return Ok(());
        }
        let text = String::from_utf8_lossy(asked);
        let trap = plot
            .lock()
            .unwrap()
            .trap
            .take_if(|(words, _)| text.contains(*words));
        if let Some((_, hunter)) = trap {
            let (caught, released) = oneshot::channel();
            drop(hunter.send(caught));
            let _dropped = released.await;
        }
        let cut = text
            .contains("commit;")
            .then(|| plot.lock().unwrap().cuts.pop_front())
            .flatten();
        if cut.is_none_or(|cut| cut.arrives) {
            server.write_all(asked).await?;
        }
        let Some(cut) = cut else { continue };
        if cut.arrives {
            server.read_u8().await?;
        }
        if cut.hangs {
            std::future::pending::<()>().await;
        }
        return Ok(());
    }
}

impl Postgres {
    /// Starts the server and its proxy. Returns `None` if this machine cannot run it, so the test is skipped.
    pub(super) async fn start() -> Option<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy_port = listener.local_addr().unwrap().port();
        let reserved = jepsen::port::Port::reserve().unwrap();
        let port = reserved.address.port();
        let (dir, plot, mut proxy) = (tempfile::tempdir().unwrap(), Arc::default(), JoinSet::new());
        let process = Process::real("postgres", dir.path(), Some(port)).await?;
        let shared = Arc::clone(&plot);
        proxy.spawn(async move {
            let mut relays = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                relays.spawn(relay(client, port, Arc::clone(&shared)));
            }
        });
        Some(Self {
            _process: process,
            _proxy: proxy,
            dir,
            port: reserved,
            proxy_port,
            faults: plot,
        })
    }

    /// The worker's TOML configuration for the provider `pg`. `more` is appended to the connection string.
    pub(super) fn config(&self, more: &str) -> String {
        let connection = format!(
            "host=127.0.0.1 port={} dbname=postgres user=punctual {more}",
            self.proxy_port
        );
        format!(
            "[pg]\ntype = 'pg_cron'\nconnection = '{connection}'\npsql = '{}/psql'\n",
            self.dir.path().display()
        )
    }

    /// Runs SQL as the superuser, bypassing the proxy.
    pub(super) fn sql(&self, statements: &str) -> String {
        let connection = format!(
            "host=127.0.0.1 port={} user=postgres",
            self.port.address.port()
        );
        let out = Command::new(self.dir.path().join("psql"))
            .args(["-XqAt", &connection, "-c", statements])
            .output()
            .unwrap();
        assert!(
            out.status.success(),
            "{}",
            String::from_utf8_lossy(&out.stderr)
        );
        String::from_utf8_lossy(&out.stdout).trim().into()
    }

    /// Makes the next `count` COMMITs fail. They cycle through four cases: after or before reaching the server, with a
    /// closed or a hung connection.
    pub(super) fn lose_commits(&self, count: usize) {
        self.faults
            .lock()
            .unwrap()
            .cuts
            .extend((0..count).map(|i| CommitFault {
                arrives: i % 2 == 0,
                hangs: i % 4 >= 2,
            }));
    }

    pub(super) fn commits_to_lose(&self) -> usize {
        self.faults.lock().unwrap().cuts.len()
    }

    /// Blocks the next statement that contains `words`.
    pub(super) fn trap(&self, words: &'static str) -> oneshot::Receiver<BlockedRequest> {
        let (sender, caught) = oneshot::channel();
        self.faults.lock().unwrap().trap = Some((words, sender));
        caught
    }
}
