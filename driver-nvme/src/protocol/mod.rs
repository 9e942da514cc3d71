//! NVMe/TCP without I/O. A [`Link`] turns a connection's bytes into commands, and a [`Subsystem`] executes the commands
//! of all its links.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub(crate) mod auth;
mod command;
mod connect;
mod controller;
mod events;
mod identify;
mod link;
mod logs;
mod nvm;
mod output;
mod pdu;
mod reservations;
pub mod spec;
mod state;
mod subsystem;

pub use connect::{Connect, HostId};
pub use link::Link;
pub use reservations::{Registrant, ReservationKind, Reservations};
pub use state::{DiscoveryEntry, HostList, Ownership, Refusal, SubsystemState};
pub use subsystem::{Action, Query, QueueId, Subsystem};
