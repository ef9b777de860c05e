//! Generates random commands for channels and the notification settings that use them.

use std::collections::BTreeSet;

use super::{Model, TestRng, expect, jobs, queue, schedules, tenant};
use crate::testkit::{a_pause, queue_id};
use punctual_base::ids::{ChannelId, Kind, ScheduleId, TenantId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::channel::{Channel, KIND, PutChannel, PutSubscription, Subscriber};
use punctual_model::command::admin::{PauseScope, PutQueue, RaiseLevel, SetPause};
use punctual_model::command::executions::ProcessDue;
use punctual_model::command::{Command, CommandBatch, Envelope, Expect};
use punctual_model::notification::{MuteTarget, NoticeEvent, Notify, SetMute};
use punctual_model::problem::{AcknowledgeProblem, Acknowledgement, ProblemChange, ReviewProblems};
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
    let mut dice = dice.fork();
    if dice.once_in(2) {
        notify
            .on
            .extend([NoticeEvent::AttemptFailed, NoticeEvent::Problem]);
        notify.after_failures = dice.once_in(2).then_some(2);
    }
    notify
}

/// Acknowledges a problem, or reports its end.
pub(super) fn problem(model: &Model, dice: &mut TestRng) -> Command {
    let tenant = TenantNo(*dice.pick(&[1, 2, 9]));
    let (id, incident) = ("p".to_owned(), "1".to_owned());
    if dice.once_in(2) {
        let failed_jobs = dice.once_in(3).then(|| "jobs".to_owned());
        return AcknowledgeProblem {
            tenant,
            id,
            incident,
            subject: "s".to_owned(),
            failed_jobs,
        }
        .into();
    }
    let changes = model.schedules.values().take(1).map(|it| ProblemChange {
        tenant: it.row.tenant,
        schedule: it.row.id.clone(),
        succeeded: it.status.succeeded,
        problem: None,
    });
    let seen = Acknowledgement {
        by: "ann".to_owned(),
        at: model.now,
        incident,
    };
    ReviewProblems {
        changes: changes.collect(),
        ended: vec![(tenant, id, seen)],
        ..ReviewProblems::default()
    }
    .into()
}

fn mute(schedule: Option<ScheduleId>, dice: &mut TestRng) -> Command {
    SetMute {
        tenant: tenant(dice),
        target: schedule.map_or_else(|| MuteTarget::Channel(channel(dice)), MuteTarget::Schedule),
        duration: *dice.pick(&[None, Some(Millis::secs(2)), Some(Millis::secs(20))]),
    }
    .into()
}

pub(super) fn command(dice: &mut TestRng) -> Command {
    if dice.fork().once_in(5) {
        return mute(None, dice);
    }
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
    for planned in model.schedules.values() {
        if dice.once_in(12) {
            commands.push(Envelope::leader(mute(Some(planned.row.id.clone()), dice)));
        }
    }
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
