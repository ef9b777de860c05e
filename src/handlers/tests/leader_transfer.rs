//! Tests how a request to transfer leadership names the new leader.

use crate::testing::TestNode;

#[tokio::test(start_paused = true)]
async fn the_new_leader_is_a_voter_named_by_member_id_or_node_id() {
    let node = TestNode::leading();
    let address = || punctual_raft::NodeAddress {
        peer: String::new(),
        api: String::new(),
    };
    node.consensus.status.lock().members.voters = [100, 101].map(|id| (id, address())).into();
    let nobody = node
        .ask("POST", "/v1/cluster:transfer-leadership", r#"{"to":9}"#)
        .await
        .must(422);
    assert_eq!(nobody.pointer(), "/to");
    let error = nobody.body.to_string();
    assert!(error.contains("use one of 100, 101"), "{error}");
    // A replaced node's member id ends in its `node_id`. The short id works unless it is ambiguous.
    for (voters, code, target) in [
        ([100, 10_000_009], 200, Some(10_000_009)),
        ([9, 10_000_009], 200, Some(9)),
        ([20_000_009, 10_000_009], 422, None),
    ] {
        node.consensus.status.lock().members.voters = voters.map(|id| (id, address())).into();
        node.ask("POST", "/v1/cluster:transfer-leadership", r#"{"to":9}"#)
            .await
            .must(code);
        assert_eq!(node.consensus.transferred_to.lock().take(), target);
    }
}
