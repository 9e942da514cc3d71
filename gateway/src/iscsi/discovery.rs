//! What has to be proved by who asks for the list of targets.

use crate::chap_secret;
use crate::config::{IscsiConfig, ProofConfig};
use crate::error::GatewayError;
use ashlar_driver_iscsi::{Access, Chap, Credentials};

pub fn access(config: &IscsiConfig) -> Result<Access, GatewayError> {
    let Some(theirs) = &config.discovery else { return Ok(Access::Free) };
    let ours = config.discovery_mutual.as_ref();
    let chap = Chap::new(credentials(theirs)?, ours.map(credentials).transpose()?);
    chap.map(Access::Chap).map_err(|error| GatewayError::InvalidSecret {
        path: ours.unwrap_or(theirs).secret_file.clone(),
        reason: error.to_string(),
    })
}

fn credentials(proof: &ProofConfig) -> Result<Credentials, GatewayError> {
    let secret = chap_secret::read(&proof.secret_file)?.into_bytes();
    Ok(Credentials { name: proof.user.clone(), secret })
}
