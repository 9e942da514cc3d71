//! This host's devices for the CSI node plugin, which has no credential and gets each attachment from its controller.

use super::{Mapping, Record, check_support, map, open_unused, records, unmap};
use crate::config::{self, GatewayConfig, parse_cluster};
use crate::error::DeployError;
use ashlar_csi::{LocalAttachment, LocalDevices};
use ashlar_gateway::device_protocol::Target;
use ashlar_types::AttachmentId;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub struct CsiDevices;

fn text(error: DeployError) -> String {
    error.one_line()
}

fn record_of(local: &LocalAttachment) -> Result<Option<Record>, String> {
    let is_meant = |target: &Target| {
        target.cluster.to_string() == local.cluster_id && target.attachment.0.to_string() == local.cluster_attachment
    };
    Ok(records().map_err(text)?.into_iter().find(|record| is_meant(&record.mapping.target)))
}

impl LocalDevices for CsiDevices {
    fn gateway(&self, config: &Path) -> Result<String, String> {
        if !check_support().map_err(text)?.can_resize {
            return Err("claims could not grow, because resizing a ublk device needs Linux 6.16".to_owned());
        }
        config::read::<GatewayConfig>(config).map(|gateway| gateway.name).map_err(text)
    }

    fn map(&self, config: &Path, volume: &str, local: &LocalAttachment) -> Result<PathBuf, String> {
        let GatewayConfig { name: gateway, nbd_socket, .. } = config::read(config).map_err(text)?;
        if gateway != local.ublk_gateway {
            return Err(format!(
                "the volume is attached to gateway {:?}, but this node's is {gateway:?}",
                local.ublk_gateway
            ));
        }
        let target = Target {
            cluster: parse_cluster(&local.cluster_id)?,
            disk: volume.parse().map_err(|error| format!("{volume:?} is not a volume's name: {error}"))?,
            attachment: AttachmentId(local.cluster_attachment.parse().map_err(|_| "the attachment is not a number")?),
            // The volume API never takes a volume over, so each of its attachments has one tenure.
            tenure: 0,
        };
        map(Mapping { target, gateway, nbd_socket }).map(|record| record.path()).map_err(text)
    }

    fn find(&self, local: &LocalAttachment) -> Result<Option<(PathBuf, Option<String>)>, String> {
        // A record is written before its block device exists.
        Ok(record_of(local)?.filter(|record| record.size().is_some()).map(|record| (record.path(), record.problem)))
    }

    fn unmap(&self, local: &LocalAttachment) -> Result<(), String> {
        let Some(record) = record_of(local)? else { return Ok(()) };
        let _claim = open_unused(&record).map_err(text)?;
        unmap(record).map_err(text)
    }
}
