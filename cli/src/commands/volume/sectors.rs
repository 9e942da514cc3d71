//! The sector size of a volume, for `volume create`, `volume set` and `volume import`.

use crate::control::Control;
use crate::error::CliError;
use ashlar_types::SectorSize;
use ashlar_types::control::{ControlRequest, PropertyChange, VolumeInfo};

/// Sends nothing if the volume has this sector size.
pub async fn set(control: &Control, volume: VolumeInfo, sector_size: SectorSize) -> Result<VolumeInfo, CliError> {
    if volume.properties.sector_size == sector_size {
        return Ok(volume);
    }
    let changes = vec![PropertyChange::SetSectorSize(sector_size)];
    control.call(ControlRequest::VolumeUpdate { name: volume.name, changes }).await
}

/// A clause for a command's output. The default sector size gets none.
pub fn clause(sector_size: SectorSize) -> String {
    if sector_size == SectorSize::default() { String::new() } else { format!(", with {sector_size}-byte sectors") }
}
