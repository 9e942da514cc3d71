//! Sends the outbox (core/notification) to the broker. No request waits for any of this.

use super::Service;
use crate::broker::{Broker, BrokerError};
use crate::core::notification::{Batch, Delivery, Outbox, Position, Settings, position};
use crate::core::{Draft, Fault, State};
use std::time::{Duration, Instant};

/// During an outage, the same failure is logged again after this time.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// The notifications of the whole cluster that the broker has not confirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    pub events: usize,
    pub bytes: usize,
    /// Of the oldest one.
    pub age_seconds: u64,
    /// Since notifications were first enabled.
    pub dropped: u64,
}

#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error(transparent)]
    Read(#[from] Fault),
    #[error(transparent)]
    Broker(#[from] BrokerError),
}

impl Service {
    /// All zero at an instance without notifications.
    pub fn backlog(&self) -> Backlog {
        let state = self.state();
        let Some(outbox) = self.notifications.and(Outbox::of(&state)) else { return Backlog::default() };
        let age = state.all::<Batch>().next().map(|oldest| Service::now().unix().saturating_sub(oldest.at.unix()));
        Backlog { events: outbox.events, bytes: outbox.bytes, age_seconds: age.unwrap_or(0), dropped: outbox.dropped }
    }

    /// Sends notifications for as long as the instance lives. [`Service::work`] must run too, because it keeps the state current.
    pub async fn notify(&self, broker: &dyn Broker) {
        let Some(settings) = self.notifications else { return };
        let mut waiting: Option<(Position, Instant)> = None;
        let mut logged: Option<(String, Instant)> = None;
        let mut dropped = self.backlog().dropped;
        loop {
            // A confirmation is a transaction that competes with those of requests, so events are collected for a moment.
            tokio::time::sleep(self.pace.look_every).await;
            let before = std::mem::replace(&mut dropped, self.backlog().dropped);
            if dropped > before {
                tracing::error!(count = dropped - before, "dropped notifications, because their backlog is full");
            }
            let Some(now_at) = self.look(|state| position(state, Service::now(), settings)) else { continue };
            waiting.take_if(|(at, _)| *at != now_at);
            let is_stalled = waiting.get_or_insert((now_at, Instant::now())).1.elapsed() > self.pace.silence_max;
            if !is_stalled && !self.look(|state| self.is_sender(state)) {
                continue;
            }
            match self.send_all(broker, settings).await.map_err(|error| error.to_string()) {
                Ok(()) if logged.take().is_some() => tracing::info!("notifications are being sent again"),
                Err(error) if logged.as_ref().is_none_or(|(last, at)| *last != error || at.elapsed() > LOG_EVERY) => {
                    tracing::warn!(error, pending = self.backlog().events, "cannot send notifications; retrying");
                    logged = Some((error, Instant::now()));
                }
                _ => {}
            }
        }
    }

    fn is_sender(&self, state: &State) -> bool {
        Outbox::of(state).is_none_or(|outbox| outbox.sender == self.instance || self.succeeds(state, outbox.sender))
    }

    async fn send_all(&self, broker: &dyn Broker, settings: Settings) -> Result<(), SendError> {
        loop {
            let next = |state: &State| Delivery::next(&Draft::new(state, Service::now(), self.instance), settings);
            let delivery = self.read(next).await?;
            let messages = delivery.messages();
            if !messages.is_empty() {
                broker.publish(&messages).await?;
            }
            let confirm = || {
                self.change(|draft| {
                    delivery.confirm(draft);
                    Ok(())
                })
            };
            // Starting over would flood the broker with duplicates while the metadata service refuses writes.
            while let Err(error) = confirm().await {
                tracing::warn!(%error, "cannot record the delivery of notifications; retrying");
                tokio::time::sleep(self.pace.sign_every).await;
            }
            if !delivery.is_full {
                return Ok(());
            }
        }
    }
}
