//! Making volumes larger, also while they are used.

use super::{Status, Volume, bytes, visible};
use crate::core::attachment::{self, Attachment};
use crate::core::quota::{self, Resource, Use};
use crate::core::task::Work;
use crate::core::{Caller, Draft, Fault, volume_type};
use ashlar_types::control::ControlRequest;
use uuid::Uuid;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extend {
    /// GiB.
    pub size: u64,
    /// Also one that is attached.
    pub while_in_use: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grow {
    Now,
    /// The cluster refused: this task tries on for a while.
    Later(Uuid),
}

pub fn extend(draft: &mut Draft<'_>, caller: &Caller, id: &str, extend: Extend, when: Grow) -> Result<(), Fault> {
    let volume = visible(draft.state(), caller, id)?;
    if extend.size <= volume.size {
        return Err(Fault::bad_request(format!(
            "Invalid input received: New size for extend must be greater than current size. (current: {}, extended: {}).",
            volume.size, extend.size
        )));
    }
    let statuses: &[Status] =
        if extend.while_in_use { &[Status::Available, Status::InUse] } else { &[Status::Available] };
    volume.must_be(statuses, "to extend")?;
    match when {
        Grow::Now => grow(draft, volume, extend.size),
        Grow::Later(task) => {
            admit(draft, volume, extend.size)?;
            draft.put(&Volume { status: Status::Extending, updated_at: Some(draft.now()), ..(**volume).clone() });
            draft.begin(task, Work::VolumeExtend { volume: id.to_owned(), size: extend.size });
            Ok(())
        }
    }
}

fn admit(draft: &Draft<'_>, volume: &Volume, size: u64) -> Result<(), Fault> {
    if let Some(volume_type) = volume_type::of_volume(draft.state(), volume) {
        volume_type::check_volume_size(volume_type, size)?;
    }
    quota::check_volume_size(draft.state(), &volume.project_id, size)?;
    let more = Use::new(Resource::Gigabytes, size - volume.size, volume.volume_type_id.as_deref());
    quota::admit(draft, &volume.project_id, &[more])
}

/// It has its new size with this change, and is again what its attachments say.
pub fn grow(draft: &mut Draft<'_>, volume: &Volume, size: u64) -> Result<(), Fault> {
    // An operator may have extended the volume while the request was waiting.
    if size > volume.size {
        admit(draft, volume, size)?;
    }
    if size >= volume.size {
        draft.command(ControlRequest::VolumeExtend { name: volume.cluster_name.clone(), size: bytes(size)? });
    }
    let size = size.max(volume.size);
    let status = match volume.status {
        Status::Extending => {
            attachment::status_of(draft.state().of_parent::<Attachment>(&volume.id).map(|attachment| attachment.status))
        }
        other => other,
    };
    draft.put(&Volume { size, status, updated_at: Some(draft.now()), ..volume.clone() });
    Ok(())
}

/// Returns a volume from `error_extending` to the status of its attachments, and leaves any other status as it is.
/// An extension is atomic, so a failed one has changed nothing else.
pub fn clear_extend_error(draft: &mut Draft<'_>, caller: &Caller, id: &str) -> Result<(), Fault> {
    let volume = visible(draft.state(), caller, id)?;
    if volume.status == Status::ErrorExtending {
        let attachments = draft.state().of_parent::<Attachment>(id).map(|attachment| attachment.status);
        let status = attachment::status_of(attachments);
        draft.put(&Volume { status, updated_at: Some(draft.now()), ..(**volume).clone() });
    }
    Ok(())
}
