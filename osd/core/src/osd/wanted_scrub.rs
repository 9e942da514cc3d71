//! A scrub that the daemon wants of its own accord.

use super::Osd;
use crate::policy::Policy;
use ashlar_types::control::ControlRequest;
use ashlar_types::scrub::ScrubTarget;
use ashlar_types::{DailyWindow, Duration, PgId, Tick};

/// A scrub that the shell wants, until the metadata service has taken it down as wishes.
#[derive(Debug, Default)]
pub(super) struct WantedScrub {
    deep: Option<bool>,
    ask_at: Tick,
    /// The request that waits for its answer.
    number: Option<u64>,
    /// With a scrub window, PGs are requested one at a time, so that none begins after the window has closed.
    /// These are the PG of the open request, and the last one of this pass that was accepted.
    requested: Option<PgId>,
    reached: Option<PgId>,
}

impl WantedScrub {
    const ASK_AGAIN: Duration = Duration::from_millis(5000);

    pub(super) fn begin(&mut self, deep: bool, now: Tick) {
        let deep = Some(deep || self.deep == Some(true));
        // A pass that needs several windows continues, or it would never reach the last PGs.
        let reached = self.reached.filter(|_| deep == self.deep);
        *self = WantedScrub { deep, ask_at: now, reached, ..WantedScrub::default() };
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
            match self.requested {
                Some(pg) => self.reached = Some(pg),
                None => *self = WantedScrub::default(),
            }
        }
    }
}

impl<P: Policy> Osd<P> {
    /// What this OSD leads is to be scrubbed again: wished for like an operator does, so that it survives this process and its leading.
    pub(super) fn ask_for_scrub(&mut self) {
        let Some(deep) = self.wanted_scrub.due(self.env.now) else { return };
        let operations = self.env.view.layout.as_ref().map(|layout| &layout.operations);
        if operations.is_some_and(|operations| !operations.allows_scrub(deep)) {
            return;
        }
        let has_window = operations.is_some_and(|it| it.settings.window_of_scrub(deep) != DailyWindow::WHOLE_DAY);
        let is_wished = |pg: &PgId| self.env.view.scrubs.get(pg).and_then(|s| s.wish).is_some_and(|w| w.deep || !deep);
        let reached = self.wanted_scrub.reached;
        let is_led = |pg: &PgId| self.env.view.pgs.get(pg).is_some_and(|config| config.primary == Some(self.env.me()));
        if has_window && reached.is_some_and(|pg| is_led(&pg) && is_wished(&pg)) {
            return;
        }
        let mut pgs: Vec<PgId> =
            self.active_pgs().map(|(pg, _)| pg).filter(|pg| Some(*pg) > reached && !is_wished(pg)).collect();
        if pgs.is_empty() {
            self.wanted_scrub = WantedScrub::default();
            return;
        }
        self.wanted_scrub.requested = pgs.iter().copied().min().filter(|_| has_window);
        if let Some(pg) = self.wanted_scrub.requested {
            pgs = vec![pg];
        }
        let number = self.env.control(ControlRequest::ScrubStart { target: ScrubTarget::Pgs(pgs), deep });
        let again = self.wanted_scrub.on_asked(number, self.env.now);
        // No PG has this id: the timer only brings `poll` here again.
        self.env.wake(PgId::default(), again);
    }
}
