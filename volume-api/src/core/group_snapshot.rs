//! Group snapshots: one of each volume of a group, all at one instant. The parts are snapshots like any other, but for that they are
//! deleted together. The cluster has a snapshot group of the name [`cluster_name`], and so is each part called there.

use super::group::{Group, Status, part_id};
use super::listing::{Listed, Value};
use super::snapshot::{self, Snapshot};
use super::task::Work;
use super::volume::{self, InCluster, check_text};
use super::{Caller, Document, Draft, Fault, State, Time, quota, service};
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSnapshot {
    pub id: String,
    pub project_id: String,
    pub user_id: String,
    pub group_id: String,
    pub group_type_id: String,
    pub name: Option<String>,
    pub description: Option<String>,
    pub status: Status,
    pub created_at: Time,
    #[serde(default)]
    pub updated_at: Option<Time>,
}

impl Document for GroupSnapshot {
    const KIND: &'static str = "group-snapshot";
    const NAME: &'static str = "GroupSnapshot";
    fn id(&self) -> &str {
        &self.id
    }
    fn project(&self) -> Option<&str> {
        Some(&self.project_id)
    }
    fn parent(&self) -> Option<&str> {
        Some(&self.group_id)
    }
}

impl Listed for GroupSnapshot {
    const FILTERS: &'static [&'static str] = &["name", "status", "group_id"];
    const SORTS: &'static [&'static str] =
        &["id", "name", "description", "status", "group_id", "group_type_id", "created_at", "updated_at"];

    fn value(&self, field: &str) -> Value<'_> {
        match field {
            "id" => Value::Text(&self.id),
            "name" => self.name.as_deref().into(),
            "description" => self.description.as_deref().into(),
            "status" => Value::Text(self.status.word()),
            "group_id" => Value::Text(&self.group_id),
            "group_type_id" => Value::Text(&self.group_type_id),
            "created_at" => Value::Time(self.created_at),
            "updated_at" => self.updated_at.map_or(Value::None, Value::Time),
            _ => Value::None,
        }
    }
}

impl GroupSnapshot {
    pub fn parts<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Arc<Snapshot>> {
        let snapshots = state.of_project::<Snapshot>(&self.project_id);
        snapshots.filter(move |snapshot| snapshot.group_snapshot_id.as_ref() == Some(&self.id))
    }
}

/// In the cluster.
pub fn cluster_name(id: &str) -> Name {
    Name::new(&format!("group-snapshot-{id}")).expect("a UUID is letters, digits and '-'")
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateGroupSnapshot {
    pub group_id: String,
    pub name: Option<String>,
    pub description: Option<String>,
}

/// The statuses in which a volume has all its data and no task replaces it.
const WITH_WHOLE_DATA: [volume::Status; 9] = [
    volume::Status::Available,
    volume::Status::InUse,
    volume::Status::Reserved,
    volume::Status::Attaching,
    volume::Status::Detaching,
    volume::Status::BackingUp,
    volume::Status::Uploading,
    volume::Status::ErrorExtending,
    volume::Status::ErrorBackingUp,
];

pub fn create(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: Uuid,
    request: &CreateGroupSnapshot,
) -> Result<GroupSnapshot, Fault> {
    [&request.name, &request.description].into_iter().flatten().try_for_each(|text| check_text(text))?;
    let state = draft.state();
    let group: &Group = state.visible::<Group>(caller, &request.group_id)?;
    if matches!(group.status, Status::Creating | Status::Deleting) {
        return Err(invalid(format!("A group cannot be snapshotted while it is {}.", group.status.word())));
    }
    let mut whole = GroupSnapshot {
        id: id.to_string(),
        project_id: group.project_id.clone(),
        user_id: caller.user_id.clone(),
        group_id: group.id.clone(),
        group_type_id: group.group_type_id.clone(),
        name: request.name.clone(),
        description: request.description.clone(),
        status: Status::Creating,
        created_at: draft.now(),
        updated_at: None,
    };
    let (mut volumes, mut demand) = (Vec::new(), Vec::new());
    for volume in group.volumes(state) {
        service::must_not_be_frozen(state, &volume.pool)?;
        volume.must_be(&WITH_WHOLE_DATA, "for a snapshot of its group")?;
        let mut part = snapshot::of_volume(volume, part_id(id, &volume.id), draft.now());
        part.user_id.clone_from(&caller.user_id);
        part.name.clone_from(&whole.name);
        part.description.clone_from(&whole.description);
        part.cluster_name = cluster_name(&whole.id);
        part.group_snapshot_id = Some(whole.id.clone());
        demand.extend(part.uses());
        draft.put(&part);
        volumes.push(volume.cluster_name.clone());
    }
    quota::admit(draft, &whole.project_id, &demand)?;
    if volumes.is_empty() {
        whole.status = Status::Available;
    } else {
        let (name, taken_at) = (cluster_name(&whole.id), draft.now().unix());
        draft.command(ControlRequest::SnapshotGroupCreate { name, volumes, taken_at });
        draft.begin(id, Work::GroupSnapshotSettle { group_snapshot: whole.id.clone() });
    }
    draft.put(&whole);
    Ok(whole)
}

/// It and its parts are gone at once.
pub fn delete(draft: &mut Draft<'_>, caller: &Caller, id: &str, there: InCluster) -> Result<(), Fault> {
    let state = draft.state();
    let whole = state.visible::<GroupSnapshot>(caller, id)?;
    let is_source =
        |group: &&Arc<Group>| group.status == Status::Creating && group.group_snapshot_id.as_deref() == Some(id);
    let is_settled = matches!(whole.status, Status::Available | Status::Error | Status::ErrorDeleting);
    if !is_settled || state.all::<Group>().any(|group| is_source(&group)) {
        return Err(invalid(
            "GroupSnapshot status must be available or error, and no Group can be currently using it as source for its creation.".to_owned(),
        ));
    }
    let mut is_empty = true;
    for part in whole.parts(state) {
        snapshot::must_not_be_frozen(state, part)?;
        is_empty = false;
        draft.delete::<Snapshot>(&part.id);
    }
    if there == InCluster::Yes && !is_empty {
        draft.command(ControlRequest::SnapshotGroupDelete { name: cluster_name(id) });
    }
    draft.delete::<GroupSnapshot>(id);
    Ok(())
}

/// What an administrator says that its status is.
pub fn reset(draft: &mut Draft<'_>, caller: &Caller, id: &str, status: Status) -> Result<(), Fault> {
    let whole = draft.state().visible::<GroupSnapshot>(caller, id)?;
    draft.put(&GroupSnapshot { status, updated_at: Some(draft.now()), ..(**whole).clone() });
    Ok(())
}

fn invalid(message: String) -> Fault {
    Fault::bad_request(format!("Invalid GroupSnapshot: {message}"))
}
