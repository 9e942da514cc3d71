//! Renames a pool in every record that names it. A volume in the bin gets its pool from the report that restores it.

use super::{Full, check_room};
use crate::core::image_cache::Entry;
use crate::core::task::{Task, Work};
use crate::core::volume_type::VolumeType;
use crate::core::{Draft, Volume, service};
use ashlar_types::Name;

/// The capabilities by which a volume type selects a pool by name.
const NAMING_SPECS: [&str; 2] = ["volume_backend_name", "pool_name"];

pub(super) fn rename(draft: &mut Draft<'_>, from: &Name, to: &Name) -> Result<(), Full> {
    let state = draft.state();
    for volume in state.all::<Volume>().filter(|volume| volume.pool == from.as_str()) {
        check_room(draft)?;
        draft.put(&Volume { pool: to.to_string(), ..(**volume).clone() });
    }
    for entry in state.all::<Entry>().filter(|entry| entry.pool == from.as_str()) {
        check_room(draft)?;
        draft.put(&Entry { pool: to.to_string(), ..(**entry).clone() });
    }
    for volume_type in state.all::<VolumeType>() {
        let renamed = rename_in_specs(volume_type, from, to);
        if renamed != **volume_type {
            check_room(draft)?;
            draft.put(&renamed);
        }
    }
    for task in state.all::<Task>() {
        let mut task = (**task).clone();
        if let Work::VolumeMove { to: destination, .. } = &mut task.work
            && destination.pool == *from
        {
            check_room(draft)?;
            destination.pool = to.clone();
            draft.put(&task);
        }
    }
    service::rename_backend(draft, from, to);
    Ok(())
}

/// Replaces whole words, so that expressions such as `<or> a <or> b` keep their meaning.
fn rename_in_specs(volume_type: &VolumeType, from: &Name, to: &Name) -> VolumeType {
    let mut renamed = volume_type.clone();
    for (key, value) in &mut renamed.extra_specs {
        if let Some(value) = value
            && NAMING_SPECS.contains(&key.strip_prefix("capabilities:").unwrap_or(key))
        {
            let words = value.split(' ').map(|word| if word == from.as_str() { to.as_str() } else { word });
            *value = words.collect::<Vec<_>>().join(" ");
        }
    }
    renamed
}
