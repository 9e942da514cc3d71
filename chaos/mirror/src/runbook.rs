//! What an operator does about the states that need one. It leaves all others alone, so a stuck mirror stays stuck.

use crate::cluster::Group;
use crate::world::Site;
use ashlar_mirror_core::procedure::{Facts, Next, Stage};
use ashlar_types::control::ControlRequest as R;
use ashlar_types::mirror::{
    Mirror, MirrorAction as A, MirrorChange, MirrorId, MirrorRole, MirrorSettings, MirrorState, PointId, Resync,
};

impl Site {
    /// Takes at most one step at this site.
    pub fn follow_runbook(&self, group: &Group) {
        if self.cluster().state.mirrors().any(|mirror| mirror.trouble.is_some()) && self.has_hit_limit.take() {
            return self.limit_pool(None);
        }
        let Some(mirror) = self.mirror(group) else { return self.start_over(group) };
        // The snapshots of a restored replica look like duplicates of its volumes.
        if mirror.has_data_without_point() && self.one_in(2) {
            mirror.kept.iter().for_each(|kept| self.delete_kept(group, kept));
        }
        if let Some(stage) = self.remedy(group, &mirror) {
            if let Next::Send(action, _) = stage.next(Facts::new(&mirror, None, self.clock(), PointId(self.random()))) {
                let _ = self.order(mirror.change(self.clock(), action));
            }
        } else if mirror.role == MirrorRole::Replica && mirror.trouble.is_some() {
            self.unblock_transfer(group, &mirror);
        }
    }

    /// A clone cannot receive a full copy, and a kept snapshot can have the name that the next point needs.
    fn unblock_transfer(&self, group: &Group, mirror: &Mirror) {
        let is_clone = |name| self.cluster().volume(name).is_some_and(|volume| volume.origin.is_some());
        let in_base = mirror.next_base().and_then(|base| mirror.point(base)).map_or(0, |base| base.sizes.len());
        let next = mirror.peer_state().and_then(|peer| peer.points.last()).map(|point| point.snapshot());
        self.delete_former_members(group);
        if let Some(kept) = next.filter(|name| mirror.kept.contains(name)) {
            self.delete_kept(group, &kept);
        } else if let Some(clone) = mirror.members.iter().skip(in_base).find(|member| is_clone(&member.name)) {
            self.flatten(&clone.name);
        }
    }

    /// The command that the operator chooses.
    fn remedy(&self, group: &Group, mirror: &Mirror) -> Option<Stage> {
        use MirrorState as S;
        let (peer, disable) = (self.peer(), Stage::Disable { delete_replica: false, force: true });
        let (has_data, peer_has_data) = (self.expect(group).line.is_some(), peer.expect(group).line.is_some());
        let other = peer.mirror(group);
        // A restore can make a primary unreadable. Its replica then takes over.
        let is_peer_lost = !peer_has_data && other.as_ref().is_some_and(|other| other.role.is_source());
        let is_primary = mirror.role == MirrorRole::Primary;
        self.count_if(mirror.state() == S::SplitBrain, "role: both primary");
        Some(match mirror.state() {
            _ if other.as_ref().is_some_and(|other| other.id != mirror.id) => disable,
            _ if !has_data && mirror.role.is_source() && (!peer_has_data || other.is_none()) => disable,
            _ if is_peer_lost && has_data && !is_primary => Stage::Promote { force: true, point: None },
            S::Orphaned => disable,
            S::Ending if mirror.trouble.is_some() => disable,
            S::SplitBrain if peer_has_data && other?.role == MirrorRole::Primary => Stage::Demote { force: true },
            S::Diverged if !is_primary => Stage::Resync(Resync::Difference),
            S::NoPrimary if has_data => Stage::Promote { force: true, point: None },
            S::NoPrimary if !peer_has_data => disable,
            S::HandedOver if mirror.peer_state()?.role == (MirrorRole::Demoted { hand_over: false }) => {
                Stage::Promote { force: false, point: None }
            }
            _ => return None,
        })
    }

    /// This site's volumes are not mirrored. They either make room for a replica or become the primary.
    fn start_over(&self, group: &Group) {
        let (peer, has_data) = (self.peer(), self.expect(group).line.is_some());
        let other = peer.mirror(group);
        if !has_data || other.as_ref().is_some_and(|other| other.role.is_source()) {
            if group.volumes.iter().any(|name| self.has_lock(name)) {
                return self.count("lock: the operator waits for its end");
            }
            self.expect(group).forget_volumes();
            self.delete_former_members(group);
            self.detach_all(group);
            for name in group.volumes.iter().filter(|name| self.cluster().volume(name).is_some()) {
                self.order(R::VolumeDelete { name: name.clone(), with_snapshots: true }).expect("it is detached");
            }
            if other.is_none() && peer.expect(group).line.is_none() {
                self.limit_pool(None);
                self.create_volumes(group);
            }
        } else if other.is_none() {
            let settings =
                MirrorSettings { rpo_seconds: 5, keep: self.pick(&[1, 1, 2, 3]), pool: None, notes: [].into() };
            let action = A::Enable { peer: peer.name.clone(), volumes: group.volumes.clone(), settings };
            let (id, name) = (MirrorId(self.random()), group.name.clone());
            // It is refused during a restore into a volume, and at the cutover of a move.
            let _ = self.order(MirrorChange { id, name, expected: None, at: self.clock(), action });
        }
    }

    pub fn detach_all(&self, group: &Group) {
        let volumes: Vec<_> = group.volumes.iter().filter_map(|name| self.cluster().volume(name)).collect();
        for attachment in volumes.into_iter().flat_map(|volume| volume.attachments) {
            let _ = self.order(R::Detach { name: attachment.name, gateway: None });
        }
    }
}
