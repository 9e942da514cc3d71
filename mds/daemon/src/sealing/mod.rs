//! Keeps usable secrets out of the replicated state of a cluster with a witness (docs/internals/security.md#sealing).
//! The leader seals records on their way into the log, opens them in replies, and derives the capability keys from the
//! stored ones. No I/O: `keys::sealing_key` provides the key.

mod capabilities;
pub(crate) mod records;

use crate::witnesses::is_witness_host;
use ashlar_mds_core::state::ClusterState;
use ashlar_seal::Key;
use ashlar_trust::Identity;
use ashlar_types::KeyNumber;
use ashlar_types::capability::{KeyRing, Secret};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::records::Record;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(crate) const RECORD: &str = "trust-sealing";

/// The value of [`RECORD`], which exists from the first witness's token on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Sealing {
    /// The name of the sealing key.
    pub(crate) key: String,
    /// OSDs already had the capability keys before this one, so those stay as they are stored.
    pub(crate) derived_from: KeyNumber,
    /// Whether the records that existed before are all sealed.
    pub(crate) is_complete: bool,
}

impl Sealing {
    pub(crate) fn of(state: &ClusterState) -> Option<Sealing> {
        serde_json::from_slice(&state.record(RECORD)?.value).ok()
    }
}

pub(crate) fn stored_ring(state: &ClusterState) -> Option<KeyRing> {
    match state.query(&ControlRequest::CapabilityKeys)? {
        Ok(ControlReply::CapabilityKeys(ring)) => Some(ring),
        _ => None,
    }
}

/// The name is a hash of the key, so a damaged key is never taken for the right one.
pub(crate) fn name_of(key: &Secret) -> String {
    let hash = Key::new(key.0).subkey("name");
    format!("ashlar-sealing-{:032x}", u128::from_be_bytes(*hash.expose().first_chunk().expect("a key has 32 bytes")))
}

/// The sealing keys in this node's memory, by name. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sealer(Arc<Mutex<BTreeMap<String, Secret>>>);

impl Sealer {
    fn keys(&self) -> MutexGuard<'_, BTreeMap<String, Secret>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self, name: &str) -> Option<Secret> {
        self.keys().get(name).copied()
    }

    /// Ignores the entries that are not sealing keys.
    pub(crate) fn learn(&self, keys: impl IntoIterator<Item = (String, Secret)>) {
        self.keys().extend(keys.into_iter().filter(|(name, key)| *name == name_of(key)));
    }

    pub(crate) fn forget(&self) {
        self.keys().clear();
    }

    /// `None` in a cluster that seals nothing. `Busy` makes clients retry until this node has the key.
    fn current(&self, state: &ClusterState) -> Result<Option<(Sealing, Secret)>, ControlError> {
        let Some(sealing) = Sealing::of(state) else { return Ok(None) };
        let key = self.get(&sealing.key).ok_or(ControlError::Busy)?;
        Ok(Some((sealing, key)))
    }

    /// Holds back a change that the leader cannot complete yet.
    pub(crate) fn check_ready(
        &self,
        who: &Identity,
        request: &ControlRequest,
        state: &ClusterState,
    ) -> Result<(), ControlError> {
        match request {
            // A new node begins with a snapshot that is taken when it is added, and never sees the earlier log.
            ControlRequest::MdsAdd { .. } if is_witness_host(state, who.name.as_str()) => {
                Sealing::of(state).filter(|sealing| sealing.is_complete).map(drop).ok_or(ControlError::Busy)
            }
            ControlRequest::OpenAttachment { .. } => self.current(state).map(drop),
            ControlRequest::RecordsChange(change)
                if change.put.iter().any(|(name, value)| records::is_exposed(name, value)) =>
            {
                self.current(state).map(drop)
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn seal(&self, request: &mut ControlRequest, state: &ClusterState) -> Result<(), ControlError> {
        let ControlRequest::RecordsChange(change) = request else { return Ok(()) };
        for (name, value) in change.put.iter_mut().filter(|(name, value)| records::is_exposed(name, value)) {
            let Some((_, key)) = self.current(state)? else { break };
            *value = records::seal(&key, name, value);
        }
        Ok(())
    }

    /// Returns the record as it was put. Without its key, that is the public part, if it has one.
    pub(crate) fn open(&self, record: Record) -> Option<Record> {
        let Some((public, sealed)) = records::split(&record.key, &record.value) else { return Some(record) };
        let opened = self.keys().values().find_map(|key| records::open(key, &record.key, sealed));
        let value = opened.or_else(|| (!public.is_empty()).then(|| public.to_vec()))?;
        Some(Record { value: value.into(), ..record })
    }

    /// Returns the public part of a sealed record that no key opens.
    pub(crate) fn closed_part<'a>(&self, record: &'a Record) -> Option<&'a [u8]> {
        let (public, sealed) = records::split(&record.key, &record.value)?;
        self.keys().values().all(|key| records::open(key, &record.key, sealed).is_none()).then_some(public)
    }

    /// Replaces the stored form of each secret in a reply with the usable one.
    pub(crate) fn reveal(&self, reply: &mut ControlReply, state: &ClusterState) -> Result<(), ControlError> {
        let grants = match reply {
            ControlReply::Encrypted(inner) => return self.reveal(inner, state),
            ControlReply::Records(page) => {
                if page.records.iter().any(|record| records::split(&record.key, &record.value).is_some()) {
                    // A copy, because a witness may forget the key halfway through the page.
                    let held = Sealer(Arc::new(Mutex::new(self.keys().clone())));
                    held.current(state)?;
                    let stored = std::mem::take(&mut page.records);
                    page.records = stored.into_iter().filter_map(|record| held.open(record)).collect();
                }
                return Ok(());
            }
            ControlReply::CapabilityKeys(ring) => {
                if let Some((sealing, key)) = self.current(state)? {
                    *ring = capabilities::derive(ring, sealing.derived_from, &key);
                }
                return Ok(());
            }
            ControlReply::Opened(grant) => vec![grant],
            ControlReply::JobWork(work) => vec![&mut work.grant],
            ControlReply::LayerCopy(copy) => vec![&mut copy.work.grant, &mut copy.source],
            _ => return Ok(()),
        };
        if let Some((sealing, key)) = self.current(state)?
            && let Some(stored) = stored_ring(state)
        {
            let ring = capabilities::derive(&stored, sealing.derived_from, &key);
            grants.into_iter().for_each(|grant| capabilities::sign_again(grant, state.cluster(), &ring));
        }
        Ok(())
    }
}
