//! Defines how a request can be repeated safely. The OpenAPI document has this as `x-repeat`, and `clients/generate`
//! builds the client libraries' tables from that.

use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Repeat {
    pub with: RepeatWith,
    pub early: EarlyRepeat,
}

/// The data that a client must send, so that a repeated or late request has no further effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RepeatWith {
    /// A copy is harmless, for example because the request only reads, or has a lease's fencing token.
    Nothing,
    /// The field `request_id` of the body. The header `Idempotency-Key` is rejected.
    RequestId,
    /// The headers `Idempotency-Key` and `X-Write-Epoch`.
    Key,
}

/// Whether a client may repeat a request before it times out. `docs/reference/failover.md` has the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum EarlyRepeat {
    /// It is quick, so a copy may be sent beside the original. With the parameter `wait_ms`, it is a `Poll` instead.
    Hedged,
    /// It is cheap to repeat, but a copy would compete with the original.
    Poll,
    /// It may be slow or concern one node, so it is abandoned only if that node is silent.
    Other,
    /// It issues a secret, which a repeat cannot always fetch again. It is never abandoned.
    Secret,
}

impl Repeat {
    pub(super) const READ: Self = Self {
        with: RepeatWith::Nothing,
        early: EarlyRepeat::Hedged,
    };
    pub(super) const WRITE: Self = Self {
        with: RepeatWith::Key,
        early: EarlyRepeat::Other,
    };
}

impl super::Route {
    #[must_use]
    pub const fn repeated_with(mut self, with: RepeatWith) -> Self {
        self.repeat.with = with;
        self
    }

    #[must_use]
    pub const fn repeated_early(mut self, early: EarlyRepeat) -> Self {
        self.repeat.early = early;
        self
    }
}
