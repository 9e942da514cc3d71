//! Who is who in a cluster. One [`Authority`] signs certificates that name an [`Identity`]: cluster, role and host.
//!
//! A process has one PEM file, named by the key `credentials` of its configuration, and loads it as [`Credentials`]. Those give a
//! rustls configuration for each new connection, from the file as it is then, so a renewal needs no restart. Peers are checked by CA,
//! cluster and role, never by address. What a role may do is decided by whoever is asked. Why: docs/internals/protocol.md#authentication.

#![forbid(unsafe_code)]

pub mod administrators;
mod authority;
mod certificate;
mod credentials;
pub mod directory;
mod error;
pub mod hosts;
mod https_names;
mod identity;
pub mod known_nodes;
pub mod local;
pub mod password;
mod pem_file;
pub mod plan;
pub mod replacement;
pub mod same_host;
mod tls;
mod token;
pub mod witness;

pub use authority::{Authority, Issued, Key, LIFETIME_DEFAULT};
pub use certificate::{Certificate, Fingerprint, unix_now, validity};
pub use credentials::Credentials;
pub use error::{Distrust, TrustError};
pub use https_names::{HTTPS_CERTIFICATE, HttpsNames};
pub use identity::{Identity, Role};
pub use pem_file::{make_private, write as write_private};
pub use tls::{server_name, tls_provider};
pub use token::{JoinToken, TokenError};

#[cfg(test)]
mod tests;
