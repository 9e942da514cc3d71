//! The sector size of a volume, for `volume create`, `volume set` and `volume import`.

use super::upgrade;
use crate::control::Control;
use crate::error::CliError;
use ashlar_types::SectorSize;
use ashlar_types::control::{ControlRequest, PropertyChange, VolumeInfo};

/// Fails if the cluster cannot give a volume this sector size. Call it first, so that no volume is left with another.
pub async fn check_level(control: &Control, sector_size: SectorSize) -> Result<(), CliError> {
    if sector_size == SectorSize::default() {
        return Ok(());
    }
    let (needed, level) = (PropertyChange::SetSectorSize(sector_size).level(), upgrade::level(control).await?);
    if level >= needed {
        return Ok(());
    }
    let what = format!(
        "a volume with {sector_size}-byte sectors needs {needed}, and the cluster is at {level}; upgrade all daemons \
         and run `ashlar upgrade finish`, or use --sector-size 512"
    );
    Err(CliError::Precondition { what })
}

/// Sends nothing if the volume has this sector size, so that the default works at every level.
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
