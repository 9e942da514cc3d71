//! What each volume and point must contain, derived from the applications' writes and the accepted commands.

mod changes;
mod consent;
mod deletions;
mod invariants;

pub use consent::{Consent, Loss};

use crate::cluster::Group;
use crate::history::{History, Image, Version};
use crate::report::{Check, Checked, Failure};
use crate::world::Site;
use ashlar_types::mirror::PointId;
use ashlar_types::{Name, SnapshotId};
use std::cell::RefMut;
use std::collections::BTreeMap;

/// What has happened to one group in both sites. No restore undoes it.
#[derive(Default)]
pub struct Truth {
    pub history: History,
    pub points: BTreeMap<PointId, PointTruth>,
    pub was_forced: bool,
    /// A restore or a promotion to an older point can leave the sides without a common point.
    pub was_rewound: bool,
    pub was_restored: bool,
    /// The contents of the volumes that were added to the mirror.
    pub new_members: BTreeMap<Name, Image>,
    /// A point that did not fit stays until its replacement has been tried.
    pub had_unfit_point: bool,
    /// Each demotion, restore, hold, attached point and lowered `keep` may leave points beyond the usual number.
    pub extra_points: usize,
}

#[derive(Clone)]
pub struct PointTruth {
    pub version: Version,
    /// The last write before the point was requested. Late writes lead from there to `version`.
    pub earliest: Version,
    pub sizes: Vec<u64>,
}

/// A sequence of writes. A fenced client can still extend its line after the volumes have left it.
pub type Line = usize;

/// What one site must have of one group.
#[derive(Clone, Default)]
pub struct Expected {
    /// The last version of each line.
    pub tips: Vec<Version>,
    /// The line of the volumes, or of a replica's newest point. `None` if the site has no usable data.
    pub line: Option<Line>,
    pub sizes: Vec<u64>,
    pub last_write: Option<Version>,
    pub unsettled: Vec<Unsettled>,
    /// Snapshots that must keep the end of a line until the operator deletes them.
    pub kept: BTreeMap<Name, (Line, Vec<u64>)>,
    /// The operator has asked for the resync in progress.
    pub may_resync: bool,
    /// The site has stepped down without a handover or has begun a resync, and has received no point since.
    pub is_rejoining: bool,
}

/// A point that late writes can still enter.
#[derive(Clone)]
pub struct Unsettled {
    /// That of the first member. The point's id may still change.
    snapshot: SnapshotId,
    line: Line,
    earliest: Version,
    sizes: Vec<u64>,
}

impl Expected {
    pub fn tip(&self) -> Option<Version> {
        self.line.map(|line| self.tips[line])
    }

    pub fn branch(&mut self, from: Version, sizes: Vec<u64>) {
        (self.line, self.sizes) = (Some(self.tips.len()), sizes);
        self.tips.push(from);
    }

    pub fn forget_volumes(&mut self) {
        *self = Expected { tips: std::mem::take(&mut self.tips), ..Expected::default() };
    }
}

impl Site {
    pub fn group_of(&self, mirror: &Name) -> &Group {
        self.world.groups.iter().find(|group| group.name == *mirror).expect("mirrors are named after their groups")
    }

    pub fn truth(&self, group: &Group) -> RefMut<'_, Truth> {
        self.world.truth[group.index].borrow_mut()
    }

    pub fn expect(&self, group: &Group) -> RefMut<'_, Expected> {
        RefMut::map(self.expected.borrow_mut(), |all| &mut all[group.index])
    }

    pub fn point_truth(&self, group: &Group, id: PointId) -> Result<PointTruth, Failure> {
        let unknown = || Failure { check: Check::Contents, text: format!("no source has completed point {id}") };
        self.truth(group).points.get(&id).cloned().ok_or_else(unknown)
    }

    /// Compares the volumes, or their snapshots, with a version.
    pub fn compare(
        &self,
        group: &Group,
        volumes: &[Name],
        snapshot: Option<&Name>,
        version: Version,
        sizes: &[u64],
    ) -> Checked {
        let (found, truth) = (self.cluster().read(volumes, snapshot), self.truth(group));
        let image = truth.history.image(version);
        Check::Contents.require(found.as_ref().is_some_and(|found| found.0 == *image && found.1 == sizes), || {
            format!(
                "{volumes:?} at {snapshot:?} should be {version:?}, {image:?} with sizes {sizes:?}, but are {found:?}"
            )
        })
    }
}
