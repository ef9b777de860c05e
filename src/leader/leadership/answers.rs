//! Routes the outcome of each command to the request or the part of the leader that proposed it.

use crate::ends::End;
use crate::figures::LeaderMetric;
use crate::leadership::term::{Group, GroupReply, Origin};
use crate::leadership::{Ended, Leadership, outcomes_of};
use crate::proposer::Queued;
use crate::{Answer, Reported, Unavailable};
use punctual_model::command::outcome::{Outcome, Refusal, ReportResult};
use punctual_raft::{Committed, ProposeError};

impl Leadership {
    /// Handles all available proposal results in log order, each after the effects of its entry.
    pub(super) fn take_answers(&mut self) {
        while let Some((proposal, result)) = self.pipeline.pop_answered() {
            // The effects of this entry are in the inbox by now.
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
                    self.term.ended = Some(Ended::Deposed);
                }
                Err(ProposeError::Unknown) => {
                    self.fail_entry(proposal.entry, &Unavailable::Unknown);
                    self.term.ended = Some(Ended::Deposed);
                }
                Err(ProposeError::Stopped) => {
                    self.fail_entry(proposal.entry, &Unavailable::Unknown);
                    self.term.ended = Some(Ended::Stopping);
                }
            }
        }
    }

    /// Routes the outcomes of an applied entry.
    fn committed(&mut self, committed: Committed, entry: Vec<Queued<Origin>>) {
        let (token, outcomes, _) = match outcomes_of(committed) {
            Ok(answer) => answer,
            Err(fault) => {
                self.fail_entry(entry, &Unavailable::Unknown);
                self.term.ended = Some(Ended::Unfit(fault.to_string()));
                return;
            }
        };
        self.term.shared.board.add(LeaderMetric::Entries, 1);
        self.term
            .shared
            .board
            .add(LeaderMetric::Commands, outcomes.len());
        for (queued, outcome) in entry.into_iter().zip(outcomes) {
            if outcome == Outcome::Refused(Refusal::NotInOffice) {
                let why = self.term.shared.not_leader();
                self.fail(queued.origin, &why);
                self.term.ended = Some(Ended::Deposed);
            } else {
                self.answered(queued.origin, token, outcome);
            }
        }
    }

    fn answered(&mut self, origin: Origin, token: u64, outcome: Outcome) {
        match origin {
            Origin::Part { group, position } => self.part_answered(group, position, token, outcome),
            Origin::Grant {
                claim,
                worker,
                items,
            } => self
                .claims
                .grant_answered(&mut self.term, claim, &worker, items, outcome),
            Origin::Due(items) => self.scheduler.due_answered(&self.term, &items, &outcome),
            Origin::Fire(task) => self.scheduler.fire_answered(&self.term, task, &outcome),
            Origin::Replan(items) => self.replanning.answered(items, &outcome),
            Origin::Expire(keys) => self.leases.expire_answered(&self.term, keys),
            Origin::Removal(removed) if !matches!(outcome, Outcome::Refused(_)) => {
                let mut ends = self.term.shared.board.ends.lock();
                for ((queue, state), count) in removed {
                    ends.add(queue, End::Removal(state), count);
                }
            }
            Origin::Step { operation, items } => self
                .operations
                .step_answered(&self.term, operation, items, &outcome),
            Origin::Renewal => self.leases.renewed(),
            Origin::Hosts | Origin::Nobody | Origin::Removal(_) => {}
        }
    }

    fn part_answered(&mut self, group: u64, position: usize, token: u64, outcome: Outcome) {
        if let Some(whole) = self.term.add_outcome(group, position, (token, outcome)) {
            self.group_answered(whole);
        }
    }

    fn group_answered(&mut self, group: Group) {
        let outcomes = group.outcomes.into_iter().flatten();
        match group.reply {
            GroupReply::Submit(reply) => {
                let answers = outcomes.map(|(index, outcome)| Answer { index, outcome });
                let _gone = reply.send(Ok(answers.collect()));
            }
            GroupReply::Report(reply) => {
                let (index, results) = self.results_of(outcomes);
                let reported = Reported {
                    results,
                    drain: false,
                    index,
                };
                let _gone = reply.send(Ok(reported));
            }
            GroupReply::Count(reply) => {
                let done = outcomes.map(|(_, outcome)| match outcome {
                    Outcome::Processed { done } => done,
                    _ => 0,
                });
                let _gone = reply.send(Ok(done.fold(0, u32::saturating_add)));
            }
            GroupReply::Claim(id) => {
                let (_, results) = self.results_of(outcomes);
                self.claims.reports_answered(&mut self.term, id, results);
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
            self.term.shared.board.add(LeaderMetric::LeaseLost, lost);
        }
        (index, all)
    }

    /// Fails every command of an entry.
    pub(super) fn fail_entry(&mut self, entry: Vec<Queued<Origin>>, why: &Unavailable) {
        for queued in entry {
            self.fail(queued.origin, why);
        }
    }

    /// Sends the error to the command's caller. Internal commands are dropped, because the next leader plans them
    /// again.
    fn fail(&mut self, origin: Origin, why: &Unavailable) {
        match origin {
            Origin::Part { group, .. } => {
                if let Some((id, why)) = self.term.fail_group(group, why) {
                    self.claims.fail_claim(id, why);
                }
            }
            Origin::Grant {
                claim,
                worker,
                items,
            } => self
                .claims
                .fail_grant(claim, &worker, items.len(), why.clone()),
            Origin::Renewal => self.leases.renewed(),
            Origin::Due(_)
            | Origin::Fire(_)
            | Origin::Replan(_)
            | Origin::Expire(_)
            | Origin::Removal(_)
            | Origin::Step { .. }
            | Origin::Hosts
            | Origin::Nobody => {}
        }
    }
}
