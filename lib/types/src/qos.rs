//! Quality of service: the most that a volume may take, which gateways enforce, and its part of a busy OSD, which OSDs do.

mod settings;

pub use settings::Setting;

use crate::{PoolId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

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

/// What OSDs are told: the volumes whose share is not the default one.
pub type Shares = BTreeMap<VolumeId, (PoolId, Share)>;

/// Names settings as [`Qos::settings`] does.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QosError {
    #[error("{0:?} is not a QoS setting; use a name such as total_iops_sec, write_bytes_sec_max or maxReadBytes")]
    Unknown(String),
    #[error("{name}: {value:?} is not a whole number, or for bytes a size like 100MiB")]
    Unreadable { name: String, value: String },
    #[error("{name} must be at most {max}")]
    TooLarge { name: String, max: u64 },
    #[error("{name} needs {needs}")]
    Needs { name: String, needs: String },
    #[error("{name} must not be less than {than}")]
    Less { name: String, than: String },
}

impl Qos {
    /// Whether each value is in its range and has an effect.
    pub fn check(&self) -> Result<(), QosError> {
        match self.share.weight {
            0 => Err(QosError::Less { name: "weight".into(), than: "1".into() }),
            1..=Share::WEIGHT_MAX => self.limits.check(),
            _ => Err(QosError::TooLarge { name: "weight".into(), max: Share::WEIGHT_MAX.into() }),
        }
    }
}

impl Limits {
    /// Each with the name of its sustained rate.
    fn rates(&self) -> [(&'static str, Rate); 6] {
        let mut copy = *self;
        copy.rates_mut().map(|(name, rate)| (name, *rate))
    }

    fn rates_mut(&mut self) -> [(&'static str, &mut Rate); 6] {
        [
            ("read_iops_sec", &mut self.read_iops),
            ("write_iops_sec", &mut self.write_iops),
            ("total_iops_sec", &mut self.total_iops),
            ("read_bytes_sec", &mut self.read_bytes),
            ("write_bytes_sec", &mut self.write_bytes),
            ("total_bytes_sec", &mut self.total_bytes),
        ]
    }

    pub fn check(&self) -> Result<(), QosError> {
        self.rates().iter().try_for_each(|(name, rate)| rate.check(name))?;
        let counts_operations = [self.read_iops, self.write_iops, self.total_iops].iter().any(Rate::is_set);
        if self.operation_bytes > 0 && !counts_operations {
            return Err(QosError::Needs { name: "size_iops_sec".into(), needs: "an IOPS limit".into() });
        }
        Ok(())
    }
}

impl Rate {
    /// As in QEMU.
    pub const MAX: u64 = 1_000_000_000_000_000;
    pub const BURST_SECONDS_MAX: u32 = 86_400;

    fn is_set(&self) -> bool {
        self.per_second > 0 || self.per_gib > 0
    }

    /// For a volume of `size` bytes. `None`: there is no bound.
    pub fn sustained(&self, size: u64) -> Option<u64> {
        let most = Some(self.per_second).filter(|rate| *rate > 0);
        if self.per_gib == 0 {
            return most;
        }
        let scaled = (u128::from(self.per_gib) * u128::from(size)).div_ceil(1 << 30);
        let scaled = u64::try_from(scaled).unwrap_or(u64::MAX);
        Some(scaled.max(self.at_least).clamp(1, most.unwrap_or(Rate::MAX)))
    }

    fn check(&self, name: &str) -> Result<(), QosError> {
        let part = |suffix: &str| format!("{name}{suffix}");
        let values =
            [("", self.per_second), ("_per_gb", self.per_gib), ("_per_gb_min", self.at_least), ("_burst", self.burst)];
        if let Some((suffix, _)) = values.iter().find(|(_, value)| *value > Rate::MAX) {
            return Err(QosError::TooLarge { name: part(suffix), max: Rate::MAX });
        }
        Err(if self.burst_seconds > Rate::BURST_SECONDS_MAX {
            QosError::TooLarge { name: part("_burst_length"), max: Rate::BURST_SECONDS_MAX.into() }
        } else if self.at_least > 0 && self.per_gib == 0 {
            QosError::Needs { name: part("_per_gb_min"), needs: part("_per_gb") }
        } else if self.burst > 0 && !self.is_set() {
            QosError::Needs { name: format!("{name}_burst (or {name}_max)"), needs: part("") }
        } else if self.burst_seconds > 0 && self.burst == 0 {
            QosError::Needs { name: part("_burst_length"), needs: part("_burst") }
        } else if self.burst > 0 && self.burst < self.per_second {
            QosError::Less { name: format!("{name}_burst (or {name}_max)"), than: part("") }
        } else if self.per_second > 0 && self.per_second < self.at_least {
            QosError::Less { name: part(""), than: part("_per_gb_min") }
        } else {
            return Ok(());
        })
    }
}
