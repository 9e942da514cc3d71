//! A group made from another one as it is now, or from a group snapshot: each volume a clone. A task makes them (service/work/group.rs).

use super::{Group, Status, invalid, part_id};
use crate::core::group_snapshot::GroupSnapshot;
use crate::core::state::Document;
use crate::core::task::Work;
use crate::core::volume::{self, Boot, Volume, check_text};
use crate::core::{Caller, Draft, Fault, State, quota, secret};
use ashlar_types::Name;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Group(String),
    Snapshot(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyGroup {
    pub name: Option<String>,
    pub description: Option<String>,
    pub source: Source,
    /// For the message if it comes to nothing.
    pub request_id: String,
}

/// The documents are all there at once, `creating`.
pub fn copy(draft: &mut Draft<'_>, caller: &Caller, id: Uuid, request: &CopyGroup) -> Result<Group, Fault> {
    [&request.name, &request.description].into_iter().flatten().try_for_each(|text| check_text(text))?;
    let state = draft.state();
    let (model, snapshot, volumes) = match &request.source {
        Source::Group(source) => {
            let group = state.visible::<Group>(caller, source)?;
            (group, None, of_group(state, group)?)
        }
        Source::Snapshot(source) => {
            let snapshot = state.visible::<GroupSnapshot>(caller, source)?;
            (state.find::<Group>(&snapshot.group_id)?, Some(snapshot), of_snapshot(state, snapshot)?)
        }
    };
    let group = Group {
        id: id.to_string(),
        project_id: caller.project_id.clone(),
        user_id: caller.user_id.clone(),
        name: request.name.clone(),
        description: request.description.clone(),
        status: Status::Creating,
        group_snapshot_id: snapshot.map(|snapshot| snapshot.id.clone()),
        source_group_id: snapshot.is_none().then(|| model.id.clone()),
        replication_id: None,
        created_at: draft.now(),
        updated_at: None,
        ..(**model).clone()
    };
    let mut demand = group.uses();
    for mut volume in volumes {
        let source = volume.snapshot_id.as_ref().or(volume.source_volume_id.as_ref());
        let volume_id = part_id(id, source.expect("both kinds name their source"));
        volume.id = volume_id.to_string();
        volume.cluster_name = Name::new(&format!("volume-{volume_id}")).expect("a UUID is letters, digits and '-'");
        volume.project_id.clone_from(&group.project_id);
        volume.user_id.clone_from(&group.user_id);
        volume.group_id = Some(group.id.clone());
        volume.created_at = draft.now();
        if let Some(key) = volume.encryption_key_id.take() {
            secret::copy_key(draft, &key, &volume.holder(&volume.id), None)?;
            volume.encryption_key_id = Some(volume.id.clone());
        }
        demand.extend(volume.uses());
        draft.put(&volume);
    }
    quota::admit(draft, &group.project_id, &demand)?;
    draft.put(&group);
    draft.begin(id, Work::GroupFill { group: group.id.clone(), request: request.request_id.clone() });
    Ok(group)
}

/// What a copy has of its volume, whoever it will belong to.
fn like(volume: &Volume) -> Volume {
    Volume {
        name: None,
        description: None,
        status: volume::Status::Creating,
        metadata: BTreeMap::new(),
        migration_status: None,
        former_type_id: None,
        snapshot_id: None,
        source_volume_id: None,
        replication_id: None,
        updated_at: None,
        ..volume.clone()
    }
}

fn of_group(state: &State, group: &Arc<Group>) -> Result<Vec<Volume>, Fault> {
    group.must_be_available()?;
    let mut copies = Vec::new();
    for volume in group.volumes(state) {
        volume.must_be(&[volume::Status::Available, volume::Status::InUse], "to be copied with its group")?;
        copies.push(Volume { source_volume_id: Some(volume.id.clone()), ..like(volume) });
    }
    match copies.is_empty() {
        true => Err(invalid("Source Group is empty. No group will be created.".to_owned())),
        false => Ok(copies),
    }
}

fn of_snapshot(state: &State, snapshot: &Arc<GroupSnapshot>) -> Result<Vec<Volume>, Fault> {
    if snapshot.status != Status::Available {
        let status = snapshot.status.word();
        return Err(invalid(format!("Group snapshot status must be available, but current status is: {status}.")));
    }
    let mut copies = Vec::new();
    for part in snapshot.parts(state) {
        let source = state.find::<Volume>(&part.volume_id)?;
        let (volume, encryption_key_id) = (like(source), volume::keyring::key_of(state, source, Some(part)));
        let Boot { is_bootable, image_metadata } = Boot::of(&volume, Some(part));
        copies.push(Volume {
            snapshot_id: Some(part.id.clone()),
            size: part.size,
            encryption_key_id,
            is_bootable,
            image_metadata,
            ..volume
        });
    }
    match copies.is_empty() {
        true => Err(invalid("Group snapshot is empty. No group will be created.".to_owned())),
        false => Ok(copies),
    }
}
