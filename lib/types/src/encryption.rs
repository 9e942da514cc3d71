//! The keys of encrypted volumes, and the master keys that wrap them (docs/internals/encryption.md).

use crate::capability::Secret;
use crate::control::{ControlReply, ControlRequest};
use crate::{ClusterId, MdsId, Name, StableId, VolumeId, VolumeIdentity};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

/// An AES-256-XTS key: the data key, then the tweak key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeKey(pub [Secret; 2]);

impl VolumeKey {
    pub const BYTES: usize = 64;

    /// Returns `None` unless there are exactly [`VolumeKey::BYTES`] bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<VolumeKey> {
        let (data, tweak) = bytes.split_first_chunk()?;
        Some(VolumeKey([Secret(*data), Secret(tweak.try_into().ok()?)]))
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        [self.0[0].0, self.0[1].0].concat()
    }
}

/// A volume's key as the metadata stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKey {
    /// The version of the master key that has wrapped it.
    #[serde(rename = "v")]
    pub version: u32,
    #[serde(rename = "b")]
    pub bytes: Vec<u8>,
}

/// What a wrapped key is bound to, so that it opens for no other volume. A probe has volume 0.
pub fn wrapping_context(cluster: ClusterId, volume: VolumeId) -> Vec<u8> {
    format!("{cluster}/{}", volume.0).into_bytes()
}

/// Where a version of the master key is kept. The paths are those of the metadata hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyStore {
    /// The file `master-keys` beside the credentials of each metadata node.
    #[default]
    File,
    Vault(VaultStore),
    Kmip(KmipStore),
}

/// The transit engine of a Vault or OpenBao server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VaultStore {
    pub url: String,
    pub mount: String,
    pub namespace: Option<String>,
    pub token_file: PathBuf,
    /// `None` for the CAs that the host trusts.
    pub ca_file: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KmipStore {
    /// `HOST:PORT`.
    pub address: String,
    pub certificate_file: PathBuf,
    pub key_file: PathBuf,
    pub ca_file: PathBuf,
}

impl fmt::Display for KeyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeyStore::File => f.write_str("the key file"),
            KeyStore::Vault(vault) => write!(f, "Vault at {}", vault.url),
            KeyStore::Kmip(kmip) => write!(f, "the KMIP server at {}", kmip.address),
        }
    }
}

/// One version of the master key. It holds nothing secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MasterKey {
    /// Counts from 1. The highest version wraps all keys, sooner or later.
    pub version: u32,
    pub store: KeyStore,
    /// The key's name in its store. It is unique, whereas versions repeat after a metadata restore.
    pub name: String,
    /// A wrapped key without a volume, which tests whether the store can unwrap.
    pub probe: Vec<u8>,
    /// Seconds since 1970.
    pub created_at: u64,
    /// Whether a copy of the key file has been shown to hold it.
    pub is_backed_up: bool,
    pub state: MasterKeyState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MasterKeyState {
    Live,
    /// Its store, or the key file of some metadata node, may still hold it.
    Destroying,
    Destroyed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EncryptionRequest {
    /// Answered with [`EncryptionReply::Key`], and only over TLS.
    VolumeKey {
        volume: VolumeId,
    },
    Status,
    Erasures,
    /// Whether volumes that are created in the pool, or migrate to it, are encrypted.
    PoolEncrypt {
        pool: Name,
        on: bool,
    },
    /// Creates the next version of the master key, by default in the store of the newest one.
    MasterKeyRotate {
        store: Option<KeyStore>,
    },
    /// Changes the address or credentials of the store that holds a version.
    MasterKeyRelocate {
        version: u32,
        store: KeyStore,
    },
    MasterKeyBackedUp {
        names: Vec<String>,
    },
    /// Starts to destroy this version and all older ones. The caller checks the backups.
    MasterKeyDestroy {
        version: u32,
    },
    /// The same, unless [`KeyStatus::check_backups`] refuses it.
    MasterKeyDestroyIfBackedUp {
        version: u32,
    },
    MasterKeyDestroyed {
        version: u32,
    },
    /// Answered with [`EncryptionReply::Forgotten`].
    ForgottenKeys,
    /// Destroys one of the [`ForgottenKeys`].
    ForgottenKeyDestroy {
        name: String,
    },
    /// Only the leader sends this, to itself.
    MasterKeyAdd(MasterKey),
    /// Likewise. Each key replaces the one of the given version, or with `None` is the volume's first.
    KeysStore {
        keys: Vec<(VolumeId, Option<u32>, WrappedKey)>,
        at: u64,
    },
    /// The leader sends this to each node, which changes its key file and answers [`EncryptionReply::KeyFile`].
    KeyFileUpdate {
        add: BTreeMap<String, Secret>,
        remove: BTreeSet<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EncryptionReply {
    /// `None` for a volume that is not encrypted.
    Key(Option<VolumeKey>),
    /// The state machine's answer for an encrypted volume, which the daemon unwraps. `None` until the key is created.
    Wrapped(Option<(WrappedKey, MasterKey)>),
    Status(KeyStatus),
    Erasures(Vec<Erasure>),
    Forgotten(ForgottenKeys),
    /// The keys in the node's file, and the versions that the node cannot use, each with the cause.
    KeyFile {
        keys: BTreeMap<String, Secret>,
        troubles: BTreeMap<u32, String>,
    },
}

impl From<EncryptionRequest> for ControlRequest {
    fn from(request: EncryptionRequest) -> ControlRequest {
        ControlRequest::Encryption(Box::new(request))
    }
}

impl From<EncryptionReply> for ControlReply {
    fn from(reply: EncryptionReply) -> ControlReply {
        ControlReply::Encryption(Box::new(reply))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyStatus {
    /// Oldest first, each with the number of volume keys that it wraps.
    pub versions: Vec<(MasterKey, u64)>,
    /// The number of volumes whose keys have yet to be created.
    pub pending: u64,
    /// The volumes whose keys a metadata restore has lost.
    pub lost: Vec<Name>,
    /// The pools that encrypt their new volumes.
    pub pools: Vec<Name>,
    /// When a key was last rewrapped, in seconds since 1970. Older metadata backups need an older version.
    pub rewrapped_at: Option<u64>,
    /// The path of the key file on the leader's host.
    pub file: Option<PathBuf>,
    pub troubles: Vec<KeyTrouble>,
}

impl KeyStatus {
    /// Refuses to destroy a forgotten key while a newer metadata backup, which that opens, could rescue a volume.
    pub fn check_none_lost(&self) -> Result<(), String> {
        let Some(volume) = self.lost.first() else { return Ok(()) };
        Err(format!(
            "nothing was destroyed: the key of volume {volume} is lost, and only a newer metadata backup has it, which \
             may need the forgotten keys. Restore that backup, or delete the volume first"
        ))
    }

    /// Refuses to destroy old versions while only they could bring the encrypted volumes back. `has_metadata_backup`
    /// says whether the newest backup of the metadata needs none of them.
    pub fn check_backups(&self, has_metadata_backup: bool) -> Result<(), String> {
        let mut steps = Vec::new();
        let mut in_use = self.versions.iter().filter(|(_, keys)| *keys > 0).map(|(master, _)| master).peekable();
        if in_use.peek().is_some() && self.rewrapped_at.is_some() && !has_metadata_backup {
            let step = "metadata backups from before the end of the last rotation would open no encrypted volume";
            steps.push(format!("{step}; run `ashlar mds backup`"));
        }
        for master in in_use.filter(|master| master.store == KeyStore::File && !master.is_backed_up) {
            let version = master.version;
            steps.push(format!("version {version} has no backup; copy the key file, and run `ashlar key check COPY`"));
        }
        if steps.is_empty() {
            return Ok(());
        }
        Err(format!("nothing was destroyed. First, {}. Or use --without-backup", steps.join(". Also, ")))
    }
}

/// The cluster's master keys that the stores hold and a restored state does not know. Newer metadata backups need them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ForgottenKeys {
    /// By name.
    pub keys: BTreeMap<String, KeyStore>,
    /// Why a store, or a node's key file, could not be searched.
    pub failures: Vec<String>,
}

/// Why a metadata node cannot use or destroy a version of the master key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyTrouble {
    pub node: MdsId,
    pub is_leader: bool,
    pub version: u32,
    pub cause: String,
}

/// The keys that a volume has given up, by its deletion or by a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    pub first_id: VolumeId,
    pub identity: Option<VolumeIdentity>,
    pub name: Name,
    /// Seconds since 1970.
    pub at: u64,
    /// `false`: the volume lives on under a newer key.
    pub is_deleted: bool,
    pub state: ErasureState,
    /// The peers that kept a replica when the volume's mirror ended.
    pub peers: BTreeSet<Name>,
}

impl Erasure {
    pub fn stable_id(&self) -> StableId {
        StableId::of_first(self.first_id)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErasureState {
    /// The key is still in use, because this many clones read the volume's data.
    KeptForClones(u64),
    /// Metadata backups can open the keys until this version of the master key is destroyed.
    Pending(u32),
    Complete,
}
