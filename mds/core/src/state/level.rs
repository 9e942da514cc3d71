//! Rolling upgrades: the cluster's [`Level`].
//! U1: the log and the snapshots are what programs of the cluster's level read. So the state that a higher level adds stays at its
//! default, and the leader proposes no command that [`Command::level`] puts above the cluster's level.

use super::rules::Rules;
use super::{ClusterState, Command, Outcome};
use ashlar_types::Level;

impl ClusterState {
    pub fn level(&self) -> Level {
        self.level
    }

    /// The leader has seen to it that all daemons support it.
    pub(super) fn level_raise(&mut self, level: Level) -> Outcome {
        assert!(level <= Level::NEWEST, "U1: the cluster goes to {level}, which this program does not support");
        if level <= self.level() {
            return self.unchanged();
        }
        // A raise may skip levels, and then makes the conversions of all of them.
        let before = std::mem::replace(&mut self.level, level);
        if !Rules(before).has_owners() && self.rules().has_owners() {
            self.adopt_owners();
        }
        if before < Level::EIGHT && level >= Level::EIGHT {
            self.adopt_automatic_redundancy();
        }
        self.seed_from_era();
        self.publish_all_mirror_settings();
        // Pools may grow from now on.
        self.layout_changes();
        self.done()
    }
}

impl Command {
    /// The lowest level at which a leader may propose this command.
    pub fn level(&self) -> Level {
        use Command as C;
        match self {
            C::Request(request) => request.properties().level,
            C::Audited { command, .. } | C::Seeded { command, .. } => command.level(),
            C::CertificatesFound { .. } | C::MakeRoom { .. } | C::UndoExpire { .. } => Level::EIGHT,
            C::OsdDown { .. }
            | C::OsdUp { .. }
            | C::Rebalance { .. }
            | C::ReserveJudged(_)
            | C::JobTake { .. }
            | C::BinExpire { .. }
            | C::BinClock { .. }
            | C::LockClock { .. }
            | C::PgsMove { .. }
            | C::OsdSilent { .. }
            | C::PoolPlaced { .. }
            | C::KeysRotate(_)
            | C::FaultsReported { .. }
            | C::FaultsOver { .. }
            | C::MoveJobsDone { .. }
            | C::PoolGrow { .. }
            | C::EraBegin { .. }
            | C::MarksRecord { .. }
            | C::OsdStarted { .. }
            | C::OsdHardwareFound { .. }
            | C::ClockReached { .. }
            | C::Observed { .. }
            | C::MergesDefer { .. }
            | C::ScrubsSchedule { .. }
            | C::MergesReview(_)
            | C::SitesReview(_)
            | C::BackupCovers(_)
            | C::PrimariesFollow { .. } => Level::SEVEN,
        }
    }
}
