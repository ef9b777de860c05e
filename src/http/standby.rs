//! Accepts connections on a spare thread while the disk hangs, because the usual threads may all be waiting for it.

use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;

use futures::stream::{self, StreamExt as _};
use hyper_util::server::graceful::GracefulShutdown;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::tls::Tls;
use crate::{ServerConfig, ServerState, accept, connection, take_slot};
use punctual_api::Api;

/// Each connection closes after one response, so a few are enough.
const CONNECTIONS_MAX: usize = 64;

/// A second server on the API's socket. The socket stays open until this is dropped.
pub struct StandbyServer {
    shared: Arc<ServerState>,
    socket: std::net::TcpListener,
}

impl StandbyServer {
    /// # Errors
    /// The socket cannot be duplicated.
    pub fn new(
        api: Arc<Api>,
        listener: &TcpListener,
        tls: Option<Arc<Tls>>,
        config: ServerConfig,
    ) -> io::Result<Self> {
        Ok(Self {
            shared: ServerState::new(api, tls, config),
            socket: listener.as_fd().try_clone_to_owned()?.into(),
        })
    }

    /// Serves on the calling thread until the future is dropped, which closes its connections.
    ///
    /// # Errors
    /// The socket cannot be duplicated.
    pub async fn serve(&self) -> io::Result<()> {
        let listener = TcpListener::from_std(self.socket.try_clone()?)?;
        let (slots, graceful) = (
            Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            GracefulShutdown::new(),
        );
        stream::repeat(())
            .then(|()| async {
                (
                    accept(&listener).await,
                    take_slot(&self.shared.connections, &slots).await,
                )
            })
            .for_each_concurrent(None, |(stream, slot)| {
                connection(Arc::clone(&self.shared), stream, slot, &graceful)
            })
            .await;
        Ok(())
    }
}
