//! Tests whole Raft nodes: openraft's storage suite, the safeguards, and three-node clusters over loopback.

mod cluster;
mod fake_state_machine;
mod loopback;
mod openraft_safeguards;
mod openraft_suite;
mod unfit_nodes;

/// Reserves a local address on which a node can listen again after a restart.
pub(crate) fn own_address() -> std::net::SocketAddr {
    Box::leak(Box::new(crate::port::Port::reserve().expect("a port"))).address
}
