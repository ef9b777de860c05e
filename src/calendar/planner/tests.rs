//! Tests how the planner handles misfires, pauses, edits and resumes, with examples and a property test.

use proptest::prelude::*;

use super::*;
use crate::ZoneData;
use punctual_base::ids::{Kind, QueueNo, TenantNo};
use punctual_base::rule::{DstGap, RuleSpec};
use punctual_base::time::date::CivilDate;
use punctual_model::policy::{Misfire, PauseInfo, RetryPolicy, Timeouts};
use punctual_model::schedule::JobTemplate;

fn at(text: &str) -> Timestamp {
    Timestamp::parse_rfc3339(text).expect("an instant")
}

fn cron(text: &str) -> RuleSpec {
    RuleSpec::new(When::Cron(text.into()))
}

fn spec(rule: RuleSpec) -> ScheduleSpec {
    let template = JobTemplate {
        kind: Kind::new("k").expect("a good kind"),
        payload: Vec::new(),
        priority: 5,
        concurrency_key: None,
        labels: std::collections::BTreeMap::new(),
        requires: std::collections::BTreeMap::new(),
        retry: RetryPolicy::default(),
        timeouts: Timeouts::default(),
        notify: None,
        key_slots: None,
        prefers: None,
    };
    ScheduleSpec::new(template, rule)
}

fn compile(rule: &RuleSpec) -> CompiledRule {
    CompiledRule::new(rule, &ZoneData::bundled(), "default/s").expect("a good rule")
}

struct PlannerFixture {
    schedule: Schedule,
    status: ScheduleStatus,
    compiled: CompiledRule,
}

impl PlannerFixture {
    /// Creates a schedule at `born`, planned as the API would plan it.
    fn new(rule: RuleSpec, born: Timestamp) -> Self {
        let compiled = compile(&rule);
        let spec = spec(rule);
        let plan = plan_put(None, &spec, &compiled, born);
        let schedule = Schedule {
            tenant: TenantNo(1),
            id: ScheduleId::new("s").expect("a good name"),
            incarnation: 9,
            generation: 1,
            revision: punctual_base::ids::Revision::new(9, 0),
            queue: QueueNo(1),
            created_at: born,
            updated_at: born,
            spec,
        };
        Self {
            schedule,
            status: status(plan),
            compiled,
        }
    }

    fn misfire(mut self, policy: Misfire, window: Option<Millis>) -> Self {
        self.schedule.spec.misfire.policy = policy;
        self.schedule.spec.misfire.catch_up_window = window;
        self
    }

    fn fire(&self, now: Timestamp) -> Option<FireOccurrences> {
        plan_fire(&self.schedule, &self.status, &self.compiled, now, false)
    }

    /// Summarises the steps due at `now`: `+time cause` for a run, `-from..to xcount reason` for a skip.
    fn shown(&self, now: Timestamp) -> Vec<String> {
        self.fire(now)
            .map_or_else(Vec::new, |fire| show(&fire.steps))
    }
}

fn status(plan: Plan) -> ScheduleStatus {
    ScheduleStatus {
        next: plan.next,
        ..ScheduleStatus::new(plan.cursor)
    }
}

fn show(steps: &[Step]) -> Vec<String> {
    let short = |t: Timestamp| t.to_rfc3339()[5..16].to_owned();
    let one = |step: &Step| match step {
        Step::Create { planned, cause } => {
            format!("+{} {}", short(planned.nominal_at), cause.as_str())
        }
        Step::Skip(s) => {
            let more = if s.at_least { "+" } else { "" };
            let local = s.local.as_deref().unwrap_or("");
            let span = format!("{}..{}", short(s.from), short(s.to));
            format!("-{span} x{}{more} {}{local}", s.count, s.reason.as_str())
        }
    };
    steps.iter().map(one).collect()
}

#[test]
fn an_occurrence_in_time_is_created_and_the_cursor_moves_to_it() {
    let bench = PlannerFixture::new(cron("0 * * * *"), at("2026-05-01T08:30:00Z"));
    assert_eq!(bench.fire(at("2026-05-01T08:59:59.999Z")), None);
    let fire = bench
        .fire(at("2026-05-01T09:00:00.010Z"))
        .expect("it is due");
    assert_eq!(show(&fire.steps), ["+05-01T09:00 due"]);
    assert_eq!(fire.seen.cursor, at("2026-05-01T08:30:00Z"));
    assert_eq!(fire.plan.cursor, at("2026-05-01T09:00:00Z"));
    assert_eq!(
        fire.plan.next.map(|n| n.nominal_at),
        Some(at("2026-05-01T10:00:00Z"))
    );
}

#[test]
fn several_due_within_the_threshold_are_created_in_order() {
    let bench = PlannerFixture::new(cron("*/10 * * * * *"), at("2026-05-01T08:00:00Z"));
    let fire = bench.fire(at("2026-05-01T08:00:35Z")).expect("it is due");
    let nominal: Vec<i64> = fire
        .steps
        .iter()
        .filter_map(|s| match s {
            Step::Create { planned, .. } => Some(planned.nominal_at.millis() / 1_000 % 60),
            Step::Skip(_) => None,
        })
        .collect();
    assert_eq!(nominal, [10, 20, 30]);
}

#[test]
fn misfire_policies_apply_to_all_missed_times() {
    let born = at("2026-05-01T08:30:00Z");
    let now = at("2026-05-01T12:20:00Z");
    let table: [(Misfire, Option<Millis>, &[&str]); 5] = [
        (
            Misfire::Skip,
            None,
            &["-05-01T09:00..05-01T12:00 x4 misfire"],
        ),
        (
            Misfire::FireLatest,
            None,
            &[
                "-05-01T09:00..05-01T11:00 x3 misfire",
                "+05-01T12:00 catch_up",
            ],
        ),
        (
            Misfire::FireLatest,
            Some(Millis::minutes(10)),
            &["-05-01T09:00..05-01T12:00 x4 misfire"],
        ),
        (
            Misfire::FireAll,
            Some(Millis::hours(2)),
            &[
                "-05-01T09:00..05-01T10:00 x2 misfire",
                "+05-01T11:00 catch_up",
                "+05-01T12:00 catch_up",
            ],
        ),
        (
            Misfire::FireAll,
            None,
            &[
                "+05-01T09:00 catch_up",
                "+05-01T10:00 catch_up",
                "+05-01T11:00 catch_up",
                "+05-01T12:00 catch_up",
            ],
        ),
    ];
    for (policy, window, wanted) in table {
        let bench = PlannerFixture::new(cron("0 * * * *"), born).misfire(policy, window);
        assert_eq!(bench.shown(now), wanted, "{policy:?} {window:?}");
        let fire = bench.fire(now).expect("it is due");
        assert_eq!(fire.plan.cursor, at("2026-05-01T12:00:00Z"));
        assert_eq!(
            fire.plan.next.map(|n| n.nominal_at),
            Some(at("2026-05-01T13:00:00Z"))
        );
    }
}

#[test]
fn skip_runs_the_occurrences_within_the_threshold_although_older_ones_were_missed() {
    let bench = PlannerFixture::new(cron("0 * * * *"), at("2026-05-01T08:30:00Z"))
        .misfire(Misfire::Skip, None);
    assert_eq!(
        bench.shown(at("2026-05-01T12:01:00Z")),
        ["-05-01T09:00..05-01T11:00 x3 misfire", "+05-01T12:00 due"]
    );
    assert_eq!(
        bench.shown(at("2026-05-01T12:01:00.001Z")),
        ["-05-01T09:00..05-01T12:00 x4 misfire"]
    );
}

/// After a long outage, several commands together create the newest `catch_up_max` missed runs, in order and at the
/// catch-up rate. Normal firing then continues.
#[test]
fn a_large_gap_is_caught_up_in_bounded_steps_at_its_rate() {
    for (missed, cap) in [(250, 100), (90, 100), (3_000, 1_000)] {
        let born = at("2026-05-01T08:00:00.500Z");
        let mut bench =
            PlannerFixture::new(cron("* * * * * *"), born).misfire(Misfire::FireAll, None);
        bench.schedule.spec.misfire.catch_up_max = cap;
        let mut now = born.plus(Millis::secs(missed));
        let (mut made, mut skipped) = (Vec::new(), 0);
        while let Some(fire) = bench.fire(now) {
            assert!(fire.steps.len() <= STEPS_MAX);
            for step in &fire.steps {
                match step {
                    Step::Create { planned, cause } => {
                        assert_eq!(*cause, Cause::CatchUp);
                        made.push(*planned);
                    }
                    Step::Skip(record) => skipped += record.count,
                }
            }
            bench.status.cursor = fire.plan.cursor;
            bench.status.next = fire.plan.next;
            bench.status.catching_up = fire.catching_up;
            now = now.plus(Millis(3));
        }
        let kept = u64::from(cap).min(missed);
        assert_eq!((made.len() as u64, skipped), (kept, missed - kept));
        for pair in made.windows(2) {
            assert_eq!(
                pair[1].nominal_at.since(pair[0].nominal_at),
                Millis::secs(1)
            );
            assert_eq!(pair[1].due_at.since(pair[0].due_at), Millis(100));
        }
        let next = bench.status.next.expect("the grid goes on");
        assert_eq!(
            next.due_at.since(made[made.len() - 1].nominal_at),
            Millis::secs(1)
        );
        now = next.due_at;
        assert_eq!(bench.fire(now).expect("due").catching_up, None);
    }
}

#[test]
fn misfire_depends_on_the_oldest_pending_occurrence() {
    // The newest occurrence is on time but the oldest is late, so the policy for missed runs applies to both.
    let bench = PlannerFixture::new(cron("* * * * *"), at("2026-05-01T08:00:30Z"));
    assert_eq!(
        bench.shown(at("2026-05-01T08:02:01Z")),
        [
            "-05-01T08:01..05-01T08:01 x1 misfire",
            "+05-01T08:02 catch_up"
        ]
    );
    assert_eq!(
        bench.shown(at("2026-05-01T08:02:00Z")),
        ["+05-01T08:01 due", "+05-01T08:02 due"]
    );
}

#[test]
fn a_long_gap_is_counted_up_to_a_million() {
    let bench = PlannerFixture::new(cron("* * * * * *"), at("2026-01-01T00:00:00Z"));
    let shown = bench.shown(at("2026-03-01T00:00:00Z"));
    assert_eq!(shown.len(), 2);
    assert!(shown[0].contains("x1000000+ misfire"), "{shown:?}");
}

#[test]
fn a_single_late_occurrence_runs_under_fire_latest() {
    let rule = RuleSpec::new(When::At(at("2026-05-01T09:00:00Z")));
    let bench = PlannerFixture::new(rule, at("2026-05-01T08:00:00Z"));
    let fire = bench.fire(at("2026-05-03T00:00:00Z")).expect("it is due");
    assert_eq!(show(&fire.steps), ["+05-01T09:00 catch_up"]);
    assert_eq!(fire.plan.next, None);
}

#[test]
fn a_paused_tenant_leaves_skip_records() {
    let bench = PlannerFixture::new(cron("0 * * * *"), at("2026-05-01T08:30:00Z"));
    let now = at("2026-05-01T11:00:01Z");
    let fire = plan_fire(&bench.schedule, &bench.status, &bench.compiled, now, true);
    let steps = fire.map(|f| show(&f.steps)).unwrap_or_default();
    assert_eq!(steps, ["-05-01T09:00..05-01T11:00 x3 paused"]);
}

#[test]
fn excluded_dates_and_lost_wall_times_are_recorded_when_passed() {
    let mut rule = cron("30 2 * * *");
    rule.time_zone = Some("Europe/Berlin".into());
    rule.dst_gap = DstGap::Skip;
    rule.exclude_dates = vec![CivilDate::new(2026, 3, 28).expect("a date")];
    let bench = PlannerFixture::new(rule, at("2026-03-27T12:00:00Z"));
    let next = bench.status.next.expect("a next one").nominal_at;
    assert_eq!(next, at("2026-03-30T00:30:00Z"));
    assert_eq!(
        bench.shown(at("2026-03-30T00:30:01Z")),
        [
            "-03-28T01:30..03-28T01:30 x1 calendar",
            "-03-29T01:00..03-29T01:00 x1 dst_gap2026-03-29T02:30:00",
            "+03-30T00:30 due"
        ]
    );
}

#[test]
fn several_wall_times_lost_by_one_change_are_named_by_the_first_and_the_last() {
    let mut rule = cron("0,20,40 2 * * *");
    rule.time_zone = Some("Europe/Berlin".into());
    rule.dst_gap = DstGap::Skip;
    let bench = PlannerFixture::new(rule, at("2026-03-28T12:00:00Z"));
    assert_eq!(
        bench.shown(at("2026-03-30T00:00:01Z")),
        [
            "-03-29T01:00..03-29T01:00 x3 dst_gap2026-03-29T02:00:00/2026-03-29T02:40:00",
            "+03-30T00:00 due"
        ]
    );
}

/// A merged skip record still has the right first and last time, count and `at_least` flag.
#[test]
fn merged_skip_records_keep_their_range_and_count() {
    let mut rule = cron("30 2 * * *");
    rule.time_zone = Some("Europe/Berlin".into());
    rule.dst_gap = DstGap::Skip;
    let bench = PlannerFixture::new(rule, at("2026-03-01T12:00:00Z")).misfire(Misfire::Skip, None);
    let steps = bench.shown(at("2050-06-01T12:00:00Z"));
    let lost: Vec<_> = steps.iter().filter(|s| s.contains("dst_gap")).collect();
    assert_eq!(lost.len(), RECORDS_MAX);
    let last = lost.last().expect("one");
    assert!(
        last.contains(" x8 dst_gap2043-03-29T02:30:00/2050-03-27T02:30:00"),
        "{last}"
    );

    let mut rule = cron("0 9 * * *");
    let dates = (2026..=2028).flat_map(|y| (1..=12).map(move |m| (y, m)));
    let days = |(y, m)| (1..=31).filter_map(move |d| CivilDate::new(y, m, d));
    rule.exclude_dates = dates.flat_map(days).collect();
    let bench = PlannerFixture::new(rule, at("2025-12-31T12:00:00Z"));
    let fire = bench.fire(at("2029-01-01T09:00:01Z")).expect("it is due");
    let calendar: Vec<_> = show(&fire.steps);
    let last = calendar.iter().rfind(|s| s.contains("calendar"));
    // Only 1,000 dates are examined, so the count is marked as incomplete.
    let last = last.expect("one");
    assert!(
        last.contains(&format!(" x{}+ calendar", 1_000 - RECORDS_MAX + 1)),
        "{last}"
    );
}

#[test]
fn a_one_time_instant_in_the_past_runs_once_and_is_not_late() {
    let rule = RuleSpec::new(When::At(at("2026-05-01T09:00:00Z")));
    let now = at("2026-06-01T00:00:00Z");
    let bench = PlannerFixture::new(rule.clone(), now).misfire(Misfire::Skip, None);
    assert_eq!(bench.shown(now), ["+05-01T09:00 due"]);
    // Writing the same definition again after the run must not plan a second run.
    let mut ran = bench.status.clone();
    ran.cursor = at("2026-05-01T09:00:00Z");
    ran.next = None;
    let plan = plan_put(Some(&ran), &bench.schedule.spec, &bench.compiled, now);
    assert_eq!(plan.next, None);
    let mut strict = spec(rule);
    strict.past = PastPolicy::Reject;
    assert_eq!(plan_put(None, &strict, &bench.compiled, now).next, None);
}

#[test]
fn an_edit_keeps_an_occurrence_whose_jittered_due_time_lies_ahead() {
    let mut rule = cron("0 * * * *");
    rule.jitter = Millis::minutes(30);
    let mut bench = PlannerFixture::new(rule, at("2026-05-01T08:30:00Z"));
    let next = Planned {
        nominal_at: at("2026-05-01T09:00:00Z"),
        due_at: at("2026-05-01T09:20:00Z"),
    };
    bench.status.next = Some(next);
    let daily = compile(&cron("0 0 * * *"));
    for (now, kept) in [
        ("2026-05-01T08:50:00Z", None),
        ("2026-05-01T09:10:00Z", Some(next)),
    ] {
        let now = at(now);
        let wanted = UnhandledOccurrences {
            kept,
            skipped: Vec::new(),
        };
        assert_eq!(leftovers(&bench.status, &bench.compiled, now), wanted);
        // The new rule still starts immediately, and creates no runs for earlier times.
        let plan = plan_put(Some(&bench.status), &bench.schedule.spec, &daily, now);
        assert_eq!(plan.cursor, now);
        assert_eq!(
            plan.next.map(|n| n.nominal_at),
            Some(at("2026-05-02T00:00:00Z"))
        );
    }
}

#[test]
fn an_edit_records_what_the_former_rule_leaves_undone() {
    let now = at("2026-05-03T12:30:00Z");
    let mut rule = cron("0 12 * * *");
    rule.exclude_dates = vec![CivilDate::new(2026, 5, 2).expect("a date")];
    let mut bench = PlannerFixture::new(rule, at("2026-05-01T12:30:00Z"));
    let shown = |bench: &PlannerFixture| {
        let skipped = leftovers(&bench.status, &bench.compiled, now).skipped;
        show(&skipped.into_iter().map(Step::Skip).collect::<Vec<_>>())
    };
    let excluded = "-05-02T12:00..05-02T12:00 x1 calendar";
    assert_eq!(shown(&bench), [excluded]);
    bench.status.next = None;
    bench.status.state = ScheduleState::Paused(PauseInfo {
        by: "ops".into(),
        reason: None,
        since: at("2026-05-01T13:00:00Z"),
        until: None,
    });
    assert_eq!(
        shown(&bench),
        [excluded, "-05-03T12:00..05-03T12:00 x1 paused"]
    );
    // After the rule of a paused schedule is replaced, a resume catches up only occurrences of the new rule.
    let plan = plan_put(
        Some(&bench.status),
        &bench.schedule.spec,
        &bench.compiled,
        now,
    );
    assert_eq!((plan.cursor, plan.next), (now, None));
}

#[test]
fn an_edit_never_moves_the_cursor_back() {
    let bench = PlannerFixture::new(cron("0 * * * *"), at("2026-05-01T08:30:00Z"));
    let mut status = bench.status.clone();
    status.cursor = at("2026-05-01T09:00:00Z");
    status.next = None;
    let now = at("2026-05-01T08:59:00Z");
    let plan = plan_put(Some(&status), &bench.schedule.spec, &bench.compiled, now);
    assert_eq!(plan.cursor, status.cursor);
    assert_eq!(
        plan.next.map(|n| n.nominal_at),
        Some(at("2026-05-01T10:00:00Z"))
    );
}

#[test]
fn a_resume_catches_up_only_what_is_asked_for() {
    let bench = PlannerFixture::new(cron("0 * * * *"), at("2026-05-01T08:30:00Z"));
    let mut status = bench.status.clone();
    status.next = None;
    status.state = ScheduleState::Paused(PauseInfo {
        by: "ops".into(),
        reason: None,
        since: at("2026-05-01T08:31:00Z"),
        until: None,
    });
    let now = at("2026-05-01T12:30:00Z");
    let resume = |catch_up| plan_resume(&status, &bench.compiled, now, catch_up);
    let table: [(CatchUp, &[&str]); 4] = [
        (CatchUp::None, &["-05-01T09:00..05-01T12:00 x4 paused"]),
        (
            CatchUp::Latest,
            &[
                "-05-01T09:00..05-01T11:00 x3 paused",
                "+05-01T12:00 catch_up",
            ],
        ),
        (
            CatchUp::All(2),
            &[
                "-05-01T09:00..05-01T10:00 x2 paused",
                "+05-01T11:00 catch_up",
                "+05-01T12:00 catch_up",
            ],
        ),
        (
            CatchUp::All(100),
            &[
                "+05-01T09:00 catch_up",
                "+05-01T10:00 catch_up",
                "+05-01T11:00 catch_up",
                "+05-01T12:00 catch_up",
            ],
        ),
    ];
    for (catch_up, wanted) in table {
        let decision = resume(catch_up);
        assert_eq!(show(&decision.steps), wanted, "{catch_up:?}");
        let next = decision.plan.next.map(|n| n.nominal_at);
        assert_eq!(next, Some(at("2026-05-01T13:00:00Z")));
    }
    let short = plan_resume(
        &status,
        &bench.compiled,
        at("2026-05-01T08:40:00Z"),
        CatchUp::None,
    );
    assert_eq!(show(&short.steps), Vec::<String>::new());
    assert_eq!(
        short.plan.next.map(|n| n.nominal_at),
        Some(at("2026-05-01T09:00:00Z"))
    );
}

proptest! {
    /// Fires a schedule at random times, and checks that each scheduled time is handled exactly once and in order.
    #[test]
    fn every_nominal_time_is_decided_exactly_once(
        every in 1_u64..600,
        jitter in 0_u64..300,
        policy in prop_oneof![
            Just(Misfire::Skip), Just(Misfire::FireLatest), Just(Misfire::FireAll)
        ],
        looks in proptest::collection::vec(1_u64..4_000, 1..40),
    ) {
        let born = at("2026-05-01T08:00:00Z");
        let mut rule = RuleSpec::new(When::Every { every: Millis::secs(every), anchor: born });
        rule.jitter = Millis::secs(jitter);
        let mut bench = PlannerFixture::new(rule, born).misfire(policy, None);
        let mut now = born;
        let mut decided = 0;
        for look in looks {
            now = now.plus(Millis::secs(look));
            while let Some(fire) = bench.fire(now) {
                prop_assert!(fire.steps.len() <= STEPS_MAX);
                prop_assert!(fire.plan.cursor > bench.status.cursor);
                let mut last = bench.status.cursor;
                for step in &fire.steps {
                    match step {
                        Step::Create { planned, .. } => {
                            prop_assert!(planned.nominal_at > last);
                            last = planned.nominal_at;
                            decided += 1;
                        }
                        Step::Skip(record) => {
                            prop_assert!(record.from > last && record.to >= record.from);
                            let late = now.since(bench.compiled.due_at(record.to));
                            let is_missed = late > bench.schedule.spec.misfire.threshold;
                            prop_assert!(is_missed || policy != Misfire::Skip, "{record:?}");
                            last = record.to;
                            decided += record.count;
                        }
                    }
                }
                prop_assert_eq!(last, fire.plan.cursor);
                bench.status.cursor = fire.plan.cursor;
                bench.status.next = fire.plan.next;
            }
            let cursor = bench.status.cursor;
            let all = bench.compiled.count(born.plus(Millis(1)), cursor.plus(Millis(1)), 1 << 40);
            prop_assert_eq!(decided, all.n);
            let next = bench.status.next.expect("an interval has no end");
            prop_assert!(next.due_at > now);
        }
    }
}
