//! Quality of service: the most that a volume may take, which gateways enforce, and its part of a busy OSD, which OSDs do.

use serde::{Deserialize, Serialize};

/// What is set for a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Qos {
    pub limits: Limits,
    pub share: Share,
}

/// Upper bounds. A request obeys all that apply to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    pub read_iops: Rate,
    pub write_iops: Rate,
    pub total_iops: Rate,
    pub read_bytes: Rate,
    pub write_bytes: Rate,
    pub total_bytes: Rate,
    /// A request of more bytes than this counts as proportionally many operations. 0: each counts as one.
    pub operation_bytes: u32,
}

/// One bound, in operations or bytes a second. 0 means "not set" in every field, as it does in libvirt and Cinder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    /// The sustained rate. Beside `per_gib` it is the most that this comes to.
    pub per_second: u64,
    /// The sustained rate for each GiB of the volume's size.
    pub per_gib: u64,
    /// The least that `per_gib` comes to.
    pub at_least: u64,
    /// The rate of a burst, which is earned by staying below the sustained rate.
    pub burst: u64,
    /// How long a burst may last; one second if not set.
    pub burst_seconds: u32,
}

/// A volume's claim on OSDs that have more work than they can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    /// Busy volumes are served in the ratio of their weights: 1 to [`Share::WEIGHT_MAX`].
    pub weight: u32,
    /// Operations a second, of all OSDs together, that are served before weights count.
    pub reserved_iops: u32,
}

impl Share {
    pub const WEIGHT_DEFAULT: u32 = 1000;
    pub const WEIGHT_MAX: u32 = 1_000_000;
}

impl Default for Share {
    fn default() -> Share {
        Share { weight: Share::WEIGHT_DEFAULT, reserved_iops: 0 }
    }
}
