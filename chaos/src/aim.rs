//! What a seed aims its faults at: uniform ones find little.

use crate::plant::Plant;
use ashlar_types::rng::Rng;
use std::fmt;
use std::str::FromStr;

macro_rules! aims {
    ($($aim:ident, $name:literal, $weight:literal, $doc:literal;)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Aim {
            $(#[doc = $doc] $aim,)+
        }

        impl Aim {
            pub const ALL: &[Aim] = &[$(Aim::$aim),+];

            pub fn name(self) -> &'static str {
                match self { $(Aim::$aim => $name,)+ }
            }

            pub fn describe(self) -> &'static str {
                match self { $(Aim::$aim => $doc,)+ }
            }

            fn weight(self) -> u64 {
                match self { $(Aim::$aim => $weight,)+ }
            }
        }
    };
}

aims! {
    Gentle, "gentle", 1, "no faults, many requests at once";
    Uniform, "uniform", 3, "any fault at any time, each seed its own mix";
    IsolatePrimary, "isolate-primary", 3, "a primary is cut from its peers and the metadata service, not from clients, some of which don't hear of its successor";
    PausedPrimary, "paused-primary", 2, "a primary stands still in mid-write, is replaced, and goes on; or is cut off from the metadata service while a member's disk is slow";
    Joiner, "joiner", 3, "a joining member, or its primary, fails during catch-up or right after it";
    RestartGrantor, "restart-grantor", 2, "who granted a lease restarts while the holder is cut off";
    LostBoot, "lost-boot", 2, "a primary restarts and its registration is lost or late";
    LostAdd, "lost-add", 2, "requests for configurations and news of them are lost";
    SecondFailure, "second-failure", 3, "another failure during activation or recovery";
    PowerLoss, "power-loss", 3, "all OSDs lose power at once, with what their disks had not flushed";
    DamagedTail, "damaged-tail", 2, "the end of one OSD's log is damaged while it is down";
    BitRot, "bit-rot", 1, "blocks of one OSD rot";
    BelowMinSize, "below-min-size", 2, "all members but one fail under load, then it too";
    TakeOver, "take-over", 3, "a volume is taken over while the old host is alive, paused, or cut off";
    Snapshots, "snapshots", 3, "volumes are snapshotted while gateways hear of it late or never, and OSDs fail";
    Clones, "clones", 3, "volumes are cloned, the clones snapshotted and cloned, while gateways hear of it late or crash, and OSDs fail";
    BreakConnections, "break-connections", 2, "connections break all the time, and answers with them";
    Scrub, "scrub", 1, "scrubs are asked for and withdrawn, and whoever does them fails";
    FullDisk, "full-disk", 1, "disks fill up";
    BadDisk, "bad-disk", 3, "one OSD's disk fails: reads, writes and flushes, wrong places, rotten index pages, all writes for seconds";
    DamagedFrames, "damaged-frames", 2, "bits of frames flip on the way";
    LateView, "late-view", 2, "a joining member hears of its configuration right after its primary has made it join";
    Shares, "shares", 0, "two volumes with shares wait for each other at the OSDs, while connections break and any other fault comes";
    DiskModes, "disk-modes", 0, "volumes are attached, detached and taken over in all disk modes, by gateways that are paused, cut off or crash";
    Moves, "moves", 0, "volumes move from gateway to gateway and back, while those are paused, cut off or crash";
    Placement, "placement", 0, "OSDs are emptied and filled, or given up and return, while those who leave PGs, join or lead them fail";
    Splits, "splits", 0, "the pool grows while members and clients hear of a split late, fail right after it, or leave one of the halves";
    Cluster, "cluster", 0, "three metadata nodes and nine OSDs on six hosts in three racks: hosts and racks are lost or cut off, Raft is partitioned, disks fail, OSDs come and go";
    LostBlocks, "lost-blocks", 0, "for a while nobody can read some of the data, and members have to join without it, while they or their primaries fail";
    LostShards, "lost-shards", 0, "an erasure-coded pool loses a disk while other members are away; the operator accepts the loss, and members fail while it is salvaged";
    Stripes, "stripes", 0, "an erasure-coded pool has a crash, a power loss or the loss of a member at a given step of a destage, a write of whole rows or a recovery";
    Migrations, "migrations", 0, "volumes migrate between two pools and back, while their gateways are paused, cut off or crash, answers are lost, and OSDs and workers fail";
    Rollbacks, "rollbacks", 0, "disks and metadata directories come back older, empty or twice, and the metadata is restored";
    Flash, "flash", 0, "hybrid OSDs lose power, their cached copies rot, and their caches are added, drained, replaced or lost";
    MovingSnapshots, "moving-snapshots", 0, "volumes migrate with their snapshots, which are taken, read, cloned and deleted meanwhile, while gateways, OSDs and workers fail";
    NewKeys, "new-keys", 0, "as moving-snapshots, but most moves encrypt the volume or give it a new key, while the master key rotates";
    Sites, "sites", 0, "a pool is stretched over two sites with a witness: each of them is lost, and each link is cut one way or both";
    SlowNodes, "slow-nodes", 0, "as uniform, while metadata nodes, OSDs and gateways get a small share of a core";
    LastStanding, "last-standing", 0, "the members of a PG fail in turn, and some return while the last is down or cut off";
    Together, "together", 0, "each feature is drawn independently, and the faults of all their aims overlap";
}

/// What came after the others: each is drawn from a copy, so that the rest of the seeds stay what they were, by this stream and so many of a thousand seeds.
const LATER: [(Aim, u64, u64); 9] = [
    (Aim::DiskModes, 0x1a, 60),
    (Aim::Moves, 0x1b, 50),
    (Aim::Placement, 0x1c, 30),
    (Aim::Splits, 0x2a, 30),
    (Aim::Cluster, 0x2b, 10),
    (Aim::Shares, 0x71, 5),
    (Aim::Migrations, 0x3a, 30),
    (Aim::LostBlocks, 0x3b, 15),
    (Aim::Rollbacks, 0x3e, 60),
];

impl Aim {
    /// The aim of a seed that wasn't given one.
    pub fn draw(rng: &mut Rng) -> Aim {
        let is_drawn = |(_, stream, permille): &&(Aim, u64, u64)| rng.clone().fork(*stream).permille(*permille);
        let later = LATER.iter().find(is_drawn).map(|(aim, ..)| *aim);
        let drawn = Aim::draw_by_weight(rng);
        later.unwrap_or(drawn)
    }

    /// Whether the aim allows no unrelated fault (F1 in faults/mod.rs).
    pub(crate) fn is_alone(self) -> bool {
        use Aim as A;
        matches!(self, A::Gentle | A::DamagedTail | A::BitRot | A::BadDisk | A::Cluster | A::Rollbacks | A::Flash)
    }

    fn draw_by_weight(rng: &mut Rng) -> Aim {
        let total = Aim::ALL.iter().map(|a| a.weight()).sum();
        let mut left = rng.below(total);
        for aim in Aim::ALL {
            if left < aim.weight() {
                return *aim;
            }
            left -= aim.weight();
        }
        unreachable!("the draw is below the sum of the weights")
    }
}

/// The faults that bring a planted bug to light soonest.
pub fn aims_for(plant: Plant) -> &'static [Aim] {
    match plant {
        Plant::AckBeforeFlush | Plant::NoFlush => &[Aim::PowerLoss],
        Plant::FreesMissingFromSpaceMap | Plant::FencesMissingFromTable => &[Aim::Snapshots],
        Plant::SkipReconcile => &[Aim::SecondFailure, Aim::IsolatePrimary],
        Plant::StaleEpochAccepted | Plant::NoReadLease | Plant::ComparedTooEarly => &[Aim::IsolatePrimary],
        Plant::JoinerNotAwaited | Plant::WriteOnMissingChunk => &[Aim::Joiner],
        Plant::ForgottenRetryId => &[Aim::BreakConnections],
        Plant::SplitForgetsRetryIds => &[Aim::Splits],
        Plant::MinSizeAtAdmissionOnly => &[Aim::BelowMinSize],
        Plant::StaleCopyElected | Plant::LastCopyUnconfirmed => &[Aim::LastStanding],
        Plant::BootIdIgnored => &[Aim::LostBoot],
        Plant::FloorSkipped | Plant::ShrinkWithoutDiscard => &[Aim::TakeOver],
        Plant::StaleStackRead | Plant::ReadAcrossMerge | Plant::LayerPurgedEarly => &[Aim::Snapshots],
        Plant::HandoverForgetsNumbers => &[Aim::BreakConnections],
        Plant::JoinerMissesMerge | Plant::StackOfferedEarly | Plant::BarriersPassTogether => &[Aim::Snapshots],
        Plant::ForgottenBase | Plant::StaleJobWorker | Plant::MapLeaseIgnored => &[Aim::Clones],
        Plant::ReservationGivenAway => &[Aim::FullDisk],
        Plant::WipeToldEarly => &[Aim::PowerLoss, Aim::Joiner],
        // An OSD that starts wipes all that is free.
        Plant::ReplacedNotWiped => &[Aim::Gentle],
        Plant::LatePrepareAfterReport => &[Aim::PausedPrimary],
        Plant::DamagedTailVetoes => &[Aim::DamagedTail],
        Plant::SwitchBeforeDurable => &[Aim::PowerLoss, Aim::SecondFailure, Aim::Stripes],
        Plant::GcTooEarly | Plant::ParityFromMixedGenerations => &[Aim::Gentle, Aim::Joiner],
        Plant::OverlayDroppedAtEpochChange => &[Aim::SecondFailure],
        Plant::MemberReadsPastPrepared | Plant::ReplicaReadsPastPrepared => &[Aim::Gentle, Aim::BreakConnections],
        Plant::NoMemberLease | Plant::NoReplicaLease => &[Aim::IsolatePrimary],
        Plant::InsyncBelowK => &[Aim::BelowMinSize],
        Plant::MoverSkipsFlush => &[Aim::PowerLoss],
        Plant::MoverKeepsOlderVersion | Plant::BypassIgnoresBuffer => &[Aim::Flash],
        Plant::ScratchKept => &[Aim::DiskModes],
        Plant::UnfencedMove => &[Aim::Moves],
        Plant::ZeroesNotCopied => &[Aim::MovingSnapshots],
        Plant::KeyNotFetched => &[Aim::NewKeys],
        Plant::SiteGoesOnAlone | Plant::LeasesWithinSite | Plant::OneReceiptSuffices => &[Aim::Sites],
        Plant::OldMetadataTrusted | Plant::MarkNotReported | Plant::CopiesNotCompared | Plant::TwinEvictsOriginal => {
            &[Aim::Rollbacks]
        }
    }
}

impl fmt::Display for Aim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Names no aim.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} is no aim; there are: {}", Aim::ALL.iter().map(|a| a.name()).collect::<Vec<_>>().join(", "))]
pub struct UnknownAim {
    name: String,
}

impl FromStr for Aim {
    type Err = UnknownAim;
    fn from_str(name: &str) -> Result<Aim, UnknownAim> {
        Aim::ALL.iter().copied().find(|a| a.name() == name).ok_or_else(|| UnknownAim { name: name.to_owned() })
    }
}
