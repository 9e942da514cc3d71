//! Every node keeps the keys of the volumes in use in its memory, so that gateways can restart and leaders can change
//! while a key store is down, and tests the master key. The leader also creates and rewraps keys, and destroys versions.

use super::{Keeper, KeyService, PROBE};
use ashlar_mds_core::state::ClusterState;
use ashlar_trust::unix_now;
use ashlar_types::VolumeId;
use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::encryption::{EncryptionReply, EncryptionRequest, KeyStore, MasterKey, MasterKeyState, WrappedKey};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the state is checked for work.
const PAUSE: Duration = Duration::from_millis(500);
/// How often the stores are tested. Each test is a line in the audit log of a KMS.
const TEST_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Covers the time from a request for a key to the attachment that needs it.
const UNUSED_KEY_LIFETIME: Duration = Duration::from_secs(5);
/// Keys in one log entry.
const BATCH: usize = 256;
/// How long a round rewraps keys before it stores them, and turns to the keys that volumes are waiting for.
const REWRAP_SLICE: Duration = Duration::from_secs(2);

type Troubles = BTreeMap<u32, String>;
type Stored = (VolumeId, WrappedKey, MasterKey);

/// What the state asks of a node.
struct Work {
    masters: Vec<MasterKey>,
    /// The versions that wrap keys or will.
    needed: BTreeSet<u32>,
    /// Includes the keys in memory whose version fails, since those may be the last copies.
    in_use: BTreeSet<VolumeId>,
    /// Those of `in_use` that are not in memory.
    to_keep: Vec<Stored>,
    to_create: Vec<VolumeId>,
    /// A batch of each older version, so that one whose store is down does not hold up the others. The keys in
    /// memory come first, because they can be saved even if their version is lost.
    to_rewrap: Vec<Stored>,
}

impl Work {
    fn of(state: &ClusterState, known: &BTreeSet<VolumeId>, failing: &[u32], is_leader: bool) -> Work {
        let masters: Vec<MasterKey> = state.master_keys().cloned().collect();
        let newest = masters.last().map(|master| master.version);
        let wraps_keys = |version: &u32| state.keys_of_version(*version).next().is_some();
        let needed = masters.iter().map(|master| master.version).filter(wraps_keys).chain(newest).collect();
        let stored = |volume: &VolumeId| match state.query(&EncryptionRequest::VolumeKey { volume: *volume }.into()) {
            Some(Ok(ControlReply::Encryption(reply))) => match *reply {
                EncryptionReply::Wrapped(wrapped) => wrapped.map(|(wrapped, master)| (*volume, wrapped, master)),
                _ => None,
            },
            _ => None,
        };
        let mut in_use = state.keys_in_use();
        let at_risk = failing.iter().flat_map(|version| state.keys_of_version(*version));
        in_use.extend(at_risk.map(|(volume, _, _)| volume).filter(|volume| known.contains(volume)));
        let to_keep = in_use.difference(known).filter_map(stored).take(BATCH).collect();
        let batch = if is_leader { BATCH } else { 0 };
        let mut to_rewrap = Vec::new();
        for is_known in [true, false] {
            for master in masters.iter().filter(|master| Some(master.version) != newest) {
                let keys = state.keys_of_version(master.version);
                let keys = keys.filter(|(volume, _, _)| known.contains(volume) == is_known).take(batch);
                to_rewrap.extend(keys.map(|(volume, _, wrapped)| (volume, wrapped.clone(), master.clone())));
            }
        }
        let to_create = state.keys_to_create().take(batch).collect();
        Work { masters, needed, in_use, to_keep, to_create, to_rewrap }
    }

    fn has_keys_to_do(&self) -> bool {
        !(self.to_keep.is_empty() && self.to_create.is_empty() && self.to_rewrap.is_empty())
    }
}

impl KeyService {
    pub(crate) async fn run(self: Arc<Self>) {
        let Some(keeper) = &self.keeper else { return };
        // What the last round has seen, and when it ended.
        let (mut seen, mut ended) = (None, Instant::now());
        let mut is_woken = false;
        loop {
            let published = keeper.node.published().borrow().clone();
            let known = keeper.memory().keys.keys().copied().collect();
            let failing: Vec<u32> = keeper.memory().troubles.keys().copied().collect();
            let work = keeper.node.inspect(move |state| Work::of(state, &known, &failing, published.is_leader)).await;
            let mut pause = PAUSE;
            if let Some(work) = work.filter(|work| !work.masters.is_empty() || work.has_keys_to_do()) {
                keeper.forget_unused(&work.in_use);
                let now_seen = Some((work.masters.clone(), published.is_leader, published.nodes_changed));
                let is_due = match keeper.has_troubles() {
                    true => ended.elapsed() >= RETRY_INTERVAL,
                    false => ended.elapsed() >= TEST_INTERVAL || is_woken || work.has_keys_to_do(),
                };
                // The tests of a round would use up the requests that a rate limit leaves for the rotation.
                let only_rewraps = work.to_keep.is_empty() && work.to_create.is_empty() && !work.to_rewrap.is_empty();
                let is_held_back = only_rewraps && !keeper.rewrap_wait().is_zero();
                if (is_due && !is_held_back) || seen != now_seen {
                    let is_more_left = work.to_keep.len().max(work.to_create.len()).max(work.to_rewrap.len()) >= BATCH;
                    keeper.round(work, published.is_leader).await;
                    (seen, ended) = (now_seen, Instant::now());
                    pause = if is_more_left { PAUSE / 50 } else { PAUSE };
                }
            }
            is_woken = tokio::time::timeout(pause, keeper.wake.notified()).await.is_ok();
        }
    }
}

impl Keeper {
    fn has_troubles(&self) -> bool {
        let memory = self.memory();
        !memory.troubles.is_empty() || !memory.troubles_of_others.is_empty()
    }

    fn forget_unused(&self, in_use: &BTreeSet<VolumeId>) {
        self.memory().keys.retain(|volume, (_, used)| {
            if in_use.contains(volume) {
                *used = Instant::now();
            }
            used.elapsed() < UNUSED_KEY_LIFETIME
        });
    }

    async fn round(&self, work: Work, is_leader: bool) {
        let mut troubles = Troubles::new();
        let mut of_others = Vec::new();
        let mut unconfirmed = None;
        if is_leader {
            (of_others, unconfirmed) = self.reconcile_key_files(&work.masters).await;
        }
        for master in work.masters.iter().filter(|master| work.needed.contains(&master.version)) {
            note(&mut troubles, master.version, self.unwrap(master, PROBE, &master.probe).await);
        }
        for (volume, wrapped, master) in &work.to_keep {
            if !troubles.contains_key(&master.version) {
                note(&mut troubles, master.version, self.keep(*volume, wrapped, master).await);
            }
        }
        let newest = work.masters.last().map_or(1, |master| master.version);
        if !troubles.contains_key(&newest) && !work.to_create.is_empty() {
            note(&mut troubles, newest, self.create_keys(&work.to_create).await);
        }
        if let Some(master) = work.masters.last().filter(|_| !troubles.contains_key(&newest)) {
            self.rewrap(&work.to_rewrap, master, &mut troubles).await;
        }
        for master in work.masters.iter().filter(|master| is_leader && master.state == MasterKeyState::Destroying) {
            note(&mut troubles, master.version, self.destroy(master, unconfirmed.as_deref()).await);
        }
        let mut memory = self.memory();
        for (version, cause) in troubles.iter().filter(|(version, _)| !memory.troubles.contains_key(version)) {
            tracing::warn!(version, cause, "a version of the master key has a problem");
        }
        (memory.troubles, memory.troubles_of_others) = (troubles, of_others);
    }

    fn rewrap_wait(&self) -> Duration {
        self.memory().pace.wait(Instant::now(), self.stores.limited_until())
    }

    /// Rewraps some of the keys, and stores those whatever happens to the others.
    async fn rewrap(&self, stored: &[Stored], newest: &MasterKey, troubles: &mut Troubles) {
        let (began, mut keys) = (Instant::now(), Vec::new());
        for (volume, wrapped, master) in stored {
            let known = self.memory().keys.get(volume).map(|(key, _)| *key);
            if known.is_none() && troubles.contains_key(&master.version) {
                continue;
            }
            let wait = self.rewrap_wait();
            // Each round does one key, so that a stream of attachments cannot stop the rotation.
            if !keys.is_empty() {
                let is_full = keys.len() >= BATCH || began.elapsed() + wait >= REWRAP_SLICE;
                if is_full || Arc::strong_count(&self.callers) > 1 {
                    break;
                }
                if !wait.is_zero() {
                    tokio::time::sleep(wait).await;
                }
            }
            let limit_before = self.stores.limited_until();
            let key = match known {
                Some(key) => Ok(key),
                None => self.unwrap(master, *volume, &wrapped.bytes).await,
            };
            let (version, bytes) = match key {
                Ok(key) => (newest.version, self.wrap(newest, *volume, &key).await),
                Err(error) => (master.version, Err(error)),
            };
            let was_limited = self.stores.limited_until() != limit_before;
            self.memory().pace.note(Instant::now(), was_limited);
            // A limit under which the rotation advances is no trouble.
            if bytes.is_err() && was_limited && !keys.is_empty() {
                break;
            }
            match note(troubles, version, bytes) {
                Some(bytes) => keys.push((*volume, Some(master.version), WrappedKey { version, bytes })),
                None if version == newest.version => break,
                None => {}
            }
        }
        if !keys.is_empty() {
            note(troubles, newest.version, self.ask(EncryptionRequest::KeysStore { keys, at: unix_now() }).await);
        }
    }

    /// `unconfirmed` says which node has not confirmed that its key file is up to date.
    async fn destroy(&self, master: &MasterKey, unconfirmed: Option<&str>) -> Result<(), ControlError> {
        let version = master.version;
        let cause = match master.store {
            KeyStore::File => unconfirmed.map(str::to_owned),
            _ => self.stores.destroy(&master.store, &master.name).await.err().map(|error| error.to_string()),
        };
        if let Some(cause) = cause {
            return Err(ControlError::Unavailable(format!(
                "cannot destroy version {version} of the master key: {cause}"
            )));
        }
        self.check_none_forgotten(version, false).await?;
        self.ask(EncryptionRequest::MasterKeyDestroyed { version }).await.map(drop)
    }
}

/// A change of leader is not a key store's problem; the next round repeats the step.
fn note<T>(troubles: &mut Troubles, version: u32, result: Result<T, ControlError>) -> Option<T> {
    if let Err(ControlError::Unavailable(cause) | ControlError::Limit(cause)) = &result {
        troubles.insert(version, cause.clone());
    }
    result.ok()
}
