//! Describes the problem of many schedules in a schedule group.

use crate::finder::GroupPart;
use punctual_base::excerpt::shorten;
use punctual_model::problem::ProblemCause;

/// Maximum number of characters of a schedule key that a message shows. A key can have 512 bytes,
/// which would leave no space for the error.
const KEY_CHARACTERS: usize = 60;

/// Shortens a schedule key and puts it in quotes, because a key can be any text.
pub(super) fn quoted(key: &str) -> String {
    format!("{:?}", shorten(key, KEY_CHARACTERS))
}

/// Returns the subject of a sentence about a group's affected schedules, such as "12 schedules of group reports".
pub(super) fn who(group: &GroupPart, count: u64, has_examples: bool) -> String {
    let examples = Vec::from_iter(group.examples.iter().map(|it| quoted(it))).join(", ");
    let name = &group.name;
    match count {
        0 | 1 => format!("{examples} of group {name}"),
        _ if has_examples => format!("{count} schedules of group {name}, including {examples},"),
        _ => format!("{count} schedules of group {name}"),
    }
}

/// The rest of the sentence after [`who`], such as "failed (2 now paused, 1 still retrying)".
pub(super) fn predicate(cause: ProblemCause, paused: u64, retrying: u64) -> String {
    use ProblemCause as C;
    let what = match cause {
        C::PausedItself if retrying == 0 => return "paused themselves after failing".to_owned(),
        C::Failed | C::PausedItself => "failed",
        C::Retrying => return "failed repeatedly and will be retried".to_owned(),
        C::Hung => "have a run that may be stuck",
        C::Late => "have not succeeded in time",
        C::Overlap => "lost runs to their overlap policy",
        C::Cancelled => "had their latest run cancelled",
        C::Postponed => "are late with a run that was postponed",
        C::Calendar => "cannot run, because their calendars exclude every future time",
        _ => "did not start their latest run",
    };
    match (paused, retrying) {
        (0, 0) => what.to_owned(),
        (_, 0) => format!("{what} ({paused} now paused)"),
        (0, _) => format!("{what} ({retrying} still retrying)"),
        _ => format!("{what} ({paused} now paused, {retrying} still retrying)"),
    }
}
