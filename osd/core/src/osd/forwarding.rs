//! Lets a write cross between the sites once: a member gets its data from another member ([`Forward`]), or from the
//! client ([`StagedWrite`]).
//!
//! The member holds the primary's later requests until that data has arrived. Its PGs therefore see the same messages
//! in the same order as without forwarding.

use super::Osd;
use crate::net::Peer;
use crate::pg::{Form, payload_matches};
use crate::{Action, ConnId};
use ashlar_types::{BootId, ChunkId, Duration, Epoch, OpId, OsdId, PgId, Tick, Version};
use ashlar_wire::{Change, Forward, LeaseGrant, Message, Outcome, Prepare, Prepared, StagedWrite};
use std::collections::{BTreeMap, VecDeque};

const CHECK_EVERY: Duration = Duration::from_millis(50);
/// A member that has waited this long for one prepare requests it from the primary.
const WAIT_MAX: Duration = Duration::from_millis(250);
/// After this time it closes the connection, and unclaimed prepares are dropped.
const EXPIRY: Duration = Duration::from_millis(3000);
/// Further prepares are dropped, and come from the primary instead.
const BUFFERED_BYTES_MAX: usize = 128 << 20;

type WriteId = (PgId, Epoch, ChunkId, Version);

fn id_of(prepare: &Prepare) -> WriteId {
    (prepare.pg, prepare.epoch, prepare.write.chunk, prepare.write.version)
}

/// The write that a held message stands in for.
fn announced_by(message: &Message) -> Option<WriteId> {
    match message {
        Message::Forward(forward) => Some((forward.pg, forward.epoch, forward.chunk, forward.version)),
        Message::StagedPrepare(prepare) => Some(id_of(prepare)),
        _ => None,
    }
}

#[derive(Debug, Default)]
pub(super) struct Forwarding {
    /// `None` while nothing is being forwarded.
    pub(super) next_at: Option<Tick>,
    /// What the next prepare on each connection is for.
    announced: BTreeMap<ConnId, Forward>,
    /// Prepares that wait for the link to the second member.
    unsent: Vec<(Tick, Forward, Prepare)>,
    /// Prepares that wait for their turn on the primary's connection.
    arrived: BTreeMap<WriteId, (Tick, Prepare)>,
    buffered_bytes: usize,
    held: BTreeMap<ConnId, Held>,
}

/// A primary's requests, from the first announcement whose prepare is missing.
#[derive(Debug)]
struct Held {
    messages: VecDeque<Message>,
    progress_at: Tick,
    is_overdue: bool,
}

impl Forwarding {
    fn held_behind(&self, is_first: impl Fn(&Message) -> bool) -> Vec<ConnId> {
        let waiting = self.held.iter().filter(|(_, held)| held.messages.front().is_some_and(&is_first));
        waiting.map(|(conn, _)| *conn).collect()
    }
}

impl Osd {
    pub(super) fn on_staged_write(&mut self, conn: ConnId, staged: StagedWrite) {
        let (StagedWrite { request, is_over, copies }, now) = (staged, self.env.now);
        if !copies.contains(&self.env.me()) {
            return self.on_io_request(conn, request, Form::Staged { is_over, copies: copies.into() });
        }
        // The primary checks the rest, and only its prepare for the same request can claim the copy.
        let Some(Peer::Client(client)) = self.env.net.peer(conn) else { return };
        let op = request.op;
        if client.hello.session != op.session || client.hello.read_only {
            return self.env.actions.push(Action::Close(conn));
        }
        self.forwarding.next_at.get_or_insert(now + CHECK_EVERY);
        self.env.staged.remove_before(OpId { number: request.lowest_unanswered, ..op });
        self.env.staged.insert(conn, op, request.payload, now);
        let is_claim = |first: &Message| matches!(first, Message::StagedPrepare(prepare) if prepare.write.op == op);
        self.forwarding.held_behind(is_claim).into_iter().for_each(|conn| self.release_held(conn));
    }

    /// Takes the requests of other OSDs while anything is being forwarded.
    pub(super) fn on_request_in_order(&mut self, conn: ConnId, from: (OsdId, BootId), message: Message) {
        let (me, now) = (self.env.me(), self.env.now);
        self.forwarding.next_at.get_or_insert(now + CHECK_EVERY);
        match (self.forwarding.announced.remove(&conn), message) {
            (_, Message::Forward(forward)) if forward.to != me || forward.via == from.0 => {
                self.forwarding.announced.insert(conn, forward);
            }
            (_, message @ (Message::Forward(_) | Message::StagedPrepare(_))) => {
                if self.forwarding.held.get(&conn).is_some_and(|held| held.is_overdue) {
                    self.request_from_primary(conn, &message);
                }
                let empty = Held { messages: VecDeque::new(), progress_at: now, is_overdue: false };
                self.forwarding.held.entry(conn).or_insert(empty).messages.push_back(message);
                self.release_held(conn);
            }
            (Some(forward), Message::Prepare(prepare)) if forward.to == me => self.on_forwarded(conn, prepare),
            (Some(forward), Message::Prepare(prepare)) => {
                // This must not wait behind held requests: two members could wait for each other.
                self.pass_on(now, forward, prepare.clone());
                self.deliver_in_order(conn, from, Message::Prepare(prepare));
            }
            // Leases do not depend on earlier requests, and reads and pings should not wait for them.
            (_, message @ Message::LeaseRequest(_)) => self.on_peer_request(conn, from, message),
            (_, message) => self.deliver_in_order(conn, from, message),
        }
    }

    fn deliver_in_order(&mut self, conn: ConnId, from: (OsdId, BootId), message: Message) {
        match self.forwarding.held.get_mut(&conn) {
            Some(held) => held.messages.push_back(message),
            None => self.on_peer_request(conn, from, message),
        }
    }

    fn pass_on(&mut self, since: Tick, forward: Forward, prepare: Prepare) {
        self.env.want_link(forward.pg, forward.to);
        if self.env.net.is_ready(forward.to) {
            self.env.send(forward.pg, forward.to, Message::Forward(forward));
            self.env.send(forward.pg, forward.to, Message::Prepare(prepare));
        } else if self.env.now < since + WAIT_MAX && self.forwarding.buffered_bytes < BUFFERED_BYTES_MAX {
            self.forwarding.buffered_bytes += prepare.payload.len();
            self.forwarding.unsent.push((since, forward, prepare));
        }
    }

    pub(super) fn pass_on_unsent(&mut self) {
        for (since, forward, prepare) in std::mem::take(&mut self.forwarding.unsent) {
            self.forwarding.buffered_bytes -= prepare.payload.len();
            self.pass_on(since, forward, prepare);
        }
    }

    fn on_forwarded(&mut self, conn: ConnId, prepare: Prepare) {
        // The prepare is answered to the primary, and its sender needs a sign of life too (N3 in net.rs).
        self.env.reply(conn, Message::LeaseGrant(LeaseGrant { asked_at: Tick(0), pgs: Vec::new() }));
        let (forwarding, id) = (&mut self.forwarding, id_of(&prepare));
        let waiting = forwarding.held_behind(|first| announced_by(first) == Some(id));
        if !waiting.is_empty() || forwarding.buffered_bytes < BUFFERED_BYTES_MAX {
            forwarding.buffered_bytes += prepare.payload.len();
            let duplicate = forwarding.arrived.insert(id, (self.env.now, prepare));
            forwarding.buffered_bytes -= duplicate.map_or(0, |(_, prepare)| prepare.payload.len());
        }
        waiting.into_iter().for_each(|conn| self.release_held(conn));
    }

    /// Delivers the held requests of a connection, up to the first missing prepare.
    fn release_held(&mut self, conn: ConnId) {
        let Some(mut held) = self.forwarding.held.remove(&conn) else { return };
        // N1 in net.rs: nothing is taken from a connection that was closed or replaced.
        let Some(&Peer::Osd { id, boot }) = self.env.net.peer(conn) else { return };
        while let Some(mut message) = held.messages.pop_front() {
            if let Some(write @ (pg, epoch, ..)) = announced_by(&message) {
                // The primary of a past epoch no longer has the write, and awaits no reply.
                let is_over = self.env.view.pgs.get(&pg).is_none_or(|config| config.epoch > epoch);
                let arrived = self.forwarding.arrived.remove(&write).map(|(_, prepare)| prepare);
                self.forwarding.buffered_bytes -= arrived.as_ref().map_or(0, |prepare| prepare.payload.len());
                match arrived.or_else(|| self.with_staged_data(&message)) {
                    Some(prepare) => (message, held.progress_at) = (Message::Prepare(prepare), self.env.now),
                    None if held.is_overdue && is_over => continue,
                    None => {
                        let has_bad_copy = matches!(&message, Message::StagedPrepare(prepare)
                            if self.env.staged.payload(prepare.write.op).is_some());
                        held.messages.push_front(message);
                        if has_bad_copy {
                            self.stop_waiting(conn, &mut held);
                        }
                        self.forwarding.held.insert(conn, held);
                        return;
                    }
                }
            }
            self.on_peer_request(conn, (id, boot), message);
        }
    }

    /// Completes a staged prepare. A damaged copy is ignored here, because the PG would blame the primary's link.
    fn with_staged_data(&self, message: &Message) -> Option<Prepare> {
        let Message::StagedPrepare(prepare) = message else { return None };
        let Change::Write { crcs, .. } = &prepare.write.change else { return None };
        let payload = self.env.staged.payload(prepare.write.op).filter(|payload| payload_matches(payload, crcs))?;
        Some(Prepare { payload: payload.clone(), ..prepare.clone() })
    }

    fn stop_waiting(&mut self, conn: ConnId, held: &mut Held) {
        if !std::mem::replace(&mut held.is_overdue, true) {
            held.messages.iter().for_each(|message| self.request_from_primary(conn, message));
        }
    }

    /// This also requests writes that have a copy here, because that may expire before its turn.
    fn request_from_primary(&mut self, conn: ConnId, message: &Message) {
        let missing = announced_by(message).filter(|write| !self.forwarding.arrived.contains_key(write));
        if let Some((pg, epoch, chunk, version)) = missing {
            self.env.reply(conn, Message::Prepared(Prepared { pg, epoch, chunk, version, outcome: Outcome::Missing }));
        }
    }

    pub(super) fn check_forwarding(&mut self) {
        let now = self.env.now;
        self.pass_on_unsent();
        for (conn, mut held) in std::mem::take(&mut self.forwarding.held) {
            if held.progress_at + EXPIRY <= now && self.env.net.peer(conn).is_some() {
                self.env.net.on_closed(conn);
                self.env.actions.push(Action::Close(conn));
            } else if held.progress_at + WAIT_MAX <= now {
                self.stop_waiting(conn, &mut held);
            }
            self.forwarding.held.insert(conn, held);
            self.release_held(conn);
        }
        let Forwarding { next_at, announced, unsent, arrived, buffered_bytes, held } = &mut self.forwarding;
        announced.retain(|conn, _| self.env.net.peer(*conn).is_some());
        arrived.retain(|_, (since, prepare)| {
            let is_expired = *since + EXPIRY <= now;
            *buffered_bytes -= if is_expired { prepare.payload.len() } else { 0 };
            !is_expired
        });
        self.env.staged.expire(now);
        let is_idle = announced.is_empty() && unsent.is_empty() && arrived.is_empty() && held.is_empty();
        *next_at = (!is_idle || !self.env.staged.is_empty()).then_some(now + CHECK_EVERY);
    }
}
