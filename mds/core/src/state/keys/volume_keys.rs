//! The keys of encrypted volumes (docs/internals/encryption.md). The state machine cannot draw or wrap a key, so a new
//! volume has none until the leader's daemon stores one.
//!
//! N1: a key belongs to one volume id, and never changes once it is stored. A move gives the volume a new one.
//! N2: whatever copies or stands on an encrypted volume is encrypted too.
//! N3: every grant that gives data of an encrypted volume is wrapped in [`ControlReply::Encrypted`].

use crate::state::volumes::backing::Backing;
use crate::state::volumes::volume::Description;
use crate::state::{ClusterState, Outcome, invalid, not_found, wrong_state};
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::encryption::{EncryptionReply, EncryptionRequest, WrappedKey};
use ashlar_types::tagged::is_default;
use ashlar_types::{LayerId, Name, PoolId, StableId, VolumeId, VolumeIdentity};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The census files keys that are not stored under these versions, which no master key has.
pub(super) const PENDING: u32 = 0;
pub(super) const LOST: u32 = u32::MAX;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct KeyRecord {
    #[serde(rename = "w", default, skip_serializing_if = "is_default")]
    pub(in crate::state) wrapped: Option<WrappedKey>,
    /// The volume has data, but the metadata was restored from before its key was stored.
    #[serde(rename = "l", default, skip_serializing_if = "is_default")]
    is_lost: bool,
    /// The stable id and the identity of the volume that has moved to this backing.
    #[serde(rename = "m", default, skip_serializing_if = "is_default")]
    pub(in crate::state) moved: Option<(StableId, Option<VolumeIdentity>)>,
    /// The peers with which the volume has been mirrored.
    #[serde(rename = "p", default, skip_serializing_if = "is_default")]
    pub(in crate::state) peers: BTreeSet<Name>,
    /// This site has encrypted the volume as a replica of a plain one. After a failover, the peer need not encrypt it.
    #[serde(rename = "lo", default, skip_serializing_if = "is_default")]
    is_local: bool,
}

impl KeyRecord {
    pub(in crate::state) fn version(&self) -> u32 {
        self.wrapped.as_ref().map_or(if self.is_lost { LOST } else { PENDING }, |wrapped| wrapped.version)
    }
}

impl ClusterState {
    pub(in crate::state) fn is_encrypted(&self, volume: VolumeId) -> bool {
        self.backing(volume).key.is_some()
    }

    pub(in crate::state) fn pool_encrypts(&self, pool: PoolId) -> bool {
        self.placement.pool(pool).encrypts
    }

    /// Applies [`ControlRequest::Encrypt`].
    pub(in crate::state) fn encrypt(&mut self, request: ControlRequest) -> Outcome {
        use ControlRequest as R;
        match request {
            R::VolumeMigrate { name, pool, provision, rate } => {
                self.volume_migrate(&name, &pool, provision, rate, true)
            }
            R::VolumeCreate { .. } | R::VolumeClone { .. } => {
                let first = self.next.volume;
                let mut reply = self.apply_request(request)?;
                (first..self.next.volume).for_each(|id| self.give_key(VolumeId(id)));
                match &mut reply {
                    ControlReply::Volume(info) => info.properties.encrypted = true,
                    ControlReply::Volumes(infos) => infos.iter_mut().for_each(|info| info.properties.encrypted = true),
                    _ => {}
                }
                Ok(reply)
            }
            _ => Err(invalid("only a request that creates, clones or migrates volumes can encrypt them")),
        }
    }

    /// Encrypts a volume that this command has created.
    pub(in crate::state) fn give_key(&mut self, volume: VolumeId) {
        if !self.is_encrypted(volume) {
            self.set_key(volume, Some(Box::default()));
        }
    }

    /// Encrypts the target of a move.
    pub(in crate::state) fn give_next_key(&mut self, source: VolumeId, target: VolumeId) {
        let moved = Some((self.volumes.table()[&source].stable_id, self.identity_of(&self.volumes.table()[&source])));
        self.set_key(target, Some(Box::new(KeyRecord { moved, ..KeyRecord::default() })));
        let is_local = self.backing(source).key.as_ref().map_or(!self.takes_writes(source), |key| key.is_local);
        self.set_key_local(target, is_local);
    }

    /// Also sets the key that the volume is about to get.
    pub(in crate::state) fn set_key_local(&mut self, volume: VolumeId, is_local: bool) {
        let is_local = is_local && self.rules().tracks_local_keys();
        for id in [volume].into_iter().chain(self.target_of(volume)) {
            self.volumes.key_mut(id).into_iter().for_each(|key| key.is_local = is_local);
        }
    }

    /// Whether the volume's replica has to be encrypted.
    pub(in crate::state) fn demands_encryption(&self, volume: VolumeId) -> bool {
        self.backing(volume).key.as_ref().is_some_and(|key| !key.is_local)
    }

    pub(in crate::state) fn lacks_key(&self, volume: VolumeId) -> bool {
        self.backing(volume).key.as_ref().is_some_and(|key| key.wrapped.is_none())
    }

    pub(super) fn pool_encrypt(&mut self, name: &Name, on: bool) -> Outcome {
        let pool = self.pool_for_volume(Some(name))?;
        self.set_encrypts(pool, on);
        self.done()
    }

    /// Skips a key whose volume has gone or has another one by now, so a late or repeated request is harmless (N1).
    pub(super) fn keys_store(&mut self, keys: Vec<(VolumeId, Option<u32>, WrappedKey)>, at: u64) -> Outcome {
        let newest = self.keys.master_keys.newest().map(|master| master.version);
        for (volume, replaces, wrapped) in keys {
            let Some(old) = self.backings().get(&volume).and_then(|backing| backing.key.clone()) else { continue };
            if old.version() == replaces.unwrap_or(PENDING) && !old.is_lost && Some(wrapped.version) == newest {
                self.set_key(volume, Some(Box::new(KeyRecord { wrapped: Some(wrapped), ..*old })));
                self.keys.master_keys.rewrapped_at = replaces.map(|_| at).or(self.keys.master_keys.rewrapped_at);
            }
        }
        self.done()
    }

    pub(in crate::state) fn volume_key(&self, volume: VolumeId) -> Outcome {
        let backing = self.backings().get(&volume).ok_or_else(|| not_found("volume", volume))?;
        let reply = match backing.key.as_deref() {
            None => EncryptionReply::Key(None),
            Some(key) if key.is_lost => {
                return Err(wrong_state(format!(
                    "the key of volume {} is lost, because the metadata was restored from before its creation; restore \
                     a newer metadata backup, or delete the volume",
                    self.describe(backing).name
                )));
            }
            Some(key) => EncryptionReply::Wrapped(key.wrapped.clone().map(|wrapped| {
                let master =
                    self.keys.master_keys.get(wrapped.version).expect("a version that wraps keys is kept").clone();
                (wrapped, master)
            })),
        };
        Ok(reply.into())
    }

    /// N3
    pub(in crate::state) fn granting(&self, volume: VolumeId, reply: ControlReply) -> ControlReply {
        if self.is_encrypted(volume) { ControlReply::Encrypted(Box::new(reply)) } else { reply }
    }

    /// A new key would turn the data of these volumes into garbage. `written` has the layers with chunks on the disks.
    pub(in crate::state) fn lose_missing_keys(&mut self, written: &BTreeMap<LayerId, u64>) -> Vec<Name> {
        let with_data = written.keys().filter_map(|layer| Some(self.volumes.layers().get(layer)?.volume));
        let lost: BTreeSet<VolumeId> = with_data.filter(|volume| self.lacks_key(*volume)).collect();
        let mut names = Vec::new();
        for volume in lost.into_iter().filter(|volume| !self.backing(*volume).floor.closed).collect::<Vec<_>>() {
            self.set_key(volume, Some(Box::new(KeyRecord { is_lost: true, ..KeyRecord::default() })));
            names.push(self.describe(self.backing(volume)).name.clone());
        }
        names
    }

    /// The encrypted volumes that a reader of this one needs: itself, its ancestors, and the target of its move.
    fn keys_for(&self, backing: &Backing) -> impl Iterator<Item = VolumeId> + use<'_> {
        let own = [Some(backing.id), self.target_of(backing.id), backing.replaces()].into_iter().flatten();
        own.chain(self.origins(backing).map(|origin| origin.volume)).filter(|id| self.is_encrypted(*id))
    }

    /// The volumes whose keys an attachment of this one needs.
    pub fn keys_to_attach(&self, name: &Name) -> Vec<VolumeId> {
        self.volume(name).map(|volume| self.keys_for(self.backing_of(volume)).collect()).unwrap_or_default()
    }

    /// The volumes whose keys must stay available while a key store is down.
    pub fn keys_in_use(&self) -> BTreeSet<VolumeId> {
        if self.volumes.census().keys.is_empty() {
            return BTreeSet::new();
        }
        let busy =
            self.volumes.census().attached.iter().copied().chain(self.volumes.jobs().all().map(|job| job.volume));
        let mirrored = self.mirrors().flat_map(|mirror| mirror.members.iter().filter_map(|member| member.volume));
        busy.chain(mirrored).flat_map(|volume| self.keys_for(self.backing(volume))).collect()
    }

    /// The volumes that have no key yet.
    pub fn keys_to_create(&self) -> impl Iterator<Item = VolumeId> + '_ {
        self.volumes.census().keys.of(PENDING)
    }

    /// The stored keys that this version of the master key wraps, each with its volume's id and name.
    pub fn keys_of_version(&self, version: u32) -> impl Iterator<Item = (VolumeId, &Name, &WrappedKey)> {
        let backings = self.volumes.census().keys.of(version).map(|id| self.backing(id));
        backings.filter_map(|it| Some((it.id, &self.describe(it).name, it.key.as_ref()?.wrapped.as_ref()?)))
    }

    pub(in crate::state) fn apply_encryption(&mut self, request: EncryptionRequest) -> Outcome {
        use EncryptionRequest as E;
        match request {
            E::PoolEncrypt { pool, on } => self.pool_encrypt(&pool, on),
            E::KeysStore { keys, at } => self.keys_store(keys, at),
            E::MasterKeyAdd(master) => self.master_key_add(master),
            E::MasterKeyRelocate { version, store } => self.master_key_relocate(version, store),
            E::MasterKeyBackedUp { names } => self.master_key_backed_up(&names),
            E::MasterKeyDestroy { version } => self.master_key_destroy(version, false),
            E::MasterKeyDestroyIfBackedUp { version } => self.master_key_destroy(version, true),
            E::MasterKeyDestroyed { version } => self.master_key_destroyed(version),
            E::ForgottenKeyDestroy { name } => self.forgotten_key_destroy(&name),
            other => self.query_encryption(&other).unwrap_or_else(|| Err(invalid("the request has no handler"))),
        }
    }

    pub(in crate::state) fn query_encryption(&self, request: &EncryptionRequest) -> Option<Outcome> {
        use EncryptionRequest as E;
        Some(match request {
            E::VolumeKey { volume } => self.volume_key(*volume),
            E::Status => Ok(EncryptionReply::Status(self.key_status()).into()),
            E::Erasures => Ok(EncryptionReply::Erasures(self.erasure_list()).into()),
            // The daemon searches or rotates once this has shown that it leads, and that its caller may ask.
            E::ForgottenKeys => Ok(EncryptionReply::Forgotten(Default::default()).into()),
            E::MasterKeyRotate { .. } => {
                self.check_rotation().map(|()| EncryptionReply::Status(self.key_status()).into())
            }
            _ => return None,
        })
    }

    pub(in crate::state) fn assert_keys(&self) {
        for (backing, Description { name, .. }, _) in self.volumes.table().iter() {
            let copied = backing.origin.map(|origin| origin.volume).into_iter().chain(backing.replaces());
            assert!(
                backing.key.is_some() || copied.into_iter().all(|it| !self.is_encrypted(it)),
                "N2: {name} is plain"
            );
            let wrapped = backing.key.as_ref().and_then(|key| key.wrapped.as_ref());
            assert!(
                wrapped.is_none_or(|it| self.keys.master_keys.is_live(it.version)),
                "the key of {name} can be unwrapped"
            );
        }
    }
}

/// The encrypted volumes, by the version of the master key that wraps their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::state) struct KeysByVersion(BTreeMap<u32, BTreeSet<VolumeId>>);

impl KeysByVersion {
    pub(in crate::state) fn insert(&mut self, version: u32, volume: VolumeId) {
        self.0.entry(version).or_default().insert(volume);
    }

    pub(in crate::state) fn remove(&mut self, version: u32, volume: VolumeId) {
        if self.0.get_mut(&version).is_some_and(|volumes| volumes.remove(&volume) && volumes.is_empty()) {
            self.0.remove(&version);
        }
    }

    pub(in crate::state) fn of(&self, version: u32) -> impl Iterator<Item = VolumeId> + '_ {
        self.0.get(&version).into_iter().flatten().copied()
    }

    pub(in crate::state) fn count(&self, version: u32) -> u64 {
        self.0.get(&version).map_or(0, |volumes| volumes.len() as u64)
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
