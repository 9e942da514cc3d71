//! The leader's part in a CA replacement: it records the hosts' reports, and begins each phase when the one before is
//! complete. All progress is in one record, so a new leader continues without the command that began the replacement.

use crate::caller::Caller;
use crate::node_thread::NodeHandle;
use ashlar_trust::hosts::{HOSTS, Host};
use ashlar_trust::replacement::{Phase, RECORD, Replacement, Report};
use ashlar_trust::{Credentials, Role, unix_now};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::records::{Record, RecordsChange, RecordsDelta};
use ashlar_types::{Name, Revision};
use ashlar_wire_control::{FromReply, records};
use serde::Serialize;
use std::time::Duration;

const PERIOD: Duration = Duration::from_millis(500);
/// The previous, current and next capability key.
const KEYS_VALID: usize = 3;

/// Runs until the node stops.
pub(crate) async fn run(node: NodeHandle, own: Credentials) {
    loop {
        tokio::time::sleep(PERIOD).await;
        let is_leader = node.published().borrow().is_leader;
        if !is_leader || node.replacement().is_none_or(|replacement| replacement.is_finished()) {
            continue;
        }
        match step(&node, &own).await {
            Ok(())
            | Err(
                ControlError::Conflict(_)
                | ControlError::Busy
                | ControlError::NotLeader { .. }
                | ControlError::Undecided,
            ) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot advance the CA replacement; retrying");
                tokio::time::sleep(20 * PERIOD).await;
            }
        }
    }
}

pub(crate) async fn record_report(node: &NodeHandle, host: &Name, report: &Report) -> Result<(), ControlError> {
    let Some((revision, mut replacement)) = read(node).await? else { return Ok(()) };
    if !replacement.waiting.contains_key(host) {
        // It may have joined since the last count, and a workstation reports only once.
        replacement.recount(&hosts(node).await?.1);
    }
    if !replacement.accept(host, report) {
        return Ok(());
    }
    match change(node, put(RECORD, revision, &replacement)).await {
        Err(ControlError::Conflict(_)) => Err(ControlError::Busy),
        changed => changed,
    }
}

async fn step(node: &NodeHandle, own: &Credentials) -> Result<(), ControlError> {
    let Some((revision, before)) = read(node).await? else { return Ok(()) };
    if !before.involves(own.authority()) {
        tracing::warn!("dropping the record of a CA replacement that this node's CA has superseded");
        let put = put(RECORD, revision, &());
        let delete = put.put.iter().map(|(key, _)| key.clone()).collect();
        return change(node, RecordsChange { put: Vec::new(), delete, ..put }).await;
    }
    let (found, hosts) = hosts(node).await?;

    let mut after = before.clone();
    // Until no node accepts the old CA, a thief can fetch the new keys.
    let is_closed = own.trusted().len() == 1 && !before.waiting.values().any(|roles| roles.contains(&Role::Mds));
    if before.waits_for_key_rotation() && is_closed {
        rotate_keys(node).await?;
        after.keys_rotated = true;
    }
    after.advance(&hosts, unix_now());
    if after == before {
        return Ok(());
    }
    if after.stolen.is_some() && (before.phase, after.phase) == (Phase::Trust, Phase::Reissue) {
        // A thief may have created any of the tokens, and none can be created or used in the first phase.
        for (record, host) in found.iter().zip(&hosts).filter(|(_, host)| host.invitation.is_some()) {
            change(node, put(record.key.as_str(), record.revision, &Host { invitation: None, ..host.clone() })).await?;
        }
    }
    change(node, put(RECORD, revision, &after)).await?;
    if after.phase != before.phase {
        tracing::info!(phase = after.phase.describe(), "the CA replacement has advanced");
    }
    Ok(())
}

/// Returns the hosts' records, and their contents in the same order.
async fn hosts(node: &NodeHandle) -> Result<(Vec<Record>, Vec<Host>), ControlError> {
    let mut found = Vec::new();
    records::scan(|request| page(node, request), HOSTS, |record| found.push(record)).await?;
    let hosts = found.iter().map(|record| serde_json::from_slice(&record.value).map_err(unreadable));
    let hosts = hosts.collect::<Result<_, _>>()?;
    Ok((found, hosts))
}

async fn rotate_keys(node: &NodeHandle) -> Result<(), ControlError> {
    let mut outcome = Ok(());
    for _ in 0..KEYS_VALID {
        outcome = match ask(node, ControlRequest::KeysRotate).await {
            // One OSD that does not confirm must not keep the old keys valid at the others.
            unconfirmed @ Err(ControlError::Fencing { .. }) => unconfirmed.map(drop),
            Err(error) => return Err(error),
            Ok(_) => Ok(()),
        };
    }
    outcome
}

async fn read(node: &NodeHandle) -> Result<Option<(Revision, Replacement)>, ControlError> {
    let Some(record) = records::get_with(|request| page(node, request), RECORD).await? else { return Ok(None) };
    Ok(Some((record.revision, serde_json::from_slice(&record.value).map_err(unreadable)?)))
}

fn unreadable(error: impl std::fmt::Display) -> ControlError {
    ControlError::Invalid(format!("cannot read the records of the CA replacement: {error}"))
}

fn put(key: &str, revision: Revision, value: &impl Serialize) -> RecordsChange {
    records::put(key, Some(revision), value).expect("the key is that of an existing record")
}

async fn page(node: &NodeHandle, request: ControlRequest) -> Result<RecordsDelta, ControlError> {
    RecordsDelta::from_reply(ask(node, request).await?).map_err(unreadable)
}

async fn change(node: &NodeHandle, change: RecordsChange) -> Result<(), ControlError> {
    ask(node, ControlRequest::RecordsChange(Box::new(change))).await.map(drop)
}

async fn ask(node: &NodeHandle, request: ControlRequest) -> Result<ControlReply, ControlError> {
    node.request(Caller::Replacement, request).await.map_err(|denial| ControlError::Invalid(denial.to_string()))?
}
