//! Generates random commands for channels and the notification settings that use them.

use std::collections::BTreeSet;

use super::{Model, TestRng, expect, jobs, queue, schedules, tenant};
use crate::testkit::{a_pause, queue_id};
use punctual_base::ids::{ChannelId, Kind, TenantId};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::channel::{Channel, KIND, PutChannel, PutSubscription, Subscriber};
use punctual_model::command::admin::{PauseScope, PutQueue, RaiseLevel, SetPause};
use punctual_model::command::executions::ProcessDue;
use punctual_model::command::{Command, CommandBatch, Envelope, Expect};
use punctual_model::notification::{NoticeEvent, Notify};
use punctual_model::queue::QueueSpec;

fn channel(dice: &mut TestRng) -> ChannelId {
    ChannelId::new(dice.word(&["ops", "pager"])).expect("a name")
}

/// Adds random channels to `notify`, along with the `recovered` event and sometimes a long-running job event.
pub(super) fn extend(mut notify: Notify, dice: &mut TestRng) -> Notify {
    notify.on.insert(NoticeEvent::Recovered);
    notify.running_longer_than = dice.maybe(|dice| Millis(*dice.pick(&[500, 2_000])));
    let running_long = notify.running_longer_than.map(|_| NoticeEvent::RunningLong);
    notify.on.extend(running_long);
    notify.channels = BTreeSet::from([channel(dice), channel(dice)]);
    if dice.once_in(2) {
        notify.kind = Kind::new(KIND).expect("a kind");
    }
    notify
}

pub(super) fn command(dice: &mut TestRng) -> Command {
    if dice.once_in(2) {
        let definition = (!dice.once_in(6)).then(|| dice.word(&["{}", "{ }"]).to_owned());
        return PutChannel {
            tenant: tenant(dice),
            id: channel(dice),
            definition,
            expect: expect(None, dice),
        }
        .into();
    }
    let subscriber = match dice.once_in(2) {
        true => Subscriber::Tenant(tenant(dice)),
        false => Subscriber::Queue(queue(dice)),
    };
    let notify = (!dice.once_in(6)).then(|| Box::new(extend(jobs::notify(dice), dice)));
    PutSubscription { subscriber, notify }.into()
}

/// Occasionally raises the feature level, or sets a rate limit, quota or pause that affects deliveries.
fn obstacle(dice: &mut TestRng) -> Option<Command> {
    let (tenant, expect) = (TenantId::default_tenant(), Expect::Any);
    Some(match dice.below(12) {
        0 => RaiseLevel {
            to: punctual_base::record::LEVEL,
            cluster_id: 9,
        }
        .into(),
        1 | 2 => {
            let notify = Notify {
                at_most_every: Millis::secs(10),
                queue: queue_id("alerts"),
                ..extend(jobs::notify(dice), dice)
            };
            PutSubscription {
                subscriber: Subscriber::Tenant(tenant),
                notify: Some(Box::new(notify)),
            }
            .into()
        }
        3 => {
            let spec = QueueSpec {
                max_pending: dice.once_in(2).then_some(0),
                ..QueueSpec::default()
            };
            PutQueue {
                queue: queue_id("alerts"),
                spec,
                expect,
            }
            .into()
        }
        4 | 5 => SetPause {
            scope: PauseScope::Tenant(tenant),
            pause: dice.once_in(5).then(|| a_pause(None)),
            ramp: None,
        }
        .into(),
        _ => return None,
    })
}

/// Generates the next log entry for a test focused on jobs that notify channels.
pub(in crate::reference) fn batch(model: &Model, dice: &mut TestRng) -> CommandBatch {
    if model.now == Timestamp::EPOCH {
        return super::batch(model, dice);
    }
    let one = |_| {
        Envelope::leader(match dice.below(12) {
            0 => command(dice),
            1 | 2 => Command::Schedule(schedules::command(model, dice)),
            3..=5 if model.open.len() < 30 => Command::Execution(jobs::execution(model, dice)),
            _ => Command::Lease(jobs::lease(model, dice)),
        })
    };
    let mut commands: Vec<_> = (0..10).map(one).collect();
    commands.extend(obstacle(dice).map(Envelope::leader));
    // A minute is long enough for the retry of a notification that a quota delayed.
    let step = if dice.once_in(30) { 60_000 } else { 700 };
    let items: Vec<_> = model.channels.values().flat_map(Channel::timers).collect();
    if !items.is_empty() {
        commands.push(Envelope::leader(ProcessDue { items }.into()));
    }
    CommandBatch {
        proposed_at: model.now.plus(Millis(step)),
        term: model.cluster.office_term,
        commands,
    }
}
