//! Brings up the metadata service of a cluster directory, through other nodes if one of its own is refused.

use super::site::Site;
use super::{Services, inventory, unraised};
use crate::cluster;
use crate::error::DeployError;
use crate::layout::Service;
use ashlar_types::control::MdsNode;
use std::time::{Duration, Instant};

const ADDRESS_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);

/// Returns the failures of nodes that the service can do without.
pub async fn bring_up(services: &mut Services<'_>) -> Result<Vec<DeployError>, DeployError> {
    let own: Vec<Service> = services.cluster.mds.iter().map(|node| Service::Mds(node.id)).collect();
    // Only the first `up` creates nodes, so it must not go on without one.
    let needs_all =
        services.cluster.mds_addresses().len() == 1 || inventory::is_unused(services.layout, &services.cluster);
    let mut failures = services.bring_up_each(&own).await?;
    if needs_all && !failures.is_empty() {
        return Err(failures.remove(0).1);
    }
    let nodes = match list_nodes(services).await {
        Ok(nodes) => nodes,
        Err(error) => return Err(failures.into_iter().next().map_or(error, |(_, first)| first)),
    };
    // A node that `mds remove` has taken out is not missed.
    failures.retain(|(service, _)| nodes.iter().any(|node| Service::Mds(node.id) == *service));
    let recorded = Site::record_nodes(services.layout, &mut services.cluster, &nodes);
    Ok(failures.into_iter().map(|(_, failure)| failure).chain(recorded.err()).collect())
}

/// In a copy, waits until the node lists its new address: daemons would fall back to the old one, which is the original's.
async fn list_nodes(services: &Services<'_>) -> Result<Vec<MdsNode>, DeployError> {
    let (control, begin) = (services.control()?, Instant::now());
    let is_copy = Site::load(services.layout, &services.cluster).copy_of.is_some();
    loop {
        let nodes = cluster::mds_nodes(&control).await?;
        let is_stale =
            |node: &&MdsNode| services.cluster.mds.iter().any(|own| own.id == node.id && own.address != node.address);
        let Some(stale) = nodes.iter().find(is_stale).filter(|_| is_copy) else { return Ok(nodes) };
        // The node cannot record its address before the raise, and until then a copy starts no other daemon.
        if unraised::level(&control).await?.is_some() {
            return Ok(nodes);
        }
        if begin.elapsed() > ADDRESS_TIMEOUT {
            let what = format!("{} still lists the address {}", stale.id, stale.address);
            return Err(DeployError::NotReady {
                what,
                waited: begin.elapsed(),
                log: services.layout.log(Service::Mds(stale.id)),
            });
        }
        tokio::time::sleep(POLL).await;
    }
}
