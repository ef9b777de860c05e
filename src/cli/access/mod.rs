//! Implements the commands that the help lists under "Tenants and access".

pub(crate) mod audit;
pub(crate) mod feed;
pub(crate) mod invite;
pub(crate) mod login;
mod port_forward;
pub(crate) mod tenant;
pub(crate) mod token;
