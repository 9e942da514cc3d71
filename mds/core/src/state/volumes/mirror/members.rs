//! Changes which volumes belong to a mirror (M9).

use super::lifecycle::check_member_count;
use super::{Checked, check_primary, volumes_of};
use crate::state::volumes::volume::check_size;
use crate::state::{ClusterState, invalid, wrong_state};
use ashlar_types::Name;
use ashlar_types::mirror::{Member, Mirror, MirrorRole, MirrorState, PointId};
use std::collections::BTreeSet;

impl ClusterState {
    /// Adds a volume to a primary, and takes the first point that has it.
    pub(super) fn add_member(&mut self, mirror: &mut Mirror, name: Name, point: PointId, at: u64) -> Checked {
        check_primary(mirror, "add a volume to")?;
        // A request may be repeated after its reply was lost.
        if mirror.point(point).is_some() && mirror.members.iter().any(|member| member.name == name) {
            return Ok(());
        }
        let volume = self.check_new_member(&name, true)?;
        let (id, refusal) = (volume.id(), format!("cannot add volume {name} to mirror {}", mirror.name));
        let refuse = |why: String| Err(wrong_state(format!("{refusal}: {why}")));
        let members: Vec<_> = volumes_of(mirror).map(|id| &self.volumes.table[&id]).collect();
        if mirror.state() != MirrorState::Mirroring {
            return refuse(format!("the mirror's state is {}, and must be mirroring", mirror.state().word()));
        }
        if let Some(independent) = members.iter().find(|it| self.is_independent(it.id())) {
            return refuse(format!("volume {} is an independent disk, which groups leave out", independent.name));
        }
        if let Some(taken) =
            mirror.points.iter().map(|it| it.id.snapshot()).find(|it| volume.snapshots.contains_key(it))
        {
            return refuse(format!("the name of its snapshot {taken} is that of a point; rename that snapshot"));
        }
        check_member_count(mirror.members.len() + 1, self.volumes.mirrors.member_count() + 1)?;
        mirror.members.push(Member {
            name,
            volume: Some(id),
            labels: Default::default(),
            settings: Default::default(),
        });
        self.check_mirror_name(mirror)?;
        self.take_point(mirror, point, at)?;
        self.set_key_local(id, false);
        Ok(())
    }

    /// Gives a replica the members of its source. It first lets go of those that the source lacks, and is asked again
    /// for the new ones, so that each step either succeeds or changes nothing (S3).
    pub(super) fn follow_members(
        &mut self,
        mirror: &mut Mirror,
        wanted: Vec<(Member, u64)>,
        pool: Option<&Name>,
        at: u64,
    ) -> Checked {
        let name = &mirror.name;
        if mirror.role != MirrorRole::Replica || !mirror.is_flowing() {
            return Err(wrong_state(format!(
                "mirror {name} cannot follow its peer in the state {}",
                mirror.state().word()
            )));
        }
        let shared = mirror.members.iter().zip(&wanted).take_while(|(own, (other, _))| own.name == other.name).count();
        let names: BTreeSet<&Name> = wanted.iter().map(|(member, _)| &member.name).collect();
        let common = mirror.common_point();
        if shared == 0 || names.len() < wanted.len() || common.is_some_and(|point| point.sizes.len() > shared) {
            return Err(invalid(format!("the peer's volumes do not match those of mirror {name}")));
        }
        check_member_count(wanted.len(), self.volumes.mirrors.member_count() - mirror.members.len() + wanted.len())?;
        for (member, size) in &wanted {
            check_size(*size)?;
            member.settings.qos.check().map_err(|error| invalid(error.to_string()))?;
            if !member.settings.sector_size.divides(*size) {
                return Err(invalid(format!("the size of volume {} does not match its sectors", member.name)));
            }
        }
        if shared < mirror.members.len() && mirror.has_volumes() {
            let base = common.map(|point| point.id);
            self.drop_diverged_members(mirror, shared, base, at);
            return Ok(());
        }
        let had_volumes = mirror.has_volumes();
        let (new, sizes): (Vec<_>, Vec<_>) = wanted.into_iter().skip(shared).unzip();
        let mut grown = mirror.clone();
        grown.members.truncate(shared);
        grown.members.extend(new.into_iter().map(|member| Member {
            volume: None,
            labels: Default::default(),
            ..member
        }));
        if had_volumes {
            // New volumes join the others, wherever an operator has moved those.
            let last = volumes_of(mirror).last().map(|id| self.last_pool_name(self.backing(id).pool).clone());
            self.create_replica_volumes(&mut grown, &sizes, pool.or(last.as_ref()))?;
            self.abort_transfer(mirror);
        }
        mirror.members = grown.members;
        Ok(())
    }

    /// The points that have a leaving member become ordinary snapshots, so that equal ids still mean equal contents.
    fn drop_diverged_members(&mut self, mirror: &mut Mirror, count: usize, base: Option<PointId>, at: u64) {
        self.abort_transfer(mirror);
        if mirror.newest().is_some_and(|newest| newest.sizes.len() > count) {
            self.go_back_to(mirror, base, count);
        }
        self.release_members_from(mirror, count, at);
    }

    /// Sets the points after `base` aside, and returns the first `count` members to it. The others keep their contents.
    pub(super) fn go_back_to(&mut self, mirror: &mut Mirror, base: Option<PointId>, count: usize) {
        if base.is_some() {
            self.reset_members(&Mirror { members: mirror.members[..count].to_vec(), ..mirror.clone() }, base, None);
        }
        self.set_points_aside(mirror, base);
        mirror.current_at = mirror.current_at.min(mirror.newest().map(|point| point.taken_at));
    }

    /// Turns all but the first `count` members into ordinary volumes. No point may have them, and no transfer may be
    /// running. One without snapshots goes to the bin, because none of its copies was ever complete.
    pub(super) fn release_members_from(&mut self, mirror: &mut Mirror, count: usize, at: u64) {
        for volume in mirror.members.split_off(count).into_iter().filter_map(|member| member.volume) {
            self.volumes.mirrors.of_volume.remove(&volume);
            self.note_replica(volume, &mirror.peer);
            self.renew_lineage(volume);
            if self.volumes.table[&volume].snapshots.is_empty() && !mirror.points.is_empty() {
                self.put_replica_in_bin(volume, at);
            }
        }
    }
}
