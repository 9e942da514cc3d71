//! Wraps and unwraps the keys of encrypted volumes, in front of the node (docs/internals/encryption.md#keys). The state
//! machine sees only wrapped keys, and an unwrapped one leaves only over TLS.
//!
//! This file answers requests. `upkeep` runs in the background, and `key_files` keeps the nodes' key files equal.

mod expiry;
mod forgotten;
mod key_files;
mod pace;
pub(crate) mod rewraps;
mod sealing_key;
mod upkeep;

use crate::caller::{Caller, Denial};
use crate::node_thread::{Answer, NodeHandle};
use crate::witnesses::{Witnesses, is_witness_host};
use ashlar_kms::{KeyFile, KeyStores, KmsError, random_key};
use ashlar_trust::{Credentials, Role, unix_now};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::encryption::{
    EncryptionReply, EncryptionRequest, KeyStatus, KeyStore, KeyTrouble, MasterKey, MasterKeyState, VolumeKey,
    WrappedKey, wrapping_context,
};
use ashlar_types::{ClusterId, MdsId, Name, VolumeId};
use ashlar_wire_control::ControlClient;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// The volume in the context of a master key's probe.
const PROBE: VolumeId = VolumeId(0);

type Reply = Result<ControlReply, ControlError>;

pub(crate) struct KeyService {
    node: NodeHandle,
    witnesses: Arc<Witnesses>,
    /// `None` on a witness, and on a node without TLS.
    keeper: Option<Keeper>,
}

struct Keeper {
    node: NodeHandle,
    id: MdsId,
    cluster: ClusterId,
    credentials: Credentials,
    witnesses: Arc<Witnesses>,
    file: KeyFile,
    stores: KeyStores,
    /// Held while a version of the master key is created.
    rotating: tokio::sync::Mutex<()>,
    /// Starts a round of the upkeep early.
    wake: tokio::sync::Notify,
    /// Each request that waits for a key holds a clone, and a rotation yields to them.
    callers: Arc<()>,
    memory: Mutex<Memory>,
}

#[derive(Default)]
struct Memory {
    /// With the time when each was last known to be in use.
    keys: BTreeMap<VolumeId, (VolumeKey, Instant)>,
    /// This node's, by version.
    troubles: BTreeMap<u32, String>,
    /// What the other nodes have told this one as their leader.
    troubles_of_others: Vec<KeyTrouble>,
    /// By address.
    peers: BTreeMap<String, ControlClient>,
    pace: pace::Pace,
}

impl KeyService {
    pub(crate) fn new(
        node: NodeHandle,
        id: MdsId,
        cluster: ClusterId,
        credentials: Option<Credentials>,
        witnesses: Arc<Witnesses>,
    ) -> KeyService {
        let keeper = credentials.filter(|_| !witnesses.includes_this_node).map(|credentials| {
            let file = KeyFile::beside(credentials.path());
            let (stores, (rotating, wake, memory)) = (KeyStores::new(file.clone()), Default::default());
            Keeper {
                node: node.clone(),
                id,
                cluster,
                credentials,
                witnesses: witnesses.clone(),
                file,
                stores,
                rotating,
                wake,
                callers: Arc::default(),
                memory,
            }
        });
        KeyService { node, witnesses, keeper }
    }

    /// Passes any request to the node, and does what it needs of a key store.
    pub(crate) async fn request(&self, caller: Caller, user: Option<String>, request: ControlRequest) -> Answer {
        use {ControlRequest as R, EncryptionRequest as E};
        let role = self.node.admit(&caller)?.map(|who| who.role);
        let keeper = self.keeper.as_ref().filter(|_| role.is_some());
        let command = if let R::RecordsChange(change) = &request { change.command.as_ref() } else { Some(&request) };
        match (command, keeper) {
            (Some(R::Encrypt(_)), None) => return Ok(Err(self.without_keys().await)),
            (Some(R::Attach { name, .. }), Some(keeper)) if matches!(role, Some(Role::Admin | Role::Api)) => {
                if let Err(refusal) = keeper.check_attachable(name.volume.clone()).await {
                    return Ok(Err(refusal));
                }
            }
            _ => {}
        }
        let R::Encryption(inner) = &request else { return self.node.request_for(caller, user, request).await };
        let inner = (**inner).clone();
        match (&inner, keeper) {
            (E::Status | E::Erasures | E::ForgottenKeys, _) => {}
            (E::VolumeKey { .. } | E::PoolEncrypt { on: false, .. }, _) => {}
            (E::KeyFileUpdate { add, .. }, None) if role == Some(Role::Mds) => {
                return Ok(self.borrow_sealing_key(add.clone()).await);
            }
            (_, None) => return Ok(Err(self.without_keys().await)),
            (E::MasterKeyAdd(_) | E::KeysStore { .. }, _) => {
                return Ok(Err(ControlError::Invalid("only the leader itself stores keys".to_owned())));
            }
            (E::KeyFileUpdate { add, remove }, Some(keeper)) if role == Some(Role::Mds) => {
                // The reply has this node's keys.
                let who = self.node.admit(&caller)?.ok_or(Denial::NoCertificate)?.clone();
                let name = who.name.clone();
                match self.node.inspect(move |state| is_witness_host(state, name.as_str())).await {
                    Some(false) => {}
                    Some(true) => return Err(Denial::Forbidden { who, what: "exchange master keys".into() }),
                    None => return Ok(Err(ControlError::Busy)),
                }
                return Ok(keeper.on_key_file_update(add.clone(), remove.clone()).await);
            }
            (E::MasterKeyRelocate { version, store }, Some(keeper)) if role == Some(Role::Admin) => {
                if let Err(refusal) = keeper.check_relocation(*version, store).await {
                    return Ok(Err(refusal));
                }
            }
            (E::MasterKeyDestroyed { version }, Some(keeper)) if role == Some(Role::Admin) => {
                let is_leader = self.node.published().borrow().is_leader;
                if is_leader && let Err(refusal) = keeper.check_none_forgotten(*version, true).await {
                    return Ok(Err(refusal));
                }
            }
            (E::ForgottenKeyDestroy { name }, Some(keeper)) => {
                return Ok(match self.node.request_for(caller, user, request).await? {
                    Ok(done) => keeper.destroy_forgotten(name.clone()).await.map(|()| done),
                    refusal => refusal,
                });
            }
            _ => {}
        }
        let reply = match self.node.request_for(caller.clone(), user.clone(), request).await? {
            Ok(ControlReply::Encryption(reply)) => *reply,
            other => return Ok(other),
        };
        Ok(match (inner, reply, keeper) {
            (E::VolumeKey { .. }, EncryptionReply::Wrapped(_), None) => Err(self.without_keys().await),
            (E::VolumeKey { volume }, EncryptionReply::Wrapped(wrapped), Some(keeper)) => {
                keeper.key(volume, wrapped).await.map(|key| EncryptionReply::Key(Some(key)).into())
            }
            (E::MasterKeyRotate { store }, _, Some(keeper)) => {
                let _rotating = keeper.rotating.lock().await;
                return keeper.rotate(caller, user, store).await;
            }
            (E::ForgottenKeys, _, Some(keeper)) => {
                keeper.forgotten_keys().await.map(|found| EncryptionReply::Forgotten(found).into())
            }
            (_, EncryptionReply::Status(status), _) => Ok(EncryptionReply::Status(self.completed(status)).into()),
            (_, reply, _) => Ok(reply.into()),
        })
    }

    async fn without_keys(&self) -> ControlError {
        if self.witnesses.includes_this_node { self.witnesses.redirect().await } else { needs_tls() }
    }

    fn completed(&self, status: KeyStatus) -> KeyStatus {
        let Some(keeper) = &self.keeper else { return status };
        // The command that has created a volume is waiting for its key.
        if status.pending > 0 {
            keeper.wake.notify_one();
        }
        let memory = keeper.memory();
        let own = memory.troubles.iter().map(|(version, cause)| KeyTrouble {
            node: keeper.id,
            is_leader: true,
            version: *version,
            cause: cause.clone(),
        });
        let troubles = own.chain(memory.troubles_of_others.iter().cloned()).collect();
        KeyStatus { file: std::path::absolute(keeper.file.path()).ok(), troubles, ..status }
    }
}

impl Keeper {
    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn ask(&self, request: impl Into<ControlRequest>) -> Reply {
        let answer = self.node.request(Caller::Keys, request.into()).await;
        answer.unwrap_or_else(|denial: Denial| Err(ControlError::Invalid(denial.to_string())))
    }

    async fn master_keys(&self) -> Result<Vec<MasterKey>, ControlError> {
        self.node.inspect(|state| state.master_keys().cloned().collect()).await.ok_or(ControlError::Busy)
    }

    /// Refuses an attachment that its gateway could not open, while the operator is there to read why.
    async fn check_attachable(&self, name: Name) -> Result<(), ControlError> {
        if !self.node.published().borrow().is_leader {
            return Ok(());
        }
        for volume in self.node.inspect(move |state| state.keys_to_attach(&name)).await.unwrap_or_default() {
            let wrapped = self.wrapped(volume).await?;
            self.key(volume, wrapped).await?;
        }
        Ok(())
    }

    /// `None` until the volume's key is created.
    async fn wrapped(&self, volume: VolumeId) -> Result<Option<(WrappedKey, MasterKey)>, ControlError> {
        match self.ask(EncryptionRequest::VolumeKey { volume }).await? {
            ControlReply::Encryption(reply) => match *reply {
                EncryptionReply::Wrapped(wrapped) => Ok(wrapped),
                _ => Ok(None),
            },
            _ => Ok(None),
        }
    }

    /// Creates the key if `wrapped` is `None`. Only a key that has been read back from the state is ever returned.
    async fn key(&self, volume: VolumeId, wrapped: Option<(WrappedKey, MasterKey)>) -> Result<VolumeKey, ControlError> {
        let _caller = Arc::clone(&self.callers);
        let opened = async {
            let (wrapped, master) = match wrapped {
                Some(wrapped) => wrapped,
                None => {
                    self.create_keys(&[volume]).await?;
                    self.wrapped(volume).await?.ok_or(ControlError::Busy)?
                }
            };
            self.keep(volume, &wrapped, &master).await
        };
        // Health should show at once what a caller has run into.
        opened.await.inspect_err(|_| self.wake.notify_one())
    }

    /// Unwraps a key unless it is in memory, and keeps it there.
    async fn keep(
        &self,
        volume: VolumeId,
        wrapped: &WrappedKey,
        master: &MasterKey,
    ) -> Result<VolumeKey, ControlError> {
        let known = self.memory().keys.get(&volume).map(|(key, _)| *key);
        let key = match known {
            Some(key) => key,
            None => self.unwrap(master, volume, &wrapped.bytes).await?,
        };
        self.memory().keys.insert(volume, (key, Instant::now()));
        Ok(key)
    }

    async fn unwrap(&self, master: &MasterKey, volume: VolumeId, bytes: &[u8]) -> Result<VolumeKey, ControlError> {
        let context = wrapping_context(self.cluster, volume);
        self.stores.unwrap(&master.store, &master.name, &context, bytes).await.map_err(|error| unusable(master, &error))
    }

    /// Unwraps the result again, because a key that cannot be unwrapped would be lost with the old master key.
    async fn wrap(&self, master: &MasterKey, volume: VolumeId, key: &VolumeKey) -> Result<Vec<u8>, ControlError> {
        let context = wrapping_context(self.cluster, volume);
        let wrapped = self.stores.wrap(&master.store, &master.name, &context, key).await;
        let wrapped = wrapped.map_err(|error| unusable(master, &error))?;
        if self.unwrap(master, volume, &wrapped).await? != *key {
            return Err(ControlError::Unavailable(format!("{} does not return the keys that it wraps", master.store)));
        }
        Ok(wrapped)
    }

    /// Stores the keys that were wrapped before a failure too.
    async fn create_keys(&self, volumes: &[VolumeId]) -> Result<(), ControlError> {
        let master = self.newest_master_key().await?;
        let (mut keys, mut outcome) = (Vec::new(), Ok(()));
        for volume in volumes {
            match self.wrap(&master, *volume, &random_key()).await {
                Ok(bytes) => keys.push((*volume, None, WrappedKey { version: master.version, bytes })),
                Err(error) => {
                    outcome = Err(error);
                    break;
                }
            }
        }
        if !keys.is_empty() {
            self.ask(EncryptionRequest::KeysStore { keys, at: unix_now() }).await?;
        }
        outcome
    }

    /// Creates the first version, in the key file, if there is none.
    async fn newest_master_key(&self) -> Result<MasterKey, ControlError> {
        if let Some(newest) = self.master_keys().await?.pop() {
            return Ok(newest);
        }
        let _rotating = self.rotating.lock().await;
        if self.master_keys().await?.is_empty() {
            self.rotate(Caller::Keys, None, None).await.unwrap_or(Err(ControlError::Busy))?;
        }
        self.master_keys().await?.pop().ok_or(ControlError::Busy)
    }

    /// The caller holds `rotating`.
    async fn rotate(&self, caller: Caller, user: Option<String>, store: Option<KeyStore>) -> Answer {
        match self.create_master_key(store).await {
            Ok(master) => self.node.request_for(caller, user, EncryptionRequest::MasterKeyAdd(master).into()).await,
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    /// The key is durable before the state names it, so a crash leaves at most an unused one behind.
    async fn create_master_key(&self, store: Option<KeyStore>) -> Result<MasterKey, ControlError> {
        let newest = self.master_keys().await?.pop();
        let version = newest.as_ref().map_or(1, |newest| newest.version + 1);
        let store = store.or(newest.map(|newest| newest.store)).unwrap_or_default();
        let name = self.stores.create(&store, self.cluster).await;
        let name = name.map_err(|error| ControlError::Unavailable(format!("cannot create a master key: {error}")))?;
        let (created_at, state) = (unix_now(), MasterKeyState::Live);
        let mut master = MasterKey { version, store, name, probe: Vec::new(), created_at, is_backed_up: false, state };
        master.probe = self.wrap(&master, PROBE, &random_key()).await?;
        if master.store == KeyStore::File {
            self.spread_to_majority(&master).await?;
        }
        Ok(master)
    }

    async fn check_relocation(&self, version: u32, store: &KeyStore) -> Result<(), ControlError> {
        let found = self.master_keys().await?.into_iter().find(|master| master.version == version);
        // The node refuses an unknown version.
        let Some(master) = found.filter(|_| self.node.published().borrow().is_leader) else { return Ok(()) };
        self.unwrap(&MasterKey { store: store.clone(), ..master.clone() }, PROBE, &master.probe).await.map(drop)
    }
}

/// The servers that hold these versions, each once.
fn servers(masters: Vec<MasterKey>) -> Vec<KeyStore> {
    let mut servers = Vec::new();
    for MasterKey { store, state, .. } in masters {
        if state != MasterKeyState::Destroyed && store != KeyStore::File && !servers.contains(&store) {
            servers.push(store);
        }
    }
    servers
}

fn unusable(master: &MasterKey, error: &KmsError) -> ControlError {
    ControlError::Unavailable(format!("cannot use version {} of the master key: {error}", master.version))
}

fn needs_tls() -> ControlError {
    let way = "see \"Enabling TLS on a plaintext cluster\" in docs/guide/security.md";
    ControlError::WrongState(format!("encryption needs TLS to the metadata service, which sends the keys; {way}"))
}
