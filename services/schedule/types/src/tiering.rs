//! The settings of a tiering schedule, and its record of how long ago things happened
//! (docs/internals/control-plane.md#volume-activity).

use crate::{Invalid, Policy, Target, Timing, Zone};
use ashlar_types::{Name, PoolId, Revision, VolumeId};
use serde::{Deserialize, Serialize};

/// Gateways report every two seconds, so a shorter time cannot be measured.
const IDLE_SECONDS_MIN: u64 = 10;
const MOVES_MAX: u32 = 64;
/// The lowest rate that a job accepts.
const RATE_MIN: u64 = 1 << 20;
/// A volume moves late by up to one such part of the idle time.
const CHECKPOINTS: u64 = 32;
/// How late a run may be before the rest of the time is not counted.
const LATE_SECONDS: u64 = 60;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tiering {
    pub fast: Tier,
    pub cheap: Tier,
    /// A volume moves to the cheap pool after this long without a request.
    pub idle_seconds: u64,
    /// No move begins while this many volumes migrate into the two pools.
    pub moves_max: u32,
    /// Bytes per second for each move.
    pub rate: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tier {
    pub id: PoolId,
    /// As of the last run.
    pub name: Name,
}

/// The counts are of volumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moves {
    pub to_cheap: u64,
    pub to_fast: u64,
    /// Due, but held back by [`Tiering::moves_max`].
    pub waiting: u64,
}

/// Converts the metadata's revisions and volume ids to ages, so that the schedule stores nothing for each volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    /// The wall clock at the last run.
    read_at: u64,
    /// Oldest first.
    checkpoints: Vec<Checkpoint>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Checkpoint {
    /// Seconds before `read_at`.
    age: u64,
    revision: Revision,
    next_volume: VolumeId,
}

impl Tiering {
    pub const MOVES_DEFAULT: u32 = 2;

    pub fn pools(&self) -> [PoolId; 2] {
        [self.fast.id, self.cheap.id]
    }

    /// A volume returns to the fast pool only for a request more recent than this. The gap to `idle_seconds` keeps a
    /// volume from returning shortly before it would leave again.
    pub fn recent_seconds(&self) -> u64 {
        self.idle_seconds / 2
    }

    pub(crate) fn check(&self, policy: &Policy, target: &Target) -> Result<(), Invalid> {
        let why = if self.fast.id == self.cheap.id {
            "the fast and the cheap pool must differ".to_owned()
        } else if self.idle_seconds < IDLE_SECONDS_MIN {
            format!("the idle time must be at least {IDLE_SECONDS_MIN} seconds")
        } else if matches!(policy.timing, Timing::Every(seconds) if seconds > self.recent_seconds()) {
            "the interval can be at most half of the idle time, or runs would miss that a volume is in use".to_owned()
        } else if !(1..=MOVES_MAX).contains(&self.moves_max) {
            format!("a schedule runs 1 to {MOVES_MAX} moves at once, not {}", self.moves_max)
        } else if self.rate.is_some_and(|rate| rate < RATE_MIN) {
            "the rate must be at least 1 MiB per second".to_owned()
        } else if policy.keep.total() > 0 || policy.verify.is_some() {
            "a tiering schedule makes no copies, so it takes no --keep or --verify option".to_owned()
        } else if !matches!(
            target,
            Target::Pools { .. } | Target::Label { .. } | Target::Labels { .. } | Target::Volumes { group: None, .. }
        ) {
            "a tiering schedule covers the volumes of its two pools; only --volumes or --label can narrow that"
                .to_owned()
        } else {
            return Ok(());
        };
        Err(Invalid(why))
    }
}

impl Timeline {
    /// Adds the time since the last run, and the present state of the metadata, which must have been read before `now`.
    /// An outage looks like a clock that was set ahead, so little more than one interval counts.
    pub fn advance(&mut self, policy: &Policy, now: u64, revision: Revision, next_volume: VolumeId) {
        let Some(Tiering { idle_seconds, .. }) = policy.tiering else { return };
        let due = Zone::named(&policy.zone).and_then(|zone| policy.timing.next(&zone, self.read_at, self.read_at));
        let elapsed = now.min(due.unwrap_or(self.read_at).saturating_add(LATE_SECONDS)).saturating_sub(self.read_at);
        self.read_at = now;
        self.checkpoints.iter_mut().for_each(|checkpoint| checkpoint.age = checkpoint.age.saturating_add(elapsed));
        if self.checkpoints.last().is_none_or(|newest| newest.age > idle_seconds / CHECKPOINTS) {
            self.checkpoints.push(Checkpoint { age: 0, revision, next_volume });
        }
        // Of those beyond the idle time, the newest decides. The oldest stays for a longer idle time, and for display.
        let old = self.checkpoints.iter().take_while(|checkpoint| checkpoint.age >= idle_seconds).count();
        if old > 2 {
            self.checkpoints.drain(1..old - 1);
        }
    }

    /// For at least how many seconds the volume has existed without a release.
    pub fn age_of(&self, volume: VolumeId, released: Revision) -> u64 {
        let is_later = |checkpoint: &&Checkpoint| volume < checkpoint.next_volume && released <= checkpoint.revision;
        self.checkpoints.iter().find(is_later).map_or(0, |checkpoint| checkpoint.age)
    }
}
