//! The planted bugs: each is one constant of the OSD core's [`Policy`] set the wrong way, or lies between the cores: between the
//! metadata service and who asks it (chaos/src/world/planted.rs), or a gateway and its disk (chaos/src/world/shrink.rs). The simulator is tested by them.
//! A package of its own, since the whole core is compiled once for each bug: the simulator and its unit tests share that.

mod machine;

pub use machine::OsdMachine;

use ashlar_osd_core::{Honest, Osd, OsdConfig, Policy};
use ashlar_types::Tick;
use std::fmt;
use std::str::FromStr;

macro_rules! plants {
    (
        osd { $($plant:ident, $name:literal, $constant:ident;)+ }
        between { $($asked:ident, $asked_name:literal;)+ }
    ) => {
        /// A planted bug; what each does stands at the constants of [`Policy`], and in the simulated world.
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
        }

        mod policies {
            use super::Policy;
            $(
                #[derive(Clone, Copy, Debug)]
                pub struct $plant;
                impl Policy for $plant {
                    const $constant: bool = true;
                }
            )+
        }

        /// An OSD core with the bug, or the honest one.
        pub fn new_machine(plant: Option<Plant>, config: OsdConfig, now: Tick) -> Box<dyn OsdMachine> {
            match plant {
                None $(| Some(Plant::$asked))+ => Box::new(Osd::<Honest>::new(config, now)),
                $(Some(Plant::$plant) => Box::new(Osd::<policies::$plant>::new(config, now)),)+
            }
        }
    };
}

plants! {
    osd {
        AckBeforeFlush, "ack-before-flush", ACK_BEFORE_FLUSH;
        NoFlush, "no-flush", NO_FLUSH;
        SkipReconcile, "skip-reconcile", SKIP_RECONCILE;
        StaleEpochAccepted, "stale-epoch-accepted", STALE_EPOCH_ACCEPTED;
        NoReadLease, "no-read-lease", NO_READ_LEASE;
        JoinerNotAwaited, "joiner-not-awaited", JOINER_NOT_AWAITED;
        WriteOnMissingChunk, "write-on-missing-chunk", WRITE_ON_MISSING_CHUNK;
        ForgottenRetryId, "forgotten-retry-id", FORGOTTEN_RETRY_ID;
        SplitForgetsRetryIds, "split-forgets-retry-ids", SPLIT_FORGETS_RETRY_IDS;
        MinSizeAtAdmissionOnly, "min-size-at-admission-only", MIN_SIZE_AT_ADMISSION_ONLY;
        BootIdIgnored, "boot-id-ignored", BOOT_ID_IGNORED;
        FloorSkipped, "floor-skipped", FLOOR_SKIPPED;
        StaleStackRead, "stale-stack-read", STALE_STACK_READ;
        ForgottenBase, "forgotten-base", FORGOTTEN_BASE;
        ReadAcrossMerge, "read-across-merge", READ_ACROSS_MERGE;
        LayerPurgedEarly, "layer-purged-early", LAYER_PURGED_EARLY;
        ComparedTooEarly, "compared-too-early", COMPARED_TOO_EARLY;
        StaleJobWorker, "stale-job-worker", STALE_JOB_WORKER;
        ReservationGivenAway, "reservation-given-away", RESERVATION_GIVEN_AWAY;
        WipeToldEarly, "wipe-told-early", WIPE_TOLD_EARLY;
        ReplacedNotWiped, "replaced-not-wiped", REPLACED_NOT_WIPED;
        LatePrepareAfterReport, "late-prepare-after-report", LATE_PREPARE_AFTER_REPORT;
        DamagedTailVetoes, "damaged-tail-vetoes", DAMAGED_TAIL_VETOES;
    }
    between {
        ScratchKept, "scratch-kept";
        UnfencedMove, "unfenced-move";
        ShrinkWithoutDiscard, "shrink-without-discard";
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
