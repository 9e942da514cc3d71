//! Measurements of a link that leave the peer's disk out: probes show whether it carries large packets (N6), and a ping
//! behind a write shows how long the write takes to arrive.

use super::{Link, LinkState, Net};
use crate::Action;
use ashlar_types::{OsdId, Tick};
use ashlar_wire::{LeaseRequest, Message, Probe};

impl Link {
    pub(super) fn probe(&mut self, osd: OsdId, probe: Probe, now: Tick, actions: &mut Vec<Action>) {
        self.state = LinkState::Probing { until: now + self.test.unwrap_or_default().timeout() };
        actions.push(Action::LinkSend(osd, Message::Probe(probe)));
    }

    #[cold]
    pub(super) fn send_timed(&mut self, osd: OsdId, write: Message, now: Tick, actions: &mut Vec<Action>) {
        (self.times_next_write, self.timed_at) = (false, Some(now));
        let ping = Message::LeaseRequest(LeaseRequest { asked_at: now, pgs: Vec::new() });
        actions.extend([Action::LinkSend(osd, write), Action::LinkSend(osd, ping)]);
    }
}

impl Net {
    /// N6.
    pub(crate) fn require_test(&mut self, osd: OsdId) {
        if let Some(link) = self.links.get_mut(&osd) {
            link.test.get_or_insert_default();
        }
    }

    /// Returns whether the link is ready now.
    pub(crate) fn on_probe_reply(&mut self, osd: OsdId, probe: &Probe, now: Tick, actions: &mut Vec<Action>) -> bool {
        let Some(link) = self.links.get_mut(&osd) else { return false };
        let LinkState::Probing { .. } = link.state else { return false };
        if let Some(probe) = probe.following() {
            link.probe(osd, probe, now, actions);
            return false;
        }
        *link = Link::new(link.boot, LinkState::Ready);
        true
    }

    pub(crate) fn drops_large_packets(&self, osd: OsdId, now: Tick) -> bool {
        self.links.get(&osd).and_then(|link| link.test).is_some_and(|test| test.drops_large_packets(now))
    }

    /// Lets a ping follow the next write, unless the last one is still unanswered.
    pub(crate) fn time_next_write(&mut self, osd: OsdId) {
        if let Some(link) = self.links.get_mut(&osd) {
            link.times_next_write = link.timed_at.is_none();
        }
    }

    /// Returns whether the ping that was sent at `asked_at`, and is now answered, has followed a write.
    pub(crate) fn take_timed_ping(&mut self, osd: OsdId, asked_at: Tick) -> bool {
        self.links.get_mut(&osd).and_then(|link| link.timed_at.take_if(|at| *at == asked_at)).is_some()
    }
}
