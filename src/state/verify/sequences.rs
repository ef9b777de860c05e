//! Verifies sequences: only the first member can run, and the others wait in one list in the order of their positions.

use super::{StateVerifier, row_name};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_model::execution::{Execution, ExecutionState};
use punctual_model::sequence::{Hold, Sequence, SequencePlace, WaitingMember};
use punctual_store::{Family, keys};

fn tenant_in(key: &[u8]) -> TenantNo {
    let number = key.get(1..).and_then(<[u8]>::first_chunk::<4>);
    TenantNo(number.map_or(0, |bytes| u32::from_be_bytes(*bytes)))
}

impl StateVerifier<'_> {
    /// Checks that an unfinished job in a sequence is either first in that sequence, or is in the sequence's waiting
    /// list and cannot start.
    pub(super) fn is_in_its_sequence(&mut self, execution: &Execution) -> Result<(), Fault> {
        let Some(place) = &execution.sequence else {
            return Ok(());
        };
        let (tenant, id) = (execution.tenant, &execution.id);
        let name = || format!("execution {}/{id}", tenant.0);
        if !place.is_waiting {
            let row = self.sequence_of(tenant, &place.key)?;
            if !row.is_some_and(|row| row.first == *id && row.hold.is_none()) {
                self.problem(
                    name,
                    "the execution may run, but is not first in its sequence",
                );
            }
            return Ok(());
        }
        let member = self.member_at(tenant, &place.key, place.position)?;
        if member.is_none_or(|member| member.execution != *id) {
            self.problem(
                name,
                "the execution will never get its turn, because its sequence does not list it",
            );
        }
        if execution.state != ExecutionState::Waiting
            || execution.due_key.is_some()
            || self.memory.lease(tenant, id).is_some()
        {
            self.problem(
                name,
                "the execution can start before its turn in its sequence",
            );
        }
        Ok(())
    }

    /// Checks a sequence's first member, and follows its list of waiting members.
    pub(super) fn sequence(&mut self, key: &[u8], bytes: &[u8]) -> Result<(), Fault> {
        self.count("sequences");
        let Some(row) = self.decode::<Sequence>(Family::Live, key, bytes)? else {
            return Ok(());
        };
        let (tenant, name) = (tenant_in(key), || row_name(Family::Live, key));
        if key != keys::sequence(tenant, &row.key) {
            self.problem(
                name,
                "the row is stored under a key that does not match its content",
            );
        }
        if row.hold.is_some() {
            self.require_problem_entry(&keys::held_sequence(tenant, &row.first, &row.key))?;
        } else {
            let place = self.place_of(tenant, &row.first)?;
            let is_first = |it: SequencePlace| {
                !it.is_waiting && it.key == row.key && it.position == row.position
            };
            if !place.is_some_and(is_first) {
                self.problem(
                    name,
                    "the sequence will never continue, because its first member is not open or does not have its turn",
                );
            }
        }
        if !self.is_list_whole(tenant, &row)? {
            self.problem(
                name,
                "the sequence's list of waiting members is broken or out of order",
            );
        }
        Ok(())
    }

    fn is_list_whole(&mut self, tenant: TenantNo, row: &Sequence) -> Result<bool, Fault> {
        let (mut before, mut at, mut count) = (row.position, row.next, 0_u64);
        while at != row.end {
            let is_linked =
                |it: &WaitingMember| at > before && (count == 0 || it.previous == before);
            let Some(member) = self.member_at(tenant, &row.key, at)?.filter(is_linked) else {
                return Ok(false);
            };
            (before, at) = (at, member.next);
            count += 1;
        }
        Ok(count == row.waiting && row.end > before && (count == 0 || row.last == before))
    }

    /// Checks one entry of a sequence's waiting list. The entry must belong to a waiting execution, and either the
    /// sequence's row or the previous entry must link to it.
    pub(super) fn sequence_member(&mut self, key: &[u8], bytes: &[u8]) -> Result<(), Fault> {
        let Some(member) = self.decode::<WaitingMember>(Family::Live, key, bytes)? else {
            return Ok(());
        };
        let (tenant, name) = (tenant_in(key), || row_name(Family::Live, key));
        let is_own = |it: &SequencePlace| {
            it.is_waiting && key == keys::sequence_member(tenant, &it.key, it.position)
        };
        let Some(place) = self.place_of(tenant, &member.execution)?.filter(is_own) else {
            self.problem(name, "the sequence's entry belongs to no waiting execution");
            return Ok(());
        };
        let row = self.sequence_of(tenant, &place.key)?;
        let before = self.member_at(tenant, &place.key, member.previous)?;
        let links = [row.map(|it| it.next), before.map(|it| it.next)];
        if !links.contains(&Some(place.position)) {
            self.problem(name, "the sequence's list does not lead to this entry");
        }
        Ok(())
    }

    /// Whether the problem index entry `name` is correct. The entry names a dead letter and a sequence, and that dead
    /// letter must be blocking that sequence as `hold` describes.
    pub(super) fn is_held(
        &mut self,
        tenant: TenantNo,
        name: &str,
        hold: Option<&Hold>,
    ) -> Result<bool, Fault> {
        let (Some((id, key)), Some(hold)) = (keys::split_held_sequence(name), hold) else {
            return Ok(false);
        };
        let row = self.sequence_of(tenant, key)?;
        Ok(row.is_some_and(|row| row.first == id && row.hold.as_ref() == Some(hold)))
    }

    fn sequence_of(&mut self, tenant: TenantNo, key: &str) -> Result<Option<Sequence>, Fault> {
        self.read(Family::Live, &keys::sequence(tenant, key))
    }

    fn member_at(
        &mut self,
        tenant: TenantNo,
        key: &str,
        position: u64,
    ) -> Result<Option<WaitingMember>, Fault> {
        self.read(Family::Live, &keys::sequence_member(tenant, key, position))
    }

    fn place_of(
        &mut self,
        tenant: TenantNo,
        id: &ExecutionId,
    ) -> Result<Option<SequencePlace>, Fault> {
        let open: Option<Execution> = self.read(Family::Live, &keys::execution(tenant, id))?;
        Ok(open.and_then(|it| it.sequence).map(|place| *place))
    }
}
