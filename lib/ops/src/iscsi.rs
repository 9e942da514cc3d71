//! Changes iSCSI targets and NVMe subsystems, which have the same record. It changes together with its volume's
//! attachment, so neither exists alone.

use crate::attachment::{AttachOptions, commit};
use crate::{AttachmentError, cluster_id, iscsi_only};
use ashlar_types::control::{AttachMode, AttachmentInfo, ControlRequest, VolumeInfo, VolumeState};
use ashlar_types::iscsi::{
    IscsiGateway, IscsiInitiator, IscsiTarget, RESERVATIONS, TARGETS, gateways_for, target_name,
};
use ashlar_types::nvme::{Fabric, record_name};
use ashlar_types::records::{Condition, RecordKey, RecordsChange};
use ashlar_types::{ClusterId, Name, StableId};
use ashlar_wire_control::MetadataService;
use ashlar_wire_control::records::{self, RecordsError, Versioned};

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TargetOptions {
    pub attachment: AttachOptions,
    pub fabric: Fabric,
    /// The initiator that may log in.
    pub entry: IscsiInitiator,
    pub join: Join,
    /// The caller has specified limits, which a host that joins a shared target cannot have.
    pub sets_limits: bool,
}

/// How an entry joins a shared target, which may have one of the same name. New secrets end that host's sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Join {
    Replace,
    /// Replaces the present entry, but keeps the secrets of the same users.
    KeepSecrets,
    /// Leaves a present entry as it is, so that an omitted option neither removes a secret nor ends a session.
    KeepEntry,
    /// Adds only the path, and admits no further host.
    PathOnly,
}

impl TargetOptions {
    pub fn new(attachment: AttachOptions, entry: IscsiInitiator) -> TargetOptions {
        let sets_limits = attachment.policy.limits != Default::default();
        TargetOptions { attachment, fabric: Fabric::Iscsi, entry, join: Join::Replace, sets_limits }
    }
}

#[derive(Debug)]
pub struct Attached {
    pub target: IscsiTarget,
    /// The initiator's entry as it was stored. It is empty if [`Join::PathOnly`] has found none.
    pub entry: IscsiInitiator,
    /// The entry that it replaced in a shared target.
    pub previous: Option<IscsiInitiator>,
}

/// Lists the gateways that have ever served this protocol. One that no longer does has an empty address.
pub async fn portals(service: &dyn MetadataService, fabric: Fabric) -> Result<Vec<IscsiGateway>, RecordsError> {
    Ok(records::all(service, fabric.gateways_prefix()).await?.into_iter().map(|portal| portal.value).collect())
}

/// Makes a volume a target, or adds a host to its shared target. Follow it with [`crate::fence::wait`].
pub async fn attach(
    service: &dyn MetadataService,
    volume: &VolumeInfo,
    portals: &[IscsiGateway],
    options: TargetOptions,
) -> Result<Attached, AttachmentError> {
    let TargetOptions { attachment, fabric, mut entry, join: how, sets_limits } = options;
    let (gateway, is_shared) = (&attachment.gateway, attachment.mode == AttachMode::Shared);
    let cluster = cluster_id(service).await?;
    let present = find(service, cluster, volume.stable_id()).await?;
    let holders: Vec<&AttachmentInfo> = volume.attachments.iter().filter(|it| it.name.snapshot.is_none()).collect();
    let served = present.as_ref().and_then(|target| holders.iter().find(|it| target.value.is_at(&it.gateway)));
    let other_fabric = present.as_ref().map(|target| Fabric::of(&target.value)).filter(|other| *other != fabric);
    if let Some(present) = other_fabric.filter(|_| served.is_some() && attachment.mode != AttachMode::Force) {
        return Err(AttachmentError::OtherFabric { volume: volume.name.clone(), present, wanted: fabric });
    }
    let joins_nbd = is_shared && served.is_none() && holders.iter().any(|it| it.gateway == *gateway && it.shared);
    if joins_nbd && !iscsi_only::lets_anybody_in(&entry) {
        return Err(AttachmentError::LocksOutNbd { volume: volume.name.clone(), gateway: gateway.clone() });
    }
    // With another mode it is not the same attachment, and the metadata service explains its refusal.
    let joins = is_shared && served.is_some_and(|it| it.shared && it.read_only == attachment.read_only);
    let revision = present.as_ref().map(|target| target.revision);
    let (target, previous, command) = match present.filter(|_| joins) {
        Some(_) if sets_limits => return Err(AttachmentError::SharedLimits { volume: volume.name.clone() }),
        Some(Versioned { value: mut target, .. }) => {
            let previous = join(&mut target, gateway, &mut entry, how);
            (target, previous, None)
        }
        None => {
            let target = IscsiTarget {
                name: fabric.target_name(cluster, volume.stable_id()),
                volume: volume.stable_id(),
                volume_name: volume.name.clone(),
                gateways: gateways_for(volume.stable_id(), gateway, portals),
                tenure: 0,
                initiators: vec![entry.clone()],
            };
            (target, None, Some(attachment.request(volume.name.clone().into())))
        }
    };
    let [key, reservations] = keys(cluster, volume.stable_id());
    // Each protocol stores reservations in its own format.
    let delete = Vec::from_iter(other_fabric.map(|_| reservations));
    commit(service, RecordsChange { command, delete, ..records::put(key.as_str(), revision, &target)? }).await?;
    Ok(Attached { target, entry, previous })
}

/// Adds an initiator and a path, and returns the initiator's previous entry. The volume stays at its gateway.
fn join(target: &mut IscsiTarget, gateway: &str, entry: &mut IscsiInitiator, how: Join) -> Option<IscsiInitiator> {
    let previous = target.initiators.iter().find(|other| other.name == entry.name).cloned();
    if !target.gateways.iter().any(|other| other == gateway) {
        target.gateways.push(gateway.to_owned());
    }
    match (how, &previous) {
        (Join::PathOnly, _) => {
            *entry = previous.clone().unwrap_or_default();
            return previous;
        }
        (Join::KeepEntry, Some(previous)) => entry.clone_from(previous),
        (Join::KeepSecrets, Some(previous)) => {
            // The mutual secret is kept only together with the initiator's own.
            for logins in [(&mut entry.login, &previous.login), (&mut entry.mutual, &previous.mutual)] {
                match logins {
                    (Some(new), Some(old)) if new.user == old.user => new.clone_from(old),
                    _ => break,
                }
            }
        }
        _ => {}
    }
    target.initiators.retain(|other| other.name != entry.name);
    target.initiators.push(entry.clone());
    previous
}

/// Takes a shared volume from one host, and detaches it with the last. Follow it with [`crate::fence::wait`].
pub async fn detach_initiator(
    service: &dyn MetadataService,
    volume: &VolumeInfo,
    initiator: &str,
) -> Result<(), AttachmentError> {
    update(service, volume, |target| without_initiator(target, &volume.name, initiator)).await
}

pub(crate) async fn remove_path(
    service: &dyn MetadataService,
    volume: &VolumeInfo,
    gateway: &str,
    detach: ControlRequest,
) -> Result<(), AttachmentError> {
    update(service, volume, |target| Ok(without_path(target, &volume.name, gateway, detach))).await
}

/// What a transaction does to a target, and the command that it carries.
#[derive(Debug, PartialEq)]
enum Update {
    Keep(ControlRequest),
    Put(IscsiTarget, Option<ControlRequest>),
    Delete(ControlRequest),
}

async fn update(
    service: &dyn MetadataService,
    volume: &VolumeInfo,
    decide: impl FnOnce(Option<IscsiTarget>) -> Result<Update, AttachmentError>,
) -> Result<(), AttachmentError> {
    let cluster = cluster_id(service).await?;
    let (revision, target) =
        find(service, cluster, volume.stable_id()).await?.map(|it| (it.revision, it.value)).unzip();
    let keys = keys(cluster, volume.stable_id());
    let (change, command) = match decide(target)? {
        Update::Keep(command) => (RecordsChange::default(), Some(command)),
        Update::Put(target, command) => (records::put(keys[0].as_str(), revision, &target)?, command),
        Update::Delete(command) => (RecordsChange { delete: keys.into(), ..RecordsChange::default() }, Some(command)),
    };
    records::change(service, RecordsChange { command, ..change }).await?;
    Ok(())
}

fn without_initiator(target: Option<IscsiTarget>, volume: &Name, initiator: &str) -> Result<Update, AttachmentError> {
    let is_its = |entry: &IscsiInitiator| entry.name.as_deref() == Some(initiator);
    let Some(mut target) = target.filter(|target| target.initiators.iter().any(is_its)) else {
        return Err(AttachmentError::UnknownInitiator { volume: volume.clone(), initiator: initiator.to_owned() });
    };
    target.initiators.retain(|entry| !is_its(entry));
    if target.initiators.is_empty() {
        return Ok(Update::Delete(ControlRequest::Detach { name: volume.clone().into(), gateway: None }));
    }
    if target.entry(initiator).is_some() {
        return Err(AttachmentError::OpenTarget { volume: volume.clone() });
    }
    let command = reopen(volume.clone(), &mut target);
    Ok(Update::Put(target, Some(command)))
}

fn without_path(target: Option<IscsiTarget>, volume: &Name, gateway: &str, detach: ControlRequest) -> Update {
    let Some(mut target) = target.filter(|target| target.gateways.iter().any(|path| path == gateway)) else {
        return Update::Keep(detach);
    };
    let Some(to) = target.gateways.iter().find(|path| *path != gateway).cloned() else { return Update::Delete(detach) };
    let mut command = None;
    if target.is_at(gateway) {
        target = target.moved_to(&to);
        command = Some(ControlRequest::MoveAttachment { name: volume.clone().into(), from: gateway.to_owned(), to });
    }
    target.gateways.retain(|path| path != gateway);
    Update::Put(target, command)
}

/// Returns the command that fences the volume's gateway until it has read the changed target. Commit both together.
pub fn reopen(volume: Name, target: &mut IscsiTarget) -> ControlRequest {
    let gateway = target.gateways.first().cloned().unwrap_or_default();
    target.tenure += 1;
    ControlRequest::MoveAttachment { name: volume.into(), from: gateway.clone(), to: gateway }
}

/// Deletes the target of a volume whose attachments have ended, unless it has been attached again since.
pub(crate) async fn delete_if_unattached(
    service: &dyn MetadataService,
    volume: &VolumeInfo,
) -> Result<(), AttachmentError> {
    let cluster = cluster_id(service).await?;
    let Some(Versioned { revision, .. }) = find(service, cluster, volume.stable_id()).await? else { return Ok(()) };
    if crate::volume(service, &volume.name).await?.state == VolumeState::Available {
        let delete = Vec::from(keys(cluster, volume.stable_id()));
        let conditions = vec![Condition::At { key: delete[0].clone(), revision }];
        records::change(service, RecordsChange { conditions, delete, ..RecordsChange::default() }).await?;
    }
    Ok(())
}

/// The keys of a target's record and of its reservations. Both are deleted together, so that the volume's next holder
/// finds no reservations of earlier ones.
pub fn record_keys(target: &str) -> [String; 2] {
    [TARGETS, RESERVATIONS].map(|kind| format!("{kind}{}", record_name(target)))
}

pub(crate) fn keys(cluster: ClusterId, volume: StableId) -> [RecordKey; 2] {
    record_keys(&target_name(cluster, volume)).map(|key| key.parse().expect("a target's name is short and printable"))
}

pub async fn find(
    service: &dyn MetadataService,
    cluster: ClusterId,
    volume: StableId,
) -> Result<Option<Versioned<IscsiTarget>>, RecordsError> {
    records::one(service, keys(cluster, volume)[0].as_str()).await
}

#[cfg(test)]
mod tests;
