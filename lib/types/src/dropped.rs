//! Counts of the messages from other OSDs that an OSD has ignored. Each reconfiguration causes a few; a count that
//! keeps growing in a stable cluster points to a bug.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropReason {
    /// The sender's link is not established, or the view does not name its process.
    UnknownSender,
    /// The message is of a kind that does not belong on its connection.
    Unexpected,
    UnknownPg,
    NotMember,
    OtherEpoch,
    /// The epoch is current, but this OSD is not in the role or the stage that the message is for.
    OtherRole,
    /// It answers a request that is complete or was given up.
    NotAwaited,
}

impl DropReason {
    /// The control protocol sends the counts in this order, so new reasons go at the end.
    pub const ALL: [DropReason; 7] = [
        DropReason::UnknownSender,
        DropReason::Unexpected,
        DropReason::UnknownPg,
        DropReason::NotMember,
        DropReason::OtherEpoch,
        DropReason::OtherRole,
        DropReason::NotAwaited,
    ];

    pub fn name(self) -> &'static str {
        match self {
            DropReason::UnknownSender => "unknown_sender",
            DropReason::Unexpected => "unexpected",
            DropReason::UnknownPg => "unknown_pg",
            DropReason::NotMember => "not_member",
            DropReason::OtherEpoch => "other_epoch",
            DropReason::OtherRole => "other_role",
            DropReason::NotAwaited => "not_awaited",
        }
    }
}

/// Counts since the process started, in the order of [`DropReason::ALL`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<u64>", into = "Vec<u64>")]
pub struct Dropped(pub [u64; DropReason::ALL.len()]);

/// Another version may count more or fewer reasons.
impl From<Vec<u64>> for Dropped {
    fn from(counts: Vec<u64>) -> Dropped {
        Dropped(std::array::from_fn(|reason| counts.get(reason).copied().unwrap_or(0)))
    }
}

impl From<Dropped> for Vec<u64> {
    fn from(dropped: Dropped) -> Vec<u64> {
        dropped.0.to_vec()
    }
}

impl Dropped {
    pub fn count(&mut self, reason: DropReason) {
        self.0[reason as usize] += 1;
    }

    pub fn of(&self, reason: DropReason) -> u64 {
        self.0[reason as usize]
    }
}
