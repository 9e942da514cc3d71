//! Pairing of clusters, and the authenticated connections between them (docs/guide/security.md#mirror-peers).
//!
//! [`pairing`] pins each cluster's certificate in the other's records. [`Links`] then opens and accepts
//! [`Connection`]s, which carry opaque messages within the peer's bandwidth limit.

#![forbid(unsafe_code)]

mod connection;
mod dial;
mod endpoint;
mod error;
mod frames;
mod hello;
mod links;
mod pacer;
pub mod pairing;
mod peer;
mod registry;
mod store;
mod tls;
mod token;

pub use connection::Connection;
pub use error::{Failure, LinkError, Refusal};
pub use links::Links;
pub use peer::{Peer, PeerChange, check_endpoint};
pub use registry::Invitation;
pub use store::{invitations, peers, published_endpoint};
pub use token::Token;

#[cfg(test)]
mod tests;
