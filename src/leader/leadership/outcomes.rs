//! Routes the outcome of each command to the request or the part of the leader that proposed it.

use crate::command_queues::QueuedCommand;
use crate::leadership::term::{CommandGroup, CommandGroupReply, CommandOrigin};
use crate::leadership::{Leadership, StepDownReason, outcomes_of};
use crate::metrics::LeaderMetric;
use crate::{CommittedOutcome, Unavailable, WorkerReportOutcome};
use punctual_model::command::outcome::{Outcome, Refusal, ReportResult};
use punctual_raft::{CommittedProposal, ProposeError};

impl Leadership {
    /// Handles all available proposal results in log order, each after its entry's change notifications.
    pub(super) fn handle_results(&mut self) {
        while let Some((proposal, result)) = self.pipeline.pop_finished() {
            // Handle this entry's change notifications first. They are in the inbox by now.
            self.drain_inbox();
            if self.pipeline.was_slow(&proposal) {
                self.leases.note_stall();
            }
            match result {
                Ok(committed) => {
                    self.term.expect_callers(&proposal.entry);
                    self.committed(committed, proposal.entry);
                }
                Err(ProposeError::Overloaded) => {
                    self.pipeline.retry_later(&mut self.term, proposal.entry)
                }
                Err(ProposeError::NotLeader { .. }) => {
                    // The entry was never appended, so clients can safely retry.
                    let why = self.term.shared.not_leader();
                    self.fail_entry(proposal.entry, &why);
                    self.term.ended = Some(StepDownReason::Deposed);
                }
                Err(ProposeError::Unknown) => {
                    self.fail_entry(proposal.entry, &Unavailable::Unknown);
                    self.term.ended = Some(StepDownReason::Deposed);
                }
                Err(ProposeError::Stopped) => {
                    self.fail_entry(proposal.entry, &Unavailable::Unknown);
                    self.term.ended = Some(StepDownReason::Stopping);
                }
            }
        }
    }

    /// Routes the outcomes of an applied entry.
    fn committed(
        &mut self,
        committed: CommittedProposal,
        entry: Vec<QueuedCommand<CommandOrigin>>,
    ) {
        let (token, outcomes, _) = match outcomes_of(committed) {
            Ok(answer) => answer,
            Err(fault) => {
                self.fail_entry(entry, &Unavailable::Unknown);
                self.term.ended = Some(StepDownReason::Unfit(fault.to_string()));
                return;
            }
        };
        self.term.shared.metrics.add(LeaderMetric::Entries, 1);
        self.term
            .shared
            .metrics
            .add(LeaderMetric::Commands, outcomes.len());
        for (queued, outcome) in entry.into_iter().zip(outcomes) {
            if outcome == Outcome::Refused(Refusal::NotInOffice) {
                let why = self.term.shared.not_leader();
                self.fail(queued.origin, &why);
                self.term.ended = Some(StepDownReason::Deposed);
            } else {
                self.route_outcome(queued.origin, token, outcome);
            }
        }
    }

    fn route_outcome(&mut self, origin: CommandOrigin, token: u64, outcome: Outcome) {
        match origin {
            CommandOrigin::Part { group, position } => {
                self.on_part_outcome(group, position, token, outcome)
            }
            CommandOrigin::Grant {
                claim,
                worker,
                items,
            } => self
                .claims
                .on_grant_outcome(&mut self.term, claim, &worker, items, outcome),
            CommandOrigin::Due(items) => {
                self.scheduler.firing.items_done(&items);
                self.scheduler.on_due_outcome(&self.term, &items, &outcome)
            }
            CommandOrigin::PacedDue(items) => {
                self.scheduler.on_due_outcome(&self.term, &items, &outcome)
            }
            CommandOrigin::Fire(task) => self.scheduler.on_fire_outcome(&self.term, task, &outcome),
            CommandOrigin::Replan(items) => self.replanning.on_outcome(items, &outcome),
            CommandOrigin::Expire(keys) => self.leases.on_expire_outcome(&self.term, keys),
            CommandOrigin::Removal(removed) if !matches!(outcome, Outcome::Refused(_)) => {
                self.maintenance.review_logs();
                let mut ends = self.term.shared.metrics.outcomes.lock();
                for ((queue, state), count) in removed {
                    ends.add_removed(queue, state, count);
                }
            }
            CommandOrigin::Step { operation, items } => self
                .operations
                .on_step_outcome(&self.term, operation, items, &outcome),
            CommandOrigin::Renewal => self.leases.renewed(),
            CommandOrigin::Hosts | CommandOrigin::Nobody | CommandOrigin::Removal(_) => {}
        }
    }

    fn on_part_outcome(&mut self, group: u64, position: usize, token: u64, outcome: Outcome) {
        if let Some(whole) = self.term.add_outcome(group, position, token, outcome) {
            self.respond_to_group(whole);
        }
    }

    fn respond_to_group(&mut self, group: CommandGroup) {
        let outcomes = group.outcomes.into_iter().flatten();
        match group.reply {
            CommandGroupReply::Submit(reply) => {
                let answers = outcomes.map(|(index, outcome)| CommittedOutcome { index, outcome });
                let _gone = reply.send(Ok(answers.collect()));
            }
            CommandGroupReply::Report(reply) => {
                let (index, results) = self.results_of(outcomes);
                let reported = WorkerReportOutcome {
                    results,
                    drain: false,
                    index,
                };
                let _gone = reply.send(Ok(reported));
            }
            CommandGroupReply::Count(reply) => {
                let done = outcomes.map(|(_, outcome)| match outcome {
                    Outcome::Processed { done } => done,
                    _ => 0,
                });
                let _gone = reply.send(Ok(done.fold(0, u32::saturating_add)));
            }
            CommandGroupReply::Claim(id) => {
                let (_, results) = self.results_of(outcomes);
                self.claims.on_report_results(&mut self.term, id, results);
            }
        }
    }

    fn results_of(
        &self,
        outcomes: impl Iterator<Item = (u64, Outcome)>,
    ) -> (u64, Vec<ReportResult>) {
        let (mut index, mut all) = (0, Vec::new());
        for (token, outcome) in outcomes {
            index = token;
            if let Outcome::Reported(results) = outcome {
                all.extend(results);
            }
        }
        let is_lost = |r: &&ReportResult| matches!(r, ReportResult::LeaseLost { .. });
        let lost = all.iter().filter(is_lost).count();
        if lost > 0 {
            self.term.shared.metrics.add(LeaderMetric::LeaseLost, lost);
        }
        (index, all)
    }

    /// Fails every command of an entry.
    pub(super) fn fail_entry(
        &mut self,
        entry: Vec<QueuedCommand<CommandOrigin>>,
        why: &Unavailable,
    ) {
        for queued in entry {
            self.fail(queued.origin, why);
        }
    }

    /// Sends the error to the command's caller. Internal commands are dropped, because the next leader plans them
    /// again.
    fn fail(&mut self, origin: CommandOrigin, why: &Unavailable) {
        match origin {
            CommandOrigin::Part { group, .. } => {
                if let Some((id, why)) = self.term.fail_group(group, why) {
                    self.claims.fail_claim(id, why);
                }
            }
            CommandOrigin::Grant {
                claim,
                worker,
                items,
            } => self
                .claims
                .fail_grant(claim, &worker, items.len(), why.clone()),
            CommandOrigin::Renewal => self.leases.renewed(),
            CommandOrigin::Due(_)
            | CommandOrigin::PacedDue(_)
            | CommandOrigin::Fire(_)
            | CommandOrigin::Replan(_)
            | CommandOrigin::Expire(_)
            | CommandOrigin::Removal(_)
            | CommandOrigin::Step { .. }
            | CommandOrigin::Hosts
            | CommandOrigin::Nobody => {}
        }
    }
}
