//! The state, health, load and history of a cluster.

pub mod events;
pub mod health;
pub mod metrics;
pub mod notify;
pub mod perf;
pub mod status;
pub mod top;
