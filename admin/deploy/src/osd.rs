//! The commands that set up OSDs on this machine. Each checks all drives before it writes to one, and can be repeated
//! after an interruption.

pub mod adopt;
pub mod cache;
pub mod create;
mod maintenance;
mod proposal;
pub mod remove;
mod runner;
