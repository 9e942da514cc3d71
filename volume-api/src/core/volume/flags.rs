//! What is only said of a volume, and changes nothing in the cluster.

use super::{InCluster, Status, Volume, check_metadata_keys, visible};
use crate::core::attachment::{self, Attachment};
use crate::core::{Caller, Draft, Fault, status};
use std::collections::BTreeMap;

/// What an administrator says that a volume's status is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reset {
    status: Option<Status>,
    /// Whether somebody has it.
    is_attached: Option<bool>,
    /// `Some(None)`: it isn't migrating.
    migration_status: Option<Option<String>>,
}

/// Cinder's limit. Image properties such as signatures are longer than other metadata may be.
const IMAGE_VALUE_BYTES_MAX: usize = 65_535;

const MIGRATION_STATUSES: [&str; 6] = ["migrating", "error", "success", "completing", "starting", "none"];

impl Reset {
    pub fn of_words(
        status: Option<&str>,
        attach_status: Option<&str>,
        migration_status: Option<&str>,
    ) -> Result<Reset, Fault> {
        let mut reset = Reset { status: status.map(status::parse::<Status>).transpose()?, ..Reset::default() };
        if let Some(word) = attach_status {
            reset.is_attached = Some(match word.to_lowercase().as_str() {
                "attached" => true,
                "detached" => false,
                _ => return Err(Fault::invalid_value("attach_status", word)),
            });
        }
        if let Some(word) = migration_status.map(str::to_lowercase) {
            if !MIGRATION_STATUSES.contains(&word.as_str()) {
                return Err(Fault::invalid_value("migration_status", &word));
            }
            reset.migration_status = Some(Some(word).filter(|word| word != "none"));
        }
        match reset == Reset::default() {
            true => Err(Fault::bad_request(
                "Invalid input: Must specify 'status', 'attach_status' or 'migration_status' for update.",
            )),
            false => Ok(reset),
        }
    }
}

/// Said to be detached it is taken from all who have it. Nobody gets a volume by its being said to be attached.
pub fn reset(draft: &mut Draft<'_>, caller: &Caller, id: &str, reset: &Reset, there: InCluster) -> Result<(), Fault> {
    let volume = visible(draft.state(), caller, id)?;
    let is_detached = reset.is_attached == Some(false) || draft.state().of_parent::<Attachment>(id).next().is_none();
    let wrong = match reset.status {
        Some(Status::Deleting) => Some("deleting"),
        Some(Status::InUse) if is_detached => Some("in-use because volume does not have any attachments."),
        _ => None,
    };
    if let Some(wrong) = wrong {
        return Err(Fault::bad_request(format!("Cannot reset-state to {wrong}")));
    }
    let followed = match reset.is_attached {
        Some(false) => attachment::remove_all(draft, volume, there),
        _ => volume.status,
    };
    change(draft, caller, id, |volume| {
        volume.status = reset.status.unwrap_or(followed);
        if let Some(migration_status) = &reset.migration_status {
            volume.migration_status.clone_from(migration_status);
        }
        Ok(())
    })
}

pub fn set_bootable(draft: &mut Draft<'_>, caller: &Caller, id: &str, is_bootable: bool) -> Result<(), Fault> {
    change(draft, caller, id, |volume| {
        volume.is_bootable = is_bootable;
        Ok(())
    })
}

pub fn set_read_only(draft: &mut Draft<'_>, caller: &Caller, id: &str, is_read_only: bool) -> Result<(), Fault> {
    change(draft, caller, id, |volume| {
        volume.must_be(&[Status::Available], "to update readonly flag")?;
        volume.is_read_only = Some(is_read_only);
        Ok(())
    })
}

/// What it has then.
pub fn add_image_metadata(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: &str,
    added: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, Fault> {
    check_metadata_keys(added)?;
    if added.values().any(|value| value.len() > IMAGE_VALUE_BYTES_MAX) {
        return Err(Fault::bad_request(format!(
            "Invalid input: a value of image metadata is longer than {IMAGE_VALUE_BYTES_MAX} bytes."
        )));
    }
    let mut all = BTreeMap::new();
    change(draft, caller, id, |volume| {
        volume.image_metadata.extend(added.clone());
        all.clone_from(&volume.image_metadata);
        Ok(())
    })?;
    Ok(all)
}

pub fn remove_image_metadata(draft: &mut Draft<'_>, caller: &Caller, id: &str, key: &str) -> Result<(), Fault> {
    change(draft, caller, id, |volume| {
        let removed = volume.image_metadata.remove(key);
        removed.map(drop).ok_or_else(|| Fault::not_found("Metadata key", key))
    })
}

fn change(
    draft: &mut Draft<'_>,
    caller: &Caller,
    id: &str,
    make: impl FnOnce(&mut Volume) -> Result<(), Fault>,
) -> Result<(), Fault> {
    let mut volume = (**visible(draft.state(), caller, id)?).clone();
    make(&mut volume)?;
    volume.updated_at = Some(draft.now());
    draft.put(&volume);
    Ok(())
}
