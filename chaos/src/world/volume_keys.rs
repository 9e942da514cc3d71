//! Encrypted volumes (docs/internals/encryption.md): the metadata daemon's part, with a key store that is often down.
//! Sessions encrypt for real, and only the wrapping is a stand-in.

use super::World;
use crate::features::Feature;
use crate::plant::Plant;
use crate::run::Reason;
use ashlar_client::core::{Cipher, SessionProgress, VolumeClient};
use ashlar_mds_core::node::NodeEvent;
use ashlar_mds_core::state::ClusterState;
use ashlar_types::control::{AttachGrant, ControlError, ControlReply, ControlRequest};
use ashlar_types::encryption::{
    EncryptionReply, EncryptionRequest, KeyStore, MasterKey, MasterKeyState, VolumeKey, WrappedKey,
};
use ashlar_types::rng::Rng;
use ashlar_types::{MdsId, VolumeId};
use std::collections::BTreeMap;

/// The keys that metadata nodes have given out.
pub(super) type GivenKeys = BTreeMap<VolumeId, VolumeKey>;

/// Its own inverse. A key that is filed under the wrong version or volume comes out as another key.
fn mask(bytes: &[u8], version: u32, volume: VolumeId) -> Vec<u8> {
    let mut pad = Rng::new(volume.0).fork(version.into());
    bytes.iter().map(|byte| byte ^ pad.next_u64().to_le_bytes()[0]).collect()
}

/// The outer `None` is for a key that is not created yet.
fn key_in(state: &ClusterState, volume: VolumeId) -> Option<Option<VolumeKey>> {
    let Some(Ok(ControlReply::Encryption(reply))) = state.query(&EncryptionRequest::VolumeKey { volume }.into()) else {
        return None;
    };
    let EncryptionReply::Wrapped(wrapped) = *reply else { return Some(None) };
    wrapped.map(|(wrapped, _)| VolumeKey::from_bytes(&mask(&wrapped.bytes, wrapped.version, volume)))
}

/// What the leader's daemon does next.
fn next_step(state: &ClusterState, rng: &mut Rng) -> Option<EncryptionRequest> {
    let newest = state.master_keys().last().map_or(0, |master| master.version);
    let mut keys = Vec::new();
    let mut wrap = |volume, replaces, key: &[u8]| {
        keys.push((volume, replaces, WrappedKey { version: newest, bytes: mask(key, newest, volume) }));
    };
    for volume in state.keys_to_create() {
        wrap(volume, None, &std::array::from_fn::<u8, 64, _>(|_| rng.next_u64().to_le_bytes()[0]));
    }
    for version in 1..newest {
        for (volume, _, old) in state.keys_of_version(version) {
            wrap(volume, Some(version), &mask(&old.bytes, version, volume));
        }
    }
    if (newest == 0 && !keys.is_empty()) || (1..20).contains(&newest) && rng.permille(15) {
        let (version, store, name, state) = (newest + 1, KeyStore::File, "key".to_owned(), MasterKeyState::Live);
        let master = MasterKey { version, store, name, probe: Vec::new(), created_at: 0, is_backed_up: false, state };
        return Some(EncryptionRequest::MasterKeyAdd(master));
    }
    // Also while keys are left to rewrap, when it must be refused.
    if newest > 1 && rng.permille(15) {
        return Some(EncryptionRequest::MasterKeyDestroy { version: newest - 1 });
    }
    (!keys.is_empty()).then_some(EncryptionRequest::KeysStore { keys, at: 0 })
}

impl World {
    pub(super) fn has_volume_keys(&self) -> bool {
        self.shape.features.has(Feature::Keys)
    }

    /// Runs at each timer of a metadata node.
    pub(super) fn keep_keys(&mut self, id: MdsId) {
        if !self.has_volume_keys() || self.rng.permille(500) {
            return;
        }
        let mds = self.mds.get_mut(&id).expect("inputs are for processes that exist");
        let leader = mds.node.as_ref().filter(|node| node.is_leader());
        let Some(request) = leader.and_then(|node| next_step(node.state(), &mut self.rng)) else { return };
        mds.last_request += 1;
        let event = NodeEvent::Request { id: mds.last_request, request: request.into() };
        self.step_mds(id, event);
    }

    /// Sends the keys along with a grant. While one is not created yet, the caller has to ask again.
    pub(super) fn unlock(&mut self, id: MdsId, reply: ControlReply) -> Result<ControlReply, ControlError> {
        let (reply, is_encrypted) = reply.split_encrypted();
        let volumes = match &reply {
            _ if !is_encrypted => return Ok(reply),
            ControlReply::Opened(grant) => vec![grant.volume],
            ControlReply::JobWork(work) => vec![work.grant.volume],
            ControlReply::LayerCopy(copy) => vec![copy.work.grant.volume, copy.source.volume],
            _ => Vec::new(),
        };
        for volume in volumes {
            let state = self.mds[&id].node.as_ref().expect("it has just answered").state();
            let Some(key) = key_in(state, volume).ok_or(ControlError::Busy)? else { continue };
            if *self.given_keys.entry(volume).or_insert(key) != key {
                self.fail(Reason::Answers(format!("N1: the key of {volume} has changed")));
            }
        }
        Ok(reply)
    }

    pub(super) fn new_session(&self, grant: AttachGrant) -> VolumeClient {
        self.resume_session(grant, SessionProgress::default())
    }

    pub(super) fn resume_session(&self, grant: AttachGrant, progress: SessionProgress) -> VolumeClient {
        let volume = grant.volume;
        let mut session = VolumeClient::resume(grant, super::keys::client_limits(), progress);
        self.cipher_of(volume).into_iter().for_each(|cipher| session.set_cipher(volume, cipher));
        session
    }

    fn cipher_of(&self, volume: VolumeId) -> Option<Cipher> {
        self.given_keys.get(&volume).map(|key| Cipher::new(key).expect("a random key"))
    }

    /// The key that a gateway fetches when a grant names a newer volume.
    pub(super) fn cipher_for_cutover(&self, volume: VolumeId) -> Option<Cipher> {
        self.cipher_of(volume).filter(|_| self.plant != Some(Plant::KeyNotFetched))
    }

    /// In the aim's seeds, most moves give the volume a new key, and most of those stay in their pool.
    pub(super) fn with_new_key(&mut self, mut request: ControlRequest, own_pool: ashlar_types::Name) -> ControlRequest {
        if !self.has_volume_keys() || self.rng.permille(250) {
            return request;
        }
        if let ControlRequest::VolumeMigrate { pool, .. } = &mut request
            && self.rng.permille(700)
        {
            *pool = own_pool;
        }
        request.encrypted_if(true)
    }

    /// Once every volume is encrypted, and all wipes are done, no disk holds plaintext.
    pub(super) fn check_no_plaintext(&mut self) -> Result<(), Reason> {
        let is_all_encrypted = self.volumes_alive().iter().all(|volume| volume.properties.encrypted);
        if !self.has_volume_keys() || !is_all_encrypted || !self.left_behind().is_empty() {
            return Ok(());
        }
        self.stats.searches_for_plaintext += 1;
        match self.data_on_disks() {
            Some((osd, blocks)) => Err(Reason::Stores(format!("{osd}: {blocks} blocks hold plaintext"))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::aim::Aim;
    use crate::run::{Options, run_seed};

    #[test]
    fn volumes_get_new_keys_under_faults() {
        let options = Options { aim: Some(Aim::NewKeys), ..Options::default() };
        let passed = (0..6).map(|seed| run_seed(seed, options)).inspect(|it| assert!(it.failure.is_none(), "{it}"));
        let stats: Vec<_> = passed.map(|report| report.stats).collect();
        assert!(stats.iter().map(|it| it.new_keys).sum::<u64>() >= 6);
        assert!(stats.iter().any(|it| it.searches_for_plaintext > 0));
    }
}
