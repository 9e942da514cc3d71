//! Groups of volumes, which are snapshotted at one instant (core/group_snapshot.rs) and deleted together. A volume says to which it belongs.
//! G1: a volume of a group is of one of its volume types, and of its project.
//! G2: a group is `creating` from another one, or `deleting`, exactly as long as a task works on it.

mod copy;
mod delete;
mod members;
mod status;

pub use copy::{CopyGroup, Source, copy};
pub use delete::delete;
pub use members::{UpdateGroup, admit, update};
pub use status::Status;

use super::listing::{Listed, Value};
use super::quota::{self, Resource, Use};
use super::scheduler::{self, Pool};
use super::volume::check_text;
use super::{Caller, Document, Draft, Fault, State, Time, Volume, group_type, volume_type};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub id: String,
    pub project_id: String,
    pub user_id: String,
    pub name: Option<String>,
    pub description: Option<String>,
    pub group_type_id: String,
    pub volume_type_ids: Vec<String>,
    pub availability_zone: String,
    pub status: Status,
    /// What it was made from.
    #[serde(default)]
    pub group_snapshot_id: Option<String>,
    #[serde(default)]
    pub source_group_id: Option<String>,
    /// Set while it is replicated (core/replication).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_id: Option<String>,
    pub created_at: Time,
    #[serde(default)]
    pub updated_at: Option<Time>,
}

impl Document for Group {
    const KIND: &'static str = "group";
    const NAME: &'static str = "Group";
    fn id(&self) -> &str {
        &self.id
    }
    fn project(&self) -> Option<&str> {
        Some(&self.project_id)
    }
    fn parent(&self) -> Option<&str> {
        self.replication_id.as_deref()
    }
    fn uses(&self) -> Vec<Use> {
        vec![Use::new(Resource::Groups, 1, None)]
    }
}

impl Listed for Group {
    const FILTERS: &'static [&'static str] = &["name", "status"];
    const SORTS: &'static [&'static str] =
        &["id", "name", "description", "status", "availability_zone", "created_at", "updated_at"];

    fn value(&self, field: &str) -> Value<'_> {
        match field {
            "id" => Value::Text(&self.id),
            "name" => self.name.as_deref().into(),
            "description" => self.description.as_deref().into(),
            "status" => Value::Text(self.status.word()),
            "availability_zone" => Value::Text(&self.availability_zone),
            "created_at" => Value::Time(self.created_at),
            "updated_at" => self.updated_at.map_or(Value::None, Value::Time),
            _ => Value::None,
        }
    }
}

impl Group {
    pub fn volumes<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Arc<Volume>> {
        let volumes = state.of_project::<Volume>(&self.project_id);
        volumes.filter(move |volume| volume.group_id.as_ref() == Some(&self.id))
    }

    fn must_be_available(&self) -> Result<(), Fault> {
        match self.status {
            Status::Available => Ok(()),
            other => Err(invalid(format!("Group status must be available, but current status is: {}.", other.word()))),
        }
    }
}

fn invalid(message: String) -> Fault {
    Fault::bad_request(format!("Invalid Group: {message}"))
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateGroup {
    pub name: Option<String>,
    pub description: Option<String>,
    /// Each by id or name.
    pub group_type: String,
    pub volume_types: Vec<String>,
    pub availability_zone: Option<String>,
}

/// Creates an empty group. As in Cinder, the specs of its type select no backend. A group that is to be replicated becomes
/// `error` if the cluster has no peer.
pub fn create(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: Uuid,
    request: &CreateGroup,
    pools: &[Pool],
) -> Result<Group, Fault> {
    [&request.name, &request.description].into_iter().flatten().try_for_each(|text| check_text(text))?;
    let state = draft.state();
    let group_type = group_type::of_name_or_id(state, caller, &request.group_type)?;
    let mut volume_type_ids = Vec::new();
    let mut zone = request.availability_zone.clone();
    for asked in &request.volume_types {
        let volume_type = volume_type::of_name_or_id(state, caller, asked)?;
        let possible = scheduler::zone(pools, volume_type, request.availability_zone.as_deref())?;
        zone.get_or_insert(possible);
        if !volume_type_ids.contains(&volume_type.id) {
            volume_type_ids.push(volume_type.id.clone());
        }
    }
    if volume_type_ids.is_empty() {
        return Err(Fault::bad_request("Invalid input: a group needs at least one volume type."));
    }
    let is_possible = !group_type.is_replicated() || pools.iter().any(|pool| !pool.peers.is_empty());
    let group = Group {
        id: id.to_string(),
        project_id: caller.project_id.clone(),
        user_id: caller.user_id.clone(),
        name: request.name.clone(),
        description: request.description.clone(),
        group_type_id: group_type.id.clone(),
        volume_type_ids,
        availability_zone: zone.expect("each type has one"),
        status: if is_possible { Status::Available } else { Status::Error },
        group_snapshot_id: None,
        source_group_id: None,
        replication_id: None,
        created_at: draft.now(),
        updated_at: None,
    };
    quota::admit(draft, &group.project_id, &group.uses())?;
    draft.put(&group);
    Ok(group)
}

/// What an administrator says that its status is.
pub fn reset(draft: &mut Draft<'_>, caller: &Caller, id: &str, status: Status) -> Result<(), Fault> {
    let group = draft.state().visible::<Group>(caller, id)?;
    draft.put(&Group { status, updated_at: Some(draft.now()), ..(**group).clone() });
    Ok(())
}

/// The id of what is made for each member of a whole: the same however often the change is computed.
pub(super) fn part_id(whole: Uuid, member: &str) -> Uuid {
    let member = Uuid::try_parse(member).unwrap_or_default();
    let mixed = whole.as_u128() ^ member.as_u128();
    uuid::Builder::from_random_bytes(mixed.to_be_bytes()).into_uuid()
}
