//! Volumes that change hands: one project offers, another one takes who was told the key. Of the key only a hash is kept.

use super::listing::{Listed, Value};
use super::secret::{self, Secret};
use super::snapshot::Status as SnapshotStatus;
use super::volume::{self, Status, check_text};
use super::{Caller, Document, Draft, Fault, Snapshot, Time, Volume, quota};
use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    pub id: String,
    pub volume_id: String,
    pub name: Option<String>,
    /// The volume goes alone.
    pub no_snapshots: bool,
    /// Whose it is until somebody accepts.
    pub source_project_id: String,
    key_hash: String,
    pub created_at: Time,
}

impl Document for Transfer {
    const KIND: &'static str = "transfer";
    const NAME: &'static str = "Transfer";
    fn id(&self) -> &str {
        &self.id
    }
    fn project(&self) -> Option<&str> {
        Some(&self.source_project_id)
    }
    fn parent(&self) -> Option<&str> {
        Some(&self.volume_id)
    }
}

impl Listed for Transfer {
    const FILTERS: &'static [&'static str] = &["id", "name", "display_name", "volume_id", "created_at"];
    const SORTS: &'static [&'static str] = &["id", "name", "display_name", "volume_id", "created_at"];
    fn value(&self, field: &str) -> Value<'_> {
        match field {
            "id" => Value::Text(&self.id),
            "name" | "display_name" => self.name.as_deref().into(),
            "volume_id" => Value::Text(&self.volume_id),
            "created_at" => Value::Time(self.created_at),
            _ => Value::None,
        }
    }
}

/// Of a random key: there is nothing to guess, so one round is enough. The id makes equal keys differ.
fn hash(id: &str, key: &str) -> String {
    HEXLOWER.encode(digest(&SHA256, format!("{id}\n{key}").as_bytes()).as_ref())
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateTransfer {
    pub volume_id: String,
    pub name: Option<String>,
    pub no_snapshots: bool,
    /// Older clients don't expect that.
    pub may_be_encrypted: bool,
}

/// The volume can't be used until somebody accepts, or the transfer is deleted.
pub fn create(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: Uuid,
    request: &CreateTransfer,
    key: &str,
) -> Result<Transfer, Fault> {
    request.name.iter().try_for_each(|name| check_text(name))?;
    let volume = volume::visible(draft.state(), caller, &request.volume_id)?;
    volume.must_be(&[Status::Available], "to be transferred")?;
    if volume.group_id.is_some() {
        return Err(Fault::bad_request(format!("Invalid volume: Volume {} must not be part of a group.", volume.id)));
    }
    if volume.encryption_key_id.is_some() && !request.may_be_encrypted {
        return Err(Fault::bad_request("Invalid volume: transferring encrypted volume is not supported"));
    }
    if volume.encryption_key_id.is_some() && request.no_snapshots {
        return Err(Fault::bad_request(
            "Invalid volume: transferring an encrypted volume without its snapshots is not supported",
        ));
    }
    let unready =
        draft.state().of_parent::<Snapshot>(&volume.id).find(|snapshot| snapshot.status != SnapshotStatus::Available);
    if let Some(snapshot) = unready.filter(|_| !request.no_snapshots) {
        return Err(Fault::bad_request(format!(
            "Invalid snapshot: snapshot: {} status must be available",
            snapshot.id
        )));
    }
    let transfer = Transfer {
        id: id.to_string(),
        volume_id: volume.id.clone(),
        name: request.name.clone(),
        no_snapshots: request.no_snapshots,
        source_project_id: volume.project_id.clone(),
        key_hash: hash(&id.to_string(), key),
        created_at: draft.now(),
    };
    draft.put(&Volume { status: Status::AwaitingTransfer, updated_at: Some(draft.now()), ..(**volume).clone() });
    draft.put(&transfer);
    Ok(transfer)
}

/// Whoever has the key may: he need not know anything else of the other project.
pub fn accept(draft: &mut Draft<'_>, caller: &Caller, id: &str, key: &str) -> Result<Transfer, Fault> {
    let state = draft.state();
    let transfer = state.find::<Transfer>(id)?;
    if hash(id, key) != transfer.key_hash {
        return Err(Fault::bad_request(format!("Invalid auth key: Attempt to transfer {id} with invalid auth key.")));
    }
    let volume = state.find::<Volume>(&transfer.volume_id)?;
    volume.must_be(&[Status::AwaitingTransfer], "to be accepted")?;
    let snapshots: Vec<&Arc<Snapshot>> = match transfer.no_snapshots {
        true => Vec::new(),
        false => state.of_parent::<Snapshot>(&volume.id).collect(),
    };
    quota::check_volume_size(state, &caller.project_id, volume.size)?;
    let uses: Vec<quota::Use> = volume.uses().into_iter().chain(snapshots.iter().flat_map(|s| s.uses())).collect();
    quota::admit(draft, &caller.project_id, &uses)?;
    let (project_id, user_id) = (caller.project_id.clone(), caller.user_id.clone());
    for snapshot in snapshots {
        draft.put(&Snapshot {
            project_id: project_id.clone(),
            user_id: user_id.clone(),
            updated_at: Some(draft.now()),
            ..(**snapshot).clone()
        });
    }
    let status = Status::Available;
    let mut taken = Volume { project_id, user_id, status, updated_at: Some(draft.now()), ..(**volume).clone() };
    if let Some(key) = &volume.encryption_key_id {
        secret::hand_over_key(draft, key, &taken.holder(id))?;
        volume::keyring::hand_over(draft, &taken, key, id)?;
        draft.delete::<Secret>(key);
        taken.encryption_key_id = Some(id.to_owned());
    }
    draft.put(&taken);
    draft.delete::<Transfer>(id);
    Ok((**transfer).clone())
}

/// The offer is withdrawn.
pub fn delete(draft: &mut Draft<'_>, caller: &Caller, id: &str) -> Result<(), Fault> {
    let transfer = draft.state().visible::<Transfer>(caller, id)?;
    let volume = draft.state().get::<Volume>(&transfer.volume_id);
    if let Some(volume) = volume.filter(|volume| volume.status == Status::AwaitingTransfer) {
        draft.put(&Volume { status: Status::Available, updated_at: Some(draft.now()), ..(**volume).clone() });
    }
    draft.delete::<Transfer>(id);
    Ok(())
}
