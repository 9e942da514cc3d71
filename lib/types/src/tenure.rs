//! Tenures, and the NBD export names that carry one (docs/internals/gateway.md#fenced-guests).

use crate::control::AttachmentInfo;
use crate::{AttachmentId, ClusterId, StableId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// No name of a volume or snapshot has this character, and neither a URI nor a shell needs it escaped.
const SEPARATOR: char = '+';

/// The time for which a disk belongs to the same guests. It ends with a detach, a takeover or a revert, but not with a
/// gateway's crash or restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenure {
    /// The first 32 bits of the cluster's id.
    cluster: u32,
    volume: u64,
    attachment: u64,
    number: u32,
}

impl Tenure {
    /// `number` is [`Terms::tenure`](crate::export::Terms::tenure).
    pub fn new(cluster: ClusterId, volume: StableId, attachment: AttachmentId, number: u32) -> Tenure {
        let cluster = u32::try_from(cluster.0 >> 96).expect("32 bits are left");
        Tenure { cluster, volume: volume.0, attachment: attachment.0, number }
    }

    /// Returns `None` for an attachment from before level 8, whose gateway may not know qualified names.
    pub fn of(cluster: ClusterId, attachment: &AttachmentInfo) -> Option<Tenure> {
        let number = attachment.terms.tenure;
        (number > 0).then(|| Tenure::new(cluster, attachment.stable_id(), attachment.id, number))
    }

    pub fn is_of_same_volume(self, other: Tenure) -> bool {
        (self.cluster, self.volume) == (other.cluster, other.volume)
    }

    /// Splits an export name into the plain name and its tenure. A name with a malformed tenure is returned whole, and
    /// is then the name of no disk.
    pub fn split(export: &str) -> (&str, Option<Tenure>) {
        let parse = || {
            let (name, text) = export.split_once(SEPARATOR)?;
            let [cluster, volume, attachment, number] = text.split('-').collect::<Vec<_>>().try_into().ok()?;
            let tenure = Tenure {
                cluster: u32::from_str_radix(cluster, 16).ok()?,
                volume: volume.parse().ok()?,
                attachment: attachment.parse().ok()?,
                number: number.parse().ok()?,
            };
            Some((name, Some(tenure)))
        };
        parse().unwrap_or((export, None))
    }
}

/// Returns the export name of a disk, qualified by the tenure if there is one.
pub fn export_name(disk: impl fmt::Display, tenure: Option<Tenure>) -> String {
    match tenure {
        Some(Tenure { cluster, volume, attachment, number }) => {
            format!("{disk}{SEPARATOR}{cluster:08x}-{volume}-{attachment}-{number}")
        }
        None => disk.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// They stand in definitions of virtual machines.
    #[test]
    fn qualified_names_stay_as_they_are() {
        let tenure = Tenure::new(ClusterId(0x0a0b_0c0d << 96 | 5), StableId(7), AttachmentId(12), 1);
        assert_eq!(export_name("db-1@monday", Some(tenure)), "db-1@monday+0a0b0c0d-7-12-1");
        assert_eq!(Tenure::split("db-1@monday+0a0b0c0d-7-12-1"), ("db-1@monday", Some(tenure)));
        for plain in ["db-1", "db+", "db+0a-7-12", "db+0a-7-12-1-1", "db+xy-7-12-1", "db+0a-7-12-1+0a-7-12-1"] {
            assert_eq!(Tenure::split(plain), (plain, None));
        }
    }
}
