//! Tests the answers about workers and hosts with tables. The crate `handlers` tests those that depend on leases.

use super::Availability::{
    BetweenPolls, Busy, Draining, Free, LacksKind, LacksLabels, LacksTenant, NoWorker, Silent,
};
use super::*;
use punctual_base::ids::WorkerId;
use punctual_leader::ready_queue::ClaimFilter;

const NOW: Timestamp = Timestamp::from_millis(1_800_000_000_000);

type Edit = fn(&mut KnownWorker);

fn worker(edit: Edit) -> KnownWorker {
    let mut worker = KnownWorker {
        worker: WorkerId::new("w").unwrap(),
        owner: None,
        queues: vec![QueueId::new("q").unwrap()],
        first_seen_at: NOW,
        last_seen_at: NOW,
        leased: 0,
        polling: 0,
        draining: false,
        has_claimed: true,
        filter: ClaimFilter {
            labels: [("zone".into(), "a".into())].into(),
            ..ClaimFilter::default()
        },
    };
    edit(&mut worker);
    worker
}

#[test]
fn the_most_suitable_worker_decides() {
    let dead: Edit = |it| it.last_seen_at = NOW.minus(GONE_AFTER);
    let busy: Edit = |it| it.leased = 1;
    let free: Edit = |it| it.polling = 1;
    let elsewhere: Edit = |it| it.queues = vec![QueueId::new("other").unwrap()];
    let unlabelled: Edit = |it| it.filter.labels.clear();
    let leaving: Edit = |it| (it.draining, it.leased) = (true, 1);
    let cases: &[(&[Edit], Availability, bool)] = &[
        (&[], NoWorker, false),
        (&[elsewhere], NoWorker, false),
        (&[|it| it.has_claimed = false], NoWorker, false),
        (&[|it| it.filter.kinds = Some([].into())], LacksKind, false),
        (&[unlabelled, elsewhere], LacksLabels, false),
        (
            &[|it| it.filter.tenants = Some([TenantNo(7)].into())],
            LacksTenant,
            false,
        ),
        (&[dead, unlabelled], Silent(NOW.minus(GONE_AFTER)), false),
        (
            &[|it| it.draining = true],
            Draining { is_busy: false },
            false,
        ),
        (&[leaving, dead], Draining { is_busy: true }, true),
        (&[|_| {}], BetweenPolls(NOW), true),
        (&[busy, dead, busy], Busy(2), true),
        (&[busy, free, dead], Free, true),
    ];
    let job = Job {
        tenant: TenantNo::DEFAULT,
        queue: Some("q"),
        kind: &Kind::new("mail").unwrap(),
        requires: Some(&[("zone".into(), "a".into())].into()),
    };
    for (edits, expected, is_served) in cases {
        let workers = Vec::from_iter(edits.iter().copied().map(worker));
        let found = availability(&workers, job, &MemoryState::default(), NOW);
        assert_eq!((found, found.is_served()), (*expected, *is_served));
    }
}

#[test]
fn a_host_is_judged_by_its_workers_and_then_by_its_record() {
    let ago = |seconds| NOW.minus(Millis::secs(seconds));
    let seen = |seconds, is_draining| Contact {
        last_seen_at: ago(seconds),
        is_polling: false,
        is_draining,
    };
    for (recorded, workers, offline_after, expected) in [
        (None, vec![], OFFLINE_AFTER, "joined"),
        (Some(179), vec![seen(179, false)], OFFLINE_AFTER, "online"),
        (Some(180), vec![seen(180, false)], OFFLINE_AFTER, "offline"),
        (Some(600), vec![seen(59, false)], OFFLINE_AFTER, "online"),
        (Some(60), vec![seen(60, false)], Millis::ZERO, "offline"),
        (
            Some(0),
            vec![seen(0, true), seen(60, false)],
            Millis::ZERO,
            "draining",
        ),
        (
            Some(0),
            vec![seen(0, true), seen(0, false)],
            Millis::ZERO,
            "online",
        ),
    ] {
        assert_eq!(
            host_state(recorded.map(ago), workers, offline_after, NOW).as_str(),
            expected
        );
    }
}
