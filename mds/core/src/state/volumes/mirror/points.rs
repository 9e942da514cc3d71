//! The snapshots that make up a mirror's points: taking, keeping and deleting them.

use super::{Checked, volumes_of};
use crate::state::volumes::admit::Operation;
use crate::state::{ClusterState, mix, not_found, unavailable, wrong_state};
use ashlar_types::control::SnapshotState;
use ashlar_types::mirror::{Mirror, Point, PointId};
use ashlar_types::{Name, VolumeId};

impl ClusterState {
    pub(super) fn take_point(&mut self, mirror: &mut Mirror, id: PointId, at: u64) -> Checked {
        if !mirror.role.is_source() {
            return Err(wrong_state(format!("this side of mirror {} takes no points", mirror.name)));
        }
        volumes_of(mirror).try_for_each(|volume| self.admit(&self.volumes.table[&volume], Operation::TakePoint))?;
        self.freeze_members(mirror, id, at)?;
        let mut unsettled = self.volumes.mirrors.unsettled.remove(&mirror.id).unwrap_or_default();
        unsettled.retain(|earlier| self.is_unsettled(mirror, *earlier));
        unsettled.push(id);
        self.volumes.mirrors.unsettled.insert(mirror.id, unsettled);
        let volumes: Vec<_> = volumes_of(mirror).map(|volume| &self.volumes.table[&volume]).collect();
        mirror.points.push(Point { id, taken_at: at, sizes: volumes.iter().map(|volume| volume.size).collect() });
        for (member, volume) in mirror.members.iter_mut().zip(&volumes) {
            member.labels = volume.properties.labels.clone();
        }
        if volumes.iter().flat_map(|volume| volume.own_attachments()).all(|attachment| attachment.read_only) {
            self.volumes.mirrors.writable.remove(&mirror.id);
        } else {
            // The writer may be that of a new member.
            self.volumes.mirrors.writable.insert(mirror.id);
        }
        (mirror.wants_point, mirror.trouble) = (false, None);
        Ok(())
    }

    /// Whether some PG has yet to pass the barrier that freezes the point.
    pub(super) fn is_unsettled(&self, mirror: &Mirror, point: PointId) -> bool {
        let mut waiting = volumes_of(mirror)
            .map(|id| &self.volumes.table[&id])
            .filter(|volume| self.backing_of(volume).barrier.is_some());
        waiting.any(|volume| {
            let snapshot = volume.snapshots.get(&point.snapshot());
            snapshot.is_some_and(|snapshot| self.backing_of(volume).snapshot_state(snapshot) == SnapshotState::Creating)
        })
    }

    /// M7: the whole site may have been rolled back to this state. The peer could then have an unsettled point from
    /// the lost future, with late writes that will not happen again.
    pub(in crate::state) fn renew_unsettled_points(&mut self, era: u64) {
        for (id, mut points) in std::mem::take(&mut self.volumes.mirrors.unsettled) {
            let mirror = &self.volumes.mirrors.by_id[&id];
            points.retain(|point| mirror.point(*point).is_some() && self.is_unsettled(mirror, *point));
            if points.is_empty() {
                continue;
            }
            let mut mirror = mirror.clone();
            for old in &mut points {
                let new = PointId(mix(old.0 ^ era));
                if self.is_snapshot_name_free(&mirror, &new.snapshot()) {
                    self.rename_snapshots(&mirror, &old.snapshot(), &new.snapshot());
                    mirror.points.iter_mut().filter(|point| point.id == *old).for_each(|point| point.id = new);
                    *old = new;
                }
            }
            self.volumes.mirrors.unsettled.insert(id, points);
            self.store_mirror(mirror);
        }
    }

    /// Takes the point's snapshots, all or none. A single volume needs no group, which would pause its writer.
    pub(super) fn freeze_members(&mut self, mirror: &Mirror, point: PointId, at: u64) -> Checked {
        let outcome = match &mirror.members[..] {
            [only] => self.snapshot_create(&only.name, point.snapshot(), at / 1000, false),
            all => {
                self.snapshot_group_create(point.snapshot(), all.iter().map(|m| m.name.clone()).collect(), at / 1000)
            }
        };
        outcome.map(drop)
    }

    /// Deletes the points before `delivered` that exceed the number to keep (M4). One that is in use waits for a later call.
    pub(super) fn prune_points(&mut self, mirror: &mut Mirror, delivered: PointId, at: u64) {
        let Some(position) = mirror.points.iter().position(|point| point.id == delivered) else { return };
        mirror.holds.retain(|(_, until)| *until > at);
        let surplus = (position + 1).saturating_sub(mirror.settings.keep as usize);
        for id in mirror.points[..surplus].iter().map(|point| point.id).collect::<Vec<_>>() {
            if mirror.holds.iter().all(|(held, _)| *held != id) && self.check_point_detached(mirror, id).is_ok() {
                self.delete_point(mirror, id);
                mirror.points.retain(|point| point.id != id);
            }
        }
    }

    /// M4: deletes an undelivered point that is not the newest.
    pub(super) fn skip_point(&mut self, mirror: &mut Mirror, point: PointId, at: u64) -> Checked {
        let is_newest = mirror.newest() == Some(mirror.point(point).ok_or_else(|| not_found("point", point))?);
        let may_be_delivered = mirror.peer_state().is_none_or(|peer| peer.points.contains(&point));
        if is_newest || may_be_delivered || !mirror.role.is_source() {
            return Err(wrong_state(format!("mirror {} still needs point {point}", mirror.name)));
        }
        if mirror.holds.iter().any(|(held, until)| *held == point && *until > at) {
            return Err(unavailable(format!(
                "cannot delete point {point} of mirror {}: it is being read",
                mirror.name
            )));
        }
        self.check_point_detached(mirror, point)?;
        self.delete_point(mirror, point);
        mirror.points.retain(|other| other.id != point);
        Ok(())
    }

    /// The members that have this snapshot of a point. Those that joined later lack it (M9).
    fn members_with(&self, mirror: &Mirror, snapshot: &Name) -> Vec<VolumeId> {
        volumes_of(mirror).filter(|volume| self.volumes.table[volume].snapshots.contains_key(snapshot)).collect()
    }

    pub(super) fn check_point_detached(&self, mirror: &Mirror, point: PointId) -> Checked {
        let mut volumes =
            self.members_with(mirror, &point.snapshot()).into_iter().map(|volume| &self.volumes.table[&volume]);
        volumes.try_for_each(|volume| self.check_detached(volume, volume.snapshot(&point.snapshot())?))
    }

    pub(super) fn delete_point(&mut self, mirror: &Mirror, point: PointId) {
        let name = point.snapshot();
        for volume in self.members_with(mirror, &name) {
            // A report in every cycle would keep the volume API busy with snapshots that it does not know.
            if self.volumes.table[&volume].snapshots[&name].owner.is_some() {
                self.touch_owned(volume);
            }
            self.drop_snapshot_unreported(volume, &name);
        }
    }

    /// Turns the points after `base` into ordinary snapshots (M6).
    pub(super) fn set_points_aside(&mut self, mirror: &mut Mirror, base: Option<PointId>) {
        let first = mirror.points.iter().position(|point| Some(point.id) == base).map_or(0, |position| position + 1);
        for point in mirror.points.split_off(first) {
            let from = point.id.snapshot();
            // The same point can come back from the peer and be set aside again, hence the revision.
            let to =
                Name::new(&format!("diverged-{}-{}", self.applied, point.id)).expect("letters, digits and hyphens");
            // A gateway knows an attached snapshot by its name.
            if self.is_snapshot_name_free(mirror, &to) && self.check_point_detached(mirror, point.id).is_ok() {
                self.rename_snapshots(mirror, &from, &to);
                mirror.kept.push(to);
            } else {
                mirror.kept.push(from);
            }
        }
    }

    pub(super) fn is_snapshot_name_free(&self, mirror: &Mirror, name: &Name) -> bool {
        (mirror.members.len() == 1 || self.group_volumes(name).next().is_none())
            && volumes_of(mirror).all(|volume| !self.volumes.table[&volume].snapshots.contains_key(name))
    }

    fn rename_snapshots(&mut self, mirror: &Mirror, from: &Name, to: &Name) {
        let members = self.members_with(mirror, from);
        if members.len() > 1 {
            self.rename_group(from, to);
        }
        for volume in members {
            let snapshots = &mut self.volume_mut(volume).snapshots;
            let mut snapshot = snapshots.remove(from).expect("the member was chosen for it");
            snapshot.name = to.clone();
            snapshots.insert(to.clone(), snapshot);
            self.touch_owned(volume);
        }
    }

    /// Gives each member an empty top layer on the point, or on nothing if the point lacks it, and fences whoever has it attached.
    pub(super) fn reset_members(&mut self, mirror: &Mirror, point: Option<PointId>, sizes: Option<&[u64]>) {
        for (index, id) in volumes_of(mirror).enumerate() {
            let volume = &self.volumes.table[&id];
            let snapshot = point.and_then(|point| volume.snapshots.get(&point.snapshot()));
            let size = sizes.map_or(snapshot.map_or(volume.size, |snapshot| snapshot.size), |sizes| sizes[index]);
            self.replace_top(id, snapshot.map(|snapshot| snapshot.layer), size);
        }
    }

    pub(super) fn detach_members(&mut self, mirror: &Mirror) {
        for volume in volumes_of(mirror) {
            let ended: Vec<_> = self.volumes.table[&volume].own_attachments().map(|attachment| attachment.id).collect();
            self.end_attachments(volume, &ended);
        }
    }
}

pub(super) fn hold(mirror: &mut Mirror, point: PointId, at: u64, until: u64) -> Checked {
    mirror.point(point).ok_or_else(|| not_found("point", point))?;
    mirror.holds.retain(|(held, end)| *held != point && *end > at);
    mirror.holds.push((point, until));
    Ok(())
}
