//! Backups: what a volume or a snapshot held, outside of the cluster. Each is whole; an incremental one only says from which it was made, since pieces that
//! two have in common are kept once anyway (`ashlar_backup::manifest`).
//! B1: what a backup needs is deleted only by the task that deletes the last one which needs it; tasks that make or delete backups of one volume take turns.
//! B2: a snapshot that the cluster has for a backup alone is known here for as long as it is there: both change in one entry of the cluster's log.

mod describe;
mod encryption;
pub mod record;
mod snapshot_of;

pub use describe::{PLACEHOLDER_NAME, described};
pub use encryption::key_after_restore;
pub use record::{export, import};
pub use snapshot_of::{Release, earlier, is_taken_for, keeps, name as snapshot_name, release, to_release};

use super::listing::{Listed, Value};
use super::quota::{self, Resource, Use};
use super::scheduler::Pool;
use super::snapshot::{self, Snapshot};
use super::task::{Task, Work};
use super::volume::{self, Beginning, Boot, CreateVolume, check_metadata, check_text};
use super::volume_type::VolumeType;
use super::{Caller, Document, Draft, Fault, State, Time, Volume, secret, service};
use ashlar_backup::manifest::Format;
use ashlar_types::SnapshotId;
use ashlar_types::tagged::is_default;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// By the class of a driver clients know what has written a backup. They expect it among Cinder's.
pub const SERVICE: &str = "cinder.backup.drivers.ashlar.AshlarBackupDriver";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    Creating,
    Available,
    Deleting,
    Restoring,
    Error,
}

impl Status {
    /// Whether it can be restored, now or when the restoring ends.
    pub fn is_whole(self) -> bool {
        matches!(self, Status::Available | Status::Restoring)
    }

    pub fn word(self) -> &'static str {
        match self {
            Status::Creating => "creating",
            Status::Available => "available",
            Status::Deleting => "deleting",
            Status::Restoring => "restoring",
            Status::Error => "error",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    pub id: String,
    pub project_id: String,
    pub user_id: String,
    pub name: Option<String>,
    pub description: Option<String>,
    pub volume_id: String,
    pub snapshot_id: Option<String>,
    /// GiB.
    pub size: u64,
    pub status: Status,
    pub container: Option<String>,
    pub availability_zone: Option<String>,
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    /// That the volume had; one that is made of the backup gets it again.
    #[serde(default)]
    pub volume_metadata: BTreeMap<String, String>,
    /// The volume's name and description. Backups of older versions have neither these nor `boot`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_description: Option<String>,
    #[serde(default)]
    pub boot: Boot,
    /// Of its copy of the volume's key, if that is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption_key_id: Option<String>,
    /// That the volume had, if it is encrypted: one that is made of the backup has to be like it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_type_id: Option<String>,
    /// The one that it was made after.
    pub parent_id: Option<String>,
    /// The cluster's snapshot that it was read from, if it may still be there: that tells what has changed since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<SnapshotId>,
    /// Names all of it, once it is whole.
    pub root: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub format: Format,
    /// Pieces that have data.
    #[serde(default)]
    pub object_count: u64,
    pub fail_reason: Option<String>,
    /// When the volume held this.
    pub data_at: Time,
    pub created_at: Time,
    pub updated_at: Option<Time>,
}

impl Document for Backup {
    const KIND: &'static str = "backup";
    const NAME: &'static str = "Backup";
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
        vec![Use::new(Resource::Backups, 1, None), Use::new(Resource::BackupGigabytes, self.size, None)]
    }
}

impl Listed for Backup {
    const FILTERS: &'static [&'static str] =
        &["id", "name", "status", "volume_id", "snapshot_id", "size", "created_at", "updated_at"];
    const SORTS: &'static [&'static str] =
        &["id", "name", "display_name", "status", "volume_id", "size", "created_at", "updated_at"];
    fn value(&self, field: &str) -> Value<'_> {
        match field {
            "id" => Value::Text(&self.id),
            "name" | "display_name" => self.name.as_deref().into(),
            "status" => Value::Text(self.status.word()),
            "volume_id" => Value::Text(&self.volume_id),
            "snapshot_id" => self.snapshot_id.as_deref().into(),
            "size" => Value::Number(i64::try_from(self.size).unwrap_or(i64::MAX)),
            "created_at" => Value::Time(self.created_at),
            "updated_at" => self.updated_at.map_or(Value::None, Value::Time),
            _ => Value::None,
        }
    }
}

/// A backup that the caller may know of.
pub fn visible<'a>(state: &'a State, caller: &Caller, id: &str) -> Result<&'a Arc<Backup>, Fault> {
    state.visible(caller, id)
}

/// Whether others were made after it, which have to be deleted first. Each backup is complete by itself, so a client need
/// not wait for the end of those deletions.
pub fn has_dependents(state: &State, backup: &Backup) -> bool {
    let mut others = state.of_parent::<Backup>(&backup.volume_id);
    others.any(|other| other.parent_id.as_deref() == Some(&backup.id) && other.status != Status::Deleting)
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateBackup {
    pub volume_id: String,
    pub snapshot_id: Option<String>,
    pub name: Option<String>,
    pub description: Option<String>,
    pub container: Option<String>,
    pub availability_zone: Option<String>,
    pub metadata: BTreeMap<String, String>,
    pub is_incremental: bool,
    /// Of a volume in use, too.
    pub force: bool,
}

pub fn create(draft: &mut Draft<'_>, caller: &Caller, id: Uuid, request: &CreateBackup) -> Result<Backup, Fault> {
    let texts = [&request.name, &request.description, &request.container, &request.availability_zone];
    texts.into_iter().flatten().try_for_each(|text| check_text(text))?;
    check_metadata(&request.metadata)?;
    let state = draft.state();
    service::must_make_backups(state)?;
    let volume = volume::visible(state, caller, &request.volume_id)?;
    let snapshot = match &request.snapshot_id {
        Some(id) => Some(snapshot_of(state, caller, volume, id)?),
        None => None,
    };
    match (snapshot, request.force) {
        // A snapshot does not change, so the volume's status does not matter as long as the snapshot stays.
        (Some(_), _) if volume.status != volume::Status::Deleting => {}
        (_, true) => volume.must_be(&[volume::Status::Available, volume::Status::InUse], "to be backed up")?,
        (_, false) => volume.must_be(&[volume::Status::Available], "to be backed up")?,
    }
    // It belongs to who makes it, as in Cinder: an administrator's backup of a project's volume is none of the project's.
    let project_id = if caller.project_id.is_empty() { &volume.project_id } else { &caller.project_id };
    let data_at = snapshot.map_or(draft.now(), |snapshot| snapshot.created_at);
    let parent = request.is_incremental.then(|| newest(state, volume, project_id, data_at)).transpose()?;
    let mut backup = Backup {
        id: id.to_string(),
        project_id: project_id.clone(),
        user_id: caller.user_id.clone(),
        name: request.name.clone(),
        description: request.description.clone(),
        volume_id: volume.id.clone(),
        snapshot_id: request.snapshot_id.clone(),
        size: snapshot.map_or(volume.size, |snapshot| snapshot.size),
        status: Status::Creating,
        container: request.container.clone(),
        availability_zone: request.availability_zone.clone(),
        metadata: request.metadata.clone(),
        volume_metadata: volume.metadata.clone(),
        volume_name: volume.name.clone(),
        volume_description: volume.description.clone(),
        boot: Boot::of(volume, snapshot),
        encryption_key_id: None,
        volume_type_id: None,
        parent_id: parent.map(|parent| parent.id.clone()),
        base: None,
        root: None,
        format: Format::default(),
        object_count: 0,
        fail_reason: None,
        data_at,
        created_at: draft.now(),
        updated_at: None,
    };
    describe::check_size(&backup)?;
    quota::admit(draft, &backup.project_id, &backup.uses())?;
    let source = request.snapshot_id.as_deref().and_then(|id| state.get::<Snapshot>(id));
    if let Some(key) = volume::keyring::key_of(state, volume, source.map(|snapshot| &**snapshot)) {
        secret::copy_key(draft, &key, &backup.holder(), None)?;
        backup.encryption_key_id = Some(backup.id.clone());
        backup.volume_type_id.clone_from(&volume.volume_type_id);
    }
    draft.put(&backup);
    let volume_was = match snapshot {
        Some(snapshot) => {
            draft.put(&Snapshot { status: snapshot::Status::BackingUp, ..snapshot.clone() });
            volume::Status::BackingUp
        }
        None => {
            draft.put(&Volume { status: volume::Status::BackingUp, ..(**volume).clone() });
            volume.status
        }
    };
    draft.begin(id, Work::BackupCreate { backup: backup.id.clone(), volume_was });
    Ok(backup)
}

fn snapshot_of<'a>(state: &'a State, caller: &Caller, volume: &Volume, id: &str) -> Result<&'a Snapshot, Fault> {
    let snapshot = state.visible::<Snapshot>(caller, id)?;
    if snapshot.volume_id != volume.id {
        return Err(Fault::bad_request(format!("Invalid snapshot: {id} is not a snapshot of volume {}.", volume.id)));
    }
    match snapshot.status {
        snapshot::Status::Available => Ok(snapshot),
        status => Err(Fault::bad_request(format!(
            "Invalid snapshot: Snapshot status must be available to be backed up, but it is {}.",
            status.word()
        ))),
    }
}

/// Of those that hold what the volume held before `data_at`, if there are any.
fn newest<'a>(state: &'a State, volume: &'a Volume, project_id: &str, data_at: Time) -> Result<&'a Backup, Fault> {
    let own = state.of_parent::<Backup>(&volume.id).filter(|backup| backup.project_id == project_id);
    own.filter(|backup| backup.status == Status::Available)
        .max_by_key(|backup| (backup.data_at < data_at, backup.data_at))
        .map(|backup| &**backup)
        .ok_or_else(|| Fault::bad_request("Invalid backup: No backups available to do an incremental backup."))
}

/// Its data follows in the background. `force`: whatever its status is.
pub fn delete(draft: &mut Draft<'_>, caller: &Caller, id: &str, task: Uuid, force: bool) -> Result<(), Fault> {
    let backup = visible(draft.state(), caller, id)?;
    let is_idle = matches!(backup.status, Status::Available | Status::Error);
    if !is_idle && !force {
        return Err(Fault::bad_request("Invalid backup: Backup status must be available or error"));
    }
    if has_dependents(draft.state(), backup) {
        return Err(Fault::bad_request("Invalid backup: Incremental backups exist for this backup."));
    }
    draft.put(&Backup { status: Status::Deleting, updated_at: Some(draft.now()), ..(**backup).clone() });
    draft.begin(task, Work::BackupDelete { backup: backup.id.clone() });
    Ok(())
}

/// Into a volume that is there, which loses what it has. `task`: the id of what does it.
pub fn restore(draft: &mut Draft<'_>, caller: &Caller, id: &str, volume_id: &str, task: Uuid) -> Result<Volume, Fault> {
    let backup = visible(draft.state(), caller, id)?;
    if backup.status != Status::Available {
        return Err(Fault::bad_request("Invalid backup: Backup status must be available"));
    }
    let volume = volume::visible(draft.state(), caller, volume_id)?;
    volume.must_be(&[volume::Status::Available], "to be restored to")?;
    if volume.size < backup.size {
        return Err(Fault::bad_request(format!(
            "Invalid volume: volume size {} is too small to restore backup of size {}.",
            volume.size, backup.size
        )));
    }
    encryption::check_restore(draft, backup, volume)?;
    begin_restore(draft, backup, (**volume).clone(), task, false)
}

/// Into a volume that is made for it as `request` says, and has the metadata of the volume that was backed up. The ids are of the volume and of what does it.
pub fn restore_new(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: &str,
    request: &CreateVolume,
    (volume_id, task): (Uuid, Uuid),
    pools: &[Pool],
) -> Result<Volume, Fault> {
    let backup = visible(draft.state(), caller, id)?;
    if backup.status != Status::Available {
        return Err(Fault::bad_request("Invalid backup: Backup status must be available"));
    }
    let size = request.size.unwrap_or(backup.size);
    if size < backup.size {
        return Err(Fault::bad_request(format!(
            "Invalid input received: Volume size '{size}'GB cannot be smaller than the backup size {}GB. They must be >= backup size.",
            backup.size
        )));
    }
    let mut metadata = backup.volume_metadata.clone();
    metadata.extend(request.metadata.clone());
    let own_type = backup.volume_type_id.clone().filter(|id| draft.state().get::<VolumeType>(id).is_some());
    let volume_type = request.volume_type.clone().filter(|asked| !asked.is_empty()).or(own_type);
    let beginning = Beginning::of(backup.encryption_key_id.as_deref());
    let request = CreateVolume { size: Some(size), metadata, volume_type, beginning, ..request.clone() };
    let volume = volume::create(draft, caller, volume_id, &request, pools)?;
    if !volume.is_placed() {
        return Err(Fault::bad_request("Invalid volume: no pool has enough free space to restore the backup."));
    }
    begin_restore(draft, backup, volume, task, true)
}

fn begin_restore(
    draft: &mut Draft<'_>,
    backup: &Backup,
    volume: Volume,
    task: Uuid,
    is_new: bool,
) -> Result<Volume, Fault> {
    service::must_make_backups(draft.state())?;
    let volume = Volume { status: volume::Status::RestoringBackup, ..volume };
    draft.put(&volume);
    draft.put(&Backup { status: Status::Restoring, ..backup.clone() });
    draft.begin(task, Work::BackupRestore { backup: backup.id.clone(), volume: volume.id.clone(), is_new });
    Ok(volume)
}

/// What an administrator says that its status is.
pub fn reset(draft: &mut Draft<'_>, caller: &Caller, id: &str, status: &str) -> Result<(), Fault> {
    let status = match status.to_lowercase().as_str() {
        "available" => Status::Available,
        "error" => Status::Error,
        other => return Err(Fault::invalid_value("status", other)),
    };
    let backup = visible(draft.state(), caller, id)?;
    if backup.status == Status::Creating || (status == Status::Available && backup.root.is_none()) {
        return Err(Fault::bad_request("Invalid backup: the backup is incomplete."));
    }
    draft.put(&Backup { status, updated_at: Some(draft.now()), ..(**backup).clone() });
    Ok(())
}

/// Whether another task is before this one and in its way (B1).
pub fn must_wait(state: &State, task_id: &str) -> bool {
    let Some(own) = state.get::<Task>(task_id) else { return false };
    let is_before = |task: &Task| (task.began_at, task.id()) < (own.began_at, own.id());
    state.all::<Task>().any(|task| is_before(task) && are_in_the_way(state, &own.work, &task.work))
}

fn are_in_the_way(state: &State, one: &Work, other: &Work) -> bool {
    let (Some((one, one_reads)), Some((other, other_reads))) = (subject(one), subject(other)) else { return false };
    // What a backup needs stays while others come and go. So nothing but its own deletion is in the way of who restores it, which may take hours.
    let only_reads = one_reads || other_reads;
    let volume = |id| state.get::<Backup>(id).map(|backup| &backup.volume_id);
    one == other || (!only_reads && volume(one).is_some_and(|id| volume(other) == Some(id)))
}

/// The backup that it is about, and whether that is only read.
fn subject(work: &Work) -> Option<(&str, bool)> {
    match work {
        Work::BackupCreate { backup, .. } | Work::BackupDelete { backup } => Some((backup, false)),
        Work::BackupRestore { backup, .. } => Some((backup, true)),
        _ => None,
    }
}

/// Puts a task before all others if nobody is in its way. `false`: it has to wait. One that begins later may say an earlier time, by another clock.
pub fn take_turn(draft: &mut Draft<'_>, task_id: &str) -> Result<bool, Fault> {
    let has_turn = !must_wait(draft.state(), task_id);
    if has_turn {
        let mut task = draft.find::<Task>(task_id)?.clone();
        task.began_at = Time(i64::MIN);
        draft.put(&task);
    }
    Ok(has_turn)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of backups `1` and `2` of one volume, with these tasks: number, work and when it began.
    fn state(tasks: &[(u128, Work, i64)]) -> State {
        let mut state = State::new();
        for id in ["1", "2"] {
            let backup = serde_json::json!({
                "id": id, "volume_id": "v", "project_id": "p", "user_id": "u", "size": 1, "status": "available", "data_at": 0, "created_at": 0,
            });
            state.put(&format!("backup/{id}"), backup.to_string().as_bytes()).expect("readable");
        }
        for (id, work, began_at) in tasks {
            put(&mut state, &Task::new(Uuid::from_u128(*id), work.clone(), Uuid::nil(), Time(*began_at)));
        }
        state
    }

    fn put(state: &mut State, task: &Task) {
        let value = serde_json::to_vec(task).expect("JSON");
        state.put(&format!("task/{}", task.id()), &value).expect("readable");
    }

    fn take(state: &mut State, id: u128) -> bool {
        let mut draft = Draft::new(state, Time(0), Uuid::nil());
        let has_turn = take_turn(&mut draft, &Uuid::from_u128(id).to_string()).expect("it is there");
        let changes = draft.finish();
        for (key, value) in changes.records {
            state.put(&key, &value.expect("nothing is deleted")).expect("readable");
        }
        has_turn
    }

    fn create(backup: &str) -> Work {
        Work::BackupCreate { backup: backup.to_owned(), volume_was: volume::Status::Available }
    }

    fn delete(backup: &str) -> Work {
        Work::BackupDelete { backup: backup.to_owned() }
    }

    fn restore(backup: &str) -> Work {
        Work::BackupRestore { backup: backup.to_owned(), volume: "w".to_owned(), is_new: false }
    }

    #[test]
    fn a_task_that_begins_later_by_a_clock_that_is_behind_waits_too() {
        let mut state = state(&[(1, delete("1"), 100)]);
        assert!(take(&mut state, 1));
        put(&mut state, &Task::new(Uuid::from_u128(2), create("2"), Uuid::nil(), Time(50)));
        assert!(!take(&mut state, 2));
        assert!(take(&mut state, 1), "whoever goes on with it has its turn, too");
        state.remove(&format!("task/{}", Uuid::from_u128(1)));
        assert!(take(&mut state, 2));
    }

    #[test]
    fn an_incremental_backup_does_not_hold_its_parent_once_its_deletion_has_begun() {
        for (status, holds) in [(Status::Available, true), (Status::Error, true), (Status::Deleting, false)] {
            let mut state = state(&[]);
            let [parent, child] = ["1", "2"].map(|id| (**state.get::<Backup>(id).expect("it is there")).clone());
            let child = Backup { parent_id: Some(parent.id.clone()), status, ..child };
            state.put("backup/2", &serde_json::to_vec(&child).expect("JSON")).expect("readable");
            assert_eq!(has_dependents(&state, &parent), holds, "{status:?}");
        }
    }

    #[test]
    fn who_restores_a_backup_is_in_the_way_of_its_deletion_alone() {
        let mut all = state(&[(1, restore("1"), 1), (2, delete("2"), 2), (3, delete("1"), 3)]);
        assert_eq!([1, 2, 3].map(|id| take(&mut all, id)), [true, true, false]);
        let mut all = state(&[(1, delete("1"), 1), (2, restore("1"), 2), (3, restore("2"), 3), (4, create("2"), 4)]);
        assert_eq!([1, 2, 3, 4].map(|id| take(&mut all, id)), [true, false, true, false]);
    }
}
