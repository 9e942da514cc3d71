//! Names and sentences that the command line and the dashboard show in place of ids and log records.
//!
//! Everything below those two uses cluster names only (docs/internals/control-plane.md#names-and-sentences).

pub mod log;
pub mod names;
pub mod text;
