//! The links that this OSD opens to others: their setup, their use, and the watch for silence (N2, N3).

use super::Net;
use crate::Action;
use crate::keys::Admission;
use ashlar_types::view::{ClusterView, OsdInfo};
use ashlar_types::{BootId, Duration, OsdId, Tick};
use ashlar_wire::{Hello, HelloReply, HelloStatus, Message, PathTest, PeerHello, Probe};

/// How long after a failed attempt a link is tried again.
const LINK_RETRY: Duration = Duration::from_millis(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkState {
    Idle { retry_at: Tick },
    Connecting { since: Tick },
    Greeting { since: Tick },
    Probing { until: Tick },
    Ready,
}

#[derive(Debug)]
pub(super) struct Link {
    pub boot: BootId,
    pub state: LinkState,
    /// When the first request since the last received message was sent (N3).
    pub requested_at: Option<Tick>,
    /// The start of the silence across all connections to this process. Hellos count as requests here.
    pub silent_since: Option<Tick>,
    /// The test that the path has yet to pass (N6).
    pub test: Option<PathTest>,
    /// Whether a ping is to follow the next write.
    pub times_next_write: bool,
    /// When the last such ping left.
    pub timed_at: Option<Tick>,
}

impl Link {
    pub(super) fn new(boot: BootId, state: LinkState) -> Link {
        Link {
            boot,
            state,
            requested_at: None,
            silent_since: None,
            test: None,
            times_next_write: false,
            timed_at: None,
        }
    }
}

impl Net {
    /// Opens a link to this OSD if necessary. Returns when to check again, if the link is not ready.
    pub(crate) fn want(
        &mut self,
        osd: OsdId,
        now: Tick,
        view: &ClusterView,
        actions: &mut Vec<Action>,
    ) -> Option<Tick> {
        assert!(osd != self.me, "an OSD has no link to itself");
        let info = view.osds.get(&osd).filter(|info| info.up)?;
        if matches!(self.admission, Admission::Nobody) && !self.is_ready(osd) {
            // Its hello would be refused.
            return Some(now + LINK_RETRY);
        }
        match self.links.get(&osd) {
            Some(link) if link.boot == info.boot => match link.state {
                LinkState::Ready => return None,
                LinkState::Connecting { since } | LinkState::Greeting { since }
                    if now < since + self.timeouts.setup_timeout(now) =>
                {
                    return Some(since + self.timeouts.setup_timeout(now));
                }
                LinkState::Probing { until } if now < until => return Some(until),
                LinkState::Idle { retry_at } if now < retry_at => return Some(retry_at),
                _ => {}
            },
            _ => {}
        }
        self.open(info, now, actions);
        Some(now + self.timeouts.setup_timeout(now))
    }

    fn open(&mut self, info: &OsdInfo, now: Tick, actions: &mut Vec<Action>) {
        let older = self.links.get(&info.id).filter(|link| link.boot == info.boot);
        let silent_since = older.and_then(|link| link.silent_since).or(Some(now));
        let test = older.and_then(|link| link.test);
        self.links
            .insert(info.id, Link { silent_since, test, ..Link::new(info.boot, LinkState::Connecting { since: now }) });
        actions.push(Action::Link { osd: info.id, boot: info.boot, address: info.address.clone() });
    }

    pub(crate) fn on_link_up(&mut self, osd: OsdId, now: Tick, actions: &mut Vec<Action>) {
        let Some(link) = self.links.get_mut(&osd) else { return };
        if !matches!(link.state, LinkState::Connecting { .. }) {
            return;
        }
        link.state = LinkState::Greeting { since: now };
        self.last_connection += 1;
        let hello = Hello {
            cluster: self.cluster,
            to: osd,
            from: PeerHello::Osd { id: self.me, boot: self.boot },
            connection: self.last_connection,
        };
        actions.push(Action::LinkSend(osd, self.greeting(hello)));
    }

    /// Returns whether the link was ready.
    pub(crate) fn on_link_down(&mut self, osd: OsdId, now: Tick) -> bool {
        let Some(link) = self.links.get_mut(&osd) else { return false };
        let was_ready = link.state == LinkState::Ready;
        link.state = LinkState::Idle { retry_at: now + LINK_RETRY };
        was_ready
    }

    /// Returns whether the link is ready now.
    pub(crate) fn on_hello_reply(
        &mut self,
        osd: OsdId,
        reply: &HelloReply,
        now: Tick,
        actions: &mut Vec<Action>,
    ) -> bool {
        let Some(link) = self.links.get_mut(&osd) else { return false };
        let LinkState::Greeting { since } = link.state else { return false };
        let right = reply.status == HelloStatus::Welcome && reply.osd == osd && reply.boot == link.boot;
        if right && let Some(test) = &mut link.test {
            test.begin(now, now - since);
            link.probe(osd, Probe::first(), now, actions);
            return false;
        }
        link.silent_since = link.silent_since.filter(|_| !right);
        link.state = if right { LinkState::Ready } else { LinkState::Idle { retry_at: now + LINK_RETRY } };
        right
    }

    #[inline]
    pub(crate) fn is_ready(&self, osd: OsdId) -> bool {
        self.links.get(&osd).is_some_and(|link| link.state == LinkState::Ready)
    }

    /// Sends a request if the link is ready, and drops it otherwise. Callers resend their outstanding requests when the
    /// link becomes ready (N2).
    #[inline]
    pub(crate) fn send(&mut self, osd: OsdId, message: Message, now: Tick, actions: &mut Vec<Action>) {
        if let Some(link) = self.links.get_mut(&osd).filter(|link| link.state == LinkState::Ready) {
            if message.is_answered() {
                link.requested_at.get_or_insert(now);
                link.silent_since.get_or_insert(now);
            }
            if !self.touched.contains(&osd) {
                self.touched.push(osd);
            }
            if link.times_next_write && matches!(message, Message::Prepare(_) | Message::StagedPrepare(_)) {
                return link.send_timed(osd, message, now, actions);
            }
            actions.push(Action::LinkSend(osd, message));
        }
    }

    /// Records that a message has arrived on a link.
    #[inline]
    pub(crate) fn on_link_message(&mut self, osd: OsdId) {
        if let Some(link) = self.links.get_mut(&osd) {
            (link.requested_at, link.silent_since) = (None, None);
        }
    }

    /// OSDs that owe an answer, and since when.
    pub(crate) fn silent_since(&self) -> impl Iterator<Item = (OsdId, Tick)> + '_ {
        self.links.iter().filter_map(|(osd, link)| Some((*osd, link.silent_since?)))
    }

    /// Stops expecting replies from processes that are down or replaced.
    pub(crate) fn excuse_absent(&mut self, view: &ClusterView) {
        for (osd, link) in &mut self.links {
            if !view.osds.get(osd).is_some_and(|info| info.up && info.boot == link.boot) {
                link.silent_since = None;
            }
        }
    }

    pub(crate) fn linked(&self) -> impl Iterator<Item = OsdId> + '_ {
        self.links.keys().copied()
    }

    /// The links that have been silent for too long, and must be closed (N3).
    #[inline]
    pub(crate) fn silent(&mut self, now: Tick) -> Vec<OsdId> {
        if now < self.silent_not_before {
            return Vec::new();
        }
        let requested_at =
            self.links.values().filter(|link| link.state == LinkState::Ready).filter_map(|link| link.requested_at);
        let timeout = self.timeouts.silence_timeout(now);
        self.silent_not_before = requested_at.fold(now, Tick::min) + timeout;
        let is_silent = |link: &Link| {
            link.state == LinkState::Ready && link.requested_at.is_some_and(|since| since + timeout <= now)
        };
        self.links.iter().filter(|(_, link)| is_silent(link)).map(|(osd, _)| *osd).collect()
    }

    #[inline]
    pub(crate) fn is_touched(&self, osd: OsdId) -> bool {
        self.touched.contains(&osd)
    }

    #[inline]
    pub(crate) fn is_any_touched(&self) -> bool {
        !self.touched.is_empty()
    }

    #[inline]
    pub(crate) fn clear_touched(&mut self) {
        self.touched.clear();
    }

    /// Abandons a link that seems to corrupt data. The shell drops it when `want` opens a new one.
    pub(crate) fn reset(&mut self, osd: OsdId, now: Tick) {
        if let Some(link) = self.links.get_mut(&osd) {
            link.state = LinkState::Idle { retry_at: now };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::timeouts::{LINK_SETUP_TIMEOUT, LINK_SILENCE_TIMEOUT};
    use ashlar_types::{ClusterId, Epoch, PgId};
    use ashlar_wire::{Commit, CreditRequest};

    const PEER: OsdId = OsdId(2);

    fn ready_link() -> Net {
        let mut net = Net::new(OsdId(1), BootId(1), ClusterId(1));
        net.links.insert(PEER, Link::new(BootId(2), LinkState::Ready));
        net
    }

    fn request() -> Message {
        Message::CreditRequest(CreditRequest {
            pg: PgId::default(),
            epoch: Epoch(1),
            wanted_total: 1,
            is_return: false,
        })
    }

    #[test]
    fn a_link_times_out_without_a_reply() {
        let mut net = ready_link();
        let requested_at = Tick(1_000_000);
        net.send(PEER, request(), requested_at, &mut Vec::new());
        net.send(PEER, request(), requested_at + LINK_SILENCE_TIMEOUT, &mut Vec::new());
        assert_eq!(net.silent(Tick((requested_at + LINK_SILENCE_TIMEOUT).0 - 1)), []);
        assert_eq!(net.silent(requested_at + LINK_SILENCE_TIMEOUT), [PEER]);
        net.on_link_down(PEER, requested_at + LINK_SILENCE_TIMEOUT);
        assert_eq!(net.silent(requested_at + LINK_SILENCE_TIMEOUT), []);
    }

    #[test]
    fn links_are_kept_longer_after_a_delay() {
        let at = |seconds: u64| Tick(seconds * 1_000_000);
        let mut net = ready_link();
        net.timeouts.observe(Duration::from_millis(400), at(1));
        assert_eq!(net.timeouts.setup_timeout(at(1)), LINK_SETUP_TIMEOUT);
        net.send(PEER, request(), at(1), &mut Vec::new());
        net.timeouts.observe(Duration::from_millis(6000), at(7));
        net.timeouts.observe(Duration::from_millis(1000), at(8));
        assert_eq!(net.timeouts.setup_timeout(at(8)), Duration::from_millis(13_000));
        assert_eq!(net.silent(at(17)), []);
        assert_eq!(net.silent(at(18)), [PEER]);
        assert_eq!(net.timeouts.silence_timeout(at(37)), LINK_SILENCE_TIMEOUT);
        net.timeouts.observe(Duration::from_millis(600_000), at(640));
        assert_eq!(net.timeouts.silence_timeout(at(640)), Duration::from_millis(25_000));
    }

    #[test]
    fn a_link_without_outstanding_requests_does_not_time_out() {
        let mut net = ready_link();
        let sent_at = Tick(1_000_000);
        let commit = Commit { pg: PgId::default(), epoch: Epoch(1), committed: vec![] };
        net.send(PEER, Message::Commit(commit), sent_at, &mut Vec::new());
        assert_eq!(net.silent(sent_at + LINK_SILENCE_TIMEOUT), []);
        net.send(PEER, request(), sent_at, &mut Vec::new());
        net.on_link_message(PEER);
        assert_eq!(net.silent(sent_at + LINK_SILENCE_TIMEOUT), []);
    }
}
