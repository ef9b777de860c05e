//! Limits what channels remember about their sources: the schedules, job kinds and circuit breakers that notified them.

use std::collections::BTreeMap;

use super::delayed;
use crate::channels::{ChannelKey, note_failure};
use crate::context::Context;
use crate::memory::MemoryState;
use punctual_base::ids::TenantNo;
use punctual_base::limits::CHANNEL_SOURCES;
use punctual_base::width;
use punctual_model::channel::Channel;
use punctual_model::notification::has_problem;

/// Memory of a source's name and history.
const SOURCE_BYTES: usize = 768;
/// Spreads the work after a limit was lowered over several notifications.
const EVICTIONS_MAX: usize = 64;
const EVICTED_ERROR: &str = "a recovery or a delayed alert was dropped, because the memory for channels is used up; \
    notify fewer channels, or raise memory_limit";

/// The source to forget if the channel is full and does not track `source` yet.
pub(super) fn source_to_evict(channel: &Channel, source: &str) -> Option<String> {
    if channel.sources.len() < CHANNEL_SOURCES.longest() || channel.sources.contains_key(source) {
        return None;
    }
    oldest_source(channel)
}

/// Evicts sources while all channels together exceed their memory.
pub(super) fn keep_within_memory(context: &mut Context<'_>) {
    for _ in 0..EVICTIONS_MAX {
        let Some((key, source)) = excess_source(context.state) else {
            return;
        };
        if forget_source(context, &key, &source) {
            note_failure(context, &key, EVICTED_ERROR.to_owned());
        }
    }
}

fn bytes(channel: &Channel) -> u64 {
    let delayed: usize = channel.delayed.values().map(|it| it.payload.len()).sum();
    width::to_u64(channel.sources.len() * SOURCE_BYTES + 2 * delayed)
}

/// If the limit is exceeded, returns a source in the largest channel of the tenant that uses the most.
fn excess_source(state: &MemoryState) -> Option<(ChannelKey, String)> {
    if state.cluster.state_limits?.channel_bytes >= state.channels.values().map(bytes).sum() {
        return None;
    }
    let mut used = BTreeMap::<TenantNo, u64>::new();
    for channel in state.channels.values() {
        *used.entry(channel.tenant).or_default() += bytes(channel);
    }
    let channels = state.channels.iter();
    let largest = channels.max_by_key(|(_, channel)| (used.get(&channel.tenant), bytes(channel)));
    largest.and_then(|(key, channel)| Some((key.clone(), oldest_source(channel)?)))
}

/// The least recently notified source, preferring those without a delayed notification or an unresolved problem.
fn oldest_source(channel: &Channel) -> Option<String> {
    let oldest = channel.sources.iter().min_by_key(|(name, memory)| {
        let latest = memory.values().filter_map(|told| told.at).max();
        (
            channel.delayed.contains_key(*name),
            has_problem(memory),
            latest,
        )
    });
    oldest.map(|(name, _)| name.clone())
}

/// Returns whether the source had a delayed notification or an unresolved problem.
pub(super) fn forget_source(context: &mut Context<'_>, key: &ChannelKey, source: &str) -> bool {
    let was_delayed = delayed::take(context, key, source).is_some();
    let memory = context.channel_mut(key).and_then(|channel| {
        channel.latest.remove(source);
        channel.sources.remove(source)
    });
    let is_dropped = was_delayed || memory.as_ref().is_some_and(has_problem);
    if is_dropped {
        super::count_dropped(context);
    }
    is_dropped
}

#[cfg(test)]
mod tests {
    use super::*;
    use punctual_base::ids::{ChannelId, Revision};
    use punctual_base::time::{Millis, Timestamp};
    use punctual_model::notification::{NoticeEvent, NotificationHistory, Told};

    #[test]
    fn a_full_channel_forgets_a_healthy_source_first_and_then_the_oldest() {
        let source = |n: u64| {
            let event = if n == 7 {
                NoticeEvent::Recovered
            } else {
                NoticeEvent::Failed
            };
            let at = Some(Timestamp::EPOCH.plus(Millis(n)));
            (
                format!("kind/{n}"),
                NotificationHistory::from([(event, Told { at, left_out: 0 })]),
            )
        };
        let mut channel = Channel {
            tenant: TenantNo::DEFAULT,
            id: ChannelId::new("ops").unwrap(),
            definition: String::new(),
            revision: Revision::default(),
            sources: (0..CHANNEL_SOURCES.max).map(source).collect(),
            delivered_at: None,
            failure: None,
            latest: [].into(),
            delayed: [].into(),
            muted_until: None,
            alerts: [].into(),
        };
        assert_eq!(source_to_evict(&channel, "kind/0"), None);
        for (n, forgotten) in [(1_000, "kind/7"), (1_001, "kind/0")] {
            let (name, memory) = source(n);
            assert_eq!(source_to_evict(&channel, &name).unwrap(), forgotten);
            channel.sources.remove(forgotten);
            channel.sources.insert(name, memory);
        }
    }
}
