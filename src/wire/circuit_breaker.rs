//! Defines the API types for circuit breakers, which the API calls brakes.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{BrakeMode, BrakeState, Instant, Notify, Rate, Span};

/// A circuit breaker. While most attempts fail, it lets only single probe attempts through and other executions wait.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Brake {
    /// `automatic`: engages when attempts fail; `manual`: engaged until the mode is changed; `off`: disabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<BrakeMode>,
    /// The circuit breaker engages when more than this percentage of recent attempts failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_failed: Option<u32>,
    /// Number of recent attempts to evaluate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<u32>,
    /// Time between two probes, the single trial attempts that an engaged circuit breaker lets through.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probe_every: Option<Span>,
    /// Shortest time from the first probe that succeeds to full speed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ramp: Option<Span>,
    /// Notifications for `brake_engaged` and `brake_released`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify: Option<Notify>,
    /// Set by the server; ignored in requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(read_only)]
    pub status: Option<BrakeStatus>,
}

/// The current status of a circuit breaker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct BrakeStatus {
    /// The type of object that the circuit breaker protects: `queue`, `kind` or `key`.
    pub scope: String,
    /// Name of the object; `tenant/key` for a concurrency key.
    pub name: String,
    /// Whether the circuit breaker is released, engaged or opening.
    pub state: BrakeState,
    /// When the circuit breaker last engaged. `null` if it is released.
    pub since: Option<Instant>,
    /// Number of failures among recent attempts. The count restarts when the state becomes `opening`.
    pub failed: u32,
    /// The current rate limit for leases; `null`: no limit.
    pub rate: Option<Rate>,
}
