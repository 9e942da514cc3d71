//! An OSD that is slow to reply reports that its disk is working.

use ashlar_types::PgId;

/// Sent without a request, on the connections that other OSDs have opened. It postpones their timeouts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The disk has completed every operation that it was given longer ago than this.
    pub oldest_micros: u64,
    /// The operations that the disk has completed lately.
    pub ops_per_second: u32,
    /// Whether the sender is writing pushes.
    pub is_catching_up: bool,
    /// PGs whose changes have been waiting for the disk for a while.
    pub storing: Vec<PgId>,
    /// The same for reads.
    pub reading: Vec<PgId>,
}
