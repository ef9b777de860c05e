//! Changes a problem's advice if a rerun of it has already been started, so that nobody is told to
//! start the same one again.

use std::collections::BTreeMap;

use crate::{FoundProblem, NextStep, Subject};
use punctual_model::operation::OperationState;
use punctual_state::memory::MemoryState;

pub(super) fn follow(state: &MemoryState, problems: &mut [FoundProblem]) {
    // Operations are sorted oldest first, so the map built below keeps the latest rerun of each problem.
    let reruns = state.operations.values();
    let reruns =
        reruns.filter_map(|it| Some(((it.tenant, &it.spec.selection.problem.as_ref()?.id), it)));
    let reruns = BTreeMap::from_iter(reruns);
    for problem in problems {
        let rerun = reruns.get(&(problem.tenant, &problem.shown.id));
        if problem.lost.expired_at > rerun.map(|it| it.created_at) {
            problem.next_step = NextStep::RerunExpired(Box::new(problem.next_step.clone()));
        }
        let Some(rerun) = rerun else {
            continue;
        };
        let lost = &problem.lost;
        let is_exhausted = matches!(rerun.state, OperationState::Done { .. })
            && !(lost.has_runs || lost.has_outdated || lost.has_paused)
            && lost.unread_at.is_some_and(|at| at <= rerun.created_at);
        if rerun.state == OperationState::Running {
            problem.next_step = NextStep::WaitForRerun(rerun.id);
        } else if is_exhausted {
            problem.next_step = match problem.subject {
                Subject::Group { .. } => NextStep::WaitForGroup,
                _ => NextStep::ReplayOrDiscard {
                    may_have_expired: true,
                },
            };
        }
    }
}
