//! Creating, configuring and ending a mirror.

use super::{Checked, check_primary, volumes_of};
use crate::state::volumes::admit::Operation;
use crate::state::volumes::layers::group::VOLUMES_PER_GROUP_MAX;
use crate::state::volumes::volume::Volume;
use crate::state::{ClusterState, exists, invalid, limit, unavailable, wrong_state};
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::mirror::{Member, Mirror, MirrorId, MirrorRole, MirrorSettings, PeerView, Traffic};
use ashlar_types::{Name, Revision, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

const MIRRORED_VOLUMES_MAX: usize = 5000;

impl ClusterState {
    /// Returns a replica without volumes.
    pub(super) fn new_mirror(
        &self,
        id: MirrorId,
        name: Name,
        peer: Name,
        volumes: Vec<Name>,
        settings: MirrorSettings,
        at: u64,
    ) -> Result<Mirror, ControlError> {
        if self.mirror(id).is_some() {
            return Err(exists("mirror", name));
        }
        let count = volumes.len();
        check_member_count(count, self.volumes.mirrors.member_count() + count)?;
        let mut named = BTreeSet::new();
        if let Some(volume) = volumes.iter().find(|volume| !named.insert(*volume)) {
            return Err(invalid(format!("volume {volume} is named twice")));
        }
        check_settings(&settings, count)?;
        let member = |name| Member { name, volume: None, labels: BTreeMap::new(), settings: Default::default() };
        Ok(Mirror {
            id,
            name,
            peer,
            members: volumes.into_iter().map(member).collect(),
            settings,
            role: MirrorRole::Replica,
            term: 0,
            points: Vec::new(),
            peer_view: PeerView::Unknown,
            created_at: at,
            current_at: None,
            revision: Revision(0),
            incoming: None,
            resync: None,
            has_own_writes: false,
            claim_until: 0,
            wants_point: false,
            holds: Vec::new(),
            kept: Vec::new(),
            trouble: None,
            last_transfer: None,
            received: Traffic::default(),
        })
    }

    pub(super) fn enable_mirror(&mut self, mut mirror: Mirror) -> Result<Mirror, ControlError> {
        let is_group = mirror.members.len() > 1;
        for member in &mut mirror.members {
            member.volume = Some(self.check_new_member(&member.name, is_group)?.id());
        }
        self.check_mirror_name(&mirror)?;
        volumes_of(&mirror).for_each(|volume| self.set_key_local(volume, false));
        self.volumes.mirrors.writable.insert(mirror.id);
        Ok(Mirror { role: MirrorRole::Primary, term: 1, ..mirror })
    }

    pub(super) fn check_new_member(&self, name: &Name, is_group: bool) -> Result<&Volume, ControlError> {
        let (volume, refusal) = (self.usable_volume(name)?, format!("cannot mirror volume {name}"));
        self.admit(volume, Operation::Mirror)?;
        if is_group && self.is_independent(volume.id()) {
            return Err(wrong_state(format!("{refusal} in a group: it is an independent disk")));
        }
        if self.is_leaving(volume.id()) {
            return Err(unavailable(format!("{refusal} now: it is moving to another pool; try again in a moment")));
        }
        Ok(volume)
    }

    /// Commands accept the name of a mirror or of any of its volumes, so none of them may lead to two mirrors.
    pub(super) fn check_mirror_name(&self, new: &Mirror) -> Checked {
        let mut others = self.mirrors().filter(|other| other.has_volumes() && other.id != new.id);
        match others.find(|other| other.answers_to(&new.name) || new.answers_to(&other.name)) {
            Some(other) => Err(wrong_state(format!(
                "mirror {} would share a name with the existing mirror {} or one of its volumes",
                new.name, other.name
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn disable_mirror(
        &mut self,
        mut mirror: Mirror,
        delete_replica: bool,
        at: u64,
    ) -> Result<Option<Mirror>, ControlError> {
        if delete_replica {
            check_primary(&mirror, "delete the replica of")?;
        }
        let is_unfinished_copy = mirror.role == MirrorRole::Replica
            && mirror.points.is_empty()
            && !self.protects_data_without_point(&mirror);
        let points = mirror.points.clone();
        for volume in self.release_volumes(&mut mirror, at)? {
            match is_unfinished_copy && self.volumes.table[&volume].snapshots.is_empty() {
                true if !self.rules().bins_deleted_replicas() => self.end(volume),
                true => self.put_replica_in_bin(volume, at),
                false => {}
            }
        }
        // The points show the peer that its replica has nothing that this side never had.
        Ok(delete_replica.then_some(Mirror { role: MirrorRole::Ended, points, ..mirror }))
    }

    pub(super) fn delete_replica(&mut self, mut mirror: Mirror, at: u64) -> Checked {
        let name = &mirror.name;
        let refuse = |why: &str| {
            Err(wrong_state(format!(
                "the replica {name} is not deleted, because {why}; run `ashlar mirror disable {name}`"
            )))
        };
        if mirror.role != MirrorRole::Replica || mirror.peer_state().is_none_or(|peer| peer.role != MirrorRole::Ended) {
            return refuse("its primary has not asked for that");
        }
        if mirror.common_point() != mirror.newest() {
            return refuse("it has data that the primary lacks");
        }
        if self.protects_data_without_point(&mirror) {
            return refuse("it may have data that the primary lacks");
        }
        let is_point = |snapshot: &Name| mirror.points.iter().any(|point| point.id.snapshot() == *snapshot);
        let snapshots = volumes_of(&mirror).flat_map(|volume| self.volumes.table[&volume].snapshots.values());
        if snapshots.filter(|it| !is_point(&it.name) && self.unused_undo(it.id).is_none()).count() > 0 {
            return refuse("it has other snapshots");
        }
        for volume in self.release_volumes(&mut mirror, at)? {
            self.put_replica_in_bin(volume, at);
        }
        Ok(())
    }

    pub(super) fn put_replica_in_bin(&mut self, volume: VolumeId, at: u64) {
        let record = &self.volumes.table[&volume];
        let needs_retention =
            self.rules().bins_deleted_replicas() && !self.has_set_retention(self.backing_of(record).pool);
        let (name, retention) = (record.name.clone(), needs_retention.then_some(ControlRequest::CLEAN_UP_RETENTION));
        self.disown(volume);
        // If the bin refuses the volume, it stays as an ordinary one.
        let _ = self.volume_to_bin(&name, false, retention, at / 1000);
    }

    /// Turns the members into ordinary volumes without the mirror's snapshots.
    fn release_volumes(&mut self, mirror: &mut Mirror, at: u64) -> Result<Vec<VolumeId>, ControlError> {
        mirror.points.iter().try_for_each(|point| self.check_point_detached(mirror, point.id))?;
        self.abort_transfer(mirror);
        if let Some(count) = mirror.newest().map(|newest| newest.sizes.len()) {
            self.release_members_from(mirror, count, at);
        }
        for point in std::mem::take(&mut mirror.points) {
            self.delete_point(mirror, point.id);
        }
        let volumes: Vec<VolumeId> = mirror.members.iter_mut().filter_map(|member| member.volume.take()).collect();
        for volume in &volumes {
            self.volumes.mirrors.of_volume.remove(volume);
            self.note_replica(*volume, &mirror.peer);
        }
        self.volumes.mirrors.writable.remove(&mirror.id);
        Ok(volumes)
    }
}

/// `in_cluster` counts the members of all mirrors, including these.
pub(super) fn check_member_count(count: usize, in_cluster: usize) -> Checked {
    if !(1..=VOLUMES_PER_GROUP_MAX).contains(&count) {
        return Err(invalid(format!("a mirror must have 1 to {VOLUMES_PER_GROUP_MAX} volumes, not {count}")));
    }
    if in_cluster > MIRRORED_VOLUMES_MAX {
        return Err(limit(format!("a cluster can have at most {MIRRORED_VOLUMES_MAX} mirrored volumes")));
    }
    Ok(())
}

pub(super) fn edit_settings(mirror: &mut Mirror, edit: impl FnOnce(&mut MirrorSettings)) -> Checked {
    check_primary(mirror, "change")?;
    edit(&mut mirror.settings);
    check_settings(&mirror.settings, mirror.members.len())
}

pub(super) fn check_settings(settings: &MirrorSettings, members: usize) -> Checked {
    use MirrorSettings as S;
    if !(S::RPO_SECONDS_MIN..=S::RPO_SECONDS_MAX).contains(&settings.rpo_seconds) {
        return Err(invalid(format!("the RPO must be 5 seconds to 30 days, not {} s", settings.rpo_seconds)));
    }
    if !(1..=S::KEEP_MAX).contains(&settings.keep) {
        return Err(invalid(format!("a mirror can keep 1 to {} points, not {}", S::KEEP_MAX, settings.keep)));
    }
    let bytes: usize = settings.notes.iter().map(|(key, value)| key.len() + value.len()).sum();
    if bytes > S::NOTES_BYTES_MAX * members {
        return Err(limit(format!(
            "the schedules and API records that travel with a mirror can have at most {} bytes for each volume",
            S::NOTES_BYTES_MAX
        )));
    }
    Ok(())
}
