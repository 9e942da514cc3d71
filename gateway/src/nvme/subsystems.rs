//! Presents the cluster's targets to the NVMe/TCP server.

use crate::report::Who;
use crate::targets::{OpenTarget, TRIES, TargetError, Targets};
use ashlar_driver_nvme::{
    DiscoveryEntry, HostList, Loaded, Ownership, Peer, Refusal, Reservations, SubsystemState, Subsystems,
    SubsystemsFuture, Tap,
};
use ashlar_types::iscsi::IscsiTarget;
use ashlar_types::nvme::{HostKeys, namespace_id, record_name};

impl From<TargetError> for Refusal {
    fn from(error: TargetError) -> Refusal {
        match error {
            TargetError::NotFound => Refusal::NotFound,
            TargetError::NotAuthorized => Refusal::NotAuthorized,
            TargetError::Unavailable(reason) => Refusal::Unavailable(reason),
        }
    }
}

/// An entry whose secrets are not NVMe's keys admits no host.
fn host_list(record: &IscsiTarget) -> HostList {
    HostList(record.initiators.iter().filter_map(|it| Some((it.name.clone(), HostKeys::of(it).ok()?))).collect())
}

async fn discover(targets: &Targets, host: &str) -> Result<Vec<DiscoveryEntry>, Refusal> {
    let (mut records, gateways) =
        tokio::try_join!(targets.all(), targets.gateways()).map_err(TargetError::unavailable)?;
    records.retain(|record| record.entry(host).is_some());
    let mut entries = Vec::new();
    for gateway in gateways {
        let served: Vec<_> = records.iter().filter(|record| record.gateways.contains(&gateway.name)).collect();
        if served.is_empty() || gateway.address.is_empty() {
            continue;
        }
        // The log has no room for host names.
        let Some(address) = tokio::net::lookup_host(&gateway.address).await.ok().and_then(|mut all| all.next()) else {
            tracing::warn!(address = gateway.address, "NVMe discovery omits a gateway whose name does not resolve");
            continue;
        };
        entries.extend(served.into_iter().filter_map(|record| {
            let requires_tls = host_list(record).keys(host)?.tls.is_some();
            Some(DiscoveryEntry { subsystem: record.name.clone(), address, port_id: gateway.group, requires_tls })
        }));
    }
    Ok(entries)
}

async fn load(targets: &Targets, name: &str, take: bool) -> Result<Loaded, Refusal> {
    for _ in 0..TRIES {
        let OpenTarget { record, device, session } = targets.open(name, take).await?;
        let reservations = targets.reservations(name).await?;
        // A host that was removed while the volume was being opened would not be stopped by that change's barrier.
        if targets.find(name).await?.value != record {
            continue;
        }
        let info = device.info();
        let state = SubsystemState {
            ownership: session.map(|session| Ownership { generation: record.tenure, session }),
            hosts: host_list(&record),
            reservations,
            namespace_id: namespace_id(targets.portal.cluster(), record.volume),
            size: info.size,
            sector_size: info.sector_size,
            is_read_only: info.read_only,
            discovery: Vec::new(),
        };
        return Ok(Loaded { state, device, runtime: targets.runtime(name) });
    }
    Err(TargetError::contended().into())
}

impl Subsystems for Targets {
    fn discover<'a>(&'a self, host: &'a str) -> SubsystemsFuture<'a, Vec<DiscoveryEntry>> {
        Box::pin(discover(self, host))
    }

    fn hosts<'a>(&'a self, subsystem: &'a str) -> SubsystemsFuture<'a, HostList> {
        Box::pin(async { Ok(host_list(&self.find(subsystem).await?.value)) })
    }

    fn load<'a>(&'a self, subsystem: &'a str, take: bool) -> SubsystemsFuture<'a, Loaded> {
        Box::pin(load(self, subsystem, take))
    }

    fn store<'a>(&'a self, subsystem: &'a str, generation: u64, next: Reservations) -> SubsystemsFuture<'a, ()> {
        Box::pin(async move {
            let follows = |present: &Reservations| present.revision + 1 == next.revision;
            let stored = self.store_reservations(subsystem, Some(generation), &next, follows).await?;
            stored.map_err(|_| Refusal::Unavailable("the reservations have changed meanwhile".into()))
        })
    }

    fn tap(&self, peer: &Peer) -> Option<Box<dyn Tap>> {
        let (export, tls) = (record_name(&peer.subsystem), peer.has_tls);
        let peer = format!("{} at {}", peer.host, peer.address);
        Some(Box::new(self.portal.clients.meter(Who { export, protocol: "nvme".into(), peer, tls })))
    }
}
