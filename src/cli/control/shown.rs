//! A plan as text, and as Markdown for a pull request.

use clap::ValueEnum;

use crate::output::Output;
use punctual_wire::{ChangeAction, Plan, PlanChange, PlanField, PlanStatus, PolicyFinding};

/// Comments on pull requests end at 65,536 characters.
const MARKDOWN_BYTES: usize = 59_000;
/// Characters of a line of Markdown.
const LINE_MAX: usize = 400;

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum Form {
    #[default]
    Text,
    /// Markdown under 60 kB, with the summary first.
    Md,
}

pub(super) fn status(plan: &Plan) -> String {
    format!("{}: {}", plan.status.as_str(), plan.detail)
}

pub(super) fn counts(plan: &Plan) -> String {
    let counts = plan
        .counts
        .iter()
        .map(|(action, count)| format!("{count} to {action}"));
    counts.collect::<Vec<_>>().join(", ")
}

pub(super) fn finding(finding: &PolicyFinding) -> String {
    let of = finding
        .resource
        .as_ref()
        .map(|name| format!("{name}: "))
        .unwrap_or_default();
    let shadow = if finding.shadow { " (shadow)" } else { "" };
    format!(
        "{}{shadow}, {}: {of}{}",
        finding.effect.as_str(),
        finding.rule,
        finding.detail
    )
}

fn change(plan: &Plan, change: &PlanChange) -> Vec<String> {
    let (name, action) = (&change.resource, change.action.as_str());
    let head = match change.action {
        ChangeAction::Delete => {
            return vec![format!(
                "- {name} (delete after a grace period of {})",
                plan.hold
            )];
        }
        ChangeAction::Release => {
            return vec![format!(
                "- {name} (release: it is kept, but no longer managed)"
            )];
        }
        ChangeAction::Create | ChangeAction::Restore => format!("+ {name} ({action})"),
        ChangeAction::Update if change.fields.iter().any(|field| field.path == "provider") => {
            format!("~ {name} (move)")
        }
        ChangeAction::Adopt | ChangeAction::Update => format!("~ {name} ({action})"),
    };
    let is_new = change.action == ChangeAction::Create;
    let fields = change.fields.iter().map(|one| field(one, is_new));
    [head].into_iter().chain(fields).collect()
}

pub(super) fn field(field: &PlanField, is_new: bool) -> String {
    let [before, after] = [&field.before, &field.after].map(|value| {
        if value.is_null() {
            "(default)"
        } else {
            value.text()
        }
    });
    let path = &field.path;
    match (field.hidden, is_new) {
        (true, _) => format!("    {path}: (hidden: this token cannot read payloads)"),
        (_, true) => format!("    {path}: {after}"),
        _ => format!("    {path}: {before} -> {after}"),
    }
}

fn remarks(plan: &Plan) -> impl Iterator<Item = String> {
    let findings = plan
        .findings
        .iter()
        .map(|found| format!("! policy {}: {}", found.policy_id, finding(found)));
    findings.chain(
        plan.approvals
            .iter()
            .map(|approval| format!("# approved by {} at {}", approval.by, approval.at)),
    )
}

fn changes(plan: &Plan) -> impl Iterator<Item = String> {
    let kept = plan.kept.iter().map(|name| {
        format!("# {name} has no manifest but is kept: it is protected, or --prune was not given")
    });
    plan.changes
        .iter()
        .flat_map(|one| change(plan, one))
        .chain(kept)
}

fn summary(plan: &Plan) -> String {
    match (plan.status, plan.children.len()) {
        (PlanStatus::Empty, _) => format!("{}: no changes", plan.collection),
        (_, 0) => format!("{}: {}", plan.collection, counts(plan)),
        (_, children) => format!(
            "{}: {}, in {children} child plans",
            plan.collection,
            counts(plan)
        ),
    }
}

fn more(plan: &Plan) -> String {
    format!(
        "Some changes are not shown. `punctual plans get {}` prints a saved plan in full.",
        plan.plan_id
    )
}

/// What people wrote stands inside one code block and never begins a line, so it cannot end the block or pose as a summary.
fn markdown(plan: &Plan) -> Vec<String> {
    let mut lines = vec![
        format!("### {}", summary(plan)),
        String::new(),
        format!("Plan `{}`", plan.plan_hash),
        String::new(),
        "```diff".to_owned(),
    ];
    let (mut bytes, mut is_cut) = (0, plan.changes.len() < plan.change_count as usize);
    for line in [format!("# {}", status(plan))]
        .into_iter()
        .chain(remarks(plan))
        .chain(changes(plan))
    {
        let mut short: String = line
            .chars()
            .take(LINE_MAX)
            .map(|c| if c.is_control() { '?' } else { c })
            .collect();
        if line.chars().nth(LINE_MAX).is_some() {
            short.push('…');
            is_cut = true;
        }
        bytes += short.len() + 1;
        if bytes > MARKDOWN_BYTES {
            is_cut = true;
            break;
        }
        lines.push(short);
    }
    lines.push("```".to_owned());
    lines.extend(is_cut.then(|| more(plan)));
    lines
}

pub(super) fn print(plan: &Plan, form: Form, output: &Output) {
    match form {
        _ if output.is_json() => output.json(plan),
        Form::Md => markdown(plan).iter().for_each(|line| output.line(line)),
        Form::Text => {
            let more = (1..plan.change_count as usize)
                .contains(&plan.changes.len())
                .then(|| more(plan));
            changes(plan)
                .chain(more)
                .chain(remarks(plan))
                .for_each(|line| output.line(&line));
            output.line(&summary(plan));
            if plan.status != PlanStatus::Empty {
                output.line(&format!("plan {}", plan.plan_hash));
                output.line(&status(plan));
            }
        }
    }
}
