//! Schedules as the metadata service stores them, and the rules for their times and retention (docs/guide/schedules.md).
//!
//! A schedule is one JSON record with its definition and its progress. Every step of a run is conditional on that
//! record's revision, so an edit, a pause or the end of the run fences all schedulers that have not seen it. Times are
//! seconds since 1970.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod progress;
pub mod protection;
mod record;
mod retention;
mod schedule;
mod tiering;
mod timing;

pub use ashlar_types::control::ScheduleId;
pub use progress::{Failure, Outcome, Progress, Run, State};
pub use record::{KEY_PREFIX, METADATA_PREFIX, Stored};
pub use retention::Retention;
pub use schedule::{Action, LabelSelector, Member, Origin, Policy, Schedule, Target};
pub use tiering::{Moves, Tier, Tiering, Timeline};
pub use timing::{Timing, Zone};

/// Why a schedule's definition is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(pub String);
