//! Cinder's notifications, through an outbox in the metadata service (docs/openstack/telemetry.md).
//! N1: the events of a change are derived from its records, and stored in the same transaction.
//! N2: a stored event is deleted only after the broker has confirmed it, and has the same message id whenever it is sent.
//! N3: no change fails or waits because of its events. Those that find no room are dropped and counted.

mod audit;
mod delivery;
mod events;
mod payload;

pub use delivery::{Delivery, Position, position};

use super::{Document, Draft, State, Time};
use audit::Audit;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Half of what a record may have.
const BATCH_BYTES_MAX: usize = 128 << 10;
/// Kept free in a transaction for the outbox's record, and for the keys and fields of the batches.
const RESERVED_BYTES: usize = 8 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    pub backlog_bytes_max: usize,
    /// The period of the `exists` events. 0 turns them off.
    pub audit_seconds: u32,
}

/// The totals of the stored batches, and how far sending has come. A cluster has at most one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outbox {
    next_batch: u64,
    pub events: usize,
    pub bytes: usize,
    pub dropped: u64,
    /// The instance that sent last. Others wait while it makes progress, which keeps the order and avoids duplicates.
    pub sender: Uuid,
    audit: Audit,
}

impl Outbox {
    const ID: &'static str = "notifications";

    pub fn of(state: &State) -> Option<&Outbox> {
        state.get::<Outbox>(Outbox::ID).map(|outbox| &**outbox)
    }

    fn or_new(draft: &Draft<'_>) -> Outbox {
        let (sender, audit) = (draft.instance(), Audit::new(draft.now()));
        let new = Outbox { next_batch: 0, events: 0, bytes: 0, dropped: 0, sender, audit };
        Outbox::of(draft.state()).cloned().unwrap_or(new)
    }
}

impl Document for Outbox {
    const KIND: &'static str = "outbox";
    const NAME: &'static str = "Outbox";
    fn id(&self) -> &str {
        Outbox::ID
    }
}

/// Events of one change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// A sequence number with leading zeroes.
    id: String,
    /// Keeps message ids unique between clusters, and after a restore of the metadata.
    instance: Uuid,
    pub at: Time,
    bytes: usize,
    events: Vec<Event>,
}

impl Document for Batch {
    const KIND: &'static str = "notification";
    const NAME: &'static str = "Notification";
    fn id(&self) -> &str {
        &self.id
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Event {
    /// Such as `volume.create.end`.
    name: String,
    /// JSON. A parsed backlog would take many times the memory.
    payload: String,
}

impl Event {
    fn bytes(&self) -> usize {
        serde_json::to_vec(self).expect("strings have a JSON form").len() + 1
    }
}

/// Adds the events of a complete draft to it (N1). Returns how many were stored.
pub fn record(draft: &mut Draft<'_>, settings: Settings) -> usize {
    let mut outbox = Outbox::or_new(draft);
    let found = events::of(draft, (settings.audit_seconds > 0).then_some(&outbox.audit));
    let (keys, bytes) = draft.room();
    if found.is_empty() || keys == 0 || bytes < RESERVED_BYTES / 8 {
        return 0;
    }
    let mut room = bytes.saturating_sub(RESERVED_BYTES).min(settings.backlog_bytes_max.saturating_sub(outbox.bytes));
    let (count, share) = (found.len(), room / found.len());
    let mut batches: Vec<Batch> = Vec::new();
    for (name, payload) in found {
        let event = payload::fitted(name, payload, share);
        let bytes = event.bytes();
        if bytes > room || bytes > BATCH_BYTES_MAX {
            continue;
        }
        room -= bytes;
        match batches.last_mut().filter(|batch| batch.bytes + bytes <= BATCH_BYTES_MAX) {
            Some(batch) => {
                batch.bytes += bytes;
                batch.events.push(event);
            }
            None => {
                let id = format!("{:020}", outbox.next_batch);
                outbox.next_batch += 1;
                batches.push(Batch { id, instance: draft.instance(), at: draft.now(), bytes, events: vec![event] });
            }
        }
    }
    let mut stored = 0;
    for batch in batches.iter().take(keys - 1) {
        stored += batch.events.len();
        outbox.bytes += batch.bytes;
        draft.put(batch);
    }
    outbox.events += stored;
    outbox.dropped += (count - stored) as u64;
    draft.put(&outbox);
    stored
}
