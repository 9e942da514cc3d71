//! Manages the connections to OSDs. A link is dialled on demand, starts with a hello, and is closed if it breaks or is
//! slow to come up. The parts that were sent over a closed link are retried.
//!
//! T3: a link that is `Up` leads to the process that the view names.

use super::Router;
use crate::core::ClientAction;
use crate::core::link::{Copies, LinkState};
use ashlar_types::capability::Capability;
use ashlar_types::{OsdId, Tick};
use ashlar_wire::{ClientHello, Hello, HelloReply, HelloStatus, Message, PeerHello, Probe, Scope, SignedHello};

impl Router {
    pub(in crate::core) fn on_link_up(&mut self, now: Tick, osd: OsdId, actions: &mut Vec<ClientAction>) {
        let Some(link) = self.links.get_mut(&osd) else { return };
        let LinkState::Dialing { .. } = link.state else { return };
        let deadline = now + self.limits.connect_timeout_after(link.timeouts);
        link.state = LinkState::Greeting { deadline };
        link.sent_stacks.clear();
        link.copies = Copies::Arrived;
        let client = ClientHello::from(&self.grant);
        let hello =
            Hello { cluster: self.cluster, to: osd, from: PeerHello::Client(client), connection: self.next_connection };
        self.next_connection += 1;
        self.wake_by(deadline);
        let greeting = match self.renewal.capability() {
            Some(Capability { layers_only, session: signature, .. }) => {
                let scope = Some(Scope { pool: self.grant.pool, layers_only });
                Message::SignedHello(SignedHello { hello, scope, signature })
            }
            None => Message::Hello(hello),
        };
        actions.push(ClientAction::LinkSend(osd, greeting));
    }

    pub(in crate::core) fn on_link_down(&mut self, now: Tick, osd: OsdId, actions: &mut Vec<ClientAction>) {
        let Some(link) = self.links.get(&osd) else { return };
        if let LinkState::Closed { .. } = link.state {
            return;
        }
        self.back_off_link(now, osd);
        if self.lanes.any(|lane| !lane.waiting.is_empty()) {
            self.want_view(now, actions);
        }
        self.pump_all(now, actions);
    }

    pub(in crate::core) fn on_hello_reply(
        &mut self,
        now: Tick,
        from: OsdId,
        reply: &HelloReply,
        actions: &mut Vec<ClientAction>,
    ) {
        let Some(link) = self.links.get_mut(&from) else { return };
        let LinkState::Greeting { deadline } = link.state else { return };
        // Only the process that the view names may serve (R7). Dialling again gives the view time to catch up.
        let expected = reply.osd == from && reply.boot == link.boot;
        let round_trip = (now + self.limits.connect_timeout_after(std::mem::take(&mut link.timeouts))) - deadline;
        if expected && reply.status == HelloStatus::Welcome && self.reach.begin_test(from, now, round_trip) {
            return self.send_probe(now, from, Probe::first(), actions);
        }
        self.reach.trust(from);
        match reply.status {
            HelloStatus::Welcome if expected => {
                link.state = LinkState::Up;
                link.heard_at = now;
            }
            HelloStatus::Starting if expected => self.back_off_link(now, from),
            HelloStatus::Denied | HelloStatus::Expired => {
                self.back_off_link(now, from);
                self.renewal.on_refused();
                self.want_stack(now, actions);
            }
            HelloStatus::Welcome
            | HelloStatus::Starting
            | HelloStatus::Stale
            | HelloStatus::WrongCluster
            | HelloStatus::WrongOsd => {
                self.back_off_link(now, from);
                self.want_view(now, actions);
            }
        }
        self.pump_all(now, actions);
    }

    fn send_probe(&mut self, now: Tick, osd: OsdId, probe: Probe, actions: &mut Vec<ClientAction>) {
        let deadline = now + self.reach.probe_timeout(osd);
        self.links.entry(osd).or_default().state = LinkState::Probing { deadline };
        self.wake_by(deadline);
        actions.push(ClientAction::LinkSend(osd, Message::Probe(probe)));
    }

    pub(in crate::core) fn on_probe_reply(
        &mut self,
        now: Tick,
        from: OsdId,
        probe: &Probe,
        actions: &mut Vec<ClientAction>,
    ) {
        let Some(link) = self.links.get_mut(&from) else { return };
        link.copies = Copies::Arrived;
        let LinkState::Probing { .. } = link.state else { return };
        if let Some(probe) = probe.following() {
            return self.send_probe(now, from, probe, actions);
        }
        (link.state, link.heard_at) = (LinkState::Up, now);
        self.reach.trust(from);
        self.pump_all(now, actions);
    }

    pub(super) fn on_heard(&mut self, now: Tick, from: OsdId) {
        if let Some(link) = self.links.get_mut(&from) {
            link.heard_at = now;
            // A hello reply does not reset the backoff. Otherwise an OSD that accepts the hello and then disconnects
            // would be dialled, and sent every part, in a tight loop.
            link.backoff.reset();
        }
    }

    /// Returns whether the link to an OSD is up. If it is closed, starts or schedules a dial.
    pub(super) fn open_link(&mut self, now: Tick, osd: OsdId, actions: &mut Vec<ClientAction>) -> bool {
        let Some(info) = self.osds.get(&osd) else { return false };
        let link = self.links.entry(osd).or_default();
        match link.state {
            LinkState::Up => {
                assert!(link.boot == info.boot, "a link that is up leads to the process that the view names");
                return true;
            }
            LinkState::Dialing { .. } | LinkState::Greeting { .. } | LinkState::Probing { .. } => {}
            LinkState::Closed { not_before } if now < not_before => self.wake_by(not_before),
            LinkState::Closed { .. } => {
                let deadline = now + self.limits.connect_timeout_after(link.timeouts);
                link.state = LinkState::Dialing { deadline };
                link.boot = info.boot;
                link.address.clone_from(&info.address);
                actions.push(ClientAction::Link { osd, boot: info.boot, address: info.address.clone() });
                self.reach.doubt(osd, now + self.limits.answer_timeout + self.limits.greeting_grace);
                self.wake_by(deadline);
            }
        }
        false
    }

    /// Closes a link, and queues the parts that were sent over it for a retry.
    pub(super) fn close_link(&mut self, osd: OsdId, not_before: Tick) {
        if let Some(link) = self.links.get_mut(&osd) {
            link.state = LinkState::Closed { not_before };
        }
        self.requeue_where(|_, sent| sent.osd == osd);
    }

    fn back_off_link(&mut self, now: Tick, osd: OsdId) {
        let limits = self.limits;
        let link = self.links.entry(osd).or_default();
        let pause = link.backoff.pause(limits.reconnect_min, limits.reconnect_max);
        self.close_link(osd, now + pause);
    }

    pub(super) fn close_timed_out_links(&mut self, now: Tick, actions: &mut Vec<ClientAction>) {
        let mut slow = Vec::new();
        let mut next = None;
        for (osd, link) in &self.links {
            if let LinkState::Dialing { deadline }
            | LinkState::Greeting { deadline }
            | LinkState::Probing { deadline } = link.state
            {
                if deadline <= now {
                    slow.push(*osd);
                } else {
                    next = Some(next.map_or(deadline, |at: Tick| at.min(deadline)));
                }
            }
        }
        if let Some(at) = next {
            self.wake_by(at);
        }
        for osd in slow {
            self.links.entry(osd).and_modify(|link| link.timeouts += 1);
            self.back_off_link(now, osd);
            self.want_view(now, actions);
        }
    }
}
