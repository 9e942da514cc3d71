//! The scheduler's decisions: which volumes a run covers, what it creates and deletes, and which schedules travel with
//! mirrors (docs/guide/schedules.md).
//!
//! All effects and the clock are behind [`Host`], so the tests run the same code as the daemon. The functions keep no
//! state between calls: each may be dropped at any `await`, repeated, or run by several processes at once.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod backups;
mod carry;
mod expiry;
mod host;
mod locks;
mod moves;
pub mod protection;
pub mod reads;
mod run;
mod selection;
mod snapshots;
pub mod tiering;

pub use carry::{Exchange, exchange, local_id};
pub use expiry::expired;
pub use host::{Backup, Host, Metadata, Repository, RequestError, SaveError};
pub use run::run;
pub use selection::{Selection, select};
