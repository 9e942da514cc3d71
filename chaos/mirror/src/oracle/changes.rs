//! Checks each accepted change of a mirror, and updates what is expected.

use super::Unsettled;
use crate::cluster::Group;
use crate::contents::NEW_MEMBER_BLOCKS;
use crate::disks::BLOCK;
use crate::report::{Check, Checked};
use crate::world::{Sender, Site};
use ashlar_types::mirror::{Incoming, Mirror, MirrorAction, MirrorChange, MirrorRole, PointId, Resync, Traffic};

impl Site {
    pub fn check_change(&self, sender: Sender, change: &MirrorChange, before: Option<Mirror>) -> Checked {
        use MirrorAction as A;
        let Some(before) = before.filter(Mirror::has_volumes) else { return Ok(()) };
        let group = self.group_of(&change.name);
        self.check_consent(sender, group, &change.action, &before)?;
        self.check_new_members(group, &before)?;
        if matches!(change.action, A::Take { .. } | A::Add { .. }) {
            self.check_no_partial_point(group, &before)?;
        }
        match &change.action {
            A::Take { point } => self.on_take(group, *point),
            A::Add { point, .. } => {
                self.truth(group).extra_points += 1;
                self.on_take(group, *point);
            }
            A::Follow { .. } => {
                self.count("members: followed");
                self.check_points_set_aside(group, &before, "members: diverged points set aside")?;
                self.check_data(group)?;
            }
            A::Demote { point, .. } => {
                self.count_if(sender == Sender::System, "role: claim");
                self.truth(group).extra_points += 1;
                self.on_take(group, *point);
            }
            A::Hold { .. } => self.truth(group).extra_points += 1,
            A::Set { keep: Some(keep), .. } => {
                self.truth(group).extra_points += before.settings.keep.abs_diff(*keep) as usize
            }
            A::Begin { new, .. } if new.base.is_none() && before.resync != Some(Resync::Full) => {
                let is_needed = before.points.is_empty() || self.truth(group).was_rewound;
                Check::OnlyDifferences.require(is_needed, || format!("{} is copied in full again", group.name))?;
            }
            A::Resync(_) => self.expect(group).may_resync |= sender != Sender::System,
            A::Commit { traffic, .. } => self.on_commit(group, &before, traffic)?,
            A::Discard { .. } => self.on_discard(group, &before)?,
            A::Skip { .. } => self.count("full: point skipped"),
            A::Promote { force, point } => {
                self.on_promote(group, &before, *force && sender != Sender::System, *point)?
            }
            A::Disable { .. } => {
                self.count_if(before.role == MirrorRole::Replica, "operator: disable a replica");
                self.purge_deleted(&before)?;
                self.check_data(group)?;
            }
            A::DeleteReplica => {
                self.count("operator: delete replica");
                self.purge_deleted(&before)?;
                let has_kept = !self.expect(group).kept.is_empty();
                Check::LostWrite
                    .require(!has_kept, || format!("{} was deleted with its diverged writes", group.name))?;
                self.expect(group).forget_volumes();
            }
            _ => {}
        }
        Ok(())
    }

    fn on_take(&self, group: &Group, point: PointId) {
        let mut expected = self.expect(group);
        if let Some((snapshot, line)) = self.cluster().snapshot(&group.volumes[0], &point.snapshot()).zip(expected.line)
        {
            let (earliest, sizes) = (expected.tips[line], expected.sizes.clone());
            expected.unsettled.push(Unsettled { snapshot: snapshot.id, line, earliest, sizes });
        }
    }

    fn on_commit(&self, group: &Group, before: &Mirror, traffic: &Traffic) -> Checked {
        let Incoming { base, point, .. } = before.incoming.as_ref().expect("a commit ends a transfer");
        let new = self.point_truth(group, point.id)?;
        self.compare(group, &group.volumes, Some(&point.id.snapshot()), new.version, &new.sizes)?;
        let tip = self.expect(group).tip();
        let leaves_writes = tip.is_some_and(|tip| !self.truth(group).history.includes(new.version, tip));
        if leaves_writes {
            let may_resync = self.expect(group).may_resync;
            Check::LostWrite
                .require(may_resync, || format!("{} left {tip:?} without an operator's resync", group.name))?;
            self.expect_kept(group, before)?;
            self.count("role: diverged writes kept");
        }
        self.expect(group).branch(new.version, new.sizes);
        self.expect(group).may_resync &= before.resync == Some(Resync::Full) && base.is_some();
        self.count_if(group.volumes.len() > 1, "transfer: group");
        self.count_if(traffic.zero_bytes > 0, "transfer: discards");
        if self.world.imports_resume_at.is_some() {
            let is_importing = |site: Site| before.members.iter().any(|member| site.is_importing(&member.name));
            let scenario = if base.is_some() { "import: difference sent" } else { "import: full copy sent" };
            self.count_if(is_importing(self.peer()), scenario);
            self.count_if(is_importing(self.clone()), "import: a replica still reads its source");
        }
        let was_rewound = self.truth(group).was_rewound;
        if let Some(base) = base {
            self.count(if leaves_writes { "transfer: failback as a difference" } else { "transfer: difference" });
            let since = self.point_truth(group, *base)?.earliest;
            let changed = self.truth(group).history.changed_blocks(new.version, since);
            let added = point.sizes.len() - before.point(*base).map_or(0, |base| base.sizes.len());
            let changed = changed + added as u64 * NEW_MEMBER_BLOCKS;
            let sent = (traffic.data_bytes + traffic.zero_bytes) / BLOCK;
            Check::OnlyDifferences.require(sent <= changed || was_rewound, || {
                format!("{sent} blocks were sent for {changed} changed ones")
            })?;
        } else {
            let source = self.peer().cluster().volume(&group.volumes[0]);
            self.count_if(source.is_some_and(|volume| volume.origin.is_some()), "transfer: clone");
            self.count_if(tip.is_some(), "transfer: full resync");
        }
        self.check_data(group)
    }

    fn on_discard(&self, group: &Group, before: &Mirror) -> Checked {
        self.count("full: transfer discarded");
        self.truth(group).had_unfit_point = true;
        self.check_points_set_aside(group, before, "full: diverged points set aside")?;
        for name in &group.volumes {
            let cluster = self.cluster();
            let volume = cluster.volume(name).expect("it is mirrored");
            let is_empty = cluster.disks.read(volume.pool, &volume.layers[..1]).is_some_and(|blocks| blocks.is_empty());
            Check::Bounded.require(is_empty, || format!("{name} keeps the blocks of a discarded transfer"))?;
        }
        self.check_data(group)
    }

    /// A replica may go back to an earlier point, or to none, only during an operator's resync.
    fn check_points_set_aside(&self, group: &Group, before: &Mirror, scenario: &str) -> Checked {
        let newest = self.mirror(group).and_then(|mut mirror| mirror.points.pop());
        if newest.as_ref() == before.newest() {
            return Ok(());
        }
        self.count(scenario);
        let may_resync = self.expect(group).may_resync;
        Check::LostWrite.require(may_resync, || format!("{} went back without an operator's resync", group.name))?;
        self.expect_kept(group, before)?;
        match newest.map(|older| self.point_truth(group, older.id)).transpose()? {
            Some(older) => self.expect(group).branch(older.version, older.sizes),
            None => self.expect(group).line = None,
        }
        Ok(())
    }

    fn on_promote(&self, group: &Group, before: &Mirror, is_forced: bool, point: Option<PointId>) -> Checked {
        self.count(if is_forced { "role: forced failover" } else { "role: switchover" });
        self.count_if(before.incoming.is_some(), "role: forced failover during a transfer");
        self.truth(group).was_forced |= is_forced;
        self.expect(group).may_resync = false;
        if let Some(older) = point.filter(|point| before.newest().is_some_and(|newest| newest.id != *point)) {
            self.count("role: forced failover to an older point");
            self.truth(group).was_rewound = true;
            self.expect_kept(group, before)?;
            let older = self.point_truth(group, older)?;
            self.expect(group).branch(older.version, older.sizes);
        }
        let (peer, was_forced) = (self.peer(), self.truth(group).was_forced);
        if !was_forced && peer.mirror(group).is_some_and(|other| other.id == before.id) {
            let (own, other) = (self.expect(group).clone(), peer.expect(group).clone());
            Check::LostWrite.require(own.tip() == other.tip() && own.sizes == other.sizes, || {
                format!("a switchover went from {:?} to {:?}", other.tip(), own.tip())
            })?;
        }
        self.check_data(group)
    }

    /// The volumes leave their line, so its end must now be a kept snapshot.
    fn expect_kept(&self, group: &Group, before: &Mirror) -> Checked {
        let new =
            self.mirror(group).and_then(|mut mirror| mirror.kept.pop()).filter(|name| !before.kept.contains(name));
        Check::LostWrite
            .require(new.is_some(), || format!("{} has no snapshot of the writes that it left", group.name))?;
        let mut expected = self.expect(group);
        let end = expected.line.map(|line| (line, expected.sizes.clone()));
        expected.kept.extend(new.zip(end));
        Ok(())
    }
}
