//! Compares state digests to detect that this node's state has diverged from the other nodes'.
//!
//! Invariant: a node stops only if a majority of the voters, contacted at their own addresses, agree on a different
//! digest. So the leader is checked like any other node, and a majority always keeps running.

use std::collections::BTreeMap;

use super::NodeAddress;
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_state::digest::Digest;
use punctual_store::log::high_water_mark::REJOIN_INSTRUCTIONS;

fn counterpart(own: &Digest, theirs: &[Digest]) -> Option<u64> {
    let same_place = |other: &&Digest| (other.index, other.scope) == (own.index, own.scope);
    theirs.iter().find(same_place).map(|other| other.sum)
}

/// Whether two nodes' state hashes differ for the same log index and set of rows. Returns `None` if no hashes are
/// comparable.
pub(super) fn differs(own: &[Digest], theirs: &[Digest]) -> Option<bool> {
    own.iter()
        .filter_map(|own| Some(counterpart(own, theirs)? != own.sum))
        .max()
}

pub(super) fn check(
    own: &[Digest],
    others: &BTreeMap<u64, Vec<Digest>>,
    voters: &BTreeMap<u64, NodeAddress>,
) -> Result<(), Fault> {
    for own in own {
        let mut by_sum: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for (node, theirs) in others.iter().filter(|(node, _)| voters.contains_key(node)) {
            if let Some(sum) = counterpart(own, theirs).filter(|sum| *sum != own.sum) {
                by_sum.entry(sum).or_default().push(*node);
            }
        }
        if let Some(most) = by_sum.values().find(|nodes| nodes.len() > voters.len() / 2)
            && !planted("diverged_node_goes_on")
        {
            return Err(Fault::Diverged(format!(
                "at log index {} its state differs from that of nodes {most:?}, which agree. Keep a copy of its data \
                 directory for `punctual store verify --peer`, and check the machine's memory and disk. Then {REJOIN_INSTRUCTIONS}",
                own.index
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use punctual_state::digest::Scope;

    #[test]
    fn only_a_majority_of_voters_that_agree_stops_a_node() {
        let digest = |(index, sum)| {
            vec![Digest {
                index,
                scope: Scope::Meta,
                sum,
            }]
        };
        // Node 1 has checksum 1 at index 9. Columns: number of voters, (index, checksum) of each other node, whether
        // node 1 stops.
        for (voters, others, stops) in [
            (3, vec![(9, 1), (9, 1)], false),
            (3, vec![(9, 2), (9, 2)], true),
            (3, vec![(9, 2), (9, 1)], false),
            (3, vec![(9, 2), (9, 3)], false),
            (3, vec![(9, 2), (8, 2)], false),
            (3, vec![(9, 2)], false),
            (2, vec![(9, 2), (9, 2)], false),
            (5, vec![(9, 2), (9, 2)], false),
            (5, vec![(9, 2), (9, 1), (9, 2), (9, 2)], true),
        ] {
            let voters = (1..=voters)
                .map(|id| (id, NodeAddress::default()))
                .collect();
            let others = (2..).zip(others.into_iter().map(digest)).collect();
            assert_eq!(
                check(&digest((9, 1)), &others, &voters).is_err(),
                stops,
                "{others:?}"
            );
        }
        let told = [(9, 1), (9, 2), (8, 2)].map(|other| differs(&digest((9, 1)), &digest(other)));
        assert_eq!(told, [Some(false), Some(true), None]);
    }
}
