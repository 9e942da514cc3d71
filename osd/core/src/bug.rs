//! The places where the simulator plants bugs (CONTRIBUTING.md#cores-and-shells). Daemons are built without the
//! feature `plants`, so the compiler drops the branches.

/// One planted bug each; the names are those of `ashlar chaos sim --plant`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Answers a prepare when it is written, before it is flushed.
    AckBeforeFlush,
    /// Never flushes.
    NoFlush,
    /// A new primary keeps all of its own undecided writes and asks nobody.
    SkipReconcile,
    /// R3: prepares of an epoch older than the promised one are taken.
    StaleEpochAccepted,
    /// R5: reads are served without leases.
    NoReadLease,
    /// R1: a write is answered without the joining members that have its chunk.
    JoinerNotAwaited,
    /// R8: a write to a chunk that wasn't pushed yet is taken by a joining member.
    WriteOnMissingChunk,
    /// R10: only the last few retry ids are kept.
    ForgottenRetryId,
    /// R10: the new half of a split PG gets no retry ids.
    SplitForgetsRetryIds,
    /// R12: `min_size` isn't checked when a write is answered.
    MinSizeAtAdmissionOnly,
    /// R7: a restarted primary goes on in the epoch it held, and by the name of the process that held it: clients and peers refuse
    /// any other.
    BootIdIgnored,
    /// Fencing: barriers are reported as passed without a floor.
    FloorSkipped,
    /// R24: a PG that has passed one barrier of a view is reported for all of them.
    BarriersPassTogether,
    /// R28: a barrier passes while a fenced client still trusts its map of a clone.
    MapLeaseIgnored,
    /// A wipe is told as done at once, of which nothing was done.
    WipeToldEarly,
    /// F1: what a checkpoint finds to be replaced is not wiped.
    ReplacedNotWiped,
    /// L2: reads by an older stack are served when a newer one is.
    StaleStackRead,
    /// A primary offers the new stack of a shared volume or a group before all PGs have passed the barriers.
    StackOfferedEarly,
    /// Layers: a write that covers an unwritten block of a clone partly takes the rest for zeroes.
    ForgottenBase,
    /// M2: a read through the stack that a merge has overtaken is answered all the same.
    ReadAcrossMerge,
    /// A primary says that nothing is left of a layer that it has begun to merge.
    LayerPurgedEarly,
    /// J6: a joining member that took no part in a merge drops the lower chunk, and is never pushed the upper one.
    JoinerMissesMerge,
    /// Jobs: a fill is done by what its worker knew, over what was written meanwhile.
    StaleJobWorker,
    /// W2: what a compare-and-write expects is compared before its turn has come.
    ComparedTooEarly,
    /// Space: credit out of what is reserved is granted for any volume.
    ReservationGivenAway,
    /// R4: a member reports without waiting for the prepares that it has under way.
    LatePrepareAfterReport,
    /// R4: a member whose log is damaged reports as if it could tell.
    DamagedTailVetoes,
    /// EC2: a new generation is committed when the primary alone has its shards.
    SwitchBeforeDurable,
    /// D2: a stripe is freed when one of its blocks is zeroed, though others are still in it.
    GcTooEarly,
    /// EC1: a new primary takes what it doesn't hold of the overlay for zeroes.
    OverlayDroppedAtEpochChange,
    /// EC2: a destage leaves the parity of the generation before.
    ParityFromMixedGenerations,
    /// MR1: a member answers a read although a write to the block is prepared.
    MemberReadsPastPrepared,
    /// MR2: a member answers reads without leases.
    NoMemberLease,
    /// R19: a replica answers a read although a write to its blocks is prepared.
    ReplicaReadsPastPrepared,
    /// R19: a replica answers reads without leases.
    NoReplicaLease,
    /// R14: the disk neither records views nor presents any evidence.
    OldMetadataTrusted,
    /// R15: heartbeats don't say how far the disk has got.
    MarkNotReported,
    /// R16: members don't compare their recent writes.
    CopiesNotCompared,
    /// SM1: a checkpoint omits the blocks that it frees from the space map.
    FreesMissingFromSpaceMap,
    /// A checkpoint omits the raised fences from the fence table.
    FencesMissingFromTable,
    /// The blocks of a relabelled chunk keep their old stamps.
    RelabelKeepsStamps,
    /// RW2: a merge records addresses that a rewrite is about to free.
    MergeDuringRewrite,
    /// HY4: the mover frees the write buffer without flushing the disk.
    MoverSkipsFlush,
    /// HY1: of two versions of a block in one round, the mover writes the older one.
    MoverKeepsOlderVersion,
    /// HY2: a large write goes only to the disk, although the write buffer has an older version of a block.
    BypassIgnoresBuffer,
    /// R22: a primary acknowledges writes without a silent site, before the metadata service has chosen a winner.
    SiteGoesOnAlone,
    /// R22: a replica serves reads with the leases of its own site alone.
    LeasesWithinSite,
    /// R27: a primary below `min_size` serves reads without a lease from the metadata service.
    LastCopyUnconfirmed,
}

#[cfg(feature = "plants")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

#[cfg(feature = "plants")]
impl Bug {
    /// Plants this bug in all cores of the calling thread, in place of any other. Call it before creating them.
    pub fn plant(self) {
        PLANTED.set(Some(self));
    }

    pub(crate) fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }
}

#[cfg(not(feature = "plants"))]
impl Bug {
    #[inline(always)]
    pub(crate) fn is_planted(self) -> bool {
        false
    }
}
