//! The transport, RFC 7143: a [`Login`], then a [`Session`]. Bytes in, events and PDUs out; no I/O, no clock, no async. Randomness is handed in.
//! No input panics, and nothing is allocated from a length that was not checked.
//! `ErrorRecoveryLevel` is 0 and `MaxConnections` 1: whatever can't be answered ends the connection, and its session with it.
//!
//! Called by `server::login` and `server::connection`.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod chap;
mod command;
mod header;
mod login;
mod out;
mod parameters;
mod refusal;
mod request;
mod session;
pub mod spec;
mod text;
mod transfer;

#[cfg(test)]
mod tests;

pub use chap::{Algorithm, Challenge, Chap, ChapError, Credentials, SameSecret};
pub use header::{Additional, Bhs, padding};
pub use login::{Access, Login, LoginEvent, Manners, Names, Settled};
pub use out::Out;
pub use parameters::Parameters;
pub use refusal::Refusal;
pub use request::TargetRecord;
pub use session::{Event, Manage, Session, TaskId, Violation};
pub use text::{Text, TextError};
pub use transfer::{Fault, Next};
