//! OSDs that are up by the view, but do not answer this client's hellos or probes. They are reported, so that the metadata service gives their PGs
//! other primaries, and dialled until they answer, so that it keeps them there for as long as the cut lasts.

use super::Router;
use crate::core::ClientAction;
use crate::core::link::LinkState;
use ashlar_types::{Duration, OsdId, Tick};
use ashlar_wire::PathTest;
use std::collections::BTreeMap;

/// Between two reports while nothing waits.
const REPORT_EVERY: Duration = Duration::from_millis(1000);
/// How long the probes may take after the first hello, before the OSD is reported.
const PROBE_GRACE: Duration = Duration::from_millis(1500);

#[derive(Debug, Default)]
pub(super) struct Reach {
    /// OSDs that owe an answer to a hello or a probe.
    doubted: BTreeMap<OsdId, Doubt>,
    reported_at: Option<Tick>,
}

#[derive(Clone, Copy, Debug)]
struct Doubt {
    /// From when on the OSD counts as unreachable.
    from: Tick,
    /// `None` if an answered hello is enough.
    test: Option<PathTest>,
}

impl Reach {
    pub(super) fn doubt(&mut self, osd: OsdId, from: Tick) {
        self.doubted.entry(osd).or_insert(Doubt { from, test: None });
    }

    /// Like [`Reach::doubt`], for a path that has lost data: only probes can clear it.
    fn suspect(&mut self, osd: OsdId, from: Tick) {
        self.doubted.entry(osd).or_insert(Doubt { from, test: Some(PathTest::default()) });
    }

    /// Called when a hello is welcomed. Returns whether the connection has to be probed before it is used.
    pub(super) fn begin_test(&mut self, osd: OsdId, now: Tick, round_trip: Duration) -> bool {
        let Some(Doubt { from, test: Some(test) }) = self.doubted.get_mut(&osd) else { return false };
        test.begin(now, round_trip);
        if test.is_first_attempt() {
            *from = now + PROBE_GRACE;
        }
        true
    }

    pub(super) fn probe_timeout(&self, osd: OsdId) -> Duration {
        self.doubted.get(&osd).and_then(|doubt| doubt.test).unwrap_or_default().timeout()
    }

    pub(super) fn trust(&mut self, osd: OsdId) {
        self.doubted.remove(&osd);
    }
}

impl Router {
    /// A request is overdue and its OSD silent. It may only be waiting for a member, which a new connection shows. The other OSDs of its host are
    /// tried with it: found one after the other, each would cost a stall.
    pub(super) fn on_silence(&mut self, now: Tick, silent: OsdId, since: Tick) {
        let Some(host) = self.osds.get(&silent).map(|info| &info.host) else { return };
        let is_idle = |osd: &OsdId| self.window.iter().all(|(_, part)| part.sent.is_none_or(|sent| sent.osd != *osd));
        let quiet = self.links.iter().filter(|(_, link)| link.state == LinkState::Up && link.heard_at <= since);
        let is_beside = |osd: &OsdId| self.osds.get(osd).is_some_and(|info| info.host == *host);
        let beside: Vec<OsdId> = quiet.map(|(osd, _)| *osd).filter(is_beside).filter(is_idle).collect();
        for osd in beside.into_iter().chain([silent]) {
            self.close_link(osd, now);
            self.reach.suspect(osd, now + self.limits.greeting_grace);
        }
    }

    pub(in crate::core) fn osds_dropping_large_packets(&self, now: Tick) -> Vec<OsdId> {
        let is_dropping = |doubt: &Doubt| doubt.test.is_some_and(|test| test.drops_large_packets(now));
        self.reach.doubted.iter().filter(|(_, doubt)| is_dropping(doubt)).map(|(osd, _)| *osd).collect()
    }

    pub(super) fn probe_doubted(&mut self, now: Tick, actions: &mut Vec<ClientAction>) {
        self.reach.doubted.retain(|osd, _| self.osds.get(osd).is_some_and(|info| info.up));
        let mut unreachable = Vec::new();
        for (osd, Doubt { from, .. }) in self.reach.doubted.clone() {
            self.open_link(now, osd, actions);
            if from <= now { unreachable.push(osd) } else { self.wake_by(from) }
        }
        if unreachable.is_empty() {
            return;
        }
        // The answer brings the view, for which the watch may be cut off too.
        let is_waiting = self.lanes.any(|lane| !lane.waiting.is_empty());
        let pause = if is_waiting { self.limits.view_interval } else { REPORT_EVERY };
        match self.reach.reported_at.filter(|at| now < *at + pause) {
            Some(at) => self.wake_by(at + pause),
            None => {
                self.reach.reported_at = Some(now);
                self.wake_by(now + pause);
                actions.push(ClientAction::Unreachable(unreachable));
            }
        }
    }
}
