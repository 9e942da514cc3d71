//! The random identity of a volume.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Identifies a volume for its whole life, through renames, migrations and the bin. A [`VolumeId`](crate::VolumeId)
/// comes from a counter, which a site that is rolled back repeats; an identity is random. Clones, replicas and volumes
/// restored from backups have their own. It is written as 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct VolumeIdentity(pub u64);

impl fmt::Display for VolumeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl From<VolumeIdentity> for String {
    fn from(identity: VolumeIdentity) -> String {
        identity.to_string()
    }
}

impl TryFrom<String> for VolumeIdentity {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<VolumeIdentity, Self::Error> {
        u64::from_str_radix(&text, 16).map(VolumeIdentity)
    }
}
