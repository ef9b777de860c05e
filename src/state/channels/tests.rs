//! Tests which channels receive which notifications, and when a channel counts as failing.

use std::collections::BTreeMap;

use serde_json::Value;

use super::*;
use crate::testkit::*;
use punctual_base::ids::{ExecutionId, Kind, QueueId, TenantId};
use punctual_base::time::Millis;
use punctual_model::command::Expect;
use punctual_model::command::leases::{ExpireItem, ExpireLeases, LeaseRef, ReportAction};
use punctual_model::notification::{NoticeEvent, Notify};
use punctual_store::{Family, keys};

fn settings(channels: &[&str]) -> Notify {
    Notify {
        on: [NoticeEvent::Failed, NoticeEvent::Recovered].into(),
        not_succeeded_within: None,
        at_most_every: Millis::minutes(5),
        queue: QueueId::new("alerts").unwrap(),
        kind: Kind::new(KIND).unwrap(),
        requires: BTreeMap::new(),
        before: Vec::new(),
        after: Vec::new(),
        running_longer_than: None,
        channels: channels
            .iter()
            .map(|name| ChannelId::new(name).unwrap())
            .collect(),
    }
}

fn subscribe(world: &mut StateFixture, subscriber: Subscriber, notify: Notify) {
    let notify = Some(Box::new(notify));
    world.one(PutSubscription { subscriber, notify }.into());
}

/// Creates the channels `ops` and `pager`, and subscribes the default tenant to `ops`.
fn world() -> StateFixture {
    let mut world = StateFixture::new();
    world.raise_level(3);
    for name in ["ops", "pager"] {
        let put = PutChannel {
            tenant: TenantId::default_tenant(),
            id: ChannelId::new(name).unwrap(),
            definition: Some("{}".into()),
            expect: Expect::Any,
        };
        world.one(put.into());
    }
    let tenant = Subscriber::Tenant(TenantId::default_tenant());
    subscribe(&mut world, tenant, settings(&["ops"]));
    world
}

fn submit(world: &mut StateFixture, kind: &str, notify: Option<Notify>) -> ExecutionId {
    let mut job = submission(world.now);
    job.template.kind = Kind::new(kind).unwrap();
    job.template.retry.max_attempts = 1;
    job.template.notify = notify;
    world.submit(job)
}

fn finish(world: &mut StateFixture, id: &ExecutionId, action: ReportAction) {
    let granted = world.grant("w", id);
    world.report("w", &granted.lease, action);
}

fn run(world: &mut StateFixture, kind: &str, action: ReportAction) {
    let id = submit(world, kind, None);
    finish(world, &id, action);
}

fn deliveries(world: &StateFixture) -> Vec<Execution> {
    let rows = world.rows(Family::Live, &[keys::EXECUTION]).into_values();
    let rows = rows.map(|bytes| punctual_store::value::decode::<Execution>(&bytes).unwrap());
    rows.filter(|row| row.template.kind.as_str() == KIND)
        .collect()
}

/// Returns the channel, source and event of each undelivered notification, oldest first.
fn sent(world: &StateFixture) -> Vec<String> {
    let describe = |row: Execution| {
        let payload: Value = serde_json::from_slice(&row.template.payload).unwrap();
        let words = [
            &payload["channel"],
            &payload["source"],
            &payload["event"]["event"],
        ];
        words.map(|word| word.as_str().unwrap()).join(" ")
    };
    deliveries(world).into_iter().map(describe).collect()
}

fn ops(world: &StateFixture) -> Channel {
    let key = keys::channel(TenantNo::DEFAULT, "ops");
    let bytes = world.rows(Family::Meta, &key).into_values().next().unwrap();
    punctual_store::value::decode(&bytes).unwrap()
}

#[test]
fn a_channel_named_at_several_levels_gets_one_message() {
    let mut world = world();
    let queue = Subscriber::Queue(QueueId::default_queue());
    subscribe(&mut world, queue, settings(&["ops", "missing"]));
    let id = submit(&mut world, "mail", Some(settings(&["ops", "pager"])));
    finish(&mut world, &id, fail());
    assert_eq!(
        sent(&world),
        ["ops kind/mail failed", "pager kind/mail failed"]
    );
}

#[test]
fn a_storm_of_one_kind_does_not_hide_another_kind() {
    let mut world = world();
    for kind in ["mail", "mail", "mail", "report"] {
        run(&mut world, kind, fail());
    }
    assert_eq!(
        sent(&world),
        ["ops kind/mail failed", "ops kind/report failed"]
    );
}

#[test]
fn a_job_that_keeps_changing_is_never_left_resolved_while_it_fails() {
    let mut world = world();
    run(&mut world, "mail", complete());
    assert_eq!(
        sent(&world).len(),
        0,
        "there was no problem to recover from"
    );
    for _ in 0..3 {
        run(&mut world, "mail", fail());
        run(&mut world, "mail", complete());
    }
    let expected = ["failed", "recovered", "failed", "recovered"];
    let expected = expected.map(|event| format!("ops kind/mail {event}"));
    assert_eq!(sent(&world), expected[..3]);
    world.now = world.now.plus(Millis::minutes(5));
    run(&mut world, "mail", complete());
    run(&mut world, "mail", complete());
    assert_eq!(sent(&world), expected);
}

#[test]
fn a_channel_fails_until_its_next_delivery_and_reports_nothing_about_itself() {
    let mut world = world();
    run(&mut world, "mail", fail());
    run(&mut world, "report", fail());
    let [first, second] = <[Execution; 2]>::try_from(deliveries(&world)).unwrap();
    let mut rejected = fail();
    if let ReportAction::Fail {
        error, retryable, ..
    } = &mut rejected
    {
        (*error, *retryable) = (br#"{"message":"404 Not Found"}"#.to_vec(), false);
    }
    finish(&mut world, &first.id, rejected);
    assert_eq!(ops(&world).failure.unwrap().error, "404 Not Found");
    assert_eq!(sent(&world), ["ops kind/report failed"]);
    finish(&mut world, &second.id, complete());
    assert_eq!(ops(&world).failure, None);
    assert!(ops(&world).delivered_at.is_some());
}

#[test]
fn each_running_longer_than_is_reported_once() {
    let mut world = world();
    let slow = |channel, seconds| Notify {
        on: [NoticeEvent::RunningLong].into(),
        running_longer_than: Some(Millis::secs(seconds)),
        at_most_every: Millis::ZERO,
        ..settings(&[channel])
    };
    let queue = Subscriber::Queue(QueueId::default_queue());
    subscribe(&mut world, queue, slow("pager", 3));
    let id = submit(&mut world, "mail", Some(slow("ops", 1)));
    let lease = world.grant("w", &id).lease;
    let item = ExpireItem {
        tenant: lease.tenant,
        lease: LeaseRef {
            execution: id,
            attempt: lease.attempt,
            fencing_token: lease.fencing_token,
        },
        draw: 0,
    };
    for (ms, count) in [(999, 0), (1_000, 1), (2_000, 1), (3_000, 2), (4_000, 2)] {
        world.now = lease.granted_at.plus(Millis(ms));
        let items = vec![item.clone()];
        world.one(ExpireLeases { items }.into());
        assert_eq!(sent(&world).len(), count, "after {ms} ms");
    }
    world.report("w", &lease, complete());
    assert_eq!(sent(&world)[2], "ops kind/mail recovered");
}

fn wait(world: &mut StateFixture, span: Millis) {
    world.now = world.now.plus(span);
    world.process_due();
}

#[test]
fn the_last_message_matches_the_last_run_whatever_came_before() {
    for healthy in [NoticeEvent::Recovered, NoticeEvent::Succeeded] {
        for failures in 0..32 {
            let mut world = world();
            world.raise_level(4);
            let on = [NoticeEvent::Failed, healthy].into();
            let tenant = Subscriber::Tenant(TenantId::default_tenant());
            subscribe(
                &mut world,
                tenant,
                Notify {
                    on,
                    ..settings(&["ops"])
                },
            );
            run(&mut world, "mail", fail());
            for bit in (0..5).rev() {
                let fails = failures & (1 << bit) != 0;
                run(&mut world, "mail", if fails { fail() } else { complete() });
            }
            wait(&mut world, Millis::minutes(4));
            assert!(sent(&world).len() <= 3, "the rate limit holds");
            wait(&mut world, Millis::minutes(1));
            let last = [healthy.as_str(), "failed"][failures % 2];
            assert_eq!(sent(&world).pop().unwrap(), format!("ops kind/mail {last}"));
            assert!(ops(&world).delayed.is_empty());
        }
    }
}

#[test]
fn deleting_a_channel_removes_the_timer_of_its_delayed_recovery() {
    let mut world = world();
    world.raise_level(4);
    for action in [fail(), complete(), fail(), complete()] {
        run(&mut world, "mail", action);
    }
    let timer = ops(&world).timers().next().unwrap();
    assert!(world.due_entries().contains(&timer));
    let delete = PutChannel {
        tenant: TenantId::default_tenant(),
        id: ops(&world).id,
        definition: None,
        expect: Expect::Any,
    };
    world.one(delete.into());
    assert!(!world.due_entries().contains(&timer));
}

#[test]
fn an_error_loses_its_escape_sequences_and_progress_bars_from_level_4() {
    for (level, message, expected) in [
        (3, "\x1b[31mfull", "\x1b[31mfull"),
        (4, "\x1b[31mfull", "full"),
        (4, "\n1%\r2%\r\x1b[Kfull\r\nmore", "full"),
        (4, "bad id 7\r in row 2", "bad id 7  in row 2"),
    ] {
        let mut world = world();
        world.raise_level(level);
        let mut action = fail();
        if let ReportAction::Fail { error, .. } = &mut action {
            *error = serde_json::json!({"message": message}).to_string().into();
        }
        run(&mut world, "mail", action);
        let payload: Value =
            serde_json::from_slice(&deliveries(&world)[0].template.payload).unwrap();
        assert_eq!(payload["event"]["error"], expected);
    }
}
