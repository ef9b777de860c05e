//! Provides what surrounds a deployed cluster: host names, certificates, a token, and the machines of its clients.
//!
//! Invariant: `/etc/hosts` is covered only in the run's own mount namespace, and never written.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use clap::ValueEnum;
use tokio::process::{Child, Command};

use super::Role;
use crate::chaos::client::Request;
use crate::chaos::nodes::Nodes;
use crate::chaos::run::ChaosRun;
use crate::chaos::{ChaosResult, execute, network, require, shell, wait_for};
use crate::cluster::{TOKEN, binary};

/// A machine without a node. Its index in the network follows those of the nodes.
#[derive(Clone, Copy)]
pub(super) enum Machine {
    Inside,
    /// It reaches only the balancers, so that its clients cannot go straight to the leader.
    Outside,
    Nginx,
    Haproxy,
}

pub(in crate::chaos) const MACHINE_COUNT: usize = 4;

impl Machine {
    fn place(self, nodes: &Nodes) -> usize {
        nodes.all.len() + self as usize
    }

    fn address(self, nodes: &Nodes) -> String {
        nodes.network.host(self.place(nodes))
    }
}

/// A documented way to connect to a cluster.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Route {
    List,
    Name,
    Haproxy,
    Nginx,
}

/// Says what this machine lacks for a deployed run, if anything.
pub(in crate::chaos) fn missing_support() -> Option<&'static str> {
    let trial = "mount --bind /etc/hosts /etc/hosts; setpriv --pdeathsig KILL openssl version
        nft 'table ip trial { chain routed { ct mark 0 counter drop; }; }'";
    (!network::can_isolate(true, trial))
        .then_some("lasting faults need network namespaces (root), iproute2, nftables and openssl")
}

/// Writes the hosts file, in which the first node has the address `first`.
pub(super) fn publish_names(nodes: &Nodes, first: &str) -> ChaosResult {
    let mut text = format!(
        "127.0.0.1 localhost\n{} nginx.test\n{} haproxy.test\n{first} n1.test\n{first} all.test\n",
        Machine::Nginx.address(nodes),
        Machine::Haproxy.address(nodes)
    );
    for place in 1..nodes.all.len() {
        let address = nodes.network.host(place);
        text += &format!("{address} n{}.test\n{address} all.test\n", place + 1);
    }
    // The length never changes, so overwriting spares readers an empty file.
    let path = nodes.scratch().join("hosts");
    let mut file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path)?;
    Ok(std::io::Write::write_all(&mut file, text.as_bytes())?)
}

/// Sets up names, certificates and the firewall. Returns the nodes' settings for them.
pub(in crate::chaos) async fn prepare(nodes: &Nodes, is_plain: bool) -> ChaosResult<String> {
    let mounts = |process: &str| fs::read_link(format!("/proc/{process}/ns/mnt")).ok();
    let parent = nix::unistd::getppid().to_string();
    require(
        mounts("self") != mounts(&parent),
        "these mounts are not the run's own",
    )?;
    publish_names(nodes, &nodes.network.host(0))?;
    let names = ["n1", "n2", "n3", "n4", "n5", "all", "nginx", "haproxy"]
        .map(|host| format!("DNS:{host}.test"));
    let create = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90";
    let script = format!(
        "mount --no-mtab --bind hosts /etc/hosts
         nft 'table ip site {{ chain routed {{ type filter hook forward priority 0; ip saddr {} tcp dport != 443 drop; }}; }}'
         {create} -subj /CN=authority -addext keyUsage=keyCertSign -keyout ca-key.pem -out ca.pem
         {create} -subj /CN=punctual -CA ca.pem -CAkey ca-key.pem -keyout key.pem -out certificate.pem \
           -addext subjectAltName={} -addext basicConstraints=critical,CA:FALSE \
           -addext extendedKeyUsage=serverAuth,clientAuth
         cat certificate.pem key.pem >certificate-and-key.pem",
        Machine::Outside.address(nodes),
        names.join(",")
    );
    shell(&format!("cd {:?}\n{script}", nodes.scratch())).await?;
    let [authority, certificate, key] =
        ["ca.pem", "certificate.pem", "key.pem"].map(|file| nodes.scratch().join(file));
    let files = format!("certificate_file = {certificate:?}\nkey_file = {key:?}\n");
    let mut settings = format!(
        "memory_limit = \"256MiB\"\napi_hosts = [\"all.test\", \"nginx.test\", \"haproxy.test\"]\n\
         [peer_tls]\nca_file = {authority:?}\n{files}"
    );
    if !is_plain {
        settings += &format!("[tls]\n{files}");
    }
    Ok(settings)
}

/// Starts programs on the machines around a running cluster.
pub(super) struct Site<'a> {
    pub(super) run: &'a ChaosRun,
    pub(super) nodes: &'a Nodes,
    pub(super) tenant: String,
    /// The directory that `jepsen/clients/build` has filled.
    pub(super) programs: PathBuf,
    /// The applications' token, which may only submit and run the jobs of `tenant`.
    pub(super) token: String,
    binary: PathBuf,
}

impl<'a> Site<'a> {
    pub(super) async fn open(run: &'a ChaosRun, tenant: &str) -> ChaosResult<Self> {
        let mut site = Self {
            run,
            nodes: run
                .nodes
                .as_ref()
                .ok_or("the cluster is not the run's own")?,
            tenant: tenant.to_owned(),
            programs: programs()?,
            token: String::new(),
            binary: std::path::absolute(binary())?,
        };
        let token = wait_for("a token", async || {
            let number = run.next_process();
            site.cli(&format!(
                "token create app-{number} --role producer --role worker --for-tenant {tenant}"
            ))
            .await
        })
        .await?;
        site.token = token.trim().to_owned();
        Ok(site)
    }

    /// A command that runs `program` on `machine`, without the caller's settings. It dies with the harness.
    pub(super) fn command(&self, machine: Machine, program: &Path) -> Command {
        let mut command = Command::from(self.nodes.network.enter(machine.place(self.nodes)));
        command
            .args(["setpriv", "--pdeathsig", "KILL"])
            .arg(program)
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .current_dir(self.nodes.scratch())
            .process_group(0)
            .kill_on_drop(true);
        command
    }

    /// A command that runs `program` as a client which connects by `route`.
    pub(super) fn client(&self, route: Route, program: &Path) -> Command {
        let urls = &self.run.servers.urls;
        let (machine, server) = match route {
            Route::List => (Machine::Inside, urls.join(",")),
            Route::Name => (Machine::Inside, urls[0].replace("n1.", "all.")),
            Route::Haproxy => (Machine::Outside, "https://haproxy.test".to_owned()),
            Route::Nginx => (Machine::Outside, "https://nginx.test".to_owned()),
        };
        // Real clients have their own machines, and take no CPU time from the nodes.
        let mut command = self.command(machine, Path::new("nice"));
        command
            .arg(program)
            .env("PUNCTUAL_SERVER", server)
            .env("PUNCTUAL_CA_FILE", self.nodes.scratch().join("ca.pem"))
            .env("PUNCTUAL_BIN", &self.binary);
        command
    }

    /// Starts `command` with its errors in the run's file `NAME.log`.
    pub(super) fn spawn(&self, command: &mut Command, name: &str) -> ChaosResult<Child> {
        let log = File::create(self.run.history.dir.join(format!("{name}.log")))?;
        Ok(command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()?)
    }

    /// Runs the CLI as an administrator, and returns its output.
    pub(super) async fn cli(&self, words: &str) -> ChaosResult<String> {
        let mut command = self.client(Route::List, &self.binary);
        execute(command.args(words.split(' ')).env("PUNCTUAL_TOKEN", TOKEN)).await
    }

    /// Gives the first node the role `first`. If it is to follow, the last node leads.
    pub(super) async fn place_leader(&self, first: Role) -> ChaosResult {
        let id = if first == Role::Leader {
            1
        } else {
            self.nodes.all.len()
        };
        let leads = async || -> ChaosResult {
            let view = self
                .run
                .servers
                .at(id - 1, &Request::get("/v1/cluster"))
                .await?;
            require(view["leader"] == id, "another node leads")
        };
        wait_for("the chosen leader", async || {
            if leads().await.is_err() {
                self.cli(&format!("cluster transfer --to {id}")).await?;
            }
            leads().await
        })
        .await
    }
}

/// The directory with the applications, the balancers and the deployment guide.
pub(in crate::chaos) fn programs() -> ChaosResult<PathBuf> {
    let named = std::env::var_os("CHAOS_CLIENTS").map(PathBuf::from);
    let found = named.filter(|dir| dir.join("cli").exists());
    let fix = "this run needs the clients: use scripts/chaos in a checkout, which builds them and sets CHAOS_CLIENTS";
    Ok(std::path::absolute(found.ok_or(fix)?)?)
}
