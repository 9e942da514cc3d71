//! The protocol core: a [`Session`] per connection. Bytes in, [`Event`]s and bytes out; no I/O, no clock, no async.
//!
//! P1: nothing is allocated from a length that the client chose before that length was checked against a constant.
//! P2: each request of the transmission phase gets exactly one reply, and carries its cookie until then.
//! P3: no input panics. What breaks framing is a [`Violation`], after which nothing more is read.
//!
//! Called by `server::connection` (the handshake), `server::reader` (requests) and `server::writer` (replies).

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod context;
mod handshake;
mod option;
mod option_reply;
mod reply;
mod request;
mod session;
mod sparse;
pub mod spec;

#[cfg(test)]
mod tests;

pub use context::{Context, ContextIds, Snapshot};
pub use handshake::{Offer, OpenError, Tls, Violation};
pub use option::OptionError;
pub use reply::{Headers, ReplyStyle};
pub use request::{Command, Failure, Request};
pub use session::{Event, Session};
pub use sparse::{Run, find_runs};
