//! Sets up the network between a run's nodes, and injects faults into it. The harness can always reach every node.
//!
//! With network namespaces, the harness is a router with a veth pair to each node, and faults affect packets. Otherwise
//! nodes connect through the proxies in [`PeerProxies`], and faults affect TCP streams.
//!
//! Invariant: `ip` only configures a namespace that started without any address. The namespaces are unnamed, so they
//! disappear with their processes.

use std::cell::RefCell;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};

use super::{ChaosResult, compile, execute, require, shell, sleep_ms};
use crate::peer_proxies::PeerProxies;

const ROUTER: &str = "ip link set lo up; cd /proc/sys/net/ipv4; echo 1 >ip_forward
    echo 0 >conf/all/rp_filter; echo 0 >conf/default/rp_filter";

fn unshare(with_mounts: bool) -> std::process::Command {
    let mut command = std::process::Command::new("unshare");
    if !nix::unistd::geteuid().is_root() {
        command.arg("--map-root-user");
    }
    command.arg("--net").args(with_mounts.then_some("--mount"));
    command
}

/// Whether a new network namespace can be a router, and can run `script`.
pub(super) fn can_isolate(with_mounts: bool, script: &str) -> bool {
    let trial = format!(
        "{ROUTER}; ip link add name one type veth peer name two; ip rule add iif one blackhole; nsenter -t $$ -n true; {script}"
    );
    let tried = unshare(with_mounts).args(["sh", "-ec", &trial]).output();
    tried.is_ok_and(|ended| ended.status.success())
}

/// Re-executes this program with `--isolated` in a new network namespace, and optionally a new mount namespace. Returns
/// only if that is not permitted.
pub fn isolate(with_mounts: bool) {
    if let (true, Ok(own)) = (can_isolate(with_mounts, ""), std::env::current_exe()) {
        let words = std::env::args_os().skip(1);
        let _the_proxy_then = unshare(with_mounts)
            .arg(own)
            .args(words)
            .arg("--isolated")
            .exec();
    }
}

/// A one-way link, as the indexes of the sending and receiving nodes.
pub(super) type DirectedLink = (usize, usize);

#[derive(Clone, Copy)]
pub(super) enum Degradation {
    DelayMs(u64),
    LossPercent(u64),
    BytesPerMs(u64),
}

pub(super) enum Network {
    Namespaces {
        holders: Vec<Child>,
        detour: PathBuf,
    },
    Proxy {
        links: PeerProxies,
        ids: RefCell<Vec<u64>>,
    },
}

/// Starts a helper program, and waits for the byte that it prints when ready. The program exits when its stdin closes.
async fn spawn_helper(command: &mut Command) -> ChaosResult<Child> {
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = piped.process_group(0).kill_on_drop(true).spawn()?;
    child.stdout.as_mut().ok_or("no output")?.read_u8().await?;
    Ok(child)
}

impl Network {
    pub(super) async fn create(
        size: usize,
        is_isolated: bool,
        scratch: &Path,
    ) -> ChaosResult<Self> {
        if !is_isolated {
            return Ok(Self::Proxy {
                links: PeerProxies::default(),
                ids: RefCell::new(vec![0; size]),
            });
        }
        require(
            shell("ip -o address").await?.is_empty(),
            "this network is not the run's own",
        )?;
        shell(ROUTER).await?;
        let mut holders = Vec::new();
        for n in 1..=size {
            let holder =
                spawn_helper(Command::new("unshare").args(["--net", "sh", "-c", "echo; read _"]))
                    .await?;
            let pid = holder.id().ok_or("no namespace")?;
            shell(&format!(
                "printf '%s\\n' 'link add name node{n} up type veth peer name eth0 netns {pid}' \
                   'address add 10.77.{n}.1/24 dev node{n}' | ip -batch -
                 printf '%s\\n' 'link set lo up' 'link set eth0 up' 'address add 10.77.{n}.2/24 dev eth0' \
                   'route add default via 10.77.{n}.1' | nsenter -t {pid} -n ip -batch -"
            ))
            .await?;
            holders.push(holder);
        }
        Ok(Self::Namespaces {
            holders,
            detour: scratch.join("detour"),
        })
    }

    pub(super) fn host(&self, node: usize) -> String {
        // Each run uses its own addresses, so that another run cannot take a port while its node is down.
        let (pid, n) = (std::process::id(), node + 1);
        match self {
            Self::Namespaces { .. } => format!("10.77.{n}.2"),
            Self::Proxy { .. } => format!("127.{}.{}.{n}", 1 + pid / 256 % 254, pid % 256),
        }
    }

    /// Registers that `node` now has the id `id` and listens at `listens`. Returns the address that its peers should
    /// use.
    pub(super) async fn connect(
        &self,
        node: usize,
        id: u64,
        listens: String,
    ) -> ChaosResult<String> {
        let Self::Proxy { links, ids } = self else {
            return Ok(listens);
        };
        ids.borrow_mut()[node] = id;
        Ok(links.start_proxy(id, listens.parse()?).await?.to_string())
    }

    /// Returns a command that runs `env` in the network namespace of `node`.
    pub(super) fn enter(&self, node: usize) -> std::process::Command {
        let Self::Namespaces { holders, .. } = self else {
            return std::process::Command::new("env");
        };
        let mut command = std::process::Command::new("nsenter");
        command.args([
            "-t",
            &holders[node].id().unwrap_or(0).to_string(),
            "-n",
            "env",
        ]);
        command
    }

    /// Gives `node` a second address, from which its new connections come. Returns that address.
    pub(super) async fn add_address(&self, node: usize) -> ChaosResult<String> {
        require(
            matches!(self, Self::Namespaces { .. }),
            "a new address needs network namespaces",
        )?;
        let subnet = format!("10.77.{}", node + 1);
        let script = format!(
            "ip address add {subnet}.3/24 dev eth0; ip route replace default via {subnet}.1 src {subnet}.3"
        );
        execute(Command::from(self.enter(node)).args(["sh", "-ec", &script])).await?;
        Ok(format!("{subnet}.3"))
    }

    async fn divert(
        &self,
        ways: &[DirectedLink],
        action: &str,
        during: impl Future<Output = ()>,
    ) -> ChaosResult {
        let script = |verb: &str| {
            let rule = |(a, b): &DirectedLink| {
                format!(
                    "rule {verb} pref 7 iif node{} to {} {action}",
                    a + 1,
                    self.host(*b)
                )
            };
            format!(
                "echo '{}' | ip -batch -",
                ways.iter().map(rule).collect::<Vec<_>>().join("\n")
            )
        };
        shell(&script("add")).await?;
        during.await;
        shell(&script("del")).await.map(drop)
    }

    /// Silently blocks all traffic on the given links for `ms` milliseconds.
    pub(super) async fn cut(&self, ways: &[DirectedLink], ms: i64) -> ChaosResult {
        let Self::Proxy { links, ids } = self else {
            return self.divert(ways, "blackhole", sleep_ms(ms)).await;
        };
        for (from, to) in ways {
            links.cut_one_way(ids.borrow()[*from], ids.borrow()[*to]);
        }
        sleep_ms(ms).await;
        links.heal();
        Ok(())
    }

    /// Degrades the given links until `during` ends. Returns whether any traffic was affected, or `None` if this
    /// environment does not support the fault.
    pub(super) async fn degrade(
        &self,
        ways: &[DirectedLink],
        how: Degradation,
        during: impl Future<Output = ()>,
    ) -> ChaosResult<Option<bool>> {
        let [delay_ms, loss_percent, bytes_per_ms] = match how {
            Degradation::DelayMs(ms) => [ms, 0, 0],
            Degradation::LossPercent(percent) => [0, percent, 0],
            Degradation::BytesPerMs(rate) => [0, 0, rate],
        };
        match self {
            Self::Proxy { .. } if loss_percent > 0 => Ok(None),
            Self::Proxy { links, ids } => {
                for (a, b) in ways {
                    let (from, to) = (ids.borrow()[*a], ids.borrow()[*b]);
                    match bytes_per_ms {
                        0 => links.delay(from, to, Duration::from_millis(delay_ms)),
                        rate => links.limit(from, to, rate * 1_000),
                    }
                }
                during.await;
                links.heal();
                Ok(Some(true))
            }
            Self::Namespaces { detour, .. } => {
                if !detour.exists() {
                    compile(include_str!("detour.c"), detour, &[]).await?;
                }
                let words = [delay_ms, loss_percent, bytes_per_ms].map(|n| n.to_string());
                let Ok(mut device) = spawn_helper(Command::new(detour).args(words)).await else {
                    return Ok(None);
                };
                shell("ip link set detour up; ip route add default dev detour table 7").await?;
                self.divert(ways, "table 7", during).await?;
                drop(device.stdin.take());
                let came = String::from_utf8(device.wait_with_output().await?.stdout)?;
                Ok(Some(came.parse::<u64>()? > 0))
            }
        }
    }

    pub(super) async fn remove(self) -> ChaosResult {
        if let Self::Namespaces { holders, .. } = self {
            for mut holder in holders {
                holder.kill().await?;
            }
        }
        Ok(())
    }
}
