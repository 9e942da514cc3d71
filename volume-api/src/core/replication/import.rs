//! Turns the peer's note into this site's records. A note can describe only the volumes of its own mirror, replaces no
//! record of anything else, and creates no types. Sizes and pools come from the cluster. Quotas are not checked,
//! because the replicas exist already.

use super::note::{self, GroupNote, Note, VolumeNote, invalid};
use super::{Facts, Replication};
use crate::core::group::{self, Group};
use crate::core::group_type::GroupType;
use crate::core::metadata::Metadata;
use crate::core::report::Binned;
use crate::core::volume::Status;
use crate::core::volume_type::{self, VolumeType};
use crate::core::{Draft, Fault, State, Volume, scheduler};
use ashlar_types::Name;
use ashlar_types::mirror::{Mirror, MirrorId, MirrorRole};
use ashlar_types::owner::gibibytes;

/// Whether the mirror's note may be the peer's. A promotion can come before this site's API has seen the mirror at all.
pub(super) fn follows_peer(own: Option<&Replication>, mirror: &Mirror) -> bool {
    let is_demoted = matches!(mirror.role, MirrorRole::Demoted { .. });
    !mirror.points.is_empty() && own.is_none_or(|own| (own.is_standby || own.term != mirror.term) && !is_demoted)
}

/// Returns the replicas that are to get records, for which [`Facts`] must have the cluster's description.
pub fn unknown_members(state: &State, id: MirrorId) -> Vec<Name> {
    let own = state.get::<Replication>(&id.to_string()).map(|own| &**own);
    let known = own.map_or(0, |own| own.volumes(state).count());
    let mirror = state.mirrors().get(id).filter(|mirror| known < mirror.members.len() && follows_peer(own, mirror));
    let described = mirror.and_then(|mirror| note::read(mirror).ok()?).into_iter().flat_map(|note| note.volumes);
    let is_new = |volume: &VolumeNote| state.get::<Volume>(&volume.resource.id.to_string()).is_none();
    described.filter(|(_, volume)| is_new(volume)).map(|(name, _)| name).collect()
}

/// Returns the records that the mirror's volumes and group are to have. `local` has the present ones.
pub(super) fn records(
    draft: &Draft<'_>,
    mirror: &Mirror,
    note: &Note,
    local: &[Volume],
    facts: &Facts<'_>,
) -> Result<(Vec<Volume>, Option<Group>), Fault> {
    let state = draft.state();
    let group_id = note.group.as_ref().map(|group| group.resource.id.to_string());
    let mut volumes = Vec::new();
    for (name, described) in &note.volumes {
        let id = described.resource.id.to_string();
        let volume = match local.iter().find(|volume| volume.cluster_name == *name) {
            Some(volume) if volume.id == id && volume.encryption_key_id.is_none() => volume.clone(),
            Some(volume) => return Err(invalid(&format!("volume {name} does not match the record {}", volume.id))),
            None if state.get::<Volume>(&id).is_some() || state.get::<Binned<Volume>>(&id).is_some() => {
                return Err(invalid(&format!("the id {id} belongs to another volume")));
            }
            None => Volume { group_id: group_id.clone(), ..new_volume(mirror, name, described, facts)? },
        };
        if group_id.is_some() && volume.group_id != group_id {
            return Err(invalid(&format!("volume {name} has changed its group")));
        }
        volumes.push(describe(state, volume, described, group_id.is_some()));
    }
    let described = note.group.as_ref().filter(|_| !volumes.is_empty());
    let group = described.map(|described| group(state, mirror, described, &volumes)).transpose()?;
    volumes.extend(local.iter().filter(|volume| !note.volumes.contains_key(&volume.cluster_name)).cloned());
    Ok((volumes, group))
}

fn new_volume(mirror: &Mirror, name: &Name, described: &VolumeNote, facts: &Facts<'_>) -> Result<Volume, Fault> {
    let info = facts.replicas.iter().find(|info| info.name == *name && info.owner.is_none());
    let info = info.filter(|info| mirror.members.iter().any(|member| member.volume == Some(info.id)));
    let info = info.ok_or_else(|| Fault::unavailable(format!("replica {name} has just changed")))?;
    let zone = facts.pools.iter().find(|pool| pool.name == info.pool_name).and_then(|pool| pool.zones.first());
    Ok(Volume {
        id: described.resource.id.to_string(),
        cluster_name: name.clone(),
        size: gibibytes(info.size),
        pool: info.pool_name.to_string(),
        availability_zone: zone.map_or(scheduler::ZONE, String::as_str).to_owned(),
        status: Status::Available,
        volume_type_id: Some(volume_type::DEFAULT_ID.to_owned()),
        created_at: described.resource.created_at,
        updated_at: None,
        migration_status: None,
        former_type_id: None,
        snapshot_id: None,
        source_volume_id: None,
        encryption_key_id: None,
        encrypts: info.properties.encrypted,
        group_id: None,
        replication_id: None,
        peer_keys: None,
        // `describe` sets the rest.
        project_id: String::new(),
        user_id: String::new(),
        name: None,
        description: None,
        metadata: Metadata::new(),
        image_metadata: Metadata::new(),
        is_bootable: false,
        is_multiattach: false,
        is_read_only: None,
    })
}

fn describe(state: &State, old: Volume, described: &VolumeNote, is_group_mirrored: bool) -> Volume {
    let resource = &described.resource;
    let project_id = resource.local_project(state);
    let namesake = state.all::<VolumeType>().find(|found| Some(&found.name) == resource.type_name.as_ref());
    let namesake = namesake
        .filter(|found| found.encryption.is_none() && (found.is_public || found.projects.contains(&project_id)));
    let volume_type_id = namesake.map(|found| found.id.clone()).or(old.volume_type_id.clone());
    // G1: a group that only this site has cannot keep a volume of another project or type.
    let stays = is_group_mirrored || (project_id == old.project_id && volume_type_id == old.volume_type_id);
    let known = old.peer_keys.as_deref();
    let metadata = merge(&old.metadata, known.map(|[keys, _]| &keys[..]), &described.metadata);
    let image_metadata = merge(&old.image_metadata, known.map(|[_, keys]| &keys[..]), &described.image_metadata);
    let theirs = [&described.metadata, &described.image_metadata];
    let has_more = [&metadata, &image_metadata] != theirs;
    Volume {
        project_id,
        volume_type_id,
        group_id: old.group_id.clone().filter(|_| stays),
        user_id: resource.user_id.clone(),
        name: resource.name.clone(),
        description: resource.description.clone(),
        metadata,
        image_metadata,
        peer_keys: has_more.then(|| Box::new(theirs.map(|map| map.keys().cloned().collect()))),
        is_bootable: described.is_bootable,
        is_multiattach: described.is_multiattach,
        is_read_only: described.is_read_only,
        ..old
    }
}

/// Keeps the entries that the peer never saw. Sizes identify those only until the first merge has changed the map.
fn merge(own: &Metadata, peer_keys: Option<&[String]>, theirs: &Metadata) -> Metadata {
    let mut merged = match peer_keys {
        Some(keys) => own.clone().into_iter().filter(|(key, _)| !keys.contains(key)).collect(),
        None => note::split(own).1,
    };
    merged.extend(theirs.clone());
    merged
}

fn group(state: &State, mirror: &Mirror, described: &GroupNote, volumes: &[Volume]) -> Result<Group, Fault> {
    let (resource, id, replication) = (&described.resource, described.resource.id.to_string(), mirror.id.to_string());
    let old = state.get::<Group>(&id);
    if old != state.of_parent::<Group>(&replication).next() {
        return Err(invalid(&format!("group {id} is not the group of this mirror")));
    }
    let namesake = state.all::<GroupType>().find(|found| Some(&found.name) == resource.type_name.as_ref());
    let type_id = namesake.map(|found| &found.id).or(old.map(|old| &old.group_type_id));
    let mut volume_type_ids = old.map(|old| old.volume_type_ids.clone()).unwrap_or_default();
    for id in volumes.iter().filter_map(|volume| volume.volume_type_id.as_ref()) {
        if !volume_type_ids.contains(id) {
            volume_type_ids.push(id.clone());
        }
    }
    Ok(Group {
        id,
        project_id: resource.local_project(state),
        user_id: resource.user_id.clone(),
        name: resource.name.clone(),
        description: resource.description.clone(),
        group_type_id: type_id.cloned().unwrap_or_else(|| described.type_id.to_string()),
        volume_type_ids,
        availability_zone: old.map_or(&volumes[0].availability_zone, |old| &old.availability_zone).clone(),
        status: old.map_or(group::Status::Available, |old| old.status),
        group_snapshot_id: old.and_then(|old| old.group_snapshot_id.clone()),
        source_group_id: old.and_then(|old| old.source_group_id.clone()),
        replication_id: Some(replication.clone()),
        created_at: resource.created_at,
        updated_at: old.and_then(|old| old.updated_at),
    })
}
