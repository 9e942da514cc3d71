//! Gives the API's requests the authority of a signed-in administrator (docs/internals/security.md#tickets).
//!
//! The `api` role can forge API tokens and rewrite users, so nothing here grants authority on the word of either.

mod identity_changes;
mod sign_in;

pub(crate) use identity_changes::follow_identity;
pub(crate) use sign_in::SignIns;

use crate::caller::{Caller, Peer};
use crate::node_thread::NodeHandle;
use ashlar_trust::administrators::{ADMINISTRATORS, Administrator, Ticket};
use ashlar_trust::{Role, replacement};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_wire_control::records::RecordsError;
use ashlar_wire_control::{ControlClientError, MetadataService, ReplyFuture, administrators};
use std::sync::Arc;

/// This node as a metadata service. Only a current leader answers, so a revoked ticket is never accepted.
struct OwnNode(NodeHandle);

impl MetadataService for OwnNode {
    fn request(&self, request: ControlRequest) -> ReplyFuture<'_> {
        Box::pin(async move {
            let answer = self.0.request(Caller::Enrolment, request).await;
            let answer = answer.map_err(|denial| ControlClientError::Denied { reason: denial.to_string() })?;
            answer.map_err(ControlClientError::Refused)
        })
    }
}

pub(crate) fn refusal(error: RecordsError) -> ControlError {
    match error {
        RecordsError::Control(ControlClientError::Refused(refusal)) => refusal,
        other => ControlError::Invalid(other.to_string()),
    }
}

/// Returns the caller as which a request is authorized. Without a valid ticket, that is the caller itself.
pub(crate) async fn apply_ticket(
    node: &NodeHandle,
    caller: &Caller,
    ticket: Option<Ticket>,
    request: &ControlRequest,
) -> Result<Caller, ControlError> {
    let (Caller::Certified(peer), Some(ticket)) = (caller, ticket) else { return Ok(caller.clone()) };
    if peer.certificate.identity.role != Role::Api || needs_certificate(request) {
        return Ok(caller.clone());
    }
    let holder = administrators::holder(&OwnNode(node.clone()), &ticket).await.map_err(refusal)?;
    Ok(holder.map_or_else(|| caller.clone(), |holder| acting_for(peer, &holder)))
}

/// The result keeps the API's certificate in all but the role, so its expiry and revocation still apply.
fn acting_for(api: &Peer, administrator: &Administrator) -> Caller {
    let mut certificate = api.certificate.clone();
    certificate.identity.role = Role::Admin;
    let administrator = Some(administrator.to_string());
    Caller::Certified(Arc::new(Peer { certificate, issuer: api.issuer, own: api.own.clone(), administrator }))
}

/// The dashboard offers none of these, and a metadata backup contains the cluster's keys.
fn needs_certificate(request: &ControlRequest) -> bool {
    match request {
        ControlRequest::MdsBackup
        | ControlRequest::LevelRaise { .. }
        | ControlRequest::DataTlsSet { .. }
        | ControlRequest::DataTlsReset => true,
        ControlRequest::RecordsChange(change) => {
            change.put.iter().map(|(key, _)| key).chain(&change.delete).any(|key| key.as_str() == replacement::RECORD)
        }
        _ => false,
    }
}

/// Removes the password hashes from a reply. The records stay, because readers page by their keys.
pub(crate) fn redact(reply: &mut ControlReply) {
    let ControlReply::Records(page) = reply else { return };
    for record in page.records.iter_mut().filter(|record| record.key.as_str().starts_with(ADMINISTRATORS)) {
        let stored: Option<Administrator> = serde_json::from_slice(&record.value).ok();
        let bare = stored.map(|stored| Administrator { verifier: String::new(), ..stored });
        record.value = serde_json::to_vec(&bare).expect("our own structures have a JSON form").into();
    }
}
