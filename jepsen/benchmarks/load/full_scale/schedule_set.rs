//! Defines the schedules of the `mission` benchmark: which tenant owns each one, and when it fires.

use std::fmt::{self, Write};
use std::ops::Range;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

use crate::bench::load::{push_payload_text, rfc3339, run_parallel};
use crate::bench::workloads::SCHEDULE_BATCH;
use crate::http::Api;

pub(super) const QUEUE: &str = "mission";
/// The kind of the jobs that are due together, with or without jitter.
pub(super) const BURST_KIND: &str = "burst";
pub(super) const JITTER_SECONDS: usize = 60;
pub(super) const STEADY_PER_SECOND: usize = 60;
pub(super) const HOUR_MS: u64 = 3_600_000;
pub(super) const DAY_MS: u64 = 24 * HOUR_MS;
/// The nodes' clocks start on 1 November 2040. Until [`END_MS`], Paris has winter time and no idle schedule is due.
pub(super) const START_MS: u64 = 25_872 * DAY_MS;
pub(super) const END_MS: u64 = START_MS + 140 * DAY_MS;
/// The other tenants' schedules that fire, each once a minute.
const STEADY: usize = STEADY_PER_SECOND * 60;
const TENANTS: usize = 1_000;
/// Every n-th batch of schedules belongs to the hot tenant, which causes the bursts.
const HOT_EVERY: usize = 10;
/// Maximum number of schedules that fire together: all those of the hot tenant, at the benchmark's full size.
const BURST_MAX: usize = 5_000_000;
const BURSTS_MAX: usize = 6;
/// The number of places reserved for the other tenant's schedules in the `per-user` benchmark. They
/// come first, and fill whole batches.
const OTHERS: usize = STEADY.next_multiple_of(SCHEDULE_BATCH);
const MINUTES_APART: usize = 60 / BURSTS_MAX;

/// The benchmark's schedules. Most are idle. Those that fire are spread evenly among them, so that their rows are not
/// adjacent on disk. Each burst has its own schedules, so that no burst warms the rows of another.
#[derive(Clone, Debug)]
pub struct ScheduleSet {
    pub(super) schedules: usize,
    bursts: Vec<usize>,
    jittered: usize,
    /// Whether this is the `per-user` benchmark. In it, one tenant has a schedule for each user, all in one schedule
    /// group. A second tenant has the steady background load.
    pub(super) is_per_user: bool,
}

/// Schedules that are due together every day.
#[derive(Clone, Copy, Debug)]
pub(super) struct Burst {
    pub(super) size: usize,
    /// Milliseconds after midnight UTC.
    pub(super) time_of_day: u64,
    pub(super) is_jittered: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Idle,
    Burst(usize),
    Jittered,
    Steady(usize),
}

#[derive(Deserialize)]
struct BatchResponse {
    items: Vec<BatchItem>,
}

#[derive(Deserialize)]
struct BatchItem {
    result: ItemResult,
}

#[derive(Deserialize)]
struct ItemResult {
    status: u16,
    problem: Value,
}

impl ScheduleSet {
    /// Describes `schedules` schedules. For each size in `bursts`, that many of one tenant fire together every day.
    /// Another `jittered` of all tenants fire on the hour, with jitter.
    ///
    /// # Errors
    /// Fails if the numbers are inconsistent.
    pub fn new(schedules: usize, bursts: Vec<usize>, jittered: usize) -> Result<Self, String> {
        if bursts.len() > BURSTS_MAX || bursts.iter().any(|n| !(1..=BURST_MAX).contains(n)) {
            return Err(format!(
                "--burst takes up to {BURSTS_MAX} sizes between 1 and {BURST_MAX}, but is {bursts:?}"
            ));
        }
        if jittered > schedules / HOT_EVERY {
            return Err(format!(
                "--jittered must be at most a tenth of --resting, but is {jittered}"
            ));
        }
        let unit = SCHEDULE_BATCH * HOT_EVERY;
        let least = (bursts.iter().sum::<usize>() * HOT_EVERY + jittered).next_multiple_of(unit);
        if schedules < least || !schedules.is_multiple_of(unit) {
            return Err(format!(
                "--resting must be a multiple of {unit} and at least {least}, but is {schedules}"
            ));
        }
        Ok(Self {
            schedules,
            bursts,
            jittered,
            is_per_user: false,
        })
    }

    /// Describes one tenant's schedules for `users` users, of which `jittered` fire on the hour. Another tenant has the
    /// steady work.
    ///
    /// # Errors
    /// Fails if the numbers are inconsistent.
    pub fn per_user(users: usize, jittered: usize) -> Result<Self, String> {
        if !users.is_multiple_of(SCHEDULE_BATCH) || !(1..=users).contains(&jittered) {
            return Err(format!(
                "--resting must be a multiple of {SCHEDULE_BATCH}, and --jittered between 1 and that number, but they are {users} and {jittered}"
            ));
        }
        Ok(Self {
            schedules: users.saturating_add(OTHERS),
            bursts: Vec::new(),
            jittered,
            is_per_user: true,
        })
    }

    pub(super) const fn batches(&self) -> usize {
        self.schedules / SCHEDULE_BATCH
    }

    pub(super) fn tenants(&self) -> usize {
        match self.is_per_user {
            true => 2,
            false => TENANTS.min(self.batches()),
        }
    }

    pub(super) fn idle(&self) -> usize {
        self.schedules - STEADY - self.daily_runs()
    }

    pub(super) fn daily_runs(&self) -> usize {
        self.bursts().iter().map(|burst| burst.size).sum()
    }

    /// The bursts of a day, in the order of their times.
    pub(super) fn bursts(&self) -> Vec<Burst> {
        let jittered = (self.jittered > 0).then_some(Burst {
            size: self.jittered,
            time_of_day: 21 * HOUR_MS,
            is_jittered: true,
        });
        let at_once = self.bursts.iter().enumerate().map(|(number, &size)| Burst {
            size,
            time_of_day: 22 * HOUR_MS + (number * MINUTES_APART) as u64 * 60_000,
            is_jittered: false,
        });
        jittered.into_iter().chain(at_once).collect()
    }

    /// The tenant and the role of schedule number `i`.
    fn schedule(&self, i: usize) -> (usize, Role) {
        if self.is_per_user {
            let all = self.schedules - OTHERS;
            return match i.checked_sub(OTHERS) {
                None if i < STEADY => (1, Role::Steady(i)),
                None => (1, Role::Idle),
                Some(at) => {
                    let chosen = Place { at, all }.choose(self.jittered);
                    (0, chosen.map_or(Role::Idle, |_| Role::Jittered))
                }
            };
        }
        let (batch, offset) = (i / SCHEDULE_BATCH, i % SCHEDULE_BATCH);
        let (hot, hot_jittered) = (self.schedules / HOT_EVERY, self.jittered / HOT_EVERY);
        if batch.is_multiple_of(HOT_EVERY) {
            let mut place = Place {
                at: batch / HOT_EVERY * SCHEDULE_BATCH + offset,
                all: hot,
            };
            if place.choose(hot_jittered).is_some() {
                return (0, Role::Jittered);
            }
            let burst = self
                .bursts
                .iter()
                .position(|&size| place.choose(size).is_some());
            return (0, burst.map_or(Role::Idle, Role::Burst));
        }
        let batch = batch - batch / HOT_EVERY - 1;
        let mut place = Place {
            at: batch * SCHEDULE_BATCH + offset,
            all: self.schedules - hot,
        };
        let role = match place.choose(self.jittered - hot_jittered) {
            Some(_) => Role::Jittered,
            None => place.choose(STEADY).map_or(Role::Idle, Role::Steady),
        };
        (1 + batch % (TENANTS - 1), role)
    }

    /// The request body for the idle or the firing schedules of a batch, and their number. It is written as text,
    /// because building a `Value` takes almost as much CPU time as the server needs to store it.
    fn body(&self, batch: usize, is_idle: bool) -> Result<(String, usize), fmt::Error> {
        let (mut body, mut count) = (String::with_capacity(SCHEDULE_BATCH * 256), 0);
        body.push_str(r#"{"items":["#);
        for i in batch * SCHEDULE_BATCH..(batch + 1) * SCHEDULE_BATCH {
            let role = self.schedule(i).1;
            if (role == Role::Idle) == is_idle {
                body.extend((count > 0).then_some(','));
                let user = i.checked_sub(OTHERS).filter(|_| self.is_per_user);
                write_item(&mut body, i, role, user)?;
                count += 1;
            }
        }
        Ok((body + "]}", count))
    }

    /// Creates the idle or the firing schedules of these batches. Repeating it changes nothing.
    pub(super) async fn load(
        &self,
        api: &Api,
        batches: Range<usize>,
        is_idle: bool,
    ) -> Result<(), String> {
        let (set, api) = (self.clone(), api.clone());
        run_parallel(batches.len(), 8, move |n| {
            let (set, api, batch) = (set.clone(), api.clone(), batches.start + n);
            async move { set.put(&api, batch, is_idle).await }
        })
        .await
    }

    async fn put(&self, api: &Api, batch: usize, is_idle: bool) -> Result<(), String> {
        let (body, count) = self.body(batch, is_idle).map_err(|e| e.to_string())?;
        if count == 0 {
            return Ok(());
        }
        let body = RawValue::from_string(body).map_err(|e| e.to_string())?;
        let tenant = self.schedule(batch * SCHEDULE_BATCH).0;
        let path = format!("/v1/tenants/t{tenant}/schedules:batch");
        let end = tokio::time::Instant::now() + super::PATIENCE;
        loop {
            let BatchResponse { items } = api.post_typed(&path, &body, super::PATIENCE).await?;
            let mut results = items.iter().map(|item| &item.result);
            match results.find(|result| result.status >= 300) {
                None if items.len() == count => return Ok(()),
                None => return Err(format!("{} results for {count} schedules", items.len())),
                Some(ItemResult {
                    status: 429 | 503, ..
                }) if end.elapsed().is_zero() => {
                    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
                }
                Some(failed) => return Err(format!("a schedule was rejected: {}", failed.problem)),
            }
        }
    }
}

/// The id that the client libraries derive from a key. `group` must be a short word in lower case.
fn id_of_key(group: &str, key: &str) -> String {
    let hash = |text: &str| {
        let bytes: [u8; 32] = Sha256::digest(text).into();
        let first = bytes.into_iter().take(16);
        first.fold(0, |bits: u128, byte| (bits << 8) | u128::from(byte))
    };
    let (of_group, of_key) = (hash(group) >> 96, hash(&format!("{group}\0{key}")));
    format!("{}-{of_group:08x}-{of_key:032x}", group.replace('_', "-"))
}

fn write_item(body: &mut String, i: usize, role: Role, user: Option<usize>) -> fmt::Result {
    const ZONE: &str = r#""time_zone":"Europe/Paris""#;
    let kind = match role {
        Role::Burst(_) | Role::Jittered => BURST_KIND,
        Role::Idle if user.is_some() => BURST_KIND,
        Role::Idle | Role::Steady(_) => "bench",
    };
    match user.map(|number| format!("user:{number}")) {
        None => write!(body, r#"{{"schedule_id":"{QUEUE}-{i:08}""#)?,
        Some(key) => write!(
            body,
            r#"{{"schedule_id":"{}","schedule_group":"{kind}","schedule_key":"{key}""#,
            id_of_key(kind, &key)
        )?,
    }
    write!(
        body,
        r#","kind":"{kind}","queue":"{QUEUE}","payload":{{"text":""#
    )?;
    push_payload_text(body, i);
    body.push_str(r#""},"rule":{"#);
    match role {
        Role::Idle => {
            let (minute, hour, day, month) =
                (i % 60, i / 60 % 24, 1 + i / 1_440 % 28, 4 + i / 40_320 % 6);
            write!(body, r#""cron":"{minute} {hour} {day} {month} *",{ZONE}"#)?;
        }
        Role::Burst(number) => write!(
            body,
            r#""cron":"{} 23 * * *",{ZONE}"#,
            number * MINUTES_APART
        )?,
        Role::Jittered => write!(
            body,
            r#""cron":"0 22 * * *","jitter":"{JITTER_SECONDS}s",{ZONE}"#
        )?,
        Role::Steady(number) => {
            let anchor = rfc3339(START_MS + (number * 1_000 / STEADY_PER_SECOND) as u64);
            write!(body, r#""every":"1m","anchor":"{anchor}""#)?;
        }
    }
    body.write_str("}}")
}

impl fmt::Display for ScheduleSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_per_user {
            let (users, jittered) = (self.schedules - OTHERS, self.jittered);
            return write!(f, "{users} schedules in one group, {jittered} with jitter");
        }
        write!(
            f,
            "{} schedules with bursts of {:?} and {} with jitter",
            self.schedules, self.bursts, self.jittered
        )
    }
}

/// A schedule's position among `all` that have no role yet.
struct Place {
    at: usize,
    all: usize,
}

impl Place {
    /// Takes `count` evenly spaced schedules away. If this one is among them, returns its index within the selection.
    fn choose(&mut self, count: usize) -> Option<usize> {
        let before = self.at * count / self.all;
        let is_chosen = (self.at + 1) * count / self.all > before;
        (self.at, self.all) = (self.at - before, self.all - count);
        is_chosen.then_some(before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hot_tenant_has_the_bursts_and_the_others_the_steady_work() {
        let set = ScheduleSet::new(10_000, vec![700, 31, 200], 0).expect("sizes that fit");
        let (mut bursts, mut steady) = ([0; 3], Vec::new());
        for i in 0..10_000 {
            match set.schedule(i) {
                (0, Role::Burst(number)) => bursts[number] += 1,
                (1.., Role::Steady(number)) => steady.push(number),
                (_, role) => assert_eq!(role, Role::Idle),
            }
        }
        assert_eq!(bursts, [700, 31, 200]);
        assert!(steady.into_iter().eq(0..STEADY));
        let idle = (0..set.batches()).map(|batch| set.body(batch, true).unwrap().1);
        assert_eq!(idle.sum::<usize>(), set.idle());
        let body: Value = set.body(0, false).unwrap().0.parse().unwrap();
        assert_eq!(body["items"][0]["payload"].to_string().len(), 100);
        assert_eq!(rfc3339(START_MS), "2040-11-01T00:00:00.000Z");
    }

    #[test]
    fn the_jittered_schedules_lie_evenly_among_those_of_every_tenant() {
        let set = ScheduleSet::new(100_000, vec![500], 2_003).expect("sizes that fit");
        let jittered: Vec<_> = (0..100_000)
            .filter(|&i| set.schedule(i).1 == Role::Jittered)
            .collect();
        assert_eq!(jittered.len(), 2_003);
        for batch in 0..set.batches() {
            let count = jittered
                .iter()
                .filter(|&i| i / SCHEDULE_BATCH == batch)
                .count();
            assert!((9..=11).contains(&count), "{count} in batch {batch}");
        }
    }

    #[test]
    fn one_tenant_has_a_schedule_for_each_user_under_the_id_that_the_libraries_derive() {
        let set = ScheduleSet::per_user(10_000, 420).expect("sizes that fit");
        let all = Vec::from_iter((0..set.schedules).map(|i| set.schedule(i)));
        assert_eq!(all.iter().filter(|it| it.0 == 0).count(), 10_000);
        assert_eq!(
            all.iter().filter(|it| **it == (0, Role::Jittered)).count(),
            420
        );
        let body: Value = set.body(8, true).unwrap().0.parse().unwrap();
        assert_eq!(body["items"][0]["schedule_key"], "user:0");
        assert_eq!(
            id_of_key("send_digest", "user:42"),
            "send-digest-9a82f7b0-989bd3c1a4d89650ace98279cef45eb5"
        );
        assert!(ScheduleSet::per_user(10_000, 0).is_err());
    }

    #[test]
    fn sizes_that_do_not_fit_are_rejected_with_the_fix() {
        let error = |schedules, bursts: &[usize]| {
            ScheduleSet::new(schedules, bursts.to_vec(), 0).expect_err("no")
        };
        assert!(error(100_000, &[40_000, 10_000]).contains("at least 500000"));
        assert!(error(500_001, &[50_000]).contains("a multiple of 5000"));
        for bursts in [&[0][..], &[usize::MAX], &[1; 7]] {
            assert!(error(500_000, bursts).contains("--burst takes up to 6 sizes between"));
        }
    }
}
