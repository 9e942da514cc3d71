//! Rolling upgrades: the cluster's [`Level`], and the state that only higher levels have.
//! U1: the log and the snapshots are what programs of the cluster's level read. So [`Level2`] and [`Level3`] stay empty until they are
//! reached, and the leader proposes no command that [`Command::level`] puts above the cluster's level.

use super::audit::Trail;
use super::capability::DataAccess;
use super::scope::Scopes;
use super::{ClusterState, Command, Outcome};
use ashlar_types::Level;
use serde::{Deserialize, Serialize};

/// What state version 9 has beyond version 8.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Level2 {
    is_reached: bool,
    pub(super) trail: Trail,
    pub(super) scopes: Scopes,
    pub(super) data_access: DataAccess,
    pub(super) recovery: super::recovery::Recovery,
    pub(super) splits: super::split::Splits,
}

impl Level2 {
    pub(super) fn reached() -> Level2 {
        Level2 { is_reached: true, ..Level2::default() }
    }
}

/// What state version 10 has beyond version 9.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Level3 {
    is_reached: bool,
    /// The cluster is at level 4, which the state's version says.
    #[serde(skip)]
    pub(super) is_passed: bool,
    pub(super) terms: super::terms::AllTerms,
    pub(super) migrated: super::migrate::Migrated,
    pub(super) codings: super::coded::Codings,
}

impl Level3 {
    pub(super) fn passed() -> Level3 {
        Level3 { is_reached: true, is_passed: true, ..Level3::default() }
    }
}

impl ClusterState {
    pub fn level(&self) -> Level {
        match (self.level2.is_reached, self.level3.is_reached) {
            (_, true) if self.history.is_kept => Level::FIVE,
            (_, true) if self.level3.is_passed => Level::FOUR,
            (_, true) => Level::THREE,
            (true, false) => Level::TWO,
            (false, false) => Level::ONE,
        }
    }

    /// The leader has seen to it that all daemons support it.
    pub(super) fn level_raise(&mut self, level: Level) -> Outcome {
        assert!(level <= Level::NEWEST, "U1: the cluster goes to {level}, which this program does not support");
        if level <= self.level() {
            return self.unchanged();
        }
        self.level2.is_reached = true;
        self.level3.is_reached = level >= Level::THREE;
        self.level3.is_passed = level >= Level::FOUR;
        self.history.is_kept = level >= Level::FIVE;
        // Pools may grow from now on.
        self.layout_changes();
        self.done()
    }
}

impl Command {
    /// The lowest level whose programs know this command. Kinds are only ever added at the end, so their numbers in the log tell.
    pub fn level(&self) -> Level {
        super::format::level_of(self)
    }
}
