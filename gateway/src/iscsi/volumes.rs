//! Presents the cluster's targets to the iSCSI server.

use super::discovery;
use crate::config::IscsiConfig;
use crate::error::GatewayError;
use crate::report::Who;
use crate::targets::{self, OpenTarget, TargetError};
use ashlar_driver_iscsi::scsi::{self, Identity, KeepError, Naa, PortGroup, Reservations, TargetPort};
use ashlar_driver_iscsi::{
    Access, Chap, Credentials, Names, Opened, Pass, Portal, Refusal, Tap, TargetEntry, Targets, TargetsFuture, Tenure,
};
use ashlar_types::ClusterId;
use ashlar_types::iscsi::{IscsiGateway, IscsiLogin, IscsiTarget, unit_id};
use data_encoding::HEXLOWER;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::runtime::Handle;

pub(super) struct Volumes {
    targets: Arc<targets::Targets>,
    /// What has to be proved by who asks for the list.
    discovery: Access,
    /// The configuration says by what address initiators reach this gateway.
    is_advertised: bool,
}

impl Volumes {
    pub fn new(targets: Arc<targets::Targets>, config: &IscsiConfig) -> Result<Volumes, GatewayError> {
        let (discovery, is_advertised) = (discovery::access(config)?, config.advertise.is_some());
        Ok(Volumes { targets, discovery, is_advertised })
    }

    fn entry(&self, target: IscsiTarget, known: &[IscsiGateway]) -> TargetEntry {
        // Who has found this gateway by an address of his own goes on with that, unless the configuration has one for all.
        let is_told = |gateway: &&IscsiGateway| {
            (gateway.name != self.targets.portal.name || self.is_advertised)
                && !gateway.address.is_empty()
                && target.gateways.contains(&gateway.name)
        };
        let portal = |gateway: &IscsiGateway| Portal { address: gateway.address.clone(), group: gateway.group };
        TargetEntry { portals: known.iter().filter(is_told).map(portal).collect(), name: target.name }
    }

    async fn access(&self, names: &Names) -> Result<Access, Refusal> {
        // Who discovers sees nothing but what he may use.
        let Some(name) = &names.target else { return Ok(self.discovery.clone()) };
        required_access(&self.targets.find(name).await?.value, &names.initiator)
    }

    async fn open_target(&self, name: &str, take: bool) -> Result<Opened, Refusal> {
        let OpenTarget { record: target, device, session } = self.targets.open(name, take).await?;
        let cluster = self.targets.portal.cluster();
        let identity = Identity {
            naa: Naa(unit_id(cluster, target.volume)),
            serial: serial(cluster, &target),
            target_name: target.name.clone(),
            groups: groups(&target, &self.targets.gateways().await.map_err(TargetError::unavailable)?),
        };
        let reservations = self.targets.reservations(name).await?;
        let tenure = Tenure { number: target.tenure, is_here: session.is_some() };
        Ok(Opened { device, identity, reservations, tenure: Some(tenure) })
    }

    async fn confirm_tenure(&self, name: &str, tenure: u64) -> Result<Option<Reservations>, Refusal> {
        if self.targets.ownership(name, tenure).await?.is_none() {
            return Ok(None);
        }
        Ok(Some(self.targets.reservations(name).await?))
    }

    /// I2.
    async fn keep_reservations(&self, target: &str, tenure: Option<u64>, next: Reservations) -> Result<(), KeepError> {
        let follows = |present: &Reservations| present.revision + 1 == next.revision;
        match self.targets.store_reservations(target, tenure, &next, follows).await {
            Ok(stored) => stored.map_err(|present| KeepError::Stale(Box::new(present))),
            Err(error) => {
                tracing::warn!(target_name = %target, error = %Refusal::from(error), "cannot store SCSI reservations");
                Err(KeepError::Unavailable)
            }
        }
    }
}

pub(super) fn required_access(target: &IscsiTarget, initiator: &str) -> Result<Access, Refusal> {
    let entry = target.entry(initiator).ok_or(Refusal::NotAuthorized)?;
    let Some(login) = &entry.login else { return Ok(Access::Free) };
    let chap = Chap::new(credentials(login), entry.mutual.as_ref().map(credentials));
    chap.map(Access::Chap).map_err(|error| Refusal::Unavailable(error.to_string()))
}

/// The port groups of a target: each gateway is one. Who has the volume answers soonest.
pub(super) fn groups(target: &IscsiTarget, known: &[IscsiGateway]) -> Vec<PortGroup> {
    let number = |name: &String| known.iter().find(|gateway| gateway.name == *name).map(|gateway| gateway.group);
    let groups = target.gateways.iter().filter_map(|name| {
        let access = match target.is_at(name) {
            true => scsi::Access::ActiveOptimized,
            false => scsi::Access::ActiveNonOptimized,
        };
        let id = number(name)?;
        Some(PortGroup { id, access, ports: vec![TargetPort(id)] })
    });
    let mut groups: Vec<PortGroup> = groups.collect();
    groups.sort_unstable_by_key(|group| group.id);
    groups
}

/// At most 64 characters, and no other volume of any cluster has it.
fn serial(cluster: ClusterId, target: &IscsiTarget) -> String {
    HEXLOWER.encode(&unit_id(cluster, target.volume)[3..])
}

fn credentials(login: &IscsiLogin) -> Credentials {
    Credentials { name: login.user.clone(), secret: login.secret.clone().into_bytes() }
}

impl From<TargetError> for Refusal {
    fn from(error: TargetError) -> Refusal {
        match error {
            TargetError::NotFound => Refusal::NotFound,
            TargetError::NotAuthorized => Refusal::NotAuthorized,
            TargetError::Unavailable(reason) => Refusal::Unavailable(reason),
        }
    }
}

impl Targets for Volumes {
    fn list<'a>(&'a self, initiator: &'a str) -> TargetsFuture<'a, Vec<TargetEntry>> {
        Box::pin(async move {
            let known = async { Ok((self.targets.all().await?, self.targets.gateways().await?)) };
            let (targets, gateways) = known.await.unwrap_or_else(|error: GatewayError| {
                tracing::warn!(error = %error.one_line(), "cannot list iSCSI targets");
                Default::default()
            });
            let visible = targets.into_iter().filter(|target| target.entry(initiator).is_some());
            visible.map(|target| self.entry(target, &gateways)).collect()
        })
    }

    fn access<'a>(&'a self, names: &'a Names) -> TargetsFuture<'a, Result<Access, Refusal>> {
        Box::pin(self.access(names))
    }

    fn open<'a>(&'a self, target: &'a str) -> TargetsFuture<'a, Result<Opened, Refusal>> {
        Box::pin(self.open_target(target, false))
    }

    fn keep<'a>(
        &'a self,
        target: &'a str,
        tenure: Option<u64>,
        reservations: Reservations,
    ) -> TargetsFuture<'a, Result<(), KeepError>> {
        Box::pin(self.keep_reservations(target, tenure, reservations))
    }

    fn refresh_size<'a>(&'a self, target: &'a str) -> TargetsFuture<'a, ()> {
        Box::pin(async {
            if let Ok(target) = self.targets.find(target).await {
                self.targets.learn(&target.value).await;
            }
        })
    }

    fn runtime(&self, target: &str) -> Handle {
        self.targets.runtime(target)
    }

    fn pass<'a>(
        &'a self,
        target: &'a str,
        initiator: &'a str,
        peer: SocketAddr,
        local: SocketAddr,
    ) -> TargetsFuture<'a, Result<Option<Box<dyn Pass>>, Refusal>> {
        Box::pin(super::pass::issue(&self.targets, target, initiator, peer, local))
    }

    fn tap(&self, names: &Names, address: SocketAddr) -> Option<Box<dyn Tap>> {
        let (export, peer) = (names.target.clone()?, format!("{} at {address}", names.initiator));
        Some(Box::new(self.targets.portal.clients.meter(Who { export, protocol: "iscsi".into(), peer, tls: false })))
    }

    fn take<'a>(&'a self, target: &'a str) -> TargetsFuture<'a, Result<Opened, Refusal>> {
        Box::pin(self.open_target(target, true))
    }

    fn confirm<'a>(&'a self, target: &'a str, tenure: u64) -> TargetsFuture<'a, Result<Option<Reservations>, Refusal>> {
        Box::pin(self.confirm_tenure(target, tenure))
    }

    fn reservations<'a>(&'a self, target: &'a str) -> TargetsFuture<'a, Result<Reservations, Refusal>> {
        Box::pin(async { Ok(self.targets.reservations(target).await?) })
    }
}
