//! Hashes a plan, and splits its changes into child plans and into parts small enough for one command.
//!
//! Invariant: a plan's hash covers only its changes, not the time, author, revisions or file order. The same change has
//! the same hash on every cluster. Pins and approvals store hashes, so a test checks that the algorithm never changes.

use sha2::{Digest, Sha256};

use punctual_base::limits;
use punctual_base::time::Millis;
use punctual_model::control::{
    ChangeBase, DesiredState, FrozenPlan, PART_CHANGES, PlanPart, PlannedChange,
};

/// A plan is stored in parts, and a new part starts at this size. The limit leaves space in a command for one more
/// change, with its old and new definition.
const PART_BYTES: usize = 96 * 1024;
/// Placeholder hash for a resource that does not exist, so that a rollback can block a deletion from being applied
/// again.
const DELETED: &str = "deleted";

/// Returns the hexadecimal SHA-256 of a list of strings. Each is prefixed with its length, so different lists never
/// give the same input.
pub fn hash<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> String {
    let mut sum = Sha256::new();
    for text in texts {
        sum.update((text.as_ref().len() as u64).to_be_bytes());
        sum.update(text.as_ref());
    }
    let digits = sum
        .finalize()
        .into_iter()
        .flat_map(|byte| [byte >> 4, byte & 15]);
    digits
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}

#[must_use]
pub fn spec_hash(state: Option<&DesiredState>) -> String {
    let Some(DesiredState {
        spec,
        provider,
        class,
        region,
        protect,
        orphan,
        foreign,
        paused,
    }) = state
    else {
        return DELETED.to_owned();
    };
    let [class, region] = [class, region].map(|text| text.as_deref().unwrap_or_default());
    let mut more = vec![format!("{protect} {orphan}")];
    more.extend(paused.then(|| "paused".to_owned()));
    if let Some(options) = foreign {
        let drift = options.drift.map_or("", |class| class.as_str());
        more.extend([
            options.external_name.clone(),
            format!("{} {drift}", options.disabled),
        ]);
        more.extend(options.ignore_fields.iter().cloned());
    }
    hash(
        [spec.as_str(), provider, class, region]
            .into_iter()
            .chain(more.iter().map(String::as_str)),
    )
}

fn change_hash(change: &PlannedChange) -> String {
    let texts = [
        change.name.to_string(),
        change.action.as_str().to_owned(),
        spec_hash(change.before.as_ref()),
        spec_hash(change.after.as_ref()),
        change.pinned.join(" "),
    ];
    hash(
        texts
            .into_iter()
            .chain(change.renamed_from.iter().map(ToString::to_string)),
    )
}

/// Upper estimate of a change's stored size in bytes.
#[must_use]
pub fn size(change: &PlannedChange) -> usize {
    let text = |text: &Option<String>| text.as_ref().map_or(0, String::len);
    let states = change.before.iter().chain(&change.after);
    let states = states.map(|state| {
        let names = state.foreign.iter().flat_map(|options| {
            options
                .ignore_fields
                .iter()
                .chain([&options.external_name, &state.provider])
        });
        state.spec.len()
            + text(&state.class)
            + text(&state.region)
            + names.map(|name| name.len() + 2).sum::<usize>()
    });
    let former = change
        .renamed_from
        .as_ref()
        .map_or(0, |name| name.name.len());
    states.sum::<usize>() + former + change.name.name.len() + 80 * (1 + change.pinned.len())
}

/// Hashes a plan and splits it into parts. `changes` must be in the order in which they will be applied.
#[must_use]
pub fn freeze(
    collection: &str,
    hold: Millis,
    changes: Vec<PlannedChange>,
) -> (FrozenPlan, Vec<PlanPart>) {
    let children = changes.chunks(limits::CHILD_PLAN_CHANGES.longest());
    let children: Vec<_> = children
        .map(|child| hash(child.iter().map(change_hash)))
        .collect();
    let head = [collection.to_owned(), hold.0.to_string()];
    let mut frozen = FrozenPlan {
        hash: hash(head.iter().chain(&children)),
        base_hash: hash(changes.iter().map(|change| match change.base {
            ChangeBase::Absent => String::new(),
            ChangeBase::Unmanaged(revision) | ChangeBase::Managed(revision) => revision.to_string(),
        })),
        collection: collection.to_owned(),
        hold,
        children,
        ..FrozenPlan::default()
    };
    let (mut parts, mut bytes, mut last) = (Vec::<PlanPart>::new(), 0, None);
    for change in changes {
        let (kind, size) = (change.name.kind, size(&change));
        *frozen.counts.entry(change.action).or_default() += 1;
        if !frozen.kinds.contains(&kind) {
            frozen.kinds.push(kind);
        }
        match parts.last_mut().zip(frozen.parts.last_mut()) {
            // Each part has one resource kind, so that a change's dependencies already exist when its command is built.
            Some((part, count))
                if last == Some(kind)
                    && bytes < PART_BYTES
                    && part.changes.len() < PART_CHANGES =>
            {
                part.changes.push(change);
                *count += 1;
                bytes += size;
            }
            _ => {
                parts.push(PlanPart {
                    changes: vec![change],
                });
                frozen.parts.push(1);
                (bytes, last) = (size, Some(kind));
            }
        }
    }
    (frozen, parts)
}
