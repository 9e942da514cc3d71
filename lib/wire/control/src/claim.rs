//! Keeps a single-use token from going to whoever is fastest.
//!
//! A token on a command line is visible to other users from the moment that the command starts, and one of them could
//! redeem it first. But the command itself is then about to present it too. So each redemption waits, and a token that
//! two parties have presented meanwhile is good for neither.

use crate::records::{self, RecordsError};
use crate::{ControlClientError, MetadataService};
use ashlar_trust::Fingerprint;
use ashlar_types::control::ControlError;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Many times what a command takes from its start to presenting its token.
const WAIT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Claim {
    token: Fingerprint,
    /// `None` once two parties have presented the token.
    claimant: Option<Fingerprint>,
}

/// Returns whether only `claimant` has presented this secret, which the caller has found valid. The record `key` belongs
/// to whatever has one token at a time, and the caller deletes it once the token is used up.
pub async fn is_uncontested(
    service: &dyn MetadataService,
    key: &str,
    secret: &[u8],
    claimant: Fingerprint,
) -> Result<bool, RecordsError> {
    let own = Claim { token: Fingerprint::of(secret), claimant: Some(claimant) };
    // A conflict means that the claim has advanced, which it does at most twice for each token.
    loop {
        let stored = records::one::<Claim>(service, key).await?;
        let next = match stored.as_ref().map(|stored| stored.value).filter(|claim| claim.token == own.token) {
            Some(claim) if claim == own => break,
            Some(Claim { claimant: None, .. }) => return Ok(false),
            Some(_) => Claim { claimant: None, ..own },
            None => own,
        };
        match records::change(service, records::put(key, stored.map(|stored| stored.revision), &next)?).await {
            Ok(_) | Err(ControlClientError::Refused(ControlError::Conflict(_))) => {}
            Err(error) => return Err(error.into()),
        }
    }
    tokio::time::sleep(WAIT).await;
    // Without the record, an earlier request of this claimant has finished.
    Ok(records::one::<Claim>(service, key).await?.is_none_or(|stored| stored.value == own))
}
