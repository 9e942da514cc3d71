//! A scrub that the daemon wants of its own accord.

use super::Osd;
use crate::policy::Policy;
use ashlar_types::control::ControlRequest;
use ashlar_types::scrub::ScrubTarget;
use ashlar_types::{Duration, PgId, Tick};

/// A scrub that the shell wants, until the metadata service has taken it down as wishes.
#[derive(Debug, Default)]
pub(super) struct WantedScrub {
    deep: Option<bool>,
    ask_at: Tick,
    /// The request that waits for its answer.
    number: Option<u64>,
}

impl WantedScrub {
    const ASK_AGAIN: Duration = Duration::from_millis(5000);

    pub(super) fn begin(&mut self, deep: bool, now: Tick) {
        *self = WantedScrub { deep: Some(deep || self.deep == Some(true)), ask_at: now, number: None };
    }

    fn due(&self, now: Tick) -> Option<bool> {
        self.deep.filter(|_| self.ask_at <= now)
    }

    /// Returns when it is asked for again, unless it is answered.
    fn on_asked(&mut self, number: u64, now: Tick) -> Tick {
        self.number = Some(number);
        self.ask_at = now + Self::ASK_AGAIN;
        self.ask_at
    }

    pub(super) fn on_answer(&mut self, number: u64, is_done: bool) {
        if is_done && self.number == Some(number) {
            *self = WantedScrub::default();
        }
    }
}

impl<P: Policy> Osd<P> {
    /// What this OSD leads is to be scrubbed again: wished for like an operator does, so that it survives this process and its leading.
    pub(super) fn ask_for_scrub(&mut self) {
        let Some(deep) = self.wanted_scrub.due(self.env.now) else { return };
        let is_wished = |pg: &PgId| self.env.view.scrubs.get(pg).and_then(|s| s.wish).is_some_and(|w| w.deep || !deep);
        let pgs: Vec<PgId> = self.active_pgs().map(|(pg, _)| pg).filter(|pg| !is_wished(pg)).collect();
        if pgs.is_empty() {
            self.wanted_scrub = WantedScrub::default();
            return;
        }
        let number = self.env.control(ControlRequest::ScrubStart { target: ScrubTarget::Pgs(pgs), deep });
        let again = self.wanted_scrub.on_asked(number, self.env.now);
        // No PG has this id: the timer only brings `poll` here again.
        self.env.wake(PgId::default(), again);
    }
}
