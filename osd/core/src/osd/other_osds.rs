//! Dispatches the requests and replies of other OSDs to their PGs.

use super::Osd;
use crate::pg::Pg;
use crate::{Action, ConnId, splitting};
use ashlar_types::dropped::DropReason;
use ashlar_types::{BootId, Epoch, OsdId};
use ashlar_wire::{
    BriefPromise, JoinChunks, JoinStart, LeaseGrant, LeaseRequest, Message, Outcome, Promise, PushedStripes,
};

impl Osd {
    /// Requests of other OSDs.
    pub(super) fn on_peer_request(&mut self, conn: ConnId, from: (OsdId, BootId), message: Message) {
        let pg = match &message {
            Message::LeaseRequest(request) => {
                let request = request.clone();
                self.on_lease_request(conn, from, request);
                return;
            }
            Message::Promise(m) => return self.on_promise(conn, m.clone()),
            Message::BriefPromise(BriefPromise { promise, digests }) => {
                self.env.primary_digests.insert(promise.config.pg, (promise.config.epoch, digests.clone()));
                return self.on_promise(conn, promise.clone());
            }
            Message::Relay(m) => return self.on_relay(conn, from.0, m),
            Message::Prepare(m) => m.pg,
            Message::Commit(m) => m.pg,
            Message::CreditRequest(m) => m.pg,
            Message::ReservedRequest(m) => m.pg,
            Message::Decide(m) => m.pg,
            Message::RaiseFloor(m) => m.pg,
            // This OSD is a new member and lacks the view. Without a reply, the primary would wait for seconds.
            Message::JoinStart(JoinStart { pg, epoch, join, after, .. }) if !self.pgs.contains_key(pg) => {
                let (pg, epoch, join, after, outcome) = (*pg, *epoch, *join, *after, Outcome::NotYet);
                let refusal = JoinChunks { pg, epoch, join, outcome, after, chunks: vec![], last: false };
                return self.env.reply(conn, Message::JoinChunks(refusal));
            }
            Message::JoinStart(m) => m.pg,
            Message::Push(m) => m.pg,
            Message::FetchRequest(m) => m.pg,
            Message::CodedPush(m) => m.push.pg,
            Message::ShardRequest(m) => m.pg,
            Message::DestageRequest(m) => m.pg,
            Message::DigestRequest(m) => m.pg,
            _ => {
                self.env.actions.push(Action::Close(conn));
                return self.env.dropped.count(DropReason::Unexpected);
            }
        };
        // The PG is unknown if the view is out of date. The primary resends after a timeout or a reconnect.
        let Some(pg) = self.pgs.get_mut(&pg) else { return self.env.dropped.count(DropReason::UnknownPg) };
        let env = &mut self.env;
        let is_beginning = matches!(message, Message::JoinStart(_));
        if !is_beginning && !pg.is_member(env.me()) {
            // The sender's configuration is stale. Its request would leave orphaned data here (Q1 in leaving.rs).
            return env.dropped.count(DropReason::NotMember);
        }
        match message {
            Message::Prepare(m) => pg.on_prepare(conn, m, env),
            Message::Commit(m) => pg.on_commit(m, env),
            Message::CreditRequest(m) => pg.on_credit_request(conn, m, env),
            Message::ReservedRequest(m) => pg.on_reserved_request(conn, m, env),
            Message::Decide(m) => pg.on_decide(conn, m, env),
            Message::RaiseFloor(m) => pg.on_raise_floor(conn, m, env),
            Message::JoinStart(m) => pg.on_join_start(conn, m, env),
            Message::Push(m) => pg.on_push(conn, m, PushedStripes::default(), env),
            Message::CodedPush(m) => pg.on_push(conn, m.push, m.stripes, env),
            Message::ShardRequest(m) => pg.on_shard_request(conn, m, env),
            Message::DestageRequest(m) => pg.on_destage_request(conn, m, env),
            Message::FetchRequest(m) => pg.on_fetch(conn, m, env),
            Message::DigestRequest(m) => pg.on_digest_request(conn, m, env),
            _ => unreachable!("sorted out above"),
        }
    }

    /// Grants leases to the process that the view names, for the epochs that this OSD has promised (R5, L2 in
    /// lease.rs).
    fn on_lease_request(&mut self, conn: ConnId, (holder, boot): (OsdId, BootId), request: LeaseRequest) {
        if self.env.view.osds.get(&holder).is_none_or(|info| info.boot != boot) {
            return self.env.dropped.count(DropReason::UnknownSender);
        }
        let mut granted = Vec::with_capacity(request.pgs.len());
        for (pg, epoch) in request.pgs {
            let Some(group) = self.pgs.get_mut(&pg) else { continue };
            if self.env.grants.end_before(pg, epoch, (holder, boot)) {
                group.on_lease_given_back(&mut self.env);
            }
            if let Some(lessee) = group.may_grant(holder, epoch, &self.env) {
                self.env.grants.grant(pg, epoch, (holder, boot), lessee, self.env.now);
                granted.push((pg, epoch));
            }
        }
        let grant = LeaseGrant { asked_at: request.asked_at, pgs: granted };
        self.env.reply(conn, Message::LeaseGrant(grant));
    }

    pub(super) fn on_reply(&mut self, from: OsdId, message: Message) {
        let (now, net, actions) = (self.env.now, &mut self.env.net, &mut self.env.actions);
        let is_link_ready = match &message {
            Message::HelloReply(reply) => Some(net.on_hello_reply(from, reply, now, actions)),
            Message::ProbeReply(probe) => Some(net.on_probe_reply(from, probe, now, actions)),
            _ => None,
        };
        if let Some(is_ready) = is_link_ready {
            if is_ready {
                self.pass_on_unsent();
                self.pgs.values_mut().for_each(|pg| pg.on_link_ready(from, &mut self.env));
            }
            return;
        }
        if !self.env.net.is_ready(from) {
            return self.env.dropped.count(DropReason::UnknownSender);
        }
        self.env.net.on_link_message(from);
        if let Message::Progress(report) = &message {
            return self.env.on_progress(from, report);
        }
        if let Message::LeaseGrant(grant) = &message {
            if grant.pgs.is_empty() && self.env.net.take_timed_ping(from, grant.asked_at) {
                self.env.peers.on_timed_ping(from, now - grant.asked_at);
            }
            for (pg, epoch) in &grant.pgs {
                if let Some(pg) = self.pgs.get_mut(pg) {
                    pg.on_lease_grant(from, grant, *epoch, &mut self.env);
                }
            }
            return;
        }
        let pg = match &message {
            Message::RelayReply(m) => return self.on_relay_reply(from, m),
            Message::Prepared(m) => m.pg,
            Message::CreditGrant(m) => m.pg,
            Message::ReservedGrant(m) => m.pg,
            Message::PromiseReply(m) => m.pg,
            Message::BriefPromiseReply(m) => m.reply.pg,
            Message::Decided(m) => m.pg,
            Message::FloorRaised(m) => m.pg,
            Message::JoinChunks(m) => m.pg,
            Message::Pushed(m) => m.pg,
            Message::FetchReply(m) => m.pg,
            Message::ShardReply(m) => m.request.pg,
            Message::DestageGrant(m) => m.pg,
            Message::DigestReply(m) => m.pg,
            _ => return self.env.dropped.count(DropReason::Unexpected),
        };
        let Some(pg) = self.pgs.get_mut(&pg) else { return self.env.dropped.count(DropReason::UnknownPg) };
        let env = &mut self.env;
        if let Some(why) = epoch_of_reply_to_primary(&message).and_then(|epoch| pg.why_not_serving(epoch)) {
            return env.dropped.count(why);
        }
        match message {
            Message::Prepared(m) => pg.on_prepared(from, &m, env),
            Message::CreditGrant(m) => pg.on_credit_grant(from, &m, env),
            Message::ReservedGrant(m) => pg.on_reserved_grant(from, &m, env),
            Message::PromiseReply(m) => pg.on_promise_reply(from, m, 0..=u8::MAX, env),
            Message::BriefPromiseReply(m) => pg.on_promise_reply(from, m.reply, m.differing, env),
            Message::Decided(m) => pg.on_decided(from, m.epoch, m.outcome, env),
            Message::FloorRaised(m) => pg.on_floor_raised(from, m.epoch, m.barrier, m.outcome, env),
            Message::JoinChunks(m) => pg.on_join_chunks(from, m, env),
            Message::Pushed(m) => pg.on_pushed(from, &m, env),
            Message::FetchReply(m) => pg.on_fetch_reply(from, m, env),
            Message::ShardReply(m) => pg.on_shard_reply(from, m, env),
            Message::DestageGrant(m) => pg.on_destage_grant(from, &m, env),
            Message::DigestReply(m) => pg.on_digest_reply(from, m, env),
            _ => unreachable!("sorted out above"),
        }
    }

    pub(super) fn on_link_down(&mut self, osd: OsdId) {
        self.env.net.on_link_down(osd, self.env.now);
        for pg in self.pgs.values_mut() {
            pg.on_link_lost(osd, &mut self.env);
        }
    }

    /// Handles a request for a promise. An unknown PG is created with the configuration in the request.
    pub(super) fn on_promise(&mut self, conn: ConnId, promise: Promise) {
        let config = &promise.config;
        if self.env.view.is_deleted(config.pg.pool) {
            return self.env.dropped.count(DropReason::UnknownPg);
        }
        if !splitting::may_promise(&self.env, config.pg, config.epoch) {
            return self.splitting.defer(conn, promise);
        }
        let pg = self.pgs.entry(config.pg).or_insert_with(|| Pg::new(config.pg, config.clone(), self.env.damaged));
        pg.on_promise(conn, promise, &mut self.env);
    }
}

/// The epoch of a message that only an active primary waits for.
fn epoch_of_reply_to_primary(message: &Message) -> Option<Epoch> {
    Some(match message {
        Message::Prepared(m) => m.epoch,
        Message::CreditGrant(m) => m.epoch,
        Message::ReservedGrant(m) | Message::DestageGrant(m) => m.epoch,
        Message::FloorRaised(m) => m.epoch,
        Message::JoinChunks(m) => m.epoch,
        Message::Pushed(m) => m.epoch,
        Message::DigestReply(m) => m.epoch,
        _ => return None,
    })
}
