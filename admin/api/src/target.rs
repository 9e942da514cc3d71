//! Finds the volume or snapshot that a change refers to, in the current state, and decides which way the change takes.

use crate::error::{Error, Result};
use crate::http::Call;
use crate::tenant::{self, VolumeApi};
use ashlar_types::Name;
use ashlar_types::control::VolumeInfo;
use ashlar_volume_api::core::{Snapshot, State, Volume};
use std::sync::Arc;

pub enum Target {
    /// A project's volume, which is changed through the volume API.
    Project(VolumeApi, Arc<Volume>),
    /// A volume without a project. Only administrators get this.
    Cluster(Name),
}

pub enum SnapshotTarget {
    Project(VolumeApi, Arc<Snapshot>),
    /// A snapshot that an operator took, possibly of a project's volume. Only administrators get this.
    Cluster {
        volume: Name,
        snapshot: Name,
    },
}

impl Target {
    pub async fn find(call: &Call, id: &str) -> Result<Target> {
        match call.admin.service.read(|state| record(state, id).cloned()).await? {
            Some(record) if call.caller.sees(&record.project_id) => {
                Ok(Target::Project(VolumeApi::new(call, &record.project_id)?, record))
            }
            None if call.caller.is_admin() => Ok(Target::Cluster(name(id)?)),
            _ => Err(Error::not_found("volume", id)),
        }
    }
}

impl SnapshotTarget {
    pub async fn find(call: &Call, volume: &str, snapshot: &str) -> Result<SnapshotTarget> {
        let record = match Target::find(call, volume).await? {
            Target::Project(_, volume) => call.admin.service.look(|state| {
                state.of_parent::<Snapshot>(&volume.id).find(|record| record.cluster_name.as_str() == snapshot).cloned()
            }),
            Target::Cluster(_) => None,
        };
        match record {
            Some(record) if call.caller.sees(&record.project_id) => {
                Ok(SnapshotTarget::Project(VolumeApi::new(call, &record.project_id)?, record))
            }
            None if call.caller.is_admin() => {
                Ok(SnapshotTarget::Cluster { volume: name(volume)?, snapshot: name(snapshot)? })
            }
            _ => Err(Error::not_found("snapshot", snapshot)),
        }
    }
}

fn record<'a>(state: &'a State, id: &str) -> Option<&'a Arc<Volume>> {
    // Only a volume that was renamed or adopted needs the scan.
    let likely = id.strip_prefix("volume-").and_then(|uuid| state.get::<Volume>(uuid));
    likely.into_iter().chain(state.all::<Volume>()).find(|record| tenant::volume_id(record) == id)
}

pub fn name(text: &str) -> Result<Name> {
    Name::new(text).map_err(Error::invalid)
}

pub async fn show(call: &Call, name: &Name) -> Result<VolumeInfo> {
    Ok(ashlar_ops::volume(&call.admin.control, name).await?)
}
