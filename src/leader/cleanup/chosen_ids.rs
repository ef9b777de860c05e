//! Finds client-chosen ids that have outlived their executions, because the expiry of the history was interrupted.

use std::ops::ControlFlow;

use super::{FORGET_MAX, RETENTION_ROWS, names};
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_model::command::admin::AdvanceRetention;
use punctual_model::history::ChosenId;
use punctual_model::retention::RetentionClass;
use punctual_state::history::is_kept;
use punctual_state::replica::Replica;
use punctual_store::{Direction, Family, KeyRange, keys, value};

/// Reads one page of ids, starting at the key `from`, which is empty for the first page. Returns the command that
/// deletes the expired ones, and the key of the next page. Blocks on the disk.
///
/// # Errors
/// [`Fault::Storage`] or [`Fault::Corrupt`]; nothing is changed.
pub fn check(
    replica: &Replica,
    from: Vec<u8>,
) -> Result<(AdvanceRetention, Option<Vec<u8>>), Fault> {
    let cluster = replica.memory().cluster.clone();
    let is_expired = |(class, bucket)| !is_kept(&cluster, RetentionClass(class), bucket);
    let mut range = KeyRange::prefix(&[keys::POINTER]);
    range.from = range.from.max(from);
    let (mut rows, mut expired, mut next) = (0, Vec::new(), None);
    let mut visit = |key: &[u8], row: &[u8]| {
        if rows >= RETENTION_ROWS || expired.len() >= FORGET_MAX {
            next = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        rows += 1;
        match value::decode::<ChosenId>(row) {
            Ok(chosen) if chosen.history.is_some_and(is_expired) => expired.push(owner(key)),
            Ok(_) => {}
            Err(fault) => expired.push(Err(fault)),
        }
        ControlFlow::Continue(())
    };
    let (view, _, _) = replica.view();
    view.scan(Family::Keys, &range, Direction::Forward, &mut visit)?;
    let command = AdvanceRetention {
        classes: Vec::new(),
        idempotency_from: None,
        forget: names(replica, expired.into_iter().collect::<Result<_, _>>()?),
    };
    Ok((command, next))
}

/// Decodes a [`keys::pointer`].
fn owner(key: &[u8]) -> Result<(TenantNo, String), Fault> {
    let Some(([_, id @ .., 0], tenant)) = key.split_last_chunk() else {
        return Err(Fault::corrupt("the stored key of a chosen id is too short"));
    };
    let id = String::from_utf8_lossy(id).into_owned();
    Ok((TenantNo(u32::from_be_bytes(*tenant)), id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{FakeCluster, START};
    use punctual_base::ids::{ExecutionId, TenantId};
    use punctual_model::command::Envelope;
    use punctual_store::WriteBatch;

    #[tokio::test(start_paused = true)]
    async fn only_ids_of_expired_executions_are_deleted() {
        let cluster = FakeCluster::one(1).await;
        let (leader, replica) = (cluster.leader().await, cluster.replica());
        let tenants = replica.memory().tenants.clone();
        let (tenant, _) = tenants
            .iter()
            .find(|(_, it)| it.id == TenantId::default_tenant())
            .unwrap();
        let key = |n| keys::pointer(&ExecutionId::new(&format!("n{n}")).unwrap(), *tenant);
        let places = [None, Some((0, RetentionClass(0).bucket(START)))];
        let mut rows = WriteBatch::default();
        for (n, history) in places.into_iter().chain([Some((0, 1)); 1_000]).enumerate() {
            rows.put(
                Family::Keys,
                key(n),
                value::encode(&ChosenId {
                    fingerprint: 0,
                    history,
                })
                .unwrap(),
            );
        }
        replica.store().write(rows).unwrap();
        let submit =
            |command: AdvanceRetention| leader.submit(vec![Envelope::leader(command.into())]);
        let (mut expiry, _) = check(&replica, Vec::new()).unwrap();
        assert!(expiry.forget.is_empty());
        expiry.classes.push((0, 2));
        submit(expiry).await.unwrap();

        let mut page = Some(Vec::new());
        while let Some(from) = page {
            let (command, next) = check(&replica, from).unwrap();
            submit(command).await.unwrap();
            page = next;
        }
        let exists = |n: &usize| {
            replica
                .store()
                .get(Family::Keys, &key(*n))
                .unwrap()
                .is_some()
        };
        assert_eq!((0..1_002).filter(exists).collect::<Vec<_>>(), [0, 1]);
    }
}
