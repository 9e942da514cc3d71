//! Attaches and detaches disks. A volume's iSCSI target is deleted in the transaction that ends its attachment.
//!
//! These functions return when the change is committed. Previous holders can write until [`crate::fence::wait`] returns.

use crate::{AttachmentError, cluster_id, iscsi, iscsi_only};
use ashlar_types::control::{AttachMode, AttachmentInfo, ControlError, ControlReply, ControlRequest, VolumeInfo};
use ashlar_types::daemon::LevelReport;
use ashlar_types::export::ExportPolicy;
use ashlar_types::records::{Condition, RecordsChange};
use ashlar_types::{DiskName, Generation, Level, Name};
use ashlar_wire_control::records::{self, Changed};
use ashlar_wire_control::{ControlClientError, FromReply, MetadataService};
use std::slice;

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AttachOptions {
    pub gateway: String,
    pub mode: AttachMode,
    pub read_only: bool,
    pub policy: ExportPolicy,
}

impl AttachOptions {
    /// Returns the options of an exclusive, writable attachment.
    pub fn new(gateway: String) -> AttachOptions {
        AttachOptions { gateway, mode: AttachMode::Exclusive, read_only: false, policy: ExportPolicy::default() }
    }

    pub(crate) fn request(&self, name: DiskName) -> ControlRequest {
        let AttachOptions { gateway, mode, read_only, policy } = self.clone();
        ControlRequest::Attach { name, gateway, mode, read_only, policy: Box::new(policy) }
    }
}

/// Whether an attachment that is requested without an access list gets the entry `local`, and a list may have that entry.
pub async fn has_default_list(service: &dyn MetadataService) -> Result<bool, ControlClientError> {
    Ok(service.call::<LevelReport>(ControlRequest::LevelStatus).await?.cluster >= Level::EIGHT)
}

/// Attaches a volume, or one of its snapshots, for NBD or vhost-user. See [`iscsi::attach`] for iSCSI.
pub async fn attach(
    service: &dyn MetadataService,
    volume: &VolumeInfo,
    snapshot: Option<Name>,
    options: &AttachOptions,
) -> Result<AttachmentInfo, AttachmentError> {
    let is_snapshot = snapshot.is_some();
    let request = options.request(DiskName { volume: volume.name.clone(), snapshot });
    if is_snapshot {
        return Ok(service.call(request).await?);
    }
    if options.mode == AttachMode::Shared {
        // All clients that share a volume at one gateway use the same attachment.
        if iscsi_only::ask(service, cluster_id(service).await?, volume.stable_id(), &options.gateway).await? {
            return Err(AttachmentError::IscsiOnly { volume: volume.name.clone(), gateway: options.gateway.clone() });
        }
        return Ok(service.call(request).await?);
    }
    let reply = end_all(service, slice::from_ref(volume), request).await?;
    Ok(AttachmentInfo::from_reply(reply)?)
}

/// Detaches a volume, or one of its snapshots, from one gateway or from all. If other gateways serve the volume over
/// iSCSI, the first of them gets it.
pub async fn detach(
    service: &dyn MetadataService,
    volume: &VolumeInfo,
    snapshot: Option<Name>,
    gateway: Option<&str>,
) -> Result<(), AttachmentError> {
    let is_snapshot = snapshot.is_some();
    let name = DiskName { volume: volume.name.clone(), snapshot };
    let request = ControlRequest::Detach { name, gateway: gateway.map(str::to_owned) };
    match gateway {
        _ if is_snapshot => drop(service.request(request).await?),
        Some(gateway) => iscsi::remove_path(service, volume, gateway, request).await?,
        None => drop(end_all(service, slice::from_ref(volume), request).await?),
    }
    Ok(())
}

/// Sends a command that ends all attachments of these volumes, such as a mirror's forced demotion, and deletes their
/// iSCSI targets with it.
pub async fn end_all(
    service: &dyn MetadataService,
    volumes: &[VolumeInfo],
    command: ControlRequest,
) -> Result<ControlReply, ControlClientError> {
    let cluster = cluster_id(service).await?;
    let delete = volumes.iter().flat_map(|volume| iscsi::keys(cluster, volume.stable_id())).collect();
    let change = RecordsChange { command: Some(command), delete, ..RecordsChange::default() };
    commit(service, change).await?.ok_or_else(|| ControlClientError::missing("the command's reply"))
}

/// Commits a change of holders, and returns the reply to its command.
///
/// A takeover for the gateway that already has the volume is made twice. That gateway may be restarting in place, and
/// would take one step of the generation for its own, and so keep the connections that were to be fenced
/// (docs/decisions/066-restart-in-place.md).
pub(crate) async fn commit(
    service: &dyn MetadataService,
    change: RecordsChange,
) -> Result<Option<ControlReply>, ControlClientError> {
    let Changed { revision, reply } = records::change(service, change.clone()).await?;
    let is_forced = matches!(change.command, Some(ControlRequest::Attach { mode: AttachMode::Force, .. }));
    let was_in_use = matches!(&reply, Some(ControlReply::Attachment(kept)) if kept.generation > Generation(1));
    if !(is_forced && was_in_use) {
        return Ok(reply);
    }
    let conditions = change.put.iter().map(|(key, _)| Condition::At { key: key.clone(), revision }).collect();
    match records::change(service, RecordsChange { conditions, ..change }).await {
        // Another gateway has taken the target since, which fences this one as well.
        Err(ControlClientError::Refused(ControlError::Conflict(_))) => Ok(reply),
        again => Ok(again?.reply),
    }
}
