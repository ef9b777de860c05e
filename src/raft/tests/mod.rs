//! Tests of a whole node: the library's own storage suite, the guards, three nodes over loopback.

mod cluster;
mod guards;
mod loopback;
mod machine;
mod suite;

/// Where a node listens, and may listen again after it was down.
pub(crate) fn own_address() -> std::net::SocketAddr {
    Box::leak(Box::new(crate::port::Port::reserve().expect("a port"))).address
}
