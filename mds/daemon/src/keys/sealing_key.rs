//! Provides the sealing key, and starts the sealing when a witness is invited (docs/internals/security.md#sealing).
//!
//! The key is derived from the CA's key, which every node in a site and every backup of the credentials already has.
//! It is also kept in the key file, because it outlives that CA.

use super::key_files::{Keys, NODE_TIMEOUT};
use super::{Keeper, KeyService, Reply};
use crate::sealing::records::{PREFIXES, is_exposed};
use crate::sealing::{RECORD, Sealing, name_of, stored_ring};
use crate::witnesses::has_witness_host;
use ashlar_mds_core::state::ClusterState;
use ashlar_trust::{Authority, Fingerprint};
use ashlar_types::capability::Secret;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::encryption::{EncryptionReply, EncryptionRequest};
use ashlar_types::records::{Condition, RecordsChange};
use ashlar_types::{KeyNumber, Revision};
use ashlar_wire_control::{FromReply, records};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const PERIOD: Duration = Duration::from_millis(500);
/// A witness that can hand the leadership over has done so by then, and never gets the key.
const LEND_AFTER: Duration = Duration::from_secs(2);
/// Sessions renew within an hour of a rotation, so this pace interrupts none.
const ROTATE_AFTER: Duration = Duration::from_secs(2 * 3600);
const WARN_EVERY: Duration = Duration::from_secs(10);
/// Leaves room for one more record, and for what sealing adds.
const BATCH_BYTES: usize = RecordsChange::BYTES_MAX / 8;

type Outcome<T = ()> = Result<T, ControlError>;

#[derive(Default)]
struct Timers {
    witness_leads_since: Option<Instant>,
    /// The current capability key, and when this node first saw it in use.
    signer: Option<(KeyNumber, Instant)>,
}

impl KeyService {
    /// Publishes an error that lasts in `failure`.
    pub(crate) async fn keep_sealing_key(self: Arc<Self>, failure: watch::Sender<Option<String>>) {
        if let Some(keeper) = &self.keeper {
            // No request should wait for the first round. That round reports the errors that matter.
            let _ = keeper.derive_sealing_key().await;
            let _ = keeper.load_sealing_keys().await;
        }
        let (mut timers, mut quiet_since) = (Timers::default(), Instant::now());
        loop {
            let outcome = match &self.keeper {
                Some(keeper) => keeper.sealing_round(&mut timers).await,
                None => self.borrower_round().await,
            };
            match outcome {
                Ok(()) => {
                    failure.send_replace(None);
                    quiet_since = Instant::now();
                }
                Err(error) if quiet_since.elapsed() >= WARN_EVERY => {
                    tracing::warn!(%error, "cannot provide the sealing key, which the leader needs to open volumes");
                    failure.send_replace(Some(error.to_string()));
                    quiet_since = Instant::now();
                }
                Err(_) => {}
            }
            tokio::time::sleep(PERIOD).await;
        }
    }

    /// A witness keeps the key in memory only, and only while it leads.
    async fn borrower_round(&self) -> Outcome {
        if !self.node.published().borrow().is_leader {
            self.node.sealer().forget();
            return Ok(());
        }
        match self.node.inspect(Sealing::of).await.flatten() {
            Some(sealing) if self.node.sealer().get(&sealing.key).is_none() => {
                Err(unavailable("this node has no CA key; let a node with one lead (`ashlar mds transfer-leader`)"))
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn borrow_sealing_key(&self, mut offered: Keys) -> Reply {
        let sealing = self.node.inspect(Sealing::of).await.flatten();
        if self.node.published().borrow().is_leader {
            self.node.sealer().learn(sealing.and_then(|sealing| offered.remove_entry(&sealing.key)));
        }
        Ok(EncryptionReply::KeyFile { keys: Keys::new(), troubles: BTreeMap::new() }.into())
    }
}

impl Keeper {
    async fn sealing_round(&self, timers: &mut Timers) -> Outcome {
        let is_leader = self.node.published().borrow().is_leader;
        let read = move |state: &ClusterState| {
            let sealing = Sealing::of(state);
            if sealing.is_none() && !(is_leader && has_witness_host(state)) {
                return None;
            }
            Some((sealing, state.record(RECORD).map(|record| record.revision), stored_ring(state)?.number))
        };
        let Some((sealing, revision, signer)) = self.node.inspect(read).await.flatten() else { return Ok(()) };
        let Some(sealing) = sealing else {
            let (key, derived_from) = (self.create_sealing_key().await?, KeyNumber(signer.0 + 2));
            return self.change(put(revision, &Sealing { key, derived_from, is_complete: false })).await;
        };
        let in_file = self.load_sealing_keys().await;
        let Some(key) = self.find_sealing_key(&sealing.key, is_leader).await? else {
            // A file that cannot be read may still have the key.
            in_file?;
            return self.replace_lost_key(revision, sealing).await;
        };
        let entry = Keys::from([(sealing.key.clone(), key)]);
        let saved = match in_file {
            Ok(keys) if keys.get(&sealing.key) == Some(&key) => Ok(()),
            _ => self.update_key_file(entry.clone(), BTreeSet::new()).await.map(drop),
        };
        self.lend(entry, timers).await?;
        if is_leader && signer <= sealing.derived_from {
            self.expire_stored_keys(signer, sealing.derived_from, timers).await?;
        }
        if is_leader && !sealing.is_complete {
            self.seal_old_records(revision, sealing).await?;
        }
        saved
    }

    async fn derive_sealing_key(&self) -> Outcome<(String, Secret)> {
        let own = self.credentials.clone();
        let found = tokio::task::spawn_blocking(move || Authority::find(own.path(), own.authority())).await;
        let found = found.map_err(unavailable)?.map_err(unavailable)?;
        let pem = found.ok_or_else(|| unavailable("this host lacks the CA's key"))?.to_pem();
        let key = Secret(Fingerprint::of(&[b"ashlar sealing key".as_slice(), pem.as_slice()].concat()).0);
        self.node.sealer().learn([(name_of(&key), key)]);
        Ok((name_of(&key), key))
    }

    async fn create_sealing_key(&self) -> Outcome<String> {
        let (name, key) = self.derive_sealing_key().await?;
        self.update_key_file(Keys::from([(name.clone(), key)]), BTreeSet::new()).await?;
        Ok(name)
    }

    async fn load_sealing_keys(&self) -> Outcome<Keys> {
        let keys = self.update_key_file(Keys::new(), BTreeSet::new()).await?;
        self.node.sealer().learn(keys.clone());
        Ok(keys)
    }

    /// Returns `None` only on a leader to which every node but the witnesses has replied without the key.
    async fn find_sealing_key(&self, name: &str, is_leader: bool) -> Outcome<Option<Secret>> {
        let sealer = self.node.sealer();
        let mut searched = Ok(());
        if sealer.get(name).is_none() {
            searched = self.derive_sealing_key().await.map(drop);
        }
        if let Some(key) = sealer.get(name) {
            return Ok(Some(key));
        }
        if is_leader {
            for (node, told) in self.tell_others(Keys::new(), BTreeSet::new()).await? {
                match told {
                    Some(Ok((keys, _))) => sealer.learn(keys),
                    Some(Err(error)) => searched = Err(unavailable(format!("{} may have it: {error}", node.id))),
                    None => {}
                }
            }
        } else {
            sealer.learn(self.exchange_with_leader(Keys::new()).await?);
            searched = Err(unavailable("it is neither in this node's key file nor in the leader's"));
        }
        sealer.get(name).map_or(searched.map(|()| None), |key| Ok(Some(key)))
    }

    /// Volumes must open after a restore without the key. The sealed records stay, in case it is found.
    async fn replace_lost_key(&self, revision: Option<Revision>, sealing: Sealing) -> Outcome {
        let key = self.create_sealing_key().await?;
        // Running OSDs now ask for the capability keys until they get those of the new sealing key.
        self.rotate_capability_keys().await?;
        self.change(put(revision, &Sealing { key, ..sealing })).await?;
        tracing::error!(
            key = sealing.key,
            "no metadata node has the sealing key, so it was replaced; CHAP and NVMe secrets, API tokens and the \
             mirroring key are unusable without it (docs/guide/sites.md)"
        );
        Ok(())
    }

    /// Without the key, a witness that has to stay the leader could not let an OSD or a gateway restart.
    async fn lend(&self, key: Keys, timers: &mut Timers) -> Outcome {
        let leader = self.node.raft_status().await.and_then(|status| status.leader);
        let is_witness = move |state: &ClusterState| leader.is_some_and(|id| state.sites().witnesses.contains(&id));
        if leader == Some(self.id) || self.node.inspect(is_witness).await != Some(true) {
            timers.witness_leads_since = None;
        } else if timers.witness_leads_since.get_or_insert_with(Instant::now).elapsed() >= LEND_AFTER {
            self.exchange_with_leader(key).await?;
        }
        Ok(())
    }

    async fn exchange_with_leader(&self, add: Keys) -> Outcome<Keys> {
        let leader = self.node.published().borrow().leader.clone().ok_or(ControlError::NotLeader { leader: None })?;
        let peer = self.peer(&leader).map_err(unavailable)?;
        let request = EncryptionRequest::KeyFileUpdate { add, remove: BTreeSet::new() };
        let reply = peer.request_of(&leader, request.into(), NODE_TIMEOUT).await.map_err(unavailable)?;
        match EncryptionReply::from_reply(reply).map_err(unavailable)? {
            EncryptionReply::KeyFile { keys, .. } => Ok(keys),
            _ => Err(unavailable("the leader's reply has no key file")),
        }
    }

    async fn seal_old_records(&self, revision: Option<Revision>, sealing: Sealing) -> Outcome {
        let since = loop {
            let read = |state: &ClusterState| (exposed_records(state), Revision(state.applied()));
            let (batch, seen) = self.node.inspect(read).await.ok_or(ControlError::Busy)?;
            if batch.put.is_empty() {
                break seen;
            }
            self.change(batch).await?;
        };
        // An unsealed record may have been on its way through the log.
        let mut change = put(revision, &Sealing { is_complete: true, ..sealing });
        change.conditions.extend(PREFIXES.map(|prefix| Condition::Unchanged { prefix: prefix.to_owned(), since }));
        self.change(change).await
    }

    /// Rotates the capability keys that a witness can read out of the ring: at once if no volume is attached.
    async fn expire_stored_keys(&self, signer: KeyNumber, derived_from: KeyNumber, timers: &mut Timers) -> Outcome {
        if let Some((_, since)) = timers.signer.filter(|(known, _)| *known == signer) {
            return if since.elapsed() < ROTATE_AFTER { Ok(()) } else { self.rotate_capability_keys().await };
        }
        let attached = self.ask(ControlRequest::AttachmentList { gateway: None }).await?;
        if attached == ControlReply::Attachments(Vec::new()) {
            for _ in signer.0..=derived_from.0 {
                self.rotate_capability_keys().await?;
            }
        }
        timers.signer = Some((signer, Instant::now()));
        Ok(())
    }

    async fn rotate_capability_keys(&self) -> Outcome {
        match self.ask(ControlRequest::KeysRotate).await {
            // The rotation is committed, and an OSD that has not confirmed it keeps asking for the keys.
            Err(ControlError::Fencing { .. }) => Ok(()),
            rotated => rotated.map(drop),
        }
    }

    async fn change(&self, change: RecordsChange) -> Outcome {
        self.ask(ControlRequest::RecordsChange(Box::new(change))).await.map(drop)
    }
}

/// Returns a transaction that puts some unsealed records again, which seals them.
fn exposed_records(state: &ClusterState) -> RecordsChange {
    let (mut change, mut bytes) = (RecordsChange::default(), 0);
    let all = PREFIXES.into_iter().flat_map(|prefix| state.records_below(prefix)).map(|(_, record)| record);
    for record in all.filter(|record| is_exposed(&record.key, &record.value)).take(RecordsChange::KEYS_MAX) {
        change.conditions.push(Condition::At { key: record.key.clone(), revision: record.revision });
        change.put.push((record.key.clone(), record.value.to_vec()));
        bytes += record.value.len();
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    change
}

fn put(revision: Option<Revision>, sealing: &Sealing) -> RecordsChange {
    records::put(RECORD, revision, sealing).expect("the key is a valid constant")
}

fn unavailable(cause: impl std::fmt::Display) -> ControlError {
    ControlError::Unavailable(cause.to_string())
}
