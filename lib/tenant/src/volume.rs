//! A volume of the API.

use crate::{Kind, Resource};
use serde::Deserialize;

pub type Volume = Resource<OfVolume>;

#[derive(Debug, Deserialize)]
pub struct OfVolume {
    pub volume_type: Option<String>,
    pub snapshot_id: Option<String>,
    pub source_volid: Option<String>,
    pub encrypted: bool,
}

impl Kind for OfVolume {
    const WORD: &'static str = "volume";
}

/// Returns the filter that lists a volume's snapshots or attachments.
pub fn belonging_to(volume: &Volume) -> String {
    format!("&volume_id={}", volume.id)
}
