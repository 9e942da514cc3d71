//! The volumes of the cluster as targets: which of them this gateway serves, and how it comes to have them.

use super::device::{Observation, TargetVolume};
use super::discovery;
use crate::config::IscsiConfig;
use crate::error::GatewayError;
use crate::report::Who;
use ashlar_client::OpenError;
use ashlar_driver_iscsi::scsi::{self, Identity, KeepError, Naa, PortGroup, Reservations, TargetPort};
use ashlar_driver_iscsi::{
    Access, Chap, Credentials, Names, Opened, Portal, Refusal, Tap, TargetEntry, Targets, TargetsFuture, Tenure,
};
use ashlar_types::control::{ControlError, ControlRequest, VolumeInfo};
use ashlar_types::error_text::one_line;
use ashlar_types::iscsi::{IscsiGateway, IscsiLogin, IscsiTarget, RESERVATIONS, TARGETS, unit_id};
use ashlar_types::records::{Condition, RecordsChange};
use ashlar_types::{BlockDevice, ClusterId, DeviceInfo};
use ashlar_wire_control::ControlClientError;
use ashlar_wire_control::records::{self, Versioned};
use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Instant;
use tokio::runtime::Handle;

/// Others may change the same record at the same time; each try is of one of them that was done.
const TRIES: u32 = 20;

pub(super) struct Volumes {
    portal: super::Portal,
    /// What has to be proved by who asks for the list.
    discovery: Access,
    /// The configuration says by what address initiators reach this gateway.
    is_advertised: bool,
    /// By the target's name, while the server has a device of it.
    in_use: Mutex<BTreeMap<String, Weak<TargetVolume>>>,
}

impl Volumes {
    pub fn new(portal: super::Portal, config: &IscsiConfig) -> Result<Volumes, GatewayError> {
        let (discovery, is_advertised) = (discovery::access(config)?, config.advertise.is_some());
        Ok(Volumes { portal, discovery, is_advertised, in_use: Mutex::default() })
    }

    pub fn portal(&self) -> &super::Portal {
        &self.portal
    }

    fn in_use(&self) -> MutexGuard<'_, BTreeMap<String, Weak<TargetVolume>>> {
        self.in_use.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn volume(&self, target: &str) -> Option<Arc<TargetVolume>> {
        self.in_use().get(target)?.upgrade()
    }

    fn use_volume(&self, target: &IscsiTarget, seen: Observation) -> Arc<TargetVolume> {
        let mut in_use = self.in_use();
        if let Some(volume) = in_use.get(&target.name).and_then(Weak::upgrade) {
            volume.observe(seen);
            return volume;
        }
        let volume = TargetVolume::new(self.portal.gateway.place(&target.volume_name.clone().into()), seen);
        in_use.retain(|_, volume| volume.strong_count() > 0);
        in_use.insert(target.name.clone(), Arc::downgrade(&volume));
        volume
    }

    /// Those that this gateway serves.
    pub async fn targets(&self) -> Result<Vec<IscsiTarget>, GatewayError> {
        let known: Vec<Versioned<IscsiTarget>> = records::all(&self.portal.control, TARGETS).await?;
        Ok(known.into_iter().map(|kept| kept.value).filter(|target| self.serves(target)).collect())
    }

    fn serves(&self, target: &IscsiTarget) -> bool {
        target.gateways.contains(&self.portal.name)
    }

    async fn target(&self, name: &str) -> Result<Versioned<IscsiTarget>, Refusal> {
        // What isn't a key of a record is no target's name either.
        if !ashlar_types::iscsi::is_name(name) || !name.is_ascii() {
            return Err(Refusal::NotFound);
        }
        let found = records::one(&self.portal.control, &format!("{TARGETS}{name}")).await;
        let found: Option<Versioned<IscsiTarget>> = found.map_err(|error| silence(&error))?;
        found.filter(|kept| self.serves(&kept.value)).ok_or(Refusal::NotFound)
    }

    fn entry(&self, target: IscsiTarget, known: &[IscsiGateway]) -> TargetEntry {
        // Who has found this gateway by an address of his own goes on with that, unless the configuration has one for all.
        let is_told = |gateway: &&IscsiGateway| {
            (gateway.name != self.portal.name || self.is_advertised)
                && !gateway.address.is_empty()
                && target.gateways.contains(&gateway.name)
        };
        let portal = |gateway: &IscsiGateway| Portal { address: gateway.address.clone(), group: gateway.group };
        TargetEntry { portals: known.iter().filter(is_told).map(portal).collect(), name: target.name }
    }

    async fn access(&self, names: &Names) -> Result<Access, Refusal> {
        // Who discovers sees nothing but what he may use.
        let Some(name) = &names.target else { return Ok(self.discovery.clone()) };
        required_access(&self.target(name).await?.value, &names.initiator)
    }

    async fn open_target(&self, name: &str) -> Result<Opened, Refusal> {
        for _ in 0..TRIES {
            let target = self.target(name).await?.value;
            if !target.is_at(&self.portal.name) {
                return self.tell_of(&target).await;
            }
            if let Some(opened) = self.open_unless_moved(&target).await? {
                return Ok(opened);
            }
        }
        Err(taken_from_each_other())
    }

    /// `None`: another gateway has taken it meanwhile.
    async fn open_unless_moved(&self, target: &IscsiTarget) -> Result<Option<Opened>, Refusal> {
        match self.open_here(target).await {
            Err(Refusal::NotFound) if self.target(&target.name).await?.value.tenure != target.tenure => Ok(None),
            opened => opened.map(Some),
        }
    }

    async fn open_here(&self, target: &IscsiTarget) -> Result<Opened, Refusal> {
        let device = self.portal.gateway.open(target.volume_name.as_str()).await.map_err(|error| refusal(&error))?;
        // An access list names NBD clients, and no initiator is one of them.
        if !device.policy().allow.is_empty() {
            return Err(Refusal::NotAuthorized);
        }
        let seen = Observation {
            asked: Instant::now(),
            info: device.info(),
            sector_size: device.sector_size(),
            is_here: true,
        };
        self.opened(target, self.use_volume(target, seen).device(Some(device))).await
    }

    async fn tell_of(&self, target: &IscsiTarget) -> Result<Opened, Refusal> {
        let seen = self.ask(target).await?;
        self.opened(target, self.use_volume(target, seen).device(None)).await
    }

    async fn opened(&self, target: &IscsiTarget, device: Arc<dyn BlockDevice>) -> Result<Opened, Refusal> {
        let groups = groups(target, &self.gateways().await.map_err(|error| silence(&error))?);
        let identity = Identity {
            naa: Naa(unit_id(self.portal.cluster(), target.volume)),
            serial: serial(self.portal.cluster(), target),
            target_name: target.name.clone(),
            groups,
        };
        let reservations = self.kept_reservations(&target.name).await.map_err(|error| silence(&error))?;
        let tenure = Tenure { number: target.tenure, is_here: target.is_at(&self.portal.name) };
        Ok(Opened { device, identity, reservations, tenure: Some(tenure) })
    }

    async fn kept_reservations(&self, target: &str) -> Result<Reservations, GatewayError> {
        let kept = records::one(&self.portal.control, &format!("{RESERVATIONS}{target}")).await?;
        Ok(kept.map(|kept: Versioned<Reservations>| kept.value).unwrap_or_default())
    }

    pub async fn gateways(&self) -> Result<Vec<IscsiGateway>, GatewayError> {
        Ok(ashlar_ops::iscsi::portals(&self.portal.control).await?)
    }

    async fn ask(&self, target: &IscsiTarget) -> Result<Observation, Refusal> {
        let (asked, is_here) = (Instant::now(), target.is_at(&self.portal.name));
        match ashlar_ops::volume(&self.portal.control, &target.volume_name).await {
            Ok(volume) => {
                let (info, sector_size) = (device_info(&volume), volume.properties.sector_size);
                Ok(Observation { asked, info, sector_size, is_here })
            }
            Err(ControlClientError::Refused(ControlError::NotFound { .. })) => Err(Refusal::NotFound),
            Err(error) => Err(silence(&error)),
        }
    }

    /// How a volume is now, if the server tells of it.
    pub async fn learn(&self, target: &IscsiTarget) {
        let Some(volume) = self.volume(&target.name) else { return };
        let Ok(seen) = self.ask(target).await else { return };
        let size = seen.info.size;
        volume.observe(seen);
        if volume.open().is_some_and(|open| open.info().size < size) {
            // An open volume learns its size when it is opened once more. If that fails, the next look tries again.
            drop(self.portal.gateway.open(target.volume_name.as_str()).await);
        }
    }

    async fn take_target(&self, name: &str) -> Result<Opened, Refusal> {
        let own = &self.portal.name;
        for _ in 0..TRIES {
            let begun = Instant::now();
            let Versioned { revision, value: target } = self.target(name).await?;
            if target.is_at(own) {
                match self.open_unless_moved(&target).await? {
                    Some(opened) => return Ok(opened),
                    // That one gets to use it first.
                    None => {
                        tokio::time::sleep(begun.elapsed()).await;
                        continue;
                    }
                }
            }
            let moved = target.moved_to(own);
            let command = ControlRequest::MoveAttachment {
                name: target.volume_name.clone().into(),
                from: target.gateways.first().cloned().unwrap_or_default(),
                to: own.clone(),
            };
            let put = records::put(&format!("{TARGETS}{name}"), Some(revision), &moved);
            let put = put.map_err(|error| silence(&error))?;
            match records::change(&self.portal.control, RecordsChange { command: Some(command), ..put }).await {
                // It is opened next.
                Ok(_) => tracing::info!(
                    target_name = name,
                    from = target.gateways.first(),
                    "moved an iSCSI volume to this gateway"
                ),
                Err(error) if was_overtaken(&error) => {}
                Err(error) => return Err(silence(&error)),
            }
        }
        Err(taken_from_each_other())
    }

    async fn confirm_tenure(&self, name: &str, tenure: u64) -> Result<Option<Reservations>, Refusal> {
        let target = self.target(name).await?.value;
        if !target.is_at(&self.portal.name) || target.tenure != tenure {
            return Ok(None);
        }
        self.kept_reservations(name).await.map(Some).map_err(|error| silence(&error))
    }

    /// I2.
    async fn keep_reservations(
        &self,
        target: &str,
        tenure: Option<u64>,
        reservations: Reservations,
    ) -> Result<(), KeepError> {
        let key = format!("{RESERVATIONS}{target}");
        for _ in 0..TRIES {
            let still_here = match tenure {
                None => None,
                Some(tenure) => Some(self.condition(target, tenure).await?),
            };
            let present =
                records::one(&self.portal.control, &key).await.map_err(|error| unavailable(target, &error))?;
            let (revision, present): (_, Reservations) = match present {
                Some(Versioned { revision, value }) => (Some(revision), value),
                None => (None, Reservations::default()),
            };
            if present == reservations {
                // An earlier try was done, and its answer lost.
                return Ok(());
            }
            if present.revision + 1 != reservations.revision {
                return Err(KeepError::Stale(Box::new(present)));
            }
            let mut change =
                records::put(&key, revision, &reservations).map_err(|error| unavailable(target, &error))?;
            change.conditions.extend(still_here);
            match records::change(&self.portal.control, change).await {
                Ok(_) => return Ok(()),
                Err(error) if was_overtaken(&error) => {}
                Err(error) => return Err(unavailable(target, &error)),
            }
        }
        Err(KeepError::Unavailable)
    }

    /// That the volume is here, and has been since this tenure began.
    async fn condition(&self, target: &str, tenure: u64) -> Result<Condition, KeepError> {
        let known = self.target(target).await.map_err(|_| KeepError::Unavailable)?;
        if !known.value.is_at(&self.portal.name) || known.value.tenure != tenure {
            return Err(KeepError::Unavailable);
        }
        let key = records::key(&format!("{TARGETS}{target}")).map_err(|error| unavailable(target, &error))?;
        Ok(Condition::At { key, revision: known.revision })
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

fn device_info(volume: &VolumeInfo) -> DeviceInfo {
    let read_only = volume.attachments.iter().any(|a| a.name.snapshot.is_none() && a.read_only);
    DeviceInfo { size: volume.size, read_only, description: format!("Ashlar volume {}", volume.name) }
}

/// At most 64 characters, and no other volume of any cluster has it.
fn serial(cluster: ClusterId, target: &IscsiTarget) -> String {
    unit_id(cluster, target.volume)[3..].iter().map(|byte| format!("{byte:02x}")).collect()
}

fn credentials(login: &IscsiLogin) -> Credentials {
    Credentials { name: login.user.clone(), secret: login.secret.clone().into_bytes() }
}

fn refusal(error: &OpenError) -> Refusal {
    match error {
        OpenError::Name(_) | OpenError::NotAttached { .. } | OpenError::Fenced { .. } => Refusal::NotFound,
        error => Refusal::Unavailable(error.to_string()),
    }
}

fn taken_from_each_other() -> Refusal {
    Refusal::Unavailable("several gateways are competing for the volume".to_owned())
}

fn silence(error: &dyn Error) -> Refusal {
    Refusal::Unavailable(one_line(error))
}

/// Whether a change was not done because of another one, or it isn't known whether it was.
fn was_overtaken(error: &ControlClientError) -> bool {
    matches!(
        error,
        ControlClientError::Refused(ControlError::Conflict(_) | ControlError::Undecided)
            | ControlClientError::Broken { .. }
    )
}

fn unavailable(target: &str, error: &dyn Error) -> KeepError {
    tracing::warn!(target_name = %target, error = %one_line(error), "cannot store SCSI reservations");
    KeepError::Unavailable
}

impl Targets for Volumes {
    fn list<'a>(&'a self, initiator: &'a str) -> TargetsFuture<'a, Vec<TargetEntry>> {
        Box::pin(async move {
            let known = async { Ok((self.targets().await?, self.gateways().await?)) };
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
        Box::pin(self.open_target(target))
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
            if let Ok(target) = self.target(target).await {
                self.learn(&target.value).await;
            }
        })
    }

    fn runtime(&self, target: &str) -> Handle {
        self.volume(target).map_or_else(Handle::current, |volume| volume.placement.runtime().clone())
    }

    fn tap(&self, names: &Names, address: SocketAddr) -> Option<Box<dyn Tap>> {
        let (export, peer) = (names.target.clone()?, format!("{} at {address}", names.initiator));
        Some(Box::new(self.portal.clients.meter(Who { export, protocol: "iscsi".into(), peer, tls: false })))
    }

    fn take<'a>(&'a self, target: &'a str) -> TargetsFuture<'a, Result<Opened, Refusal>> {
        Box::pin(self.take_target(target))
    }

    fn confirm<'a>(&'a self, target: &'a str, tenure: u64) -> TargetsFuture<'a, Result<Option<Reservations>, Refusal>> {
        Box::pin(self.confirm_tenure(target, tenure))
    }

    fn reservations<'a>(&'a self, target: &'a str) -> TargetsFuture<'a, Result<Reservations, Refusal>> {
        Box::pin(async { self.kept_reservations(target).await.map_err(|error| silence(&error)) })
    }
}
