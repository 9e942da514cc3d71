//! The level of a cluster: which protocols and formats its daemons use with each other.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A program serves at the levels from [`Level::OLDEST`] to its own, and uses nothing above its cluster's. So two neighbouring releases work
/// together until the level is raised, which is refused while the older one runs. A level never falls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Level(pub u32);

impl Level {
    /// The level of release 0.4.0.
    pub const SEVEN: Level = Level(7);
    /// The safe defaults: private attachments, TLS between hosts, a bin in every pool, and a `min_size` that follows the pool.
    pub const EIGHT: Level = Level(8);
    /// The lowest at which this program serves. The metadata of a cluster below it is opened only to be raised.
    pub const OLDEST: Level = Level::SEVEN;
    /// The highest that this program supports; new clusters begin there.
    pub const NEWEST: Level = Level::EIGHT;
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "level {}", self.0)
    }
}
