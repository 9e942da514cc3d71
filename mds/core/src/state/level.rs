//! Rolling upgrades: the cluster's [`Level`], and the state that only level 2 has.
//! U1: below level 2 the log and the snapshots are what older programs read. So [`Level2`] stays empty until then, and the leader
//! proposes no command that [`Command::level`] puts above the cluster's level.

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

impl ClusterState {
    pub fn level(&self) -> Level {
        if self.level2.is_reached { Level::TWO } else { Level::ONE }
    }

    /// The leader has seen to it that all daemons support it.
    pub(super) fn level_raise(&mut self, level: Level) -> Outcome {
        assert!(level <= Level::NEWEST, "U1: the cluster goes to {level}, which this program does not support");
        if level <= self.level() {
            return self.unchanged();
        }
        self.level2.is_reached = true;
        // Pools may grow from now on.
        self.layout_changes();
        self.done()
    }
}

impl Command {
    /// The lowest level whose programs know this command. Kinds are only ever added at the end, so their numbers in the log tell.
    pub fn level(&self) -> Level {
        if super::format::is_of_version_10(self) { Level::ONE } else { Level::TWO }
    }
}
