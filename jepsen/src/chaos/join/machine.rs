//! A machine on which only the CLI is used. It has its own network namespace, home directory and clock.

use std::cell::RefCell;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;
use tokio::process::{Child, Command};

use crate::chaos::network::Network;
use crate::chaos::nodes::FaultControlField;
use crate::chaos::{ChaosResult, JsonFields, execute, require};
use crate::cluster::binary;

pub(super) struct Machine<'a> {
    pub(super) address: String,
    pub(super) home: PathBuf,
    network: &'a Network,
    place: usize,
    control_file: File,
    log: File,
    /// The node's or the worker's command line, as `init` or `join` printed it.
    service: RefCell<Vec<Value>>,
    process: RefCell<Option<Child>>,
}

impl<'a> Machine<'a> {
    /// `scratch` must contain `machine.so`.
    pub(super) fn new(
        network: &'a Network,
        place: usize,
        scratch: &Path,
        logs: &Path,
    ) -> ChaosResult<Self> {
        let address = network.host(place);
        let home = scratch.join(&address);
        fs::create_dir(&home)?;
        Ok(Self {
            control_file: FaultControlField::create_file(&home)?,
            log: File::create(logs.join(format!("{address}.log")))?,
            address,
            home,
            network,
            place,
            service: RefCell::default(),
            process: RefCell::default(),
        })
    }

    /// A new, empty machine that takes over this one's address.
    pub(super) fn successor(&self) -> ChaosResult<Self> {
        let home = self.home.with_file_name(format!("{}-new", self.address));
        fs::create_dir(&home)?;
        Ok(Self {
            control_file: FaultControlField::create_file(&home)?,
            log: self.log.try_clone()?,
            address: self.address.clone(),
            home,
            network: self.network,
            place: self.place,
            service: RefCell::default(),
            process: RefCell::default(),
        })
    }

    fn enter(&self) -> Command {
        let mut command = Command::from(self.network.enter(self.place));
        let library = self.home.with_file_name("machine.so");
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .env("HOME", &self.home)
            // Without it, `init` and `join` would set up a package that is installed on the real machine.
            .env("PUNCTUAL_HOME", self.home.join("punctual"))
            .env("CHAOS_MACHINE", &self.home)
            .arg(format!("LD_PRELOAD={}", library.display()));
        command
    }

    /// Runs a command of the CLI, which must succeed, and returns its JSON output.
    pub(super) async fn cli(&self, words: &[&str]) -> ChaosResult<Value> {
        let printed = execute(self.enter().arg(binary()).arg("--output=json").args(words)).await?;
        Ok(serde_json::from_str(&printed)?)
    }

    /// Runs `init` or `join`, and keeps the printed command for [`Self::start`].
    pub(super) async fn prepare(&self, words: &[&str]) -> ChaosResult<Value> {
        let printed = self.cli(words).await?;
        self.service.replace(printed.list("command").to_vec());
        Ok(printed)
    }

    /// Runs `init` or `join`, starts the printed command, and checks that a repeat changes nothing.
    pub(super) async fn set_up(&self, words: &[&str]) -> ChaosResult {
        let printed = self.prepare(words).await?;
        self.start()?;
        let repeat = self.cli(words).await?;
        require(
            printed["changed"] == true && repeat["changed"] == false,
            &format!("`{}` printed {printed}, and then {repeat}", words[0]),
        )
    }

    pub(super) fn start(&self) -> ChaosResult {
        let child = self
            .enter()
            .args(self.service.borrow().iter().filter_map(Value::as_str))
            .stdin(Stdio::null())
            .stdout(self.log.try_clone()?)
            .stderr(self.log.try_clone()?)
            .kill_on_drop(true)
            .spawn()?;
        self.process.replace(Some(child));
        Ok(())
    }

    pub(super) async fn kill(&self) -> ChaosResult {
        if let Some(mut child) = self.process.take() {
            child.kill().await?;
        }
        Ok(())
    }

    /// Sets the clock ahead of the real time, also for running programs.
    pub(super) fn set_clock_ahead(&self, seconds: i64) -> ChaosResult {
        let offset = FaultControlField::LeapMs as u64 * 8;
        Ok(self
            .control_file
            .write_all_at(&(seconds * 1000).to_ne_bytes(), offset)?)
    }
}
