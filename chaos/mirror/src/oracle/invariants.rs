//! What must hold at every moment.

use super::{PointTruth, Unsettled};
use crate::cluster::Group;
use crate::report::{Check, Checked, Failure};
use crate::world::Site;
use ashlar_types::control::SnapshotState;
use ashlar_types::mirror::{Mirror, MirrorRole};

impl Site {
    /// The cheap checks, which run after each log entry.
    pub fn check_records(&self) -> Checked {
        let (cluster, peer) = (self.cluster(), self.peer());
        for group in &self.world.groups {
            let unsettled = std::mem::take(&mut self.expect(group).unsettled);
            let Some(own) = cluster.mirror(group) else { continue };
            unsettled.into_iter().try_for_each(|point| self.settle(group, own, point))?;
            let undelivered = 1 + usize::from(self.truth(group).had_unfit_point);
            let most = own.settings.keep as usize + undelivered + self.truth(group).extra_points;
            Check::Bounded
                .require(own.points.len() <= most, || format!("{} has {} points", own.name, own.points.len()))?;
            if let Some(other) = peer.cluster().mirror(group).filter(|other| other.id == own.id) {
                let is_split = own.role == MirrorRole::Primary && other.role == MirrorRole::Primary;
                let was_forced = self.truth(group).was_forced;
                Check::TwoPrimaries.require(!is_split || was_forced, || format!("{} has two primaries", own.name))?;
                self.check_current_at(group, own, other)?;
            }
        }
        Ok(())
    }

    /// A new point must be a state that the application went through after the point was requested.
    fn settle(&self, group: &Group, mirror: &Mirror, point: Unsettled) -> Checked {
        let cluster = self.cluster();
        let found = cluster.snapshots(&group.volumes[0]).into_iter().find(|snapshot| snapshot.id == point.snapshot);
        let Some(name) = found.map(|snapshot| snapshot.name) else { return Ok(()) };
        let Some(id) = mirror.points.iter().map(|point| point.id).find(|id| id.snapshot() == name) else {
            return Ok(());
        };
        let mut snapshots = mirror.members.iter().filter_map(|member| cluster.snapshot(&member.name, &name));
        if snapshots.any(|snapshot| snapshot.state == SnapshotState::Creating) {
            self.expect(group).unsettled.push(point);
            return Ok(());
        }
        let Unsettled { line, earliest, sizes, .. } = point;
        let (image, mut truth) = (cluster.read(&group.volumes, Some(&name)).map(|read| read.0), self.truth(group));
        let version = (truth.history.lineage(self.expect(group).tips[line]).take_while(|version| *version >= earliest))
            .find(|version| Some(truth.history.image(*version)) == image.as_ref())
            .ok_or_else(|| Failure {
                check: Check::Contents,
                text: format!("{name} is not crash-consistent: {image:?}"),
            })?;
        self.log(format_args!("{id:?} is {name} and {version:?}"));
        self.count_if(truth.history.image(version) != truth.history.image(earliest), "race: late write in a point");
        truth.points.entry(id).or_insert(PointTruth { version, earliest, sizes });
        Ok(())
    }

    fn check_current_at(&self, group: &Group, own: &Mirror, other: &Mirror) -> Checked {
        // A source cannot know that its replica went back until it has seen that.
        let is_informed =
            own.peer_state().is_some_and(|seen| seen.points.last() == other.newest().map(|point| &point.id));
        let (source, replica) = match (own.role, other.role) {
            (MirrorRole::Replica, role) if role.is_source() => (self.peer(), self.clone()),
            (role, MirrorRole::Replica) if role.is_source() && is_informed => (self.clone(), self.peer()),
            _ => return Ok(()),
        };
        let Some((claimed, tip)) = own.current_at.zip(source.expect(group).tip()) else { return Ok(()) };
        let history = &self.truth(group).history;
        let first_missing = match replica.expect(group).tip() {
            Some(has) => history.beyond(tip, has).last(),
            None => history.lineage(tip).last(),
        };
        let Some(missing) = first_missing else { return Ok(()) };
        self.world.coverage.borrow_mut().add("check: current_at", 1);
        // A restore can bring back writes that the source had given up.
        let since = history.time(missing).max(source.restored_at.get().unwrap_or(0));
        let claimed = claimed.saturating_sub(self.clock_offset.get());
        Check::CurrentAt.require(claimed <= since + self.world.clock_error.get(), || {
            format!("{} is said to be current at {claimed} ms, but lacks {missing:?} of {since} ms", own.name)
        })
    }

    /// Reads the points, the kept snapshots and, unless they stage a transfer, the volumes.
    pub fn check_data(&self, group: &Group) -> Checked {
        let (expected, mirror) = (self.expect(group).clone(), self.mirror(group));
        for (name, (line, sizes)) in &expected.kept {
            self.compare(group, &group.volumes, Some(name), expected.tips[*line], sizes)
                .map_err(|failure| Failure { check: Check::LostWrite, ..failure })?;
        }
        let Some(tip) = expected.tip() else { return Ok(()) };
        if let Some(mirror) = &mirror {
            for point in &mirror.points {
                match self.point_truth(group, point.id) {
                    Ok(truth) => {
                        self.compare(group, &group.volumes, Some(&point.id.snapshot()), truth.version, &truth.sizes)?
                    }
                    Err(unknown) if expected.unsettled.is_empty() => return Err(unknown),
                    Err(_) => {}
                }
            }
        }
        let newest =
            mirror.filter(|mirror| mirror.role != MirrorRole::Primary).and_then(|mut mirror| mirror.points.pop());
        self.compare(group, &group.volumes, newest.map(|point| point.id.snapshot()).as_ref(), tip, &expected.sizes)
    }
}
