//! The level of a cluster: which protocols and formats its daemons use with each other.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A program supports all levels up to its own, and uses nothing above its cluster's. So old and new programs work together until the
/// level is raised, which is refused while an old one is left. A level never falls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Level(pub u32);

impl Level {
    /// Metadata log 10 and state 8. Programs that tell no level support this one.
    pub const ONE: Level = Level(1);
    /// Metadata log 11 and state 9.
    pub const TWO: Level = Level(2);
    /// Metadata log 12 and state 10.
    pub const THREE: Level = Level(3);
    /// Metadata log 12 and state 11.
    pub const FOUR: Level = Level(4);
    /// Metadata log 13 and state 12; superblock 3 on the disks of OSDs.
    pub const FIVE: Level = Level(5);
    /// Disk format 2 on the disks of OSDs. The metadata has the versions of level 5, with more fields.
    pub const SIX: Level = Level(6);
    /// Barriers share reports and log entries, a small volume involves only its own PGs, and pools are larger.
    pub const SEVEN: Level = Level(7);
    /// The safe defaults: private attachments, TLS between hosts, a bin in every pool, and a `min_size` that follows the pool.
    pub const EIGHT: Level = Level(8);
    /// The highest that this program supports; new clusters begin there.
    pub const NEWEST: Level = Level::EIGHT;
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "level {}", self.0)
    }
}
