//! Defines [`Fault`], the error type of storage, encoding and the state machine.
//!
//! A fault is not a rejection of a client's request: it means that this node cannot continue safely. Code on the Raft
//! path that receives a fault reports it and stops the process.

use std::sync::Arc;

/// An internal error. On the Raft path it stops the node; elsewhere it fails the read.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Fault {
    /// An operation failed in the disk or the storage engine.
    #[error("storage: {context}: {source}")]
    Storage {
        /// The operation that failed, with its path or column family.
        context: String,
        /// The storage engine's error.
        source: Arc<dyn std::error::Error + Send + Sync>,
    },
    /// Stored or logged bytes do not decode or fail their checksum.
    #[error("corrupt data: {0}")]
    Corrupt(String),
    /// This node, or its cluster, has lost acknowledged data. A restart does not help; the message explains how to
    /// recover.
    #[error("{0}")]
    Lost(String),
    /// This node's state differs from the majority's. The node must not restart; the message explains how to recover.
    #[error("{0}")]
    Diverged(String),
    /// Bytes carry a kind or version that this build does not know; they are kept, never dropped.
    #[error(
        "unknown format: {0}; a newer version of Punctual wrote this data, so upgrade this node"
    )]
    UnknownFormat(String),
    /// An invariant that the state machine relies on is violated.
    #[error("broken invariant: {0}")]
    Invariant(String),
}

impl Fault {
    /// Wraps a storage engine error with a description of the failed operation.
    pub fn storage<E>(context: impl Into<String>, source: E) -> Self
    where
        E: std::error::Error + Send + Sync + 'static,
    {
        Self::Storage {
            context: context.into(),
            source: Arc::new(source),
        }
    }

    /// Creates a [`Fault::Invariant`] with the given message.
    pub fn invariant(what: impl Into<String>) -> Self {
        Self::Invariant(what.into())
    }

    /// Creates a [`Fault::Corrupt`] with the given message.
    pub fn corrupt(what: impl Into<String>) -> Self {
        Self::Corrupt(what.into())
    }
}
