//! Tests that keys sort in the order of their parts.

use super::*;

#[test]
fn a_ready_queue_is_ordered_by_priority_then_time_then_id() {
    let t = Timestamp::from_millis(1_000);
    let id = |s: &str| ExecutionId::new(s).expect("a good name");
    let key = |p, at, s: &str| ready(QueueNo(1), TenantNo(1), p, at, &id(s));
    assert!(key(9, t, "b") < key(5, t, "a"));
    assert!(key(5, t, "b") < key(5, t.plus(Millis(1)), "a"));
    assert!(key(5, t, "a") < key(5, t, "b"));
    assert_eq!(
        decode_queue_order(&queue_order(7, t, &id("x1"))),
        Some((7, t, id("x1")))
    );
}
