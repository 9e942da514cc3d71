//! Finds the volumes that must not be served over NBD. A gateway has one attachment of a volume for all protocols, and
//! NBD has neither initiator names nor CHAP, so it would bypass a target that requires them.

use ashlar_types::iscsi::{IscsiInitiator, IscsiTarget, NBD_HOSTS, TARGETS};
use ashlar_types::{ClusterId, StableId};
use ashlar_wire_control::MetadataService;
use ashlar_wire_control::records::{self, RecordsError};

/// Whether `gateway` has the volume for its target's initiators alone.
pub async fn ask(
    service: &dyn MetadataService,
    cluster: ClusterId,
    volume: StableId,
    gateway: &str,
) -> Result<bool, RecordsError> {
    let found = crate::iscsi::find(service, cluster, volume).await?;
    Ok(found.is_some_and(|target| holds(&target.value, gateway)))
}

/// Returns all volumes that `gateway` has for their targets' initiators alone.
pub async fn volumes(service: &dyn MetadataService, gateway: &str) -> Result<Vec<StableId>, RecordsError> {
    let targets = records::all::<IscsiTarget>(service, TARGETS).await?;
    Ok(targets.iter().filter(|target| holds(&target.value, gateway)).map(|target| target.value.volume).collect())
}

/// Another gateway's attachment is a separate one, with its own access list.
fn holds(target: &IscsiTarget, gateway: &str) -> bool {
    target.is_at(gateway) && !target.initiators.iter().any(lets_anybody_in)
}

pub(crate) fn lets_anybody_in(entry: &IscsiInitiator) -> bool {
    entry.admits_any_host() || entry.name.as_deref() == Some(NBD_HOSTS)
}
