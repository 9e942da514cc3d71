//! Volumes that get an image, and images that are made of volumes. The data follow in the background (service/work/image).

use super::source::is_written;
use super::{Status, Volume, visible};
use crate::core::attachment::{self, Attachment};
use crate::core::image::{Asker, Image};
use crate::core::message::{self, Action, Detail, Subject, To};
use crate::core::secret::{self, Holder};
use crate::core::task::Work;
use crate::core::{Caller, Draft, Fault, State, compute};
use ashlar_types::records::RecordsChange;
use std::sync::Arc;
use uuid::Uuid;

/// Whether an image can be made of it now. `force`: also while it is in use; the image is then what a disk has after a power cut.
pub fn check_upload<'a>(state: &'a State, caller: &Caller, id: &str, force: bool) -> Result<&'a Arc<Volume>, Fault> {
    let volume = visible(state, caller, id)?;
    let (is_ready, statuses) = match force {
        true => (matches!(volume.status, Status::Available | Status::InUse), "available or in-use"),
        false => (volume.status == Status::Available, "available"),
    };
    match is_ready && volume.is_placed() {
        true => Ok(volume),
        false => Err(Fault::bad_request(format!("Invalid volume: Volume {id} status must be {statuses}"))),
    }
}

/// `image`: the id of one that is there, without data. `task`: of what gives it some, and of the image's copy of the key, if the volume has one. That is
/// the project's: the image service deletes it with the image.
pub fn upload(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: &str,
    force: bool,
    (image, task): (&str, Uuid),
    asker: &Asker,
) -> Result<Volume, Fault> {
    let volume = check_upload(draft.state(), caller, id, force)?;
    if let Some(key) = &volume.encryption_key_id {
        let (project_id, user_id) = (&caller.project_id, &caller.user_id);
        secret::copy_key(draft, key, &Holder { id: &task.to_string(), project_id, user_id, owner: None }, None)?;
    }
    let volume = Volume { status: Status::Uploading, updated_at: Some(draft.now()), ..(**volume).clone() };
    draft.put(&volume);
    draft.begin(task, Work::ImageUpload { volume: id.to_owned(), image: image.to_owned(), asker: asker.clone() });
    Ok(volume)
}

/// The volume is what it was. `why`: the image has not become what it should.
pub fn end_upload(draft: &mut Draft<'_>, id: &str, why: Option<Detail>, asker: &Asker, told: Uuid) {
    let Some(volume) = draft.state().get::<Volume>(id) else { return };
    // Otherwise it was deleted, or an administrator has said something else.
    if volume.status == Status::Uploading {
        let status = by_attachments(draft.state(), id);
        draft.put(&Volume { status, updated_at: Some(draft.now()), ..(**volume).clone() });
    }
    if let Some(why) = why {
        let to = To { project: &asker.project, request: &asker.request };
        message::add(draft, told, to, (Action::COPY_VOLUME_TO_IMAGE, why), (Subject::Volume, id));
    }
}

/// The volume loses what it has. The caller has checked that the image fits. `while_reserved`: also one that is kept for a server
/// which is being rebuilt.
pub fn reimage(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: &str,
    while_reserved: bool,
    (image, task): (&str, Uuid),
    asker: &Asker,
) -> Result<(), Fault> {
    let state = draft.state();
    let volume = visible(state, caller, id)?;
    if volume.encryption_key_id.is_some() {
        return Err(Fault::bad_request(format!(
            "Invalid volume: Volume {id} is encrypted, and writing an image to an encrypted volume is not supported."
        )));
    }
    let is_rebuilt = while_reserved && volume.status == Status::Reserved;
    if is_rebuilt && state.of_parent::<Attachment>(id).count() > 1 {
        return Err(Fault::conflict("Cannot re-image a volume which is attached to more than one server."));
    }
    // A host may have it before anybody says so; and an administrator may have said `error` while an image was on its way.
    let is_taken =
        state.of_parent::<Attachment>(id).any(|a| !is_rebuilt || a.connector.is_some()) || is_written(state, id);
    let is_ready = is_rebuilt || matches!(volume.status, Status::Available | Status::Error);
    if is_taken || !is_ready || !volume.is_placed() {
        return Err(Fault::bad_request(format!(
            "Invalid volume: Volume {id} status must be available or error and it must not be attached, but current \
             status is {}.",
            volume.status.word()
        )));
    }
    draft.put(&Volume { status: Status::Downloading, updated_at: Some(draft.now()), ..(**volume).clone() });
    compute::forget_reimage(draft, id);
    let (volume, image, asker) = (id.to_owned(), image.to_owned(), asker.clone());
    draft.begin(task, Work::ImageDownload { volume, image, asker, is_new: false });
    Ok(())
}

/// The volume holds the image, or says why not.
pub fn end_download(
    draft: &mut Draft<'_>,
    id: &str,
    copied: Result<&Image, (Action, Detail)>,
    asker: &Asker,
    told: Uuid,
) {
    let Some(volume) = draft.state().get::<Volume>(id) else { return };
    // An administrator may have said something else in the meantime.
    if !matches!(volume.status, Status::Creating | Status::Downloading) {
        return;
    }
    let mut volume = Volume { updated_at: Some(draft.now()), ..(**volume).clone() };
    match copied {
        Ok(image) => {
            volume.status = by_attachments(draft.state(), id);
            volume.set_image(image);
        }
        Err(event) => {
            volume.status = Status::Error;
            // Who keeps it for a server would otherwise make it available by letting go.
            let kept = draft.state().of_parent::<Attachment>(id).filter(|attachment| attachment.connector.is_none());
            kept.for_each(|attachment| draft.delete::<Attachment>(&attachment.id));
            let to = To { project: &volume.project_id, request: &asker.request };
            message::add(draft, told, to, event, (Subject::Volume, id));
        }
    }
    draft.put(&volume);
}

impl Volume {
    pub(super) fn set_image(&mut self, image: &Image) {
        self.is_bootable = true;
        self.image_metadata = image.metadata();
        // With all that its user has said of it there may be no room for that.
        if serde_json::to_vec(self).is_ok_and(|record| record.len() > RecordsChange::VALUE_BYTES_MAX) {
            self.image_metadata.clear();
        }
    }
}

/// Somebody may have reserved or detached it meanwhile.
fn by_attachments(state: &State, id: &str) -> Status {
    attachment::status_of(state.of_parent::<Attachment>(id).map(|attachment| attachment.status))
}
