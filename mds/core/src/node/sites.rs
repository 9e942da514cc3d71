//! The leader's work in a cluster with two sites or a witness: it measures the round trips, lets the primaries follow
//! the gateways, and hands the leadership to the site that is to win a partition (R22).

use super::MetadataNode;
use crate::state::{Command, SitesReview};
use ashlar_types::control::ControlRequest;
use ashlar_types::sites::{RoundTrips, SiteChange};
use ashlar_types::{Duration, MdsId, PoolId, Tick};
use raft::eraftpb::{Message, MessageType};
use std::collections::BTreeMap;

const REVIEW_EVERY: Duration = Duration::from_millis(5000);
/// Choosing a leader visits every stretched PG.
const CHOOSE_EVERY: Duration = Duration::from_millis(200);
/// A handover that can wait needs the same successor for this long, so that an OSD's restart causes none.
const STABLE_FOR: Duration = Duration::from_millis(5000);
/// Raft takes no proposals during a handover, so one that fails is not repeated at once.
const HANDOVER_PAUSE: Duration = Duration::from_millis(2000);
const REPLY_AGE_MAX: Duration = Duration::from_millis(500);
/// Smaller changes of a round trip are scheduling noise.
const ROUND_TRIP_STEP_MICROS: u64 = 1000;
const STAMP_BYTES: usize = 8;
/// The context with which a heartbeat confirms reads (`submit_reads`).
const READ_CONTEXT_BYTES: usize = 24;

/// Where a node is, with the best place for a leader first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Seat {
    Winner,
    Other,
    /// Its site has lost a node, and needs a vote from the other site.
    Minority,
    Witness,
    /// It needs the other site's OSDs or votes, which only the witness may still reach.
    Stranded,
}

/// Forgotten when the leader changes.
#[derive(Debug, Default)]
pub(super) struct SiteWatch {
    replied_at: BTreeMap<MdsId, Tick>,
    /// The shortest since the last review, because queueing only adds to them.
    round_trips: BTreeMap<MdsId, u64>,
    reviewed_at: Tick,
    choose_at: Tick,
    successor: Option<(MdsId, Tick)>,
}

impl MetadataNode {
    fn watches_sites(&self) -> bool {
        self.config.is_witness || self.state.sites().zones.is_some() || !self.state.sites().witnesses.is_empty()
    }

    /// Followers echo a heartbeat's context, so a time in it measures the round trip.
    pub(super) fn stamp_heartbeat(&self, message: &mut Message) {
        if message.msg_type() == MessageType::MsgHeartbeat && self.watches_sites() {
            message.context.extend_from_slice(&self.now.0.to_le_bytes());
        }
    }

    pub(super) fn take_heartbeat_stamp(&mut self, message: &mut Message) {
        let length = message.context.len();
        if message.msg_type() != MessageType::MsgHeartbeatResponse || length % READ_CONTEXT_BYTES != STAMP_BYTES {
            return;
        }
        let sent = u64::from_le_bytes(*message.context.last_chunk().expect("the length was checked"));
        message.context.truncate(length - STAMP_BYTES);
        let node = MdsId(message.from);
        if message.term == self.term() && self.members().contains(node) {
            let micros = self.now.0.saturating_sub(sent).max(1);
            self.site_watch.round_trips.entry(node).and_modify(|least| *least = micros.min(*least)).or_insert(micros);
            self.site_watch.replied_at.insert(node, self.detector.ran());
        }
    }

    pub(super) fn on_sites_tick(&mut self) {
        if !self.watches_sites() || self.check_up_to_date().is_err() {
            return;
        }
        let now = self.detector.ran();
        if self.site_watch.reviewed_at + REVIEW_EVERY <= now {
            self.site_watch.reviewed_at = now;
            self.review_sites();
        }
        if self.site_watch.choose_at <= now {
            self.site_watch.choose_at = now + CHOOSE_EVERY;
            self.record_witnesses();
            self.choose_leader(now);
        }
    }

    fn is_witness_node(&self, node: MdsId) -> bool {
        self.state.sites().witnesses.contains(&node) || (node == self.config.id && self.config.is_witness)
    }

    fn zone_of_node(&self, node: MdsId) -> Option<&str> {
        let record = self.state.monitoring().daemons().get(&node.into()).filter(|_| !self.is_witness_node(node))?;
        self.state.zone_of_host(&record.info.host)
    }

    fn record_witnesses(&mut self) {
        let (own, recorded) = (self.config.id, &self.state.sites().witnesses);
        let removed = recorded.iter().copied().find(|node| self.members().was_removed(*node));
        let missing = Some(own).filter(|own| self.config.is_witness && !recorded.contains(own));
        if let Some(node) = removed.or(missing) {
            let change = SiteChange::Witness { node, is_witness: removed.is_none() };
            self.propose_own(Command::Request(ControlRequest::SiteChange(Box::new(change))));
        }
    }

    fn is_ready_to_lead(&self, node: MdsId, now: Tick) -> bool {
        self.site_watch.replied_at.get(&node).is_some_and(|at| now <= *at + REPLY_AGE_MAX) && self.has_caught_up(node)
    }

    /// Whether a node in the site needs a vote from the other site. During a partition, a handover to it would only
    /// depose the leader, again and again.
    fn is_minority(&self, site: &str, now: Tick) -> bool {
        let is_missing = |node: &MdsId| match self.zone_of_node(*node) {
            Some(zone) if zone == site => *node != self.config.id && !self.is_ready_to_lead(*node, now),
            Some(zone) => self.state.site_names().any(|other| other == zone),
            None => false,
        };
        2 * self.members().voters().filter(is_missing).count() >= self.members().voters().count()
    }

    fn seat(&self, node: MdsId, winner: Option<&str>, now: Tick) -> Seat {
        if self.is_witness_node(node) {
            return Seat::Witness;
        }
        let Some((zone, winner)) = self.zone_of_node(node).zip(winner) else { return Seat::Other };
        // The leader has its majority, wherever that is.
        let is_minority =
            node != self.config.id && self.state.site_names().any(|site| site == zone) && self.is_minority(zone, now);
        let needs_other_site = is_minority || (zone != winner && self.state.pools_behind(zone) > 0);
        if needs_other_site && self.state.may_be_partitioned(winner) {
            Seat::Stranded
        } else if is_minority {
            Seat::Minority
        } else if zone == winner {
            Seat::Winner
        } else {
            Seat::Other
        }
    }

    fn choose_leader(&mut self, now: Tick) {
        let winner = self.state.winning_site();
        let own = self.seat(self.config.id, winner, now);
        let ready = self.members().voters().filter(|node| self.is_ready_to_lead(*node, now));
        let best = ready.map(|node| (self.seat(node, winner, now), node)).min();
        let Some((better, node)) = best.filter(|(seat, _)| *seat < own) else {
            self.site_watch.successor = None;
            return;
        };
        // A site that is behind or a minority may turn out to be stranded once the OSDs have reported to this leader.
        let is_behind = self.zone_of_node(node).is_some_and(|zone| self.state.pools_behind(zone) > 0);
        let is_urgent = own >= Seat::Witness && better != Seat::Minority && !(better == Seat::Other && is_behind);
        let since = self.site_watch.successor.filter(|(last, _)| *last == node).map_or(now, |(_, since)| since);
        self.site_watch.successor = Some((node, since));
        if is_urgent || since + STABLE_FOR <= now {
            self.site_watch.choose_at = now + HANDOVER_PAUSE;
            self.raft.transfer_leader(node.0);
        }
    }

    fn review_sites(&mut self) {
        let measured = std::mem::take(&mut self.site_watch.round_trips);
        let updated = |recorded: u64, counts: &dyn Fn(MdsId) -> bool| {
            let longest = measured.iter().filter(|(node, _)| counts(**node)).map(|(_, micros)| *micros).max();
            let differs = |new: &u64| new.abs_diff(recorded) > (recorded.min(*new) / 2).max(ROUND_TRIP_STEP_MICROS);
            longest.filter(|new| recorded == 0 || differs(new)).unwrap_or(recorded)
        };
        let (recorded, own) = (self.state.sites().round_trips, self.zone_of_node(self.config.id));
        let is_far = |node| self.zone_of_node(node).zip(own).is_some_and(|(zone, own)| zone != own);
        let round_trips = RoundTrips {
            between_sites: updated(recorded.between_sites, &is_far),
            to_witness: updated(recorded.to_witness, &|node| self.is_witness_node(node)),
        };
        let primaries = self.moved_primaries();
        if round_trips != recorded || !primaries.is_empty() {
            self.propose_own(Command::SitesReview(SitesReview { primaries, round_trips }));
        }
    }

    /// The pools whose other site has more writers than the site of their primaries.
    fn moved_primaries(&self) -> Vec<(PoolId, String)> {
        let mut writers: BTreeMap<(PoolId, Option<&str>), usize> = BTreeMap::new();
        for ((pool, gateway), count) in self.state.stretched_attachments() {
            *writers.entry((pool, self.state.zone_of_host(self.host_of_gateway(gateway)))).or_default() += count;
        }
        let moved = self.state.sites().pools.iter().filter_map(|(pool, stretch)| {
            let present = writers.get(&(*pool, Some(stretch.primaries.as_str())));
            let busier = self.state.site_names().find(|zone| writers.get(&(*pool, Some(*zone))) > present)?;
            Some((*pool, busier.to_owned()))
        });
        moved.collect()
    }
}
