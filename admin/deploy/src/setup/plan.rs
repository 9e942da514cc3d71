//! The commands' side of `init --mds-nodes` and `--default-pool`. The metadata leader creates the pool.

use super::address;
use crate::cluster;
use crate::error::DeployError;
use crate::progress::note;
use ashlar_trust::plan::{DefaultPool, PLAN, POOL_NAME, POOL_REPLICAS, Plan, hosts_missing};
use ashlar_types::MdsId;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_wire_control::ControlClientError::Refused;
use ashlar_wire_control::MetadataService;
use ashlar_wire_control::records::{self, Versioned};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The limit of the metadata service.
pub(crate) const NODES_MAX: usize = 5;
const NODE_IDS_TRIED: usize = 64;
const POOL_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_PERIOD: Duration = Duration::from_millis(100);

pub async fn read(control: &dyn MetadataService) -> Result<Plan, DeployError> {
    Ok(records::one(control, PLAN).await?.map(|kept| kept.value).unwrap_or_default())
}

/// Adds the options of a repeated `init` to an earlier plan.
pub fn merge(old: Plan, new: Plan) -> Plan {
    Plan {
        mds_nodes: if new.mds_nodes == 0 { old.mds_nodes } else { new.mds_nodes },
        default_pool: if old.default_pool == DefaultPool::Unwanted { new.default_pool } else { old.default_pool },
    }
}

pub async fn update(control: &dyn MetadataService, new: Plan) -> Result<(), DeployError> {
    let found: Option<Versioned<Plan>> = records::one(control, PLAN).await?;
    let (revision, old) = found.map(|kept| (kept.revision, kept.value)).unzip();
    let plan = merge(old.unwrap_or_default(), new);
    if plan != old.unwrap_or_default() {
        records::change(control, records::put(PLAN, revision, &plan)?).await?;
    }
    Ok(())
}

/// Adds a metadata node at `listen` if the cluster has fewer than `wanted`, and returns its id.
///
/// Hosts that see the same list try the same id, and only one of them gets it. So concurrent joins add no extra node.
pub async fn add_node(
    control: &dyn MetadataService,
    wanted: usize,
    listen: SocketAddr,
) -> Result<Option<MdsId>, DeployError> {
    let (address, mut id) = (listen.to_string(), 0);
    for _ in 0..NODE_IDS_TRIED {
        let nodes = cluster::mds_nodes(control).await?;
        let own = nodes.iter().find(|node| node.address == address);
        if own.is_none_or(|node| node.heard) && nodes.len() >= wanted {
            return Ok(None);
        }
        address::check_free(listen)?;
        match own {
            Some(node) if node.votes => {
                note(&format!(
                    "{0} has this host's address, but its configuration is gone. To replace it, run `ashlar mds remove {0}` \
                     and then this command again.",
                    node.id
                ));
                return Ok(None);
            }
            // An interrupted join has added it.
            Some(node) => return Ok(Some(node.id)),
            None if nodes.len() >= NODES_MAX => {
                let what = format!(
                    "the cluster has all {NODES_MAX} metadata nodes; run `ashlar mds remove` for one, and then this \
                     command again"
                );
                return Err(DeployError::Precondition { what });
            }
            None => {}
        }
        id = nodes.iter().map(|node| node.id.0).fold(id, u64::max).saturating_add(1);
        match control.request(ControlRequest::MdsAdd { node: MdsId(id), address: address.clone() }).await {
            // Another host was faster, or a removed node had this id.
            Err(Refused(ControlError::Exists { .. } | ControlError::Invalid(_))) => {}
            added => return Ok(added.map(|_| Some(MdsId(id)))?),
        }
    }
    Err(DeployError::Unavailable {
        what: format!("cannot find a free metadata node id; run `ashlar mds add ID {address}`"),
    })
}

/// Waits for the default pool if it is due, so that the next command can create a volume. Returns its state in words.
pub async fn wait_for_pool(control: &dyn MetadataService) -> Result<String, DeployError> {
    let begin = Instant::now();
    while read(control).await?.default_pool == DefaultPool::Wanted {
        let missing = hosts_missing(&cluster::view(control).await?);
        if missing > 0 {
            let hosts = if missing == 1 { "host" } else { "hosts" };
            return Ok(format!("The pool {POOL_NAME} will be created when OSDs are up on {missing} more {hosts}."));
        }
        if begin.elapsed() >= POOL_TIMEOUT {
            let command = format!("ashlar pool create {POOL_NAME} --replicas {POOL_REPLICAS}");
            let what = format!("the OSDs are up, but the default pool was not created; run `{command}`");
            return Err(DeployError::Unavailable { what });
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
    Ok(format!("The pool {POOL_NAME} has been created."))
}
