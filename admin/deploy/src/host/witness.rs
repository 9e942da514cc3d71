//! The preconditions of a witness's token. A host keeps the keys that it once had, so it cannot change sides.

use super::Grant;
use crate::cluster;
use crate::error::DeployError;
use ashlar_trust::hosts::Host;
use ashlar_types::Level;
use ashlar_wire_control::ControlClient;

/// Returns whether the host is a witness after this grant. A grant without any role keeps that as it is.
pub(super) async fn is_witness(control: &ControlClient, host: &Host, grant: &Grant) -> Result<bool, DeployError> {
    let name = &host.name;
    let has_other_roles = !grant.roles.is_empty() || grant.takes_jobs || host.hypervisor.is_some();
    let wanted = grant.witness || (host.is_witness && !has_other_roles);
    let why = if wanted != host.is_witness && !host.roles.is_empty() {
        format!("it has joined as {}; run `ashlar host remove {name}` first", host.describe_roles(&host.roles))
    } else if wanted && has_other_roles {
        "a witness can have no other role".to_owned()
    } else if wanted {
        return check_witness_level(control).await.map(|()| true);
    } else {
        return Ok(false);
    };
    Err(DeployError::Precondition { what: format!("cannot create this token for {name}: {why}") })
}

/// An older node would give a witness the CA's key.
pub(crate) async fn check_witness_level(control: &ControlClient) -> Result<(), DeployError> {
    if cluster::view(control).await?.has_level(Level::SIX) {
        return Ok(());
    }
    let what = format!("a witness needs {}; upgrade all daemons, then run `ashlar upgrade finish`", Level::SIX);
    Err(DeployError::Precondition { what })
}
