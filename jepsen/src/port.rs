//! Reserves TCP ports for test processes that bind them later, or again after a restart. The product crates' tests also
//! include this file.
//!
//! The ports lie below the ephemeral range, because the kernel quickly reuses ephemeral ports. Binding the UDP port
//! with the same number acts as a lock against other tests on the machine.

use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

/// The first port to use. The scripts use ports from 20,000 upwards.
const FIRST: u32 = 10_000;
const COUNT: u32 = 10_000;

/// A loopback TCP port, reserved until this value is dropped.
#[derive(Debug)]
pub struct Port {
    pub address: SocketAddr,
    _twin: UdpSocket,
}

impl Port {
    /// Reserves the next free port. Ports rotate, so that one test's leftover clients do not reach the next test's
    /// nodes.
    ///
    /// # Errors
    /// Fails if all ports are in use.
    pub fn reserve() -> Result<Self, String> {
        static TRIED: AtomicU32 = AtomicU32::new(0);
        let begin = std::process::id() % 100 * 100;
        let next = |_| {
            let number = FIRST + (begin + TRIED.fetch_add(1, Ordering::Relaxed)) % COUNT;
            let address = SocketAddr::from(([127, 0, 0, 1], u16::try_from(number).ok()?));
            let _twin = UdpSocket::bind(address).ok()?;
            // Probe by connecting, not by listening: a child that another thread is forking could briefly inherit the
            // listener.
            let is_refused = TcpStream::connect(address).is_err();
            is_refused.then_some(Self { address, _twin })
        };
        let found = (0..COUNT).find_map(next);
        found.ok_or_else(|| format!("no port is free from {FIRST} on"))
    }
}
