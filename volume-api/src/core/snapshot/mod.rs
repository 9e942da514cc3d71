//! Snapshots as the API knows them. Each is a snapshot of the cluster, beside its volume's; taken in the same change in which its document begins.
//! It is `creating` until the cluster's barrier has passed: only then nothing that is written can still come into it.

mod flags;
mod status;

pub use flags::{report, reset};
pub use status::Status;

use super::listing::{Listed, Value};
use super::quota::{self, Resource, Use};
use super::task::{Task, Work};
use super::volume::{self, Boot, InCluster, check_metadata, check_text};
use super::{Caller, Document, Draft, Fault, State, Time, Volume, service};
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub id: String,
    pub project_id: String,
    pub user_id: String,
    pub volume_id: String,
    pub name: Option<String>,
    pub description: Option<String>,
    /// GiB that the volume had.
    pub size: u64,
    pub status: Status,
    /// In the cluster, beside the volume's name. `snapshot-<id>`; another one if it was taken with a group, or before it came under the API's management.
    pub cluster_name: Name,
    /// Of the volume: where it counts in quotas.
    #[serde(default)]
    pub volume_type_id: Option<String>,
    #[serde(default)]
    pub group_snapshot_id: Option<String>,
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    /// As whoever copies it has told: `80%`.
    #[serde(default)]
    pub progress: Option<String>,
    /// As the volume had it when the snapshot was taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot: Option<Boot>,
    pub created_at: Time,
    #[serde(default)]
    pub updated_at: Option<Time>,
}

impl Document for Snapshot {
    const KIND: &'static str = "snapshot";
    const NAME: &'static str = "Snapshot";
    fn id(&self) -> &str {
        &self.id
    }
    fn project(&self) -> Option<&str> {
        Some(&self.project_id)
    }
    fn parent(&self) -> Option<&str> {
        Some(&self.volume_id)
    }
    fn uses(&self) -> Vec<Use> {
        let volume_type = self.volume_type_id.as_deref();
        vec![Use::new(Resource::Snapshots, 1, volume_type), Use::new(Resource::Gigabytes, self.size, volume_type)]
    }
}

impl Listed for Snapshot {
    const FILTERS: &'static [&'static str] = &[
        "id",
        "name",
        "display_name",
        "status",
        "volume_id",
        "size",
        "metadata",
        "created_at",
        "updated_at",
        "consumes_quota",
        // That of its volume, so http/snapshots.rs applies it.
        "availability_zone",
    ];
    const ADMIN_FILTERS: &'static [&'static str] =
        &["user_id", "display_description", "volume_type_id", "group_snapshot_id"];
    const SORTS: &'static [&'static str] =
        &["id", "name", "display_name", "status", "volume_id", "size", "created_at", "updated_at"];

    fn value(&self, field: &str) -> Value<'_> {
        match field {
            "id" => Value::Text(&self.id),
            "name" | "display_name" => self.name.as_deref().into(),
            "status" => Value::Text(self.status.word()),
            "volume_id" => Value::Text(&self.volume_id),
            "size" => Value::Number(i64::try_from(self.size).unwrap_or(i64::MAX)),
            "metadata" => Value::Map(&self.metadata),
            "consumes_quota" => Value::Flag(true),
            "user_id" => Value::Text(&self.user_id),
            "display_description" => self.description.as_deref().into(),
            "volume_type_id" => self.volume_type_id.as_deref().into(),
            "group_snapshot_id" => self.group_snapshot_id.as_deref().into(),
            "created_at" => Value::Time(self.created_at),
            "updated_at" => self.updated_at.map_or(Value::None, Value::Time),
            _ => Value::None,
        }
    }
}

impl Snapshot {
    /// `force`: whatever its status is.
    pub fn check_delete(&self, force: bool) -> Result<(), Fault> {
        if (force || self.status.is_deletable()) && self.group_snapshot_id.is_none() {
            return Ok(());
        }
        Err(Fault::bad_request(format!(
            "Invalid snapshot: Snapshot status must be available or error or error_deleting and must not be part of a group. It is {}.",
            self.status.word()
        )))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateSnapshot {
    pub volume_id: String,
    pub name: Option<String>,
    pub description: Option<String>,
    pub metadata: BTreeMap<String, String>,
    /// Of a volume that somebody uses, too.
    pub while_in_use: bool,
}

/// What comes of it in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    Now,
    /// It refused: the snapshot is an `error`.
    Refused,
}

pub fn create(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: Uuid,
    request: &CreateSnapshot,
    taken: Taken,
) -> Result<Snapshot, Fault> {
    [&request.name, &request.description].into_iter().flatten().try_for_each(|text| check_text(text))?;
    check_metadata(&request.metadata)?;
    let volume = volume::visible(draft.state(), caller, &request.volume_id)?;
    service::must_not_be_frozen(draft.state(), &volume.pool)?;
    let statuses: &[volume::Status] = match request.while_in_use {
        true => &[volume::Status::Available, volume::Status::InUse],
        false => &[volume::Status::Available],
    };
    volume.must_be(statuses, "for a snapshot")?;
    let mut snapshot = of_volume(volume, id, draft.now());
    snapshot.user_id.clone_from(&caller.user_id);
    snapshot.name.clone_from(&request.name);
    snapshot.description.clone_from(&request.description);
    snapshot.metadata.clone_from(&request.metadata);
    quota::admit(draft, &snapshot.project_id, &snapshot.uses())?;
    match taken {
        Taken::Refused => snapshot.status = Status::Error,
        Taken::Now => {
            draft.command(ControlRequest::SnapshotCreate {
                volume: volume.cluster_name.clone(),
                name: snapshot.cluster_name.clone(),
                taken_at: draft.now().unix(),
                thin: false,
            });
            draft.begin(id, Work::SnapshotSettle { snapshot: snapshot.id.clone() });
        }
    }
    draft.put(&snapshot);
    Ok(snapshot)
}

/// As it begins, without what its maker says of it.
pub fn of_volume(volume: &Volume, id: Uuid, now: Time) -> Snapshot {
    Snapshot {
        id: id.to_string(),
        project_id: volume.project_id.clone(),
        user_id: volume.user_id.clone(),
        volume_id: volume.id.clone(),
        name: None,
        description: None,
        size: volume.size,
        status: Status::Creating,
        cluster_name: Name::new(&format!("snapshot-{id}")).expect("a UUID is letters, digits and '-'"),
        volume_type_id: volume.volume_type_id.clone(),
        group_snapshot_id: None,
        metadata: BTreeMap::new(),
        progress: None,
        boot: Some(Boot::of(volume, None)),
        created_at: now,
        updated_at: None,
    }
}

/// It is gone at once; clones that stand on it stay as they are. `force`: whatever its status is.
pub fn delete(draft: &mut Draft<'_>, caller: &Caller, id: &str, force: bool, there: InCluster) -> Result<(), Fault> {
    let snapshot = draft.state().visible::<Snapshot>(caller, id)?;
    must_not_be_frozen(draft.state(), snapshot)?;
    snapshot.check_delete(force)?;
    let volume = draft.state().get::<Volume>(&snapshot.volume_id);
    if let (InCluster::Yes, Some(volume)) = (there, volume) {
        let name = snapshot.cluster_name.clone();
        draft.command(ControlRequest::SnapshotDelete { volume: volume.cluster_name.clone(), name });
    }
    forget(draft, snapshot);
    Ok(())
}

/// What it lies on.
pub(super) fn must_not_be_frozen(state: &State, snapshot: &Snapshot) -> Result<(), Fault> {
    let volume = state.get::<Volume>(&snapshot.volume_id);
    volume.map_or(Ok(()), |volume| service::must_not_be_frozen(state, &volume.pool))
}

/// The document and its task.
pub(in crate::core) fn forget(draft: &mut Draft<'_>, snapshot: &Snapshot) {
    let is_its = |task: &&Arc<Task>| matches!(&task.work, Work::SnapshotSettle { snapshot: id } if *id == snapshot.id);
    let tasks: Vec<String> = draft.state().all::<Task>().filter(is_its).map(|task| task.id().to_owned()).collect();
    tasks.iter().for_each(|task| draft.delete::<Task>(task));
    draft.delete::<Snapshot>(&snapshot.id);
}
