//! Runs the nodes of the `mission` benchmark with a clock that can skip ahead, and watches their memory.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::disk::{self, DiskMeter};
use crate::bench::load::wall_ms;
use crate::bench::report::millis;
use crate::bench::workloads::compaction_ms;
use crate::cluster::{Cluster, binary};
use crate::procfs;

const SETTLE_MAX: Duration = Duration::from_hours(2);

pub(super) struct Nodes {
    pub(super) cluster: Cluster,
    pub(super) disk: DiskMeter,
    kept_data: Option<PathBuf>,
    /// The file that `clock.c` reads. It holds `ahead_s`.
    clock: File,
    ahead_s: u64,
}

impl Nodes {
    /// Stops the nodes of `cluster`. From their next start, they use the skipping clock and the data in `keep`.
    pub(super) fn take(mut cluster: Cluster, keep: Option<&Path>) -> std::io::Result<Self> {
        (0..cluster.size()).for_each(|node| cluster.kill(node));
        fs::write(cluster.dir().join("clock.c"), include_str!("clock.c"))?;
        fs::write(cluster.dir().join("disk.c"), include_str!("disk.c"))?;
        let compiled = Command::new("cc")
            .args("-O2 -shared -fPIC clock.c disk.c -ldl -o preload.so".split(' '))
            .current_dir(cluster.dir())
            .status()?;
        if !compiled.success() {
            return Err(std::io::Error::other(format!("cc ended with {compiled}")));
        }
        Ok(Self {
            disk: DiskMeter::create(&cluster.dir().join("disk"))?,
            kept_data: keep.map(|dir| dir.join("data")),
            clock: File::create(cluster.dir().join("clock"))?,
            ahead_s: 0,
            cluster,
        })
    }

    pub(super) fn data_dir(&self, node: usize) -> PathBuf {
        let kept = self.kept_data.clone();
        kept.unwrap_or_else(|| self.cluster.data_dir(node))
    }

    /// Removes every node's files from the file cache.
    pub(super) fn evict(&self) -> Result<(), String> {
        (0..self.cluster.size())
            .try_for_each(|node| disk::evict(&self.data_dir(node)))
            .map_err(|error| format!("cannot evict the data from the file cache: {error}"))
    }

    pub(super) fn now_ms(&self) -> u64 {
        wall_ms() + self.ahead_s * 1_000
    }

    /// Advances the nodes' clocks to within a second before `ms`. Leases expire, so no worker should be running.
    pub(super) fn skip_to(&mut self, ms: u64) -> Result<(), String> {
        let skipped = ms.checked_sub(self.now_ms());
        self.ahead_s +=
            skipped.ok_or("the last step took too long; run the benchmark again")? / 1_000;
        let written = self.clock.write_all_at(&self.ahead_s.to_ne_bytes(), 0);
        written.map_err(|error| format!("cannot set the clock: {error}"))
    }

    /// Kills and starts every node. Returns the milliseconds until all are ready, and their peak memory.
    pub(super) async fn restart(&mut self) -> Result<(u64, u64), String> {
        (0..self.cluster.size()).for_each(|node| self.cluster.kill(node));
        self.start_stopped().await
    }

    /// Like [`Self::restart`], but leaves running nodes alone.
    pub(super) async fn start_stopped(&mut self) -> Result<(u64, u64), String> {
        let started = Instant::now();
        for node in 0..self.cluster.size() {
            if self.cluster.pid(node).is_none() {
                let mut command = Command::new(binary());
                command.env("LD_PRELOAD", self.cluster.dir().join("preload.so"));
                command.env("CLOCK_AHEAD", self.cluster.dir().join("clock"));
                command.env("DISK_METER", self.cluster.dir().join("disk"));
                let data = self.data_dir(node);
                // The skipped days would start the daily erasure pass, which rewrites the store. Without its record,
                // the next pass is a day away.
                let _may_be_missing = fs::remove_file(data.join("erased"));
                let flag = format!("--data-dir={}", data.display());
                self.cluster.spawn_as(node, command, &[&flag])?;
            }
        }
        let (_, peak) = self
            .with_peak(self.cluster.ready(Duration::from_secs(180)))
            .await?;
        Ok((millis(started.elapsed()), peak))
    }

    /// The anonymous memory of the node that has most.
    pub(super) fn memory_mib(&self) -> u64 {
        let pids = (0..self.cluster.size()).filter_map(|node| self.cluster.pid(node));
        pids.filter_map(procfs::anonymous_bytes).max().unwrap_or(0) >> 20
    }

    /// Returns the result of `work`, and the highest [`Self::memory_mib`] meanwhile.
    pub(super) async fn with_peak<T>(
        &self,
        work: impl Future<Output = Result<T, String>>,
    ) -> Result<(T, u64), String> {
        let (mut work, mut peak) = (std::pin::pin!(work), 0);
        loop {
            peak = peak.max(self.memory_mib());
            tokio::select! {
                result = &mut work => return Ok((result?, peak)),
                () = sleep(Duration::from_millis(20)) => {}
            }
        }
    }

    /// Waits for compaction and catching up to end: until, for three seconds, no compaction runs and each node uses
    /// under 40% of a core. The steady jobs alone can take half of that.
    pub(super) async fn settle(&self) -> Result<(), String> {
        let started = Instant::now();
        while started.elapsed() < SETTLE_MAX {
            let (before, compacted) = (self.cluster.usage().cpu_ms, compaction_ms(&self.cluster));
            sleep(Duration::from_secs(3)).await;
            let used = self.cluster.usage().cpu_ms.checked_sub(before);
            if used.ok_or("a node has stopped")? < 1_200 * self.cluster.size() as u64
                && compaction_ms(&self.cluster) == compacted
            {
                return Ok(());
            }
        }
        Err(format!("the nodes are still busy after {SETTLE_MAX:?}"))
    }
}
