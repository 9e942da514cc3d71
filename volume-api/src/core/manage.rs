//! What the cluster has and the API doesn't know: volumes and snapshots that were made by other means come under its management, and leave it.
//! In the cluster they stay what they are, under the name that they have.

use super::image_cache::Entry;
use super::listing::{Listed, Value};
use super::scheduler::{self, Pool};
use super::volume::{self, Delete, Status, check_metadata, check_text, is_copied};
use super::{
    Caller, Document, Draft, Fault, Snapshot, State, Volume, attachment, backup, quota, replication, snapshot,
    volume_type,
};
use ashlar_types::Name;
use ashlar_types::control::{SnapshotInfo, SnapshotState, VolumeInfo, VolumeState};
use ashlar_types::owner::gibibytes;
use ashlar_types::source::Importing;
use std::collections::BTreeMap;
use uuid::Uuid;

/// Something in the cluster, and whether it can be managed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manageable {
    /// As the cluster calls it.
    pub name: String,
    /// Of a snapshot: that of its volume.
    pub volume_name: Option<String>,
    /// GiB, rounded up.
    pub size: u64,
    /// `None`: it can.
    pub obstacle: Option<&'static str>,
    /// As what the API knows it already.
    pub id: Option<String>,
}

impl Listed for Manageable {
    const FILTERS: &'static [&'static str] = &["host", "cluster"];
    const SORTS: &'static [&'static str] = &["reference", "size"];
    fn id(&self) -> &str {
        &self.name
    }
    fn value(&self, field: &str) -> Value<'_> {
        match field {
            "reference" => Value::Text(&self.name),
            "size" => Value::Number(i64::try_from(self.size).unwrap_or(i64::MAX)),
            _ => Value::None,
        }
    }
}

fn obstacle_of_volume(
    state: &State,
    info: &VolumeInfo,
    id: Option<&str>,
    imports: &[Importing],
) -> Option<&'static str> {
    match info.state {
        _ if id.is_some() => Some("already managed"),
        _ if state.get::<Entry>(info.name.as_str()).is_some() => Some("part of the image cache"),
        _ if state.mirrors().is_standby(&info.name) => Some("replica of a mirror"),
        // A tenant could neither clone nor migrate it, and could do nothing about a source that is down.
        _ if imports.iter().any(|import| import.volume == info.stable_id()) => Some("volume is still being imported"),
        VolumeState::Creating => Some("volume is being created"),
        VolumeState::Deleting => Some("volume is being deleted"),
        VolumeState::Attached => Some("volume in use"),
        VolumeState::Available => None,
    }
}

pub fn volumes(state: &State, infos: &[VolumeInfo], imports: &[Importing], pool: &Name) -> Vec<Manageable> {
    let known: BTreeMap<&Name, &str> = state.all::<Volume>().map(|v| (&v.cluster_name, v.id.as_str())).collect();
    let in_pool = infos.iter().filter(|info| info.pool_name == *pool);
    let row = |info: &VolumeInfo| {
        let id = known.get(&info.name).copied();
        Manageable {
            name: info.name.to_string(),
            volume_name: None,
            size: gibibytes(info.size),
            obstacle: obstacle_of_volume(state, info, id, imports),
            id: id.map(str::to_owned),
        }
    };
    in_pool.map(row).collect()
}

/// Of the volumes that the API knows in the pool.
pub fn snapshots(state: &State, infos: &[SnapshotInfo], pool: &Name) -> Vec<Manageable> {
    let in_pool = state.all::<Volume>().filter(|volume| volume.pool == pool.as_str());
    let volumes: BTreeMap<&Name, &str> = in_pool.map(|v| (&v.cluster_name, v.id.as_str())).collect();
    let row = |info: &SnapshotInfo| {
        let volume = volumes.get(&info.volume_name)?;
        let known = state.of_parent::<Snapshot>(volume).find(|snapshot| snapshot.cluster_name == info.name);
        Some(Manageable {
            name: info.name.to_string(),
            volume_name: Some(info.volume_name.to_string()),
            size: gibibytes(info.size),
            obstacle: match info.state {
                _ if known.is_some() => Some("already managed"),
                _ if backup::is_taken_for(state, volume, &info.name) => Some("kept for backups"),
                _ if replication::is_point(state, &info.volume_name, &info.name) => Some("point of a mirror"),
                SnapshotState::Creating => Some("snapshot is being created"),
                SnapshotState::Available => None,
            },
            id: known.map(|snapshot| snapshot.id.clone()),
        })
    };
    infos.iter().filter_map(row).collect()
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Described {
    pub name: Option<String>,
    pub description: Option<String>,
    pub metadata: BTreeMap<String, String>,
}

impl Described {
    fn check(&self) -> Result<(), Fault> {
        [&self.name, &self.description].into_iter().flatten().try_for_each(|text| check_text(text))?;
        check_metadata(&self.metadata)
    }
}

fn refuse(name: &Name, why: &str) -> Fault {
    Fault::bad_request(format!("Manage existing volume failed due to invalid backend reference {name}: {why}"))
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ManageVolume {
    pub described: Described,
    pub volume_type: Option<String>,
    pub availability_zone: Option<String>,
    pub is_bootable: bool,
}

/// `info` and `imports`: what the cluster has.
pub fn manage_volume(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: Uuid,
    request: &ManageVolume,
    info: &VolumeInfo,
    imports: &[Importing],
    pools: &[Pool],
) -> Result<Volume, Fault> {
    request.described.check()?;
    let state = draft.state();
    let known = state.all::<Volume>().find(|volume| volume.cluster_name == info.name);
    if let Some(why) = obstacle_of_volume(state, info, known.map(|volume| volume.id.as_str()), imports) {
        return Err(refuse(&info.name, why));
    }
    let volume_type = volume_type::of_new_volume(state, caller, request.volume_type.as_deref(), None)?;
    if volume_type.encryption.is_some() {
        return Err(Fault::bad_request("Invalid volume type: Managing to an encrypted volume type is not supported."));
    }
    replication::check_type(state, volume_type, Some(&info.name))?;
    let is_suitable = volume_type::provision(volume_type) == info.provision
        && (info.properties.encrypted || !volume_type::encrypts(volume_type))
        && scheduler::can_stay(state, pools, info.pool_name.as_str(), volume_type);
    if !is_suitable {
        return Err(refuse(&info.name, "it does not meet the requirements of the volume type"));
    }
    let own: Vec<Pool> = pools.iter().filter(|pool| pool.name == info.pool_name).cloned().collect();
    let volume = Volume {
        id: id.to_string(),
        project_id: caller.project_id.clone(),
        user_id: caller.user_id.clone(),
        name: request.described.name.clone(),
        description: request.described.description.clone(),
        size: gibibytes(info.size),
        status: Status::Available,
        cluster_name: info.name.clone(),
        pool: info.pool_name.to_string(),
        availability_zone: scheduler::zone(&own, volume_type, request.availability_zone.as_deref())?,
        volume_type_id: Some(volume_type.id.clone()),
        metadata: request.described.metadata.clone(),
        is_bootable: request.is_bootable,
        is_read_only: None,
        image_metadata: BTreeMap::new(),
        migration_status: None,
        former_type_id: None,
        is_multiattach: volume_type.is_multiattach(),
        snapshot_id: None,
        source_volume_id: None,
        encryption_key_id: None,
        encrypts: info.properties.encrypted,
        group_id: None,
        replication_id: None,
        peer_keys: None,
        created_at: draft.now(),
        updated_at: None,
    };
    quota::admit(draft, &volume.project_id, &volume.uses())?;
    draft.put(&volume);
    Ok(volume)
}

pub fn manage_snapshot(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: Uuid,
    request: &Described,
    volume_id: &str,
    info: &SnapshotInfo,
) -> Result<Snapshot, Fault> {
    request.check()?;
    let volume = volume::visible(draft.state(), caller, volume_id)?;
    let is_known = draft.state().of_parent::<Snapshot>(volume_id).any(|known| known.cluster_name == info.name);
    if backup::is_taken_for(draft.state(), volume_id, &info.name) {
        return Err(refuse(&info.name, "kept for backups"));
    }
    if replication::is_point(draft.state(), &info.volume_name, &info.name) {
        return Err(refuse(&info.name, "point of a mirror"));
    }
    if is_known || info.state == SnapshotState::Creating {
        return Err(refuse(&info.name, if is_known { "already managed" } else { "snapshot is being created" }));
    }
    let snapshot = Snapshot {
        name: request.name.clone(),
        description: request.description.clone(),
        metadata: request.metadata.clone(),
        size: gibibytes(info.size),
        status: snapshot::Status::Available,
        cluster_name: info.name.clone(),
        ..snapshot::of_volume(volume, id, draft.now())
    };
    quota::admit(draft, &snapshot.project_id, &snapshot.uses())?;
    draft.put(&snapshot);
    Ok(snapshot)
}

/// The API forgets it; in the cluster it stays.
pub fn unmanage_volume(draft: &mut Draft<'_>, caller: &Caller, id: &str) -> Result<(), Fault> {
    let volume = volume::visible(draft.state(), caller, id)?;
    if volume.encryption_key_id.is_some() {
        return Err(Fault::bad_request("Invalid volume: Unmanaging encrypted volumes is not supported."));
    }
    replication::check_not_replicated(draft.state(), volume, "unmanaged")?;
    volume::check_delete(draft.state(), caller, volume, Delete::default())?;
    if attachment::is_used(draft.state(), id) {
        return Err(Fault::bad_request(format!(
            "Invalid volume: A host is connected to volume {id}. End the connection first."
        )));
    }
    if is_copied(draft.state(), id) {
        return Err(Fault::bad_request(format!("Invalid volume: Volume {id} is being copied.")));
    }
    volume::forget(draft, volume);
    Ok(())
}

pub fn unmanage_snapshot(draft: &mut Draft<'_>, caller: &Caller, id: &str) -> Result<(), Fault> {
    let snapshot = draft.state().visible::<Snapshot>(caller, id)?;
    snapshot.check_delete(false)?;
    snapshot::forget(draft, snapshot);
    Ok(())
}
