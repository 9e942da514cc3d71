//! The health model behind `ashlar health`, the metrics and the dashboard (docs/reference/health.md).
//!
//! [`gather()`] collects a [`Snapshot`], and [`evaluate`] turns it into a [`Report`] without any I/O.

#![forbid(unsafe_code)]

pub mod ca;
mod checks;
mod code;
pub mod drives;
pub mod exposure;
pub mod findings;
mod forecast;
mod gather;
pub mod imports;
pub mod leaders;
pub mod mirrors;
pub mod moves;
pub mod pgs;
pub mod placement;
pub mod probe;
mod protection;
mod report;
mod roster;
pub mod safety;
pub mod schedules;
pub mod scrubs;
pub mod sites;
mod snapshot;
pub mod space;
pub mod text;
pub mod upgrade;

pub use checks::{evaluate, evaluate_leaderless, is_scrub_overdue, unverified_wipe};
pub use code::{Code, UnknownCode, runbook_url};
pub use gather::{check, explain_failure, gather, gather_leaderless, gather_with};
pub use protection::{Protection, ProtectionCache};
pub use report::{Muted, PoolHealth, PoolState, Problem, Report, Severity, Symptom};
pub use snapshot::{Leaderless, LocalDirectory, Probe, Snapshot};
