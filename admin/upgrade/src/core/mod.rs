//! The decisions of a rolling upgrade.
//!
//! What is left to do follows from the daemons' versions each time, and not from a stored plan. So any coordinator can
//! continue, and daemons may be added, removed or restarted by hand meanwhile.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod cluster;
mod guard;
mod operator;
mod order;
mod planner;
mod waits;

pub use cluster::{Agent, Cluster, Daemon, Kind, Software};
pub use guard::{Outage, WhatIf};
pub use operator::{Refusal, cancel, check_level, check_start, has_older_node, pause, resume, start};
pub use order::{Listener, Order};
pub use planner::{Action, Decision, MAINTENANCE_SECONDS, Plan, Planner};
