//! Fetches the keys of encrypted volumes. A session asks once when it opens and once for each cutover, so running I/O
//! does not depend on the key store.

use super::cluster::{Cluster, wrong_answer};
use crate::core::Cipher;
use ashlar_types::VolumeId;
use ashlar_types::control::{AttachGrant, ControlError, ControlReply, ControlRequest};
use ashlar_types::encryption::{EncryptionRequest, VolumeKey};
use ashlar_wire_control::{ControlClientError, FromReply};

/// A grant whose key has not been fetched yet.
#[derive(Clone, Debug)]
pub(super) struct Granted {
    pub(super) grant: AttachGrant,
    /// `false` only if the volume is known to be plain.
    pub(super) needs_key: bool,
}

/// A grant with which a session can start.
#[derive(Debug)]
pub(super) struct Unlocked {
    pub(super) grant: AttachGrant,
    pub(super) cipher: Option<Cipher>,
}

impl Granted {
    /// Sends a request that is answered with a grant.
    pub(super) async fn request(cluster: &Cluster, request: ControlRequest) -> Result<Granted, ControlClientError> {
        Granted::of_reply(cluster.control().request(request).await?)
    }

    pub(super) fn of_reply(reply: ControlReply) -> Result<Granted, ControlClientError> {
        match reply.split_encrypted() {
            (ControlReply::Opened(grant), needs_key) if !grant.layers.is_empty() => Ok(Granted { grant, needs_key }),
            _ => Err(wrong_answer("a grant")),
        }
    }

    /// For a grant that gives no data.
    pub(super) fn of_layers(grant: AttachGrant) -> Granted {
        Granted { grant, needs_key: false }
    }

    pub(super) async fn unlock(self, cluster: &Cluster) -> Result<Unlocked, ControlClientError> {
        let key = if self.needs_key { request_key(cluster, self.grant.volume).await? } else { None };
        let cipher = key.as_ref().map(Cipher::new).transpose();
        let cipher = cipher.map_err(|error| ControlError::WrongState(error.to_string()))?;
        Ok(Unlocked { grant: self.grant, cipher })
    }
}

impl Unlocked {
    /// For a grant that gives no data.
    pub(super) fn of_layers(grant: AttachGrant) -> Unlocked {
        Unlocked { grant, cipher: None }
    }
}

/// `None` for a plain volume.
pub(super) async fn request_key(cluster: &Cluster, volume: VolumeId) -> Result<Option<VolumeKey>, ControlClientError> {
    FromReply::from_reply(cluster.control().request(EncryptionRequest::VolumeKey { volume }.into()).await?)
}
