//! A replica's transfers. The top layers stage a point, and one log entry freezes them all (M2).

use super::{Checked, volumes_of};
use crate::state::volumes::volume::check_size;
use crate::state::{ClusterState, check_text, invalid, not_found, wrong_state};
use ashlar_types::Name;
use ashlar_types::control::ControlError;
use ashlar_types::export::ExportPolicy;
use ashlar_types::mirror::{Cursor, Incoming, Mirror, MirrorRole, NewPoint, Resync, Traffic};
use std::collections::BTreeMap;

impl ClusterState {
    pub(super) fn begin_transfer(&mut self, mirror: &mut Mirror, new: NewPoint, worker: String, at: u64) -> Checked {
        check_text("the worker's name", &worker, false)?;
        check_new_point(mirror, &new)?;
        let snapshot = new.point.id.snapshot();
        if !self.is_snapshot_name_free(mirror, &snapshot) {
            return Err(wrong_state(format!(
                "mirror {} needs the snapshot name {snapshot} for its next point; rename or delete that snapshot",
                mirror.name
            )));
        }
        let is_same = |old: &Incoming| (old.base, old.point.id) == (new.base, new.point.id);
        let resumed = mirror.incoming.clone().filter(|old| is_same(old) && !old.is_discarded);
        if !mirror.has_volumes() {
            self.create_replica_volumes(mirror, &new.point.sizes, new.pool.as_ref())?;
        } else if resumed.is_none() {
            if mirror.peer_state().is_some_and(|source| source.role == MirrorRole::Primary) {
                self.check_merge_backlog(mirror, at)?;
            }
            self.prepare_tops(mirror, &new, at)?;
        }
        self.detach_members(mirror);
        for volume in volumes_of(mirror) {
            self.add_attachment(volume, None, worker.clone(), false, false, ExportPolicy::default())
                .expect("the volume has no other attachment");
        }
        self.copy_labels(mirror, new.labels);
        let NewPoint { base, point, .. } = new;
        mirror.incoming = Some(match resumed {
            Some(resumed) => Incoming { worker, ..resumed },
            None => Incoming {
                base,
                point,
                worker,
                cursor: Cursor::default(),
                traffic: Traffic::default(),
                is_discarded: false,
            },
        });
        Ok(())
    }

    /// Creates the volumes of the members that have none. Those are the last ones, and `sizes` has one for each.
    pub(super) fn create_replica_volumes(
        &mut self,
        mirror: &mut Mirror,
        sizes: &[u64],
        pool: Option<&Name>,
    ) -> Checked {
        let first = mirror.members.len() - sizes.len();
        if let Some(taken) = mirror.members[first..].iter().find(|member| self.check_new_name(&member.name).is_err()) {
            return Err(wrong_state(format!(
                "cannot create the replica of volume {}: the name is taken in the destination cluster; rename or \
                 delete that volume",
                taken.name
            )));
        }
        self.check_mirror_name(mirror)?;
        let pool = self.pool_for_volume(pool)?;
        self.check_room_for_volumes(pool, sizes.len())?;
        self.check_promise(pool, sizes.iter().sum())?;
        for (member, size) in mirror.members[first..].iter_mut().zip(sizes) {
            let volume = self.add_volume(member.name.clone(), *size, pool, None);
            self.apply_first_settings(volume, member);
            member.volume = Some(volume);
        }
        Ok(())
    }

    /// Makes the volumes equal to the base, at the sizes of the new point.
    fn prepare_tops(&mut self, mirror: &mut Mirror, new: &NewPoint, at: u64) -> Checked {
        // A top layer that was a primary's is never reused. A metadata backup from that time would show the transfer.
        let is_at_base =
            |newest| mirror.incoming.is_none() && mirror.last_transfer.is_some() && new.base == Some(newest);
        if mirror.newest().is_some_and(|newest| is_at_base(newest.id) && newest.sizes == new.point.sizes) {
            return Ok(());
        }
        let mut growth = BTreeMap::new();
        for (volume, size) in volumes_of(mirror).map(|id| &self.volumes.table[&id]).zip(&new.point.sizes) {
            // An empty stack of a clone shows its parent instead of zeroes.
            if self.backing_of(volume).origin.is_some()
                && new.base.is_none_or(|base| !volume.snapshots.contains_key(&base.snapshot()))
            {
                let name = &volume.name;
                return Err(wrong_state(format!(
                    "cannot copy all data to volume {name}, which is a clone; run `ashlar volume flatten {name}`"
                )));
            }
            self.check_new_top(volume)?;
            self.check_reserved_size(volume.id(), *size)?;
            if *size > volume.size {
                *growth.entry(self.backing_of(volume).pool).or_insert(0) += size - volume.size;
            }
        }
        growth.into_iter().try_for_each(|(pool, bytes)| self.check_promise(pool, bytes))?;
        self.keep_data_without_point(mirror, at / 1000);
        self.reset_members(mirror, new.base, Some(&new.point.sizes));
        Ok(())
    }

    pub(super) fn commit_transfer(&mut self, mirror: &mut Mirror, worker: &str, traffic: Traffic, at: u64) -> Checked {
        let Incoming { base, point, .. } = transfer_of(mirror, worker)?.clone();
        self.freeze_members(mirror, point.id, point.taken_at)?;
        self.detach_members(mirror);
        self.set_points_aside(mirror, base);
        // This point may be one that this side once took and set aside. It must keep its id now (M7).
        self.volumes.mirrors.unsettled.remove(&mirror.id);
        // A full copy that was requested during this transfer is still to come.
        mirror.resync = mirror.resync.filter(|how| *how == Resync::Full && base.is_some());
        (mirror.incoming, mirror.trouble) = (None, None);
        (mirror.current_at, mirror.last_transfer) = (Some(point.taken_at), Some(traffic));
        mirror.received += traffic;
        let id = point.id;
        mirror.points.push(point);
        self.prune_points(mirror, id, at);
        Ok(())
    }

    /// The record of the transfer stays, which tells the source to replace the point.
    pub(super) fn discard_transfer(&mut self, mirror: &mut Mirror, worker: &str, traffic: Traffic) -> Checked {
        let incoming = transfer_of(mirror, worker)?.clone();
        // The diverged points may be what fills the pool, and an operator can delete only ordinary snapshots.
        let common = mirror.common_point().filter(|common| mirror.resync.is_some() && mirror.newest() != Some(*common));
        match common.map(|common| common.id) {
            Some(common) => self.go_back_to(mirror, Some(common), mirror.members.len()),
            None => self.abort_transfer(mirror),
        }
        mirror.incoming = Some(Incoming { cursor: Cursor::default(), traffic, is_discarded: true, ..incoming });
        Ok(())
    }

    /// A transfer from another base than the next one can never go on. It would keep a member's move from its cutover, and
    /// a full copy to a clone waits for that move.
    pub(super) fn abort_outdated_transfer(&mut self, mirror: &mut Mirror) {
        let is_outdated = mirror.incoming.as_ref().is_some_and(|it| !it.is_discarded && it.base != mirror.next_base());
        if self.rules().aborts_transfers_for_moves() && is_outdated && mirror.is_flowing() {
            self.abort_transfer(mirror);
        }
    }

    /// Discards a partial transfer. A failover depends on this, so it may briefly exceed the pool's layer limit.
    pub(super) fn abort_transfer(&mut self, mirror: &mut Mirror) {
        if mirror.incoming.take().is_some() {
            self.reset_members(mirror, mirror.newest().map(|point| point.id), None);
        }
    }
}

/// M3: a replica follows only a source that descends from its newest point, unless an operator has asked for a resync.
fn check_new_point(mirror: &Mirror, NewPoint { base, point, labels, .. }: &NewPoint) -> Checked {
    let name = &mirror.name;
    let Some(peer) = mirror.peer_state().filter(|_| mirror.role == MirrorRole::Replica && mirror.is_flowing()) else {
        return Err(wrong_state(format!(
            "mirror {name} cannot receive a point in the state {}",
            mirror.state().word()
        )));
    };
    let position = |id| peer.points.iter().position(|other| Some(*other) == id);
    if *base != mirror.next_base() || position(Some(point.id)) <= position(*base) || mirror.point(point.id).is_some() {
        return Err(wrong_state(format!("point {} does not continue the history of mirror {name}", point.id)));
    }
    let old_sizes = base.and_then(|base| mirror.point(base)).map_or(&[][..], |base| &base.sizes);
    let shrinks = old_sizes.iter().zip(&point.sizes).any(|(old, new)| new < old);
    if shrinks || point.sizes.len() != mirror.members.len() || labels.len() != mirror.members.len() {
        return Err(invalid(format!("point {} does not match the volumes of mirror {name}", point.id)));
    }
    point.sizes.iter().try_for_each(|size| check_size(*size))?;
    if !mirror.members.iter().zip(&point.sizes).all(|(member, size)| member.settings.sector_size.divides(*size)) {
        return Err(invalid(format!("the sizes of point {} do not match the sectors of mirror {name}", point.id)));
    }
    Ok(())
}

pub(super) fn progress(mirror: &mut Mirror, worker: &str, cursor: Cursor, traffic: Traffic) -> Checked {
    let incoming = transfer_of(mirror, worker)?;
    let is_inside = incoming.point.sizes.get(cursor.member as usize).is_some_and(|size| cursor.offset < *size);
    if !is_inside && cursor != Cursor::end_of(&incoming.point) {
        return Err(invalid(format!("the position of transfer {worker} is outside its volumes")));
    }
    if cursor > incoming.cursor {
        (incoming.cursor, incoming.traffic) = (cursor, traffic);
        mirror.trouble = None;
    }
    Ok(())
}

fn transfer_of<'a>(mirror: &'a mut Mirror, worker: &str) -> Result<&'a mut Incoming, ControlError> {
    let running = mirror.incoming.as_mut().filter(|incoming| incoming.worker == worker && !incoming.is_discarded);
    running.ok_or_else(|| not_found("transfer", worker))
}
