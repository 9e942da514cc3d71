//! What iSCSI and NVMe/TCP share: the records of their targets, and the moves of a volume between its gateways
//! (docs/decisions/050-one-gateway-has-the-volume.md). The attachment and the order of the record's gateways change
//! together, so the first of them owns the volume.

mod device;
mod portal;

pub use portal::Portal;

use crate::error::GatewayError;
use ashlar_client::{OpenError, OpenVolume};
use ashlar_types::control::{ControlError, ControlRequest, VolumeInfo};
use ashlar_types::error_text::one_line;
use ashlar_types::iscsi::{IscsiGateway, IscsiTarget, RESERVATIONS, TARGETS, is_name};
use ashlar_types::nvme::{Fabric, record_name};
use ashlar_types::records::{Condition, RecordsChange};
use ashlar_types::{BlockDevice, DeviceInfo, SessionId};
use ashlar_wire_control::ControlClientError;
use ashlar_wire_control::records::{self, Versioned};
use device::{Observation, TargetVolume};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// How often the targets in use are compared with their records.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Others may change the same record at the same time. Each failed try means that one of them succeeded.
pub const TRIES: u32 = 20;
/// The most concurrent requests for the sizes of volumes.
const LEARNING_MAX: usize = 32;
/// Volumes whose sizes are requested in one poll. More take turns, so that they do not load the metadata leader.
const LEARNED_PER_POLL: usize = 100;

#[derive(Debug)]
pub enum TargetError {
    NotFound,
    NotAuthorized,
    Unavailable(String),
}

impl TargetError {
    pub fn unavailable(error: impl Error) -> TargetError {
        TargetError::Unavailable(one_line(&error))
    }

    pub fn contended() -> TargetError {
        TargetError::Unavailable("several gateways are competing for the volume".to_owned())
    }
}

pub struct OpenTarget {
    /// As it was before the volume was opened.
    pub record: IscsiTarget,
    pub device: Arc<dyn BlockDevice>,
    /// `None` while another gateway owns the volume.
    pub session: Option<SessionId>,
}

/// The targets that this gateway serves with one protocol.
pub struct Targets {
    pub portal: Portal,
    /// By the target's name, while the server has a device of it.
    in_use: Mutex<BTreeMap<String, Weak<TargetVolume>>>,
}

impl Targets {
    pub fn new(portal: Portal) -> Arc<Targets> {
        Arc::new(Targets { portal, in_use: Mutex::default() })
    }

    fn in_use(&self) -> MutexGuard<'_, BTreeMap<String, Weak<TargetVolume>>> {
        self.in_use.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn volume(&self, target: &str) -> Option<Arc<TargetVolume>> {
        self.in_use().get(target)?.upgrade()
    }

    pub fn runtime(&self, target: &str) -> Handle {
        self.volume(target).map_or_else(Handle::current, |volume| volume.placement.runtime().clone())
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

    fn serves(&self, target: &IscsiTarget) -> bool {
        Fabric::of(target) == self.portal.fabric && target.gateways.contains(&self.portal.name)
    }

    pub async fn all(&self) -> Result<Vec<IscsiTarget>, GatewayError> {
        let known: Vec<Versioned<IscsiTarget>> = records::all(&self.portal.control, TARGETS).await?;
        Ok(known.into_iter().map(|kept| kept.value).filter(|target| self.serves(target)).collect())
    }

    /// The record under the target's key, which may be one of the other protocol.
    async fn record(&self, name: &str) -> Result<Option<Versioned<IscsiTarget>>, TargetError> {
        records::one(&self.portal.control, &key(TARGETS, name)).await.map_err(TargetError::unavailable)
    }

    pub async fn find(&self, name: &str) -> Result<Versioned<IscsiTarget>, TargetError> {
        // Such a name could not be part of a record's key.
        if !is_name(&record_name(name)) || !name.is_ascii() {
            return Err(TargetError::NotFound);
        }
        let found = self.record(name).await?;
        found.filter(|kept| kept.value.name == name && self.serves(&kept.value)).ok_or(TargetError::NotFound)
    }

    pub async fn gateways(&self) -> Result<Vec<IscsiGateway>, GatewayError> {
        Ok(ashlar_ops::iscsi::portals(&self.portal.control, self.portal.fabric).await?)
    }

    /// With `take`, the volume is first moved here if another gateway owns it.
    pub async fn open(&self, name: &str, take: bool) -> Result<OpenTarget, TargetError> {
        for _ in 0..TRIES {
            let begun = Instant::now();
            let found = self.find(name).await?;
            let (seen, open) = match (found.value.is_at(&self.portal.name), take) {
                (false, false) => (self.observe(&found.value).await?, None),
                (false, true) => {
                    self.move_here(found).await?;
                    continue;
                }
                (true, _) => match self.open_here(&found.value).await {
                    Err(TargetError::NotFound) if self.find(name).await?.value.tenure != found.value.tenure => {
                        // Another gateway has taken it meanwhile, and gets to use it first.
                        tokio::time::sleep(begun.elapsed()).await;
                        continue;
                    }
                    opened => opened.map(|(seen, open)| (seen, Some(open)))?,
                },
            };
            let session = open.as_ref().map(|open| open.session());
            let device = self.use_volume(&found.value, seen).device(open);
            return Ok(OpenTarget { record: found.value, device, session });
        }
        Err(TargetError::contended())
    }

    async fn open_here(&self, target: &IscsiTarget) -> Result<(Observation, Arc<OpenVolume>), TargetError> {
        let open = self.portal.gateway.open(target.volume_name.as_str()).await.map_err(|error| match error {
            OpenError::Name(_) | OpenError::NotAttached { .. } | OpenError::Fenced { .. } => TargetError::NotFound,
            error => TargetError::Unavailable(error.to_string()),
        })?;
        // An access list names NBD clients, and no initiator is one of them.
        if open.policy().is_exclusive() {
            return Err(TargetError::NotAuthorized);
        }
        Ok((Observation { asked: Instant::now(), info: open.info(), is_here: true }, open))
    }

    /// Does nothing if another change comes first.
    async fn move_here(
        &self,
        Versioned { revision, value: target }: Versioned<IscsiTarget>,
    ) -> Result<(), TargetError> {
        let Portal { name: own, control, fabric, .. } = &self.portal;
        let from = target.gateways.first().cloned().unwrap_or_default();
        let name = target.volume_name.clone().into();
        let command = Some(ControlRequest::MoveAttachment { name, from: from.clone(), to: own.clone() });
        let put = records::put(&key(TARGETS, &target.name), Some(revision), &target.moved_to(own));
        match records::change(control, RecordsChange { command, ..put.map_err(TargetError::unavailable)? }).await {
            Ok(_) => tracing::info!(target_name = target.name, from, "moved an {fabric} volume to this gateway"),
            Err(error) if was_overtaken(&error) => {}
            Err(error) => return Err(TargetError::unavailable(error)),
        }
        Ok(())
    }

    async fn observe(&self, target: &IscsiTarget) -> Result<Observation, TargetError> {
        let (asked, is_here) = (Instant::now(), target.is_at(&self.portal.name));
        match ashlar_ops::volume(&self.portal.control, &target.volume_name).await {
            Ok(volume) => Ok(Observation { asked, info: device_info(&volume), is_here }),
            Err(ControlClientError::Refused(ControlError::NotFound { .. })) => Err(TargetError::NotFound),
            Err(error) => Err(TargetError::unavailable(error)),
        }
    }

    /// Updates the size that a target's devices report.
    pub async fn learn(&self, target: &IscsiTarget) {
        let Some(volume) = self.volume(&target.name) else { return };
        let Ok(seen) = self.observe(target).await else { return };
        let size = seen.info.size;
        volume.observe(seen);
        if volume.open().is_some_and(|open| open.info().size < size) {
            // An open volume learns its size when it is opened once more. If that fails, the next poll tries again.
            drop(self.portal.gateway.open(target.volume_name.as_str()).await);
        }
    }

    /// Updates the sizes of the targets whose turn it is in this round of polling.
    pub async fn learn_some(self: &Arc<Self>, targets: Vec<IscsiTarget>, round: usize) {
        let mut learning = tokio::task::JoinSet::new();
        let turns = targets.len().div_ceil(LEARNED_PER_POLL).max(1);
        for target in targets.into_iter().skip(round % turns).step_by(turns) {
            if learning.len() >= LEARNING_MAX {
                learning.join_next().await;
            }
            let targets = self.clone();
            learning.spawn(async move { targets.learn(&target).await });
        }
        learning.join_all().await;
    }

    pub async fn reservations<T: DeserializeOwned + Default>(&self, target: &str) -> Result<T, TargetError> {
        let kept = records::one(&self.portal.control, &key(RESERVATIONS, target)).await;
        Ok(kept.map_err(TargetError::unavailable)?.map(|kept| kept.value).unwrap_or_default())
    }

    /// Stores `next` if it `follows` the stored reservations, and otherwise returns those. With a `tenure`, it stores
    /// nothing unless this gateway has owned the volume since then.
    pub async fn store_reservations<T: Serialize + DeserializeOwned + Default + PartialEq>(
        &self,
        target: &str,
        tenure: Option<u64>,
        next: &T,
        follows: impl Fn(&T) -> bool,
    ) -> Result<Result<(), T>, TargetError> {
        let (control, key) = (&self.portal.control, key(RESERVATIONS, target));
        for _ in 0..TRIES {
            let still_here = match tenure {
                // A takeover for the other protocol has deleted them, and now uses their key.
                None if self.record(target).await?.is_some_and(|it| it.value.name != target) => {
                    return Ok(Err(T::default()));
                }
                None => None,
                Some(tenure) => Some(self.ownership(target, tenure).await?.ok_or_else(TargetError::contended)?),
            };
            let present = records::one::<T>(control, &key).await.map_err(TargetError::unavailable)?;
            let (revision, present) = present.map_or((None, T::default()), |it| (Some(it.revision), it.value));
            if present == *next {
                // An earlier try succeeded, and its reply was lost.
                return Ok(Ok(()));
            }
            if !follows(&present) {
                return Ok(Err(present));
            }
            let mut change = records::put(&key, revision, next).map_err(TargetError::unavailable)?;
            change.conditions.extend(still_here);
            match records::change(control, change).await {
                Err(error) if was_overtaken(&error) => {}
                changed => return changed.map(|_| Ok(())).map_err(TargetError::unavailable),
            }
        }
        Err(TargetError::contended())
    }

    /// If this gateway has owned the volume since `tenure` began, returns the condition that it still does.
    pub async fn ownership(&self, target: &str, tenure: u64) -> Result<Option<Condition>, TargetError> {
        let Versioned { revision, value } = self.find(target).await?;
        let key = records::key(&key(TARGETS, target)).map_err(TargetError::unavailable)?;
        Ok((value.is_at(&self.portal.name) && value.tenure == tenure).then_some(Condition::At { key, revision }))
    }
}

fn key(prefix: &str, target: &str) -> String {
    format!("{prefix}{}", record_name(target))
}

fn device_info(volume: &VolumeInfo) -> DeviceInfo {
    let read_only = volume.attachments.iter().any(|a| a.name.snapshot.is_none() && a.read_only);
    let sector_size = volume.properties.sector_size;
    DeviceInfo { size: volume.size, sector_size, read_only, description: format!("Ashlar volume {}", volume.name) }
}

/// Whether a change lost against another one, or its outcome is unknown.
fn was_overtaken(error: &ControlClientError) -> bool {
    matches!(
        error,
        ControlClientError::Refused(ControlError::Conflict(_) | ControlError::Undecided)
            | ControlClientError::Broken { .. }
    )
}
