//! Tests the planner, plan hashes and policy rules.

use serde_json::json;

use crate::desired_state::plan::{CurrentResources, PlanError, PlannerInput, plan};
use crate::desired_state::plan_hash::{freeze, spec_hash};
use crate::desired_state::rules::{PolicyInput, PolicyTimeCalculator, evaluate};
use crate::desired_state::{document, plan_status, policy_scope};
use punctual_base::ids::Revision;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::control::*;

fn name(text: &str) -> ResourceName {
    ResourceName::parse(text).unwrap()
}

fn state(spec: &str) -> DesiredState {
    DesiredState {
        spec: spec.into(),
        provider: NATIVE.into(),
        ..DesiredState::default()
    }
}

fn present(names: &[&str]) -> CurrentResources {
    let row = |text: &&str| {
        (
            name(text),
            ResourceSpec {
                name: name(text),
                collection: "c".into(),
                desired: state("{}"),
                version: 1,
                ..ResourceSpec::default()
            },
        )
    };
    CurrentResources {
        resources: names.iter().map(row).collect(),
        ..CurrentResources::default()
    }
}

fn pruning(names: &[&str]) -> PlannerInput {
    let wanted = names
        .iter()
        .map(|text| (name(text), Some(state("{}"))))
        .collect();
    PlannerInput {
        collection: "c".into(),
        wanted,
        prune: true,
        ..PlannerInput::default()
    }
}

fn creation(text: &str, spec: &str) -> PlannedChange {
    PlannedChange {
        name: name(text),
        after: Some(state(spec)),
        ..PlannedChange::default()
    }
}

#[test]
fn changes_come_in_the_order_of_dependency() {
    let request = PlannerInput {
        allow_mass_prune: true,
        ..pruning(&[
            "Policy/p",
            "Schedule/t/s",
            "Calendar/t/c",
            "Queue/q",
            "Tenant/t",
        ])
    };
    let changes = plan(&request, &present(&["Tenant/o", "Queue/o", "Schedule/o/o"]))
        .unwrap()
        .changes;
    let told: Vec<_> = changes
        .iter()
        .map(|c| format!("{} {}", c.action.as_str(), c.name))
        .collect();
    assert_eq!(
        told.join(", "),
        "create Tenant/t, create Queue/q, create Calendar/t/c, create Schedule/t/s, delete Schedule/o/o, delete Queue/o, \
         release Tenant/o, create Policy/p"
    );
}

#[test]
fn pruning_must_be_requested_and_deletes_at_most_half() {
    let all = ["Queue/a", "Queue/b", "Queue/c", "Queue/d"];
    let mut there = present(&all);
    for (names, missing) in [(&all[..0], 4), (&all[..1], 3), (&["Queue/other"], 4)] {
        assert_eq!(
            plan(&pruning(names), &there),
            Err(PlanError::MassPrune { missing, of: 4 })
        );
    }
    assert_eq!(plan(&pruning(&all[..2]), &there).unwrap().changes.len(), 2);
    let unasked = plan(
        &PlannerInput {
            prune: false,
            ..pruning(&[])
        },
        &there,
    )
    .unwrap();
    assert_eq!((unasked.changes.len(), unasked.kept.len()), (0, 4));
    there
        .resources
        .get_mut(&name("Queue/d"))
        .unwrap()
        .desired
        .protect = true;
    let planned = plan(&pruning(&all[..2]), &there).unwrap();
    assert_eq!(
        (planned.changes.len(), planned.kept),
        (1, vec![name("Queue/d")])
    );
}

#[test]
fn the_hash_covers_what_a_plan_does_and_not_its_base() {
    assert_eq!(
        spec_hash(Some(&state("{}"))),
        "5b08b2aa2d976412ea99426c7b596015b732f992a5711d9e196245b3db79d191"
    );
    let with = |edit: fn(&mut PlannedChange)| {
        let mut change = creation("Queue/q", "{}");
        edit(&mut change);
        freeze("c", Millis(1), vec![change]).0
    };
    let (plain, moved) = (
        with(|_| {}),
        with(|c| c.base = ChangeBase::Managed(Revision::new(7, 0))),
    );
    assert!(plain.hash == moved.hash && plain.base_hash != moved.base_hash);
    for other in [
        with(|c| c.name = name("Tenant/q")),
        with(|c| c.action = ChangeAction::Restore),
        with(|c| c.before = c.after.clone()),
        with(|c| c.after.as_mut().unwrap().protect = true),
        with(|c| c.after.as_mut().unwrap().class = Some("prod".into())),
        with(|c| c.pinned.push("x".into())),
        freeze("d", Millis(1), vec![creation("Queue/q", "{}")]).0,
        freeze("c", Millis(2), vec![creation("Queue/q", "{}")]).0,
    ] {
        assert_ne!(other.hash, plain.hash);
    }
}

#[test]
fn parts_and_child_plans_have_limited_sizes() {
    let mut changes = vec![creation("Queue/q", &"x".repeat(60_000)); 3];
    changes.extend(vec![creation("Schedule/t/s", "{}"); 1_001]);
    let (frozen, _) = freeze("c", Millis(1), changes);
    assert_eq!(frozen.parts, [&[2, 1][..], &[100; 10], &[1]].concat());
    assert_eq!(
        (
            frozen.children.len(),
            frozen.position_of(104),
            frozen.position_of(1_004)
        ),
        (2, Some((3, 1)), None)
    );
}

#[test]
fn a_payload_is_kept_and_compared_whole() {
    let mut spec = json!({"a": null, "b": {"c": 1, "d": 2}, "payload": {"x": null}});
    document::strip(&mut spec, &json!({"b": {"c": 1}}));
    assert_eq!(spec, json!({"b": {"d": 2}, "payload": {"x": null}}));
    let found = document::difference(
        Some(&state(r#"{"payload":{}}"#)),
        Some(&state(&spec.to_string())),
    );
    assert_eq!(
        json!(found),
        json!([["spec.b.d", null, 2], ["spec.payload", {}, {"x": null}]])
    );
    assert_eq!(
        document::field(&json!({"labels": {"a.b": 1}}), "labels.a.b"),
        1
    );
}

#[test]
fn only_a_star_is_special_in_a_glob() {
    for (pattern, good, bad) in [
        ("a", "a", "ab"),
        ("a*", "a/b", "ba"),
        ("a*a", "aa", "a"),
        ("*b*b", "abcb", "ab"),
        ("a?", "a?", "ab"),
    ] {
        assert!(
            policy_scope::glob(pattern, good) && !policy_scope::glob(pattern, bad),
            "{pattern}"
        );
    }
}

/// A test double that fails as if the time zone were missing.
struct MissingTimeZone;

impl PolicyTimeCalculator for MissingTimeZone {
    fn shortest_interval(&mut self, _: &ResourceName, _: &str) -> Result<Option<Millis>, String> {
        Err("no zone".into())
    }

    fn opening(&mut self, _: &ChangeWindow, _: Timestamp) -> Result<Option<Timestamp>, String> {
        Err("no zone".into())
    }
}

fn evaluate_with(changes: &[PlannedChange], edit: impl Fn(&mut PolicyVersion)) -> Evaluation {
    let mut policy = PolicyVersion {
        policy_id: "p".into(),
        ..PolicyVersion::default()
    };
    edit(&mut policy);
    let shadow = PolicyVersion {
        policy_id: "a".into(),
        status: PolicyStatus::Shadow,
        ..policy.clone()
    };
    let policies = [shadow, policy]
        .map(|one| (one.policy_id.clone(), vec![one]))
        .into();
    let subject = PolicyInput {
        collection: "c",
        changes,
        inherited: &[],
        now: Timestamp::EPOCH,
    };
    evaluate(
        &ControlState {
            policies,
            ..ControlState::default()
        },
        subject,
        &Default::default(),
        &mut MissingTimeZone,
    )
}

#[test]
fn what_cannot_be_evaluated_is_denied() {
    let good = [creation("Schedule/t/s", "{}")];
    for evaluation in [
        evaluate_with(&good, |p| p.rules.min_interval = Some(Millis(1))),
        evaluate_with(&good, |p| p.rules.windows.push(ChangeWindow::default())),
        evaluate_with(&[creation("Schedule/t/s", "{")], |p| {
            p.scope.labels = [("a".into(), "b".into())].into()
        }),
    ] {
        assert!(plan_status::has_effect(&evaluation, RuleEffect::Deny));
        assert_eq!(evaluation.findings[0].rule, "engine_error");
    }
}

#[test]
fn findings_of_a_shadow_do_not_crowd_out_a_denial() {
    let evaluation = evaluate_with(&vec![creation("Queue/q", "{}"); 150], |p| {
        p.rules.require = vec!["class".into()]
    });
    assert!(
        evaluation.findings.len() == 100 && plan_status::has_effect(&evaluation, RuleEffect::Deny)
    );
}

#[test]
fn a_policy_guards_itself_and_does_not_lock_itself_in() {
    let own = [creation("Policy/p", "{}")];
    assert_eq!(
        evaluate_with(&own, |p| p.rules.max_changes = Some(0)).findings,
        []
    );
    let guarded = evaluate_with(&own, |p| {
        (p.scope.classes, p.rules.approvers) = (vec!["prod".into()], Some(Approvers::default()))
    });
    assert!(guarded.required.contains_key("p"));
}

#[test]
fn dropping_a_class_does_not_escape_its_policy() {
    let before = Some(DesiredState {
        class: Some("prod".into()),
        ..state("{}")
    });
    let changes = [PlannedChange {
        before,
        ..creation("Queue/q", "{}")
    }];
    let evaluation = evaluate_with(&changes, |p| {
        (p.scope.classes, p.rules.max_changes) = (vec!["prod".into()], Some(0))
    });
    assert!(plan_status::has_effect(&evaluation, RuleEffect::Deny));
}

#[test]
fn resources_that_were_not_loaded_count_towards_the_size_of_a_collection() {
    let present = CurrentResources {
        omitted: 5,
        ..present(&["Schedule/t/a"])
    };
    let request = PlannerInput {
        collection: "c".into(),
        prune: true,
        ..PlannerInput::default()
    };
    assert_eq!(
        plan(&request, &present),
        Err(PlanError::MassPrune { missing: 1, of: 6 })
    );
}
