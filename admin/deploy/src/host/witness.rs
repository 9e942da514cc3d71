//! The preconditions of a witness's token. A host keeps the keys that it once had, so it cannot change sides.

use super::Grant;
use crate::error::DeployError;
use ashlar_trust::hosts::Host;

/// Returns whether the host is a witness after this grant. A grant without any role keeps that as it is.
pub(super) fn is_witness(host: &Host, grant: &Grant) -> Result<bool, DeployError> {
    let name = &host.name;
    let has_other_roles = !grant.roles.is_empty() || grant.takes_jobs || host.hypervisor.is_some();
    let wanted = grant.witness || (host.is_witness && !has_other_roles);
    let why = if wanted != host.is_witness && !host.roles.is_empty() {
        format!("it has joined as {}; run `ashlar host remove {name}` first", host.describe_roles(&host.roles))
    } else if wanted && has_other_roles {
        "a witness can have no other role".to_owned()
    } else {
        return Ok(wanted);
    };
    Err(DeployError::Precondition { what: format!("cannot create this token for {name}: {why}") })
}
