//! Carries out the plan of `ashlar init` on the leader: imports the cluster's first records, and creates the default pool.

use crate::caller::Caller;
use crate::node_thread::NodeHandle;
use ashlar_trust::hosts::HOSTS;
use ashlar_trust::plan::{Bootstrap, DefaultPool, PLAN, POOL_NAME, POOL_REPLICAS, Plan, hosts_missing};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::records::{RecordsChange, RecordsDelta};
use ashlar_types::{Name, Revision};
use ashlar_wire_control::{FromReply, records};
use serde::Serialize;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;

const PAUSE: Duration = Duration::from_millis(100);
/// A change of the plan does not change the view, so it is noticed only by polling.
const POLL_PERIOD: Duration = Duration::from_secs(10);

/// Runs until nothing is left to do or the node stops. Sets `imported` once the records in `file` are in the cluster.
pub(crate) async fn run(node: NodeHandle, file: PathBuf, imported: watch::Sender<bool>) {
    match import(&node, &file).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(file = %file.display(), %error, "cannot finish importing the settings of `ashlar init`");
        }
        _ => {}
    }
    imported.send_replace(true);
    let mut published = node.published();
    while published.wait_for(|now| now.is_leader).await.is_ok() {
        match create_default_pool(&node).await {
            Ok(DefaultPool::Created) => return,
            Ok(DefaultPool::Unwanted) => tokio::time::sleep(POLL_PERIOD).await,
            Ok(DefaultPool::Wanted) => drop(tokio::time::timeout(POLL_PERIOD, published.changed()).await),
            Err(ControlError::Busy | ControlError::NotLeader { .. } | ControlError::Undecided) => {}
            // The node reports this itself.
            Err(ControlError::Rollback(_)) => tokio::time::sleep(POLL_PERIOD).await,
            Err(error) => {
                tracing::warn!(%error, "cannot create the default pool");
                tokio::time::sleep(POLL_PERIOD).await;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Never replaces a record, so a second import cannot revive a used token.
async fn import(node: &NodeHandle, file: &Path) -> io::Result<()> {
    let Bootstrap { plan, hosts } = serde_json::from_slice(&std::fs::read(file)?)?;
    let hosts = hosts.iter().map(|host| put(&format!("{HOSTS}{}", host.name), Revision(0), host));
    let changes: Vec<_> = hosts.chain([put(PLAN, Revision(0), &plan)]).collect();
    for change in changes {
        loop {
            match ask(node, ControlRequest::RecordsChange(Box::new(change.clone()))).await {
                Ok(_) | Err(ControlError::Conflict(_)) => break,
                Err(ControlError::Busy | ControlError::NotLeader { .. } | ControlError::Undecided) => {
                    tokio::time::sleep(PAUSE).await;
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
    }
    std::fs::remove_file(file)
}

/// Creates the pool if it is wanted and there are enough hosts. Returns its state afterwards.
async fn create_default_pool(node: &NodeHandle) -> Result<DefaultPool, ControlError> {
    let read = |request| async { ask(node, request).await.map(|it| RecordsDelta::from_reply(it).unwrap_or_default()) };
    let Some(record) = records::get_with(read, PLAN).await? else { return Ok(DefaultPool::Unwanted) };
    let plan: Plan = serde_json::from_slice(&record.value).map_err(|error| ControlError::Invalid(error.to_string()))?;
    if plan.default_pool != DefaultPool::Wanted {
        return Ok(plan.default_pool);
    }
    let view = node.view_since(Revision(0)).await.ok_or(ControlError::Busy)?;
    let name = Name::new(POOL_NAME).expect("a valid name");
    let is_missing = view.pools.values().all(|pool| pool.name != name);
    if is_missing && hosts_missing(&view) > 0 {
        return Ok(DefaultPool::Wanted);
    }
    // One log entry for both, so that no crash can lead to a second creation.
    let mut change = put(PLAN, record.revision, &Plan { default_pool: DefaultPool::Created, ..plan });
    change.command = is_missing.then(|| ControlRequest::pool_create(name, POOL_REPLICAS, None, None));
    ask(node, ControlRequest::RecordsChange(Box::new(change))).await?;
    tracing::info!(pool = POOL_NAME, "the default pool exists now");
    Ok(DefaultPool::Created)
}

fn put(key: &str, revision: Revision, value: &impl Serialize) -> RecordsChange {
    records::put(key, Some(revision), value).expect("names are valid in keys")
}

async fn ask(node: &NodeHandle, request: ControlRequest) -> Result<ControlReply, ControlError> {
    node.request(Caller::Init, request).await.map_err(|denial| ControlError::Invalid(denial.to_string()))?
}
