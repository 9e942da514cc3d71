//! Chooses the messages to send next, wraps them as oslo.messaging does, and records that the broker has them (N2).

use super::audit::Audit;
use super::{Batch, Event, Outbox, Settings, payload};
use crate::core::{Draft, State, Time, service};
use serde_json::{Value, json};
use std::sync::Arc;

/// Of one delivery, whose confirmation deletes them in one transaction.
const BATCHES_MAX: usize = 250;
const BYTES_MAX: usize = 1 << 20;
const EXISTS_MAX: usize = 500;

/// Changes whenever a sender makes progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position(Option<String>, Option<Audit>);

/// Returns `None` if there is nothing to do.
pub fn position(state: &State, now: Time, settings: Settings) -> Option<Position> {
    let oldest = state.all::<Batch>().next().map(|batch| batch.id.clone());
    // The first delivery creates the outbox, which starts the first audit period.
    let audit = Outbox::of(state).map(|outbox| &outbox.audit);
    let is_due = audit.is_none_or(|audit| audit.due(now, settings.audit_seconds).is_some());
    (oldest.is_some() || is_due).then(|| Position(oldest, audit.cloned()))
}

#[derive(Debug, Default)]
pub struct Delivery {
    batches: Vec<Arc<Batch>>,
    /// Each with what identifies it.
    exists: Vec<(String, Event)>,
    at: Time,
    /// Before and after.
    audit: Option<(Audit, Audit)>,
    /// Whether more is waiting.
    pub is_full: bool,
}

impl Delivery {
    /// `draft` is empty.
    pub fn next(draft: &Draft<'_>, settings: Settings) -> Delivery {
        let mut delivery = Delivery { at: draft.now(), ..Delivery::default() };
        let mut bytes = 0;
        for batch in draft.state().all::<Batch>() {
            if delivery.batches.len() == BATCHES_MAX || bytes >= BYTES_MAX {
                // The audit shows the present, so it must not overtake stored events.
                return Delivery { is_full: true, ..delivery };
            }
            bytes += batch.bytes;
            delivery.batches.push(batch.clone());
        }
        let audit = Outbox::or_new(draft).audit;
        if let Some(end) = audit.due(draft.now(), settings.audit_seconds) {
            let (events, after) = audit.step(draft, end, EXISTS_MAX);
            delivery.is_full = events.len() == EXISTS_MAX;
            delivery.audit = Some((audit, after));
            for event in events {
                delivery.exists.push((event.identity, payload::fitted(event.name, event.payload, usize::MAX)));
            }
        }
        delivery
    }

    /// Returns the bodies of the AMQP messages, in order.
    pub fn messages(&self) -> Vec<String> {
        let stored = self.batches.iter().flat_map(|batch| {
            let events = batch.events.iter().enumerate();
            events.map(|(index, event)| message(&format!("{}/{}/{index}", batch.instance, batch.id), batch.at, event))
        });
        stored.chain(self.exists.iter().map(|(identity, event)| message(identity, self.at, event))).collect()
    }

    /// Another instance may have confirmed some of it already.
    pub fn confirm(&self, draft: &mut Draft<'_>) {
        let state = draft.state();
        let mut outbox = Outbox { sender: draft.instance(), ..Outbox::or_new(draft) };
        for batch in self.batches.iter().filter(|batch| state.get::<Batch>(&batch.id) == Some(batch)) {
            outbox.events = outbox.events.saturating_sub(batch.events.len());
            outbox.bytes = outbox.bytes.saturating_sub(batch.bytes);
            draft.delete::<Batch>(&batch.id);
        }
        if let Some((_, after)) = self.audit.as_ref().filter(|(before, _)| *before == outbox.audit) {
            outbox.audit = after.clone();
        }
        draft.put(&outbox);
    }
}

/// The format of oslo.messaging's driver `messagingv2`.
fn message(identity: &str, at: Time, event: &Event) -> String {
    let hash = blake3::hash(identity.as_bytes());
    let id = uuid::Builder::from_random_bytes(*hash.as_bytes().first_chunk().expect("32 bytes")).into_uuid();
    let kind = event.name.split('.').next().unwrap_or_default();
    let message = json!({
        "message_id": id,
        "publisher_id": format!("{kind}.{}", service::HOST),
        "event_type": event.name,
        "priority": "INFO",
        "payload": serde_json::from_str::<Value>(&event.payload).unwrap_or_default(),
        "timestamp": at.text().replace('T', " "),
    });
    json!({ "oslo.version": "2.0", "oslo.message": message.to_string() }).to_string()
}
