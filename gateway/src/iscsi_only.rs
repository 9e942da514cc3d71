//! A gateway has one attachment of a volume, whichever protocol reaches it. NBD knows no initiators' names and no CHAP, so where a target
//! asks for these, NBD would be the way around them.

use crate::documents::{self, Kept};
use crate::error::GatewayError;
use ashlar_types::iscsi::{IscsiInitiator, IscsiTarget, NBD_HOSTS, TARGETS, target_name};
use ashlar_types::{ClusterId, VolumeId};
use ashlar_wire_control::{ControlClient, ControlClientError};

/// Whether `gateway` has the volume for the target's initiators alone. What another gateway has is another attachment, with its own access list.
pub fn holds(target: &IscsiTarget, gateway: &str) -> bool {
    target.is_at(gateway) && !target.initiators.iter().any(lets_anybody_in)
}

pub fn lets_anybody_in(entry: &IscsiInitiator) -> bool {
    entry.name.as_deref().map_or(entry.login.is_none(), |name| name == NBD_HOSTS)
}

/// Whether it [`holds`] now. `volume`: its first id.
pub async fn ask(
    control: &ControlClient,
    cluster: ClusterId,
    volume: VolumeId,
    gateway: &str,
) -> Result<bool, GatewayError> {
    let found = documents::one(control, &format!("{TARGETS}{}", target_name(cluster, volume))).await;
    Ok(or_none(found)?.is_some_and(|kept: Kept<IscsiTarget>| holds(&kept.value, gateway)))
}

/// The first ids of all volumes of which it [`holds`] now.
pub async fn volumes(control: &ControlClient, gateway: &str) -> Result<Vec<VolumeId>, GatewayError> {
    let targets: Vec<Kept<IscsiTarget>> = or_none(documents::all(control, TARGETS).await)?;
    Ok(targets.iter().filter(|kept| holds(&kept.value, gateway)).map(|kept| kept.value.volume).collect())
}

/// A metadata node that is too old to be asked for targets has none.
fn or_none<T: Default>(found: Result<T, GatewayError>) -> Result<T, GatewayError> {
    match found {
        Err(GatewayError::Control(ControlClientError::NotUnderstood { .. })) => Ok(T::default()),
        found => found,
    }
}
