//! The HTTP endpoints of the control plane.

pub(crate) mod plans;
pub(crate) mod providers;
pub(crate) mod resources;
