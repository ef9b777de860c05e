//! Ports for processes that bind them later, or again after a kill. The tests of the product's crates include this file.
//!
//! A port that the kernel handed out and got back is handed out again, to a listener or a caller, sooner than one thinks. So these
//! lie below the kernel's range. Other threads and other tests on the machine keep away from one while its UDP twin is bound.

use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

/// The scripts take theirs from 20,000 on.
const FIRST: u32 = 10_000;
const COUNT: u32 = 10_000;

/// A TCP port on loopback that nobody else is given until this is dropped.
#[derive(Debug)]
pub struct Port {
    pub address: SocketAddr,
    _twin: UdpSocket,
}

impl Port {
    /// Takes them in turn, so that what is left of one test does not call the nodes of the next.
    ///
    /// # Errors
    /// When all are taken.
    pub fn reserve() -> Result<Self, String> {
        static TRIED: AtomicU32 = AtomicU32::new(0);
        let begin = std::process::id() % 100 * 100;
        let next = |_| {
            let number = FIRST + (begin + TRIED.fetch_add(1, Ordering::Relaxed)) % COUNT;
            let address = SocketAddr::from(([127, 0, 0, 1], u16::try_from(number).ok()?));
            let _twin = UdpSocket::bind(address).ok()?;
            // Asked by calling: a trial listener could live on for a moment in a child that another thread is starting.
            let is_refused = TcpStream::connect(address).is_err();
            is_refused.then_some(Self { address, _twin })
        };
        let found = (0..COUNT).find_map(next);
        found.ok_or_else(|| format!("no port is free from {FIRST} on"))
    }
}
