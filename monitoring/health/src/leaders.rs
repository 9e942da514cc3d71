//! Asks single metadata nodes who leads. A client follows such answers, and so learns nothing if the leader is beyond
//! its reach.

use ashlar_trust::Credentials;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_wire_control::{Security, dial, request_on};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::task::JoinSet;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The address of the leader, which may be the node itself. A voter forgets a silent leader within seconds, but a
    /// node that does not vote remembers it.
    Leader(String),
    NoLeader,
    /// The node's metadata says that the caller's host is revoked.
    Revoked,
}

/// Asks the nodes at the same time. An address has no result if its node does not answer within `timeout`.
pub async fn ask(
    addresses: BTreeSet<String>,
    credentials: Option<&Credentials>,
    timeout: Duration,
) -> BTreeMap<String, Answer> {
    let mut questions = JoinSet::new();
    for address in addresses {
        let security = credentials.cloned().map_or(Security::Plaintext, Security::Member);
        questions.spawn(async move {
            let answer = tokio::time::timeout(timeout, ask_one(&address, &security)).await.ok().flatten();
            answer.map(|answer| (address, answer))
        });
    }
    questions.join_all().await.into_iter().flatten().collect()
}

async fn ask_one(address: &str, security: &Security) -> Option<Answer> {
    let channel = dial(address, security).await.ok()?;
    let answer = match request_on(&channel, &ControlRequest::MdsList).await {
        Ok(response) => response.answer,
        // All refusals of a certificate have the same status code.
        Err(status) => return status.message().contains("is revoked").then_some(Answer::Revoked),
    };
    match answer.ok()? {
        Ok(_) => Some(Answer::Leader(address.to_owned())),
        Err(ControlError::NotLeader { leader }) => Some(leader.map_or(Answer::NoLeader, Answer::Leader)),
        Err(_) => None,
    }
}
