//! A gateway's NVMe/TCP side: starts the server, and tells it when the record of a subsystem has changed.

mod subsystems;

use crate::config::NvmeConfig;
use crate::error::GatewayError;
use crate::targets::{POLL_INTERVAL, Portal, Targets};
use ashlar_driver_nvme::Server;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

pub struct Service {
    server: Arc<OnceLock<Server>>,
    task: JoinHandle<()>,
}

impl Service {
    /// Binds the port, and serves it as soon as the metadata service has registered it.
    pub async fn start(portal: Portal, config: Option<&NvmeConfig>) -> Result<Option<Service>, GatewayError> {
        let Some(config) = config else {
            portal.withdraw().await;
            return Ok(None);
        };
        let failed = |source| GatewayError::System { what: "cannot listen for NVMe/TCP on nvme.listen", source };
        let listener = TcpListener::bind(config.listen).await.map_err(failed)?;
        let address = config.advertise.clone().unwrap_or(listener.local_addr().map_err(failed)?.to_string());
        // Before the gateway counts as started, so that the next attachment has a path to it.
        let mut port_id = register(&portal, &address).await;
        let server = Arc::new(OnceLock::new());
        let slot = server.clone();
        let task = tokio::spawn(async move {
            let port_id = loop {
                if let Some(port_id) = port_id {
                    break port_id;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
                port_id = register(&portal, &address).await;
            };
            tracing::info!(address, port_id, "serving NVMe/TCP");
            let targets = Targets::new(portal);
            follow(&targets, slot.get_or_init(|| Server::start(listener, targets.clone(), port_id))).await;
        });
        Ok(Some(Service { server, task }))
    }

    pub async fn shutdown(&self) {
        self.task.abort();
        if let Some(server) = self.server.get() {
            server.shutdown().await;
        }
    }
}

async fn register(portal: &Portal, address: &str) -> Option<u16> {
    let registered = portal.register(Some(address)).await;
    registered.inspect_err(|error| tracing::warn!(error = error.one_line(), "cannot register the NVMe/TCP port")).ok()
}

/// Keeps idle hosts up to date. Fencing does not depend on it, because the OSDs refuse a fenced gateway.
async fn follow(targets: &Arc<Targets>, server: &Server) {
    let mut previous = BTreeMap::new();
    for round in 0..=usize::MAX {
        tokio::time::sleep(POLL_INTERVAL).await;
        let in_use = server.in_use();
        if in_use.is_empty() {
            continue;
        }
        let Ok(all) = targets.all().await else { continue };
        let current: BTreeMap<_, _> =
            all.into_iter().filter(|it| in_use.contains(&it.name)).map(|it| (it.name.clone(), it)).collect();
        let has_changed = |name: &&String| current.get(*name).is_none_or(|record| previous.get(*name) != Some(record));
        in_use.iter().filter(has_changed).for_each(|name| server.refresh(name));
        targets.learn_some(current.values().cloned().collect(), round).await;
        previous = current;
    }
}
