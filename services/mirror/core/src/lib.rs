//! The mirroring protocol without I/O (docs/internals/mirroring.md). The daemon and the simulator both drive it.
//!
//! A [`Driver`] compares the mirrors of two clusters and decides this side's next steps. A source turns the difference
//! between two points into pages with a [`Pager`], and a replica applies them with a [`Transfer`]. The module
//! [`procedure`] decides the steps of a switchover, a failover and a failback.

#![forbid(unsafe_code)]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod catalog;
mod digest;
mod driver;
mod page;
mod pager;
mod plan;
pub mod procedure;
mod transfer;

#[cfg(test)]
mod tests;

pub use digest::{DIGEST_RANGE_BYTES, Digester, RangeDigest};
pub use driver::{Action, Driver, Listing, Outcome};
pub use page::{Difference, PAGE_BYTES_MAX, Page, PageError, Run};
pub use pager::{Outline, Pager, fork, with_undone};
pub use transfer::{Transfer, Write};
