//! The rules under which a log entry is applied. A node replays the log of a cluster that an earlier release has left, and
//! must reach the state that this release reached: refused requests are in the log too, and the OSDs' disks name the
//! barriers and revisions that handlers gave out. So these rules are a stored format, and never change.
//!
//! A cluster that serves has all of them. Only `apply` and the restore of an old backup need to ask.

use super::ClusterState;
use super::volumes::volume::VOLUMES_PER_POOL_MAX;
use ashlar_types::Level;
use ashlar_types::records::RecordsChange;

/// Of 0.1.0, the first release.
pub(super) const FIRST_LEVEL: Level = Level(4);
/// Of 0.2.0.
const FIVE: Level = Level(5);
/// Of 0.3.0.
const SIX: Level = Level(6);

#[derive(Clone, Copy, Debug)]
pub(super) struct Rules(pub(super) Level);

impl ClusterState {
    pub(super) fn rules(&self) -> Rules {
        Rules(self.level)
    }
}

impl Rules {
    /// The lowest level with [`Rules::has_history`].
    pub(super) const HISTORY_LEVEL: Level = FIVE;

    pub(super) fn record_value_bytes_max(self) -> usize {
        RecordsChange::VALUE_BYTES_MAX + if self.0 >= FIVE { RecordsChange::RENAME_BYTES } else { 0 }
    }

    pub(super) fn volumes_per_pool_max(self) -> usize {
        if self.0 >= Level::SEVEN { VOLUMES_PER_POOL_MAX } else { 40_000 }
    }

    pub(super) fn layers_per_pool_max(self) -> Option<usize> {
        (self.0 < Level::SEVEN).then_some(100_000)
    }

    /// The state has eras and the marks of disks (history.rs).
    pub(super) fn has_history(self) -> bool {
        self.0 >= FIVE
    }

    /// Records of the volume API claim their volumes (owner.rs).
    pub(super) fn has_owners(self) -> bool {
        self.0 >= FIVE
    }

    /// Barriers describe their volumes' stacks (lineage.rs).
    pub(super) fn records_lineages(self) -> bool {
        self.0 >= FIVE
    }

    /// Volumes have random identities (identity.rs).
    pub(super) fn has_identities(self) -> bool {
        self.0 >= SIX
    }

    /// A lineage says which attachments may use its stack without a grant.
    pub(super) fn offers_stacks(self) -> bool {
        self.0 >= SIX
    }

    /// A volume remembers when it last lost a holder.
    pub(super) fn records_releases(self) -> bool {
        self.0 >= SIX
    }

    /// An OSD remembers that an operator has removed its class.
    pub(super) fn remembers_removed_classes(self) -> bool {
        self.0 >= SIX
    }

    /// The leader chooses the merges of a degraded pool (merge/review.rs).
    pub(super) fn reviews_merges(self) -> bool {
        self.0 >= SIX
    }

    /// A volume with snapshots can move.
    pub(super) fn moves_snapshots(self) -> bool {
        self.0 >= SIX
    }

    /// A member of a mirror can move.
    pub(super) fn moves_mirrored_volumes(self) -> bool {
        self.0 >= SIX
    }

    /// A mirror carries its volumes' labels and settings.
    pub(super) fn mirrors_settings(self) -> bool {
        self.0 >= SIX
    }

    /// A replica without points is not taken for an empty one (M8).
    pub(super) fn protects_replicas_without_points(self) -> bool {
        self.0 >= SIX
    }

    /// A deleted replica goes to the bin, whatever its pool's retention.
    pub(super) fn bins_deleted_replicas(self) -> bool {
        self.0 >= SIX
    }

    /// The barriers and merges of a small volume involve only its own PGs (span.rs).
    pub(super) fn has_spans(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A barrier names the gone volumes of the barrier that it replaces.
    pub(super) fn inherits_gone_ids(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// Repeated barriers name every volume of the pool that is gone.
    pub(super) fn fences_deleted_volumes(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A PG remembers the members that left with all its writes (complete.rs).
    pub(super) fn tracks_complete_members(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A cluster with many PGs runs more merges at once.
    pub(super) fn scales_merges_with_pgs(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A non-persistent volume can move.
    pub(super) fn moves_nonpersistent_volumes(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A volume can move again before its tail is complete (Q4).
    pub(super) fn moves_on_from_tails(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A lineage tells a restore of the metadata where a volume has moved.
    pub(super) fn records_moves(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A thick volume stays thick in its new pool, even if its reservation is short there.
    pub(super) fn keeps_reservations_through_moves(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A former backing names the backing that its volume has moved to.
    pub(super) fn names_successors(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A backing that has lost its tail lets go of the source of its move.
    pub(super) fn releases_unread_sources(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A wipe reaches the deleted ancestors that only its volume reads.
    pub(super) fn wipes_deleted_ancestors(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A key remembers that only this site has asked for encryption.
    pub(super) fn tracks_local_keys(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A full list of erasures drops the complete ones before the pending ones.
    pub(super) fn forgets_complete_erasures_first(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A mirror's primary can be reverted.
    pub(super) fn reverts_mirrored_volumes(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A replica's record names only the protections that its volume has.
    pub(super) fn forgets_lost_protection(self) -> bool {
        self.0 >= Level::SEVEN
    }

    /// A mirror gives up a transfer that would hold up a member's move for ever.
    pub(super) fn aborts_transfers_for_moves(self) -> bool {
        self.0 >= Level::SEVEN
    }
}
