//! Brakes.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{BrakeMode, BrakeState, Instant, Notify, Rate, Span};

/// A circuit breaker: while most attempts fail, it lets only single probes through, and the rest waits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Brake {
    /// `automatic`: by outcomes; `manual`: engaged until the mode is changed; `off`: there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<BrakeMode>,
    /// It engages when more of the latest attempts than this have failed, in percent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_failed: Option<u32>,
    /// How many of the latest attempts count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<u32>,
    /// Time between two probes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probe_every: Option<Span>,
    /// Shortest time from the first probe that succeeds to full speed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ramp: Option<Span>,
    /// Who is told of `brake_engaged` and `brake_released`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify: Option<Notify>,
    /// Set by the server; ignored in requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(read_only)]
    pub status: Option<BrakeStatus>,
}

/// Where a brake stands.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct BrakeStatus {
    /// What it watches: `queue`, `kind` or `key`.
    pub scope: String,
    /// Which one; of a key `tenant/key`.
    pub name: String,
    /// How much it lets through.
    pub state: BrakeState,
    /// When it last engaged; `null`: it is released.
    pub since: Option<Instant>,
    /// Failures among the latest attempts; counted anew when it begins to open.
    pub failed: u32,
    /// Leases that it allows now; `null`: all.
    pub rate: Option<Rate>,
}
