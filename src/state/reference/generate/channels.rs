//! Generates random commands for channels and the notification settings that use them.

use std::collections::BTreeSet;

use super::{Model, TestRng, expect, jobs, queue, schedules, tenant};
use punctual_base::ids::{ChannelId, Kind};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::channel::{KIND, PutChannel, PutSubscription, Subscriber};
use punctual_model::command::{Command, CommandBatch, Envelope};
use punctual_model::notification::{NoticeEvent, Notify};

fn channel(dice: &mut TestRng) -> ChannelId {
    ChannelId::new(dice.word(&["ops", "pager"])).expect("a name")
}

/// Adds channels and the events of feature level 3.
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
    CommandBatch {
        proposed_at: model.now.plus(Millis(700)),
        term: model.cluster.office_term,
        commands: (0..10).map(one).collect(),
    }
}
