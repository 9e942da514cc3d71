//! An NVMe/TCP target (NVMe 1.4, with the authentication of 2.0). Each subsystem has one namespace, which is a
//! [`ashlar_types::BlockDevice`]. [`protocol`] holds the state machines, and [`Server`] connects them to sockets.

#![forbid(unsafe_code)]

pub mod protocol;
mod server;
#[cfg(test)]
mod tests;

pub use protocol::{
    DiscoveryEntry, HostId, HostList, Ownership, Refusal, Registrant, ReservationKind, Reservations, SubsystemState,
};
pub use server::{Loaded, Peer, Server, Subsystems, SubsystemsFuture, Tap};
