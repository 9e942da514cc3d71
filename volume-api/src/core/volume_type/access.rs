//! Which projects have a type that is not public.

use super::{VolumeType, change};
use crate::core::{Draft, Fault};

fn must_be_private(volume_type: &VolumeType) -> Result<(), Fault> {
    match volume_type.is_public {
        true => Err(Fault::bad_request(
            "Invalid volume type: Type access modification is not applicable to public volume type.",
        )),
        false => Ok(()),
    }
}

pub fn add_access(draft: &mut Draft<'_>, id: &str, project: &str) -> Result<(), Fault> {
    change::<VolumeType>(draft, id, |_, volume_type| {
        must_be_private(volume_type)?;
        match volume_type.projects.insert(project.to_owned()) {
            true => Ok(()),
            false => {
                Err(Fault::conflict(format!("Volume type access for {id} / {project} combination already exists.")))
            }
        }
    })?;
    Ok(())
}

pub fn remove_access(draft: &mut Draft<'_>, id: &str, project: &str) -> Result<(), Fault> {
    change::<VolumeType>(draft, id, |_, volume_type| {
        must_be_private(volume_type)?;
        match volume_type.projects.remove(project) {
            true => Ok(()),
            false => Err(Fault::new(404, format!("Volume type access not found for {id} / {project} combination."))),
        }
    })?;
    Ok(())
}
