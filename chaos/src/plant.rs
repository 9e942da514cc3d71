//! The planted bugs: each is a [`Bug`] of the OSD core, or lies between the cores: between the
//! metadata service and who asks it (chaos/src/world/planted.rs), or a gateway and its disk (chaos/src/world/shrink.rs). The simulator is tested by them.

use ashlar_osd_core::Bug;
use std::fmt;
use std::str::FromStr;

macro_rules! plants {
    (
        osd { $($plant:ident, $name:literal;)+ }
        between { $($asked:ident, $asked_name:literal;)+ }
    ) => {
        /// A planted bug; what each does stands at [`Bug`], and in the simulated world.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Plant {
            $($plant,)+
            $($asked,)+
        }

        impl Plant {
            pub const ALL: &[Plant] = &[$(Plant::$plant,)+ $(Plant::$asked,)+];

            pub fn name(self) -> &'static str {
                match self { $(Plant::$plant => $name,)+ $(Plant::$asked => $asked_name,)+ }
            }

            /// The bug, if it is one of the OSD core.
            pub(crate) fn in_core(self) -> Option<Bug> {
                match self {
                    $(Plant::$plant => Some(Bug::$plant),)+
                    $(Plant::$asked)|+ => None,
                }
            }
        }
    };
}

plants! {
    osd {
        AckBeforeFlush, "ack-before-flush";
        NoFlush, "no-flush";
        FreesMissingFromSpaceMap, "frees-missing-from-space-map";
        FencesMissingFromTable, "fences-missing-from-table";
        SkipReconcile, "skip-reconcile";
        StaleEpochAccepted, "stale-epoch-accepted";
        NoReadLease, "no-read-lease";
        JoinerNotAwaited, "joiner-not-awaited";
        WriteOnMissingChunk, "write-on-missing-chunk";
        ForgottenRetryId, "forgotten-retry-id";
        SplitForgetsRetryIds, "split-forgets-retry-ids";
        MinSizeAtAdmissionOnly, "min-size-at-admission-only";
        BootIdIgnored, "boot-id-ignored";
        FloorSkipped, "floor-skipped";
        BarriersPassTogether, "barriers-pass-together";
        MapLeaseIgnored, "map-lease-ignored";
        StaleStackRead, "stale-stack-read";
        StackOfferedEarly, "stack-offered-early";
        ForgottenBase, "forgotten-base";
        ReadAcrossMerge, "read-across-merge";
        LayerPurgedEarly, "layer-purged-early";
        JoinerMissesMerge, "joiner-misses-merge";
        ComparedTooEarly, "compared-too-early";
        StaleJobWorker, "stale-job-worker";
        ReservationGivenAway, "reservation-given-away";
        WipeToldEarly, "wipe-told-early";
        ReplacedNotWiped, "replaced-not-wiped";
        LatePrepareAfterReport, "late-prepare-after-report";
        DamagedTailVetoes, "damaged-tail-vetoes";
        SwitchBeforeDurable, "switch-before-durable";
        GcTooEarly, "gc-too-early";
        OverlayDroppedAtEpochChange, "overlay-dropped-at-epoch-change";
        ParityFromMixedGenerations, "parity-from-mixed-generations";
        MemberReadsPastPrepared, "member-reads-past-prepared";
        NoMemberLease, "no-member-lease";
        ReplicaReadsPastPrepared, "replica-reads-past-prepared";
        NoReplicaLease, "no-replica-lease";
        OldMetadataTrusted, "old-metadata-trusted";
        MarkNotReported, "mark-not-reported";
        CopiesNotCompared, "copies-not-compared";
        MoverSkipsFlush, "mover-skips-flush";
        MoverKeepsOlderVersion, "mover-keeps-older-version";
        BypassIgnoresBuffer, "bypass-ignores-buffer";
        SiteGoesOnAlone, "site-goes-on-alone";
        LeasesWithinSite, "leases-within-site";
        LastCopyUnconfirmed, "last-copy-unconfirmed";
    }
    between {
        ScratchKept, "scratch-kept";
        UnfencedMove, "unfenced-move";
        ShrinkWithoutDiscard, "shrink-without-discard";
        ZeroesNotCopied, "zeroes-not-copied";
        KeyNotFetched, "key-not-fetched";
        InsyncBelowK, "insync-below-k";
        TwinEvictsOriginal, "twin-evicts-original";
        OneReceiptSuffices, "one-receipt-suffices";
        StaleCopyElected, "stale-copy-elected";
        HandoverForgetsNumbers, "handover-forgets-numbers";
    }
}

impl Plant {
    /// Whether it shows only when gateways read from replicas.
    pub fn needs_replica_reads(self) -> bool {
        matches!(self, Plant::ReplicaReadsPastPrepared | Plant::NoReplicaLease | Plant::LeasesWithinSite)
    }

    /// Whether it is a bug of hybrid OSDs only.
    pub fn needs_flash(self) -> bool {
        matches!(self, Plant::MoverSkipsFlush | Plant::MoverKeepsOlderVersion | Plant::BypassIgnoresBuffer)
    }

    /// Whether it is a bug of erasure-coded pools only.
    pub fn needs_code(self) -> bool {
        use Plant as P;
        matches!(
            self,
            P::SwitchBeforeDurable
                | P::GcTooEarly
                | P::OverlayDroppedAtEpochChange
                | P::ParityFromMixedGenerations
                | P::InsyncBelowK
                | P::MemberReadsPastPrepared
                | P::NoMemberLease
        )
    }
}

impl fmt::Display for Plant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Names no planted bug.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} is not a planted bug; there are: {}", Plant::ALL.iter().map(|p| p.name()).collect::<Vec<_>>().join(", "))]
pub struct UnknownPlant {
    name: String,
}

impl FromStr for Plant {
    type Err = UnknownPlant;
    fn from_str(name: &str) -> Result<Plant, UnknownPlant> {
        Plant::ALL.iter().copied().find(|p| p.name() == name).ok_or_else(|| UnknownPlant { name: name.to_owned() })
    }
}
