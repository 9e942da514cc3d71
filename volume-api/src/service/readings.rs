//! Readings: questions to the metadata service for what is new, which keep V1 (mod.rs). All requests that wait share one.
//! V4: an answer never takes the state back. It may come after that to a later question, or to a change of this instance.

use super::{ChangeError, Service, unreachable};
use crate::core::{Fault, State};
use ashlar_types::Revision;
use ashlar_types::control::ControlRequest;
use ashlar_types::records::RecordsDelta;
use ashlar_wire_control::ControlClientError;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex as StdMutex, PoisonError, RwLockReadGuard};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// A question costs as much as everything else of a request. So it waits for so many turns of its thread, in which others arrive that share it.
const TURNS: usize = 2;
/// Readings under way at most. With one, who has just missed it would wait for two round trips (docs/decisions/041-records.md).
const LANES: usize = 2;

#[derive(Default)]
pub(super) struct Readings {
    /// They are numbered as they begin.
    begun: AtomicU64,
    /// The highest number of those that have ended well.
    done: AtomicU64,
    /// Each is held for a whole reading, and those who share it wait here. Where it fails or is given up, the next of them reads.
    lanes: [Mutex<()>; LANES],
    /// The state has only the first pages of an answer, which is no state that the cluster ever had. Changes under the state's lock.
    is_partial: AtomicBool,
    /// When the newest began that has ended well.
    began_at: StdMutex<Option<Instant>>,
}

impl Readings {
    fn has_ended_since(&self, begun_before: u64) -> bool {
        self.done.load(Ordering::SeqCst) > begun_before && !self.is_partial.load(Ordering::SeqCst)
    }

    fn is_older_than(&self, age: Duration) -> bool {
        self.began_at.lock().unwrap_or_else(PoisonError::into_inner).is_none_or(|at| at.elapsed() > age)
    }
}

/// How far a state has come, as a question tells it.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Position {
    revision: Revision,
    whole_at: Revision,
}

impl Position {
    fn of(state: &State) -> Position {
        Position { revision: state.revision(), whole_at: state.whole_at() }
    }
}

impl Service {
    /// What `look` finds in the state as it is now (V1).
    pub async fn read<T>(&self, look: impl FnOnce(&State) -> T) -> Result<T, Fault> {
        loop {
            self.refresh().await?;
            match self.apply_reports().await {
                // A metadata service with a full disk still serves reads, and so should the API.
                Err(refusal @ (ChangeError::Refused(_) | ChangeError::Transient(_))) => {
                    tracing::warn!(%refusal, "cannot record an operator's change; answers may be outdated");
                }
                applied => applied?,
            }
            if let Some(state) = self.whole_state() {
                return Ok(look(&state));
            }
        }
    }

    /// The same in a state that was the newest `age` ago at most: for what may be known a moment later.
    pub async fn read_lately<T>(&self, age: Duration, look: impl FnOnce(&State) -> T) -> Result<T, Fault> {
        if !self.readings.is_older_than(age)
            && let Some(state) = self.whole_state()
        {
            return Ok(look(&state));
        }
        self.read(look).await
    }

    pub(super) fn whole_state(&self) -> Option<RwLockReadGuard<'_, State>> {
        let state = self.state();
        (!self.readings.is_partial.load(Ordering::SeqCst)).then_some(state)
    }

    /// Returns when a reading has ended that began after the call.
    pub(super) async fn refresh(&self) -> Result<(), Fault> {
        let readings = &self.readings;
        let begun_before = readings.begun.load(Ordering::SeqCst);
        let _lane = readings.lanes[(begun_before % LANES as u64) as usize].lock().await;
        if readings.has_ended_since(begun_before) {
            return Ok(());
        }
        for _ in 0..TURNS {
            tokio::task::yield_now().await;
        }
        let number = 1 + readings.begun.fetch_add(1, Ordering::SeqCst);
        let began_at = Instant::now();
        while !self.read_page().await.map_err(|error| unreachable(&error))? {
            // The other lane may be faster each time.
            if readings.has_ended_since(begun_before) {
                return Ok(());
            }
        }
        readings.done.fetch_max(number, Ordering::SeqCst);
        let mut newest = readings.began_at.lock().unwrap_or_else(PoisonError::into_inner);
        *newest = (*newest).max(Some(began_at));
        Ok(())
    }

    /// Whether the state has all by now that the cluster had when it answered.
    async fn read_page(&self) -> Result<bool, ControlClientError> {
        let asked = Position::of(&self.state());
        let question = ControlRequest::RecordsSince { revision: asked.revision, whole_at: asked.whole_at };
        let delta: RecordsDelta = self.cluster.call(question).await?;
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        let now = Position::of(&state);
        let goes_on_from_asked = !delta.whole && now.whole_at == asked.whole_at && now.revision >= asked.revision;
        if now != asked && !goes_on_from_asked {
            return Ok(false);
        }
        if delta.whole || delta.revision >= now.revision {
            take_in(&mut state, &delta);
            self.readings.is_partial.store(delta.more, Ordering::SeqCst);
        }
        Ok(!delta.more && !self.readings.is_partial.load(Ordering::SeqCst))
    }
}

fn take_in(state: &mut State, delta: &RecordsDelta) {
    if delta.whole {
        state.clear();
    }
    for key in &delta.gone {
        state.remove(key.as_str());
    }
    for record in &delta.records {
        if let Err(error) = state.put(record.key.as_str(), &record.value) {
            tracing::error!(key = record.key.as_str(), %error, "skipping an unreadable API record");
        }
    }
    state.advance(delta.revision);
    state.begun_at(delta.whole_at);
}
