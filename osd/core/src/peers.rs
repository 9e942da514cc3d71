//! What this OSD finds of others that the metadata service takes for up: which answer nothing, and which are slow. Known once for all PGs, so that a
//! client doesn't wait for each PG to find out by itself. Reported to the metadata service, which moves primaries; what PGs do: `pg/unfit.rs`.
//! Nothing is sent while all requests are answered. Why: docs/decisions/058-partial-partitions.md.

use crate::env::Env;
use ashlar_types::control::ControlRequest;
use ashlar_types::monitoring::{Bottleneck, PATH_OSDS_MAX, PathReport};
use ashlar_types::{Duration, OsdId, Tick};
use ashlar_wire::{LeaseRequest, Message};
use std::collections::BTreeMap;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Silence is counted in looks, so that a pause of this OSD is held against nobody. After so many the peer is pinged,
const LOOKS_TO_DOUBT: u32 = 3;
/// reported,
const LOOKS_TO_REPORT: u32 = 8;
/// and, unless another primary has taken over by then, left behind.
const LOOKS_TO_GIVE_UP: u32 = 11;
const REPORT_EVERY: Duration = Duration::from_millis(1000);

/// A member lags with a write if it takes so many times as long as all others, and this much longer.
const LAG_FACTOR: u64 = 5;
const LAG_MIN: Duration = Duration::from_millis(5);
/// It is slow if it lags with most writes, during this time and at least so many.
const TRIAL: Duration = Duration::from_millis(5000);
const TRIAL_WRITES_MIN: u64 = 20;
/// Unless it is found slow again meanwhile.
const SLOW_FOR: Duration = Duration::from_millis(30_000);
/// Writes are timed once a trial has lasted this long and so many have lagged. Most trials end before.
const TIMED_AFTER: Duration = Duration::from_millis(1000);
const TIMED_AFTER_LAGGED: u64 = 5;
const TIMED_WRITES_MIN: u64 = 3;
/// A member that has missed a forwarded write gets its writes directly for this long.
const FORWARDING_PAUSE: Duration = Duration::from_millis(10_000);

#[derive(Debug, Default)]
struct Trial {
    since: Tick,
    writes: u64,
    lagged: u64,
    /// The sum of the times of the writes that lagged.
    lagged_micros: u64,
    /// The pings that have followed a write, and the sum of their round trips.
    pings: u64,
    ping_micros: u64,
}

impl Trial {
    /// A ping behind a write takes as long as the write, less the time at the member's disk.
    fn bottleneck(&self) -> Option<Bottleneck> {
        let ping = self.ping_micros.checked_div(self.pings).filter(|_| self.pings >= TIMED_WRITES_MIN)?;
        let write = self.lagged_micros.checked_div(self.lagged)?;
        Some(if ping * 2 >= write { Bottleneck::Link } else { Bottleneck::Disk })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Peers {
    look_at: Tick,
    report_at: Tick,
    /// Since when each owes an answer, and at how many looks it did.
    silent: BTreeMap<OsdId, (Tick, u32)>,
    trials: BTreeMap<OsdId, Trial>,
    /// Until when, and why, if that is known. This OSD may be among them.
    slow: BTreeMap<OsdId, (Tick, Option<Bottleneck>)>,
    missed_forward_at: BTreeMap<OsdId, Tick>,
}

impl Peers {
    /// A member has a write durable after `took`. `others`: how long all others took, if it is the last.
    pub(crate) fn on_prepared(&mut self, member: OsdId, took: Duration, others: Option<Duration>, now: Tick) {
        let lags = others.is_some_and(|others| took.0 >= (others.0 * LAG_FACTOR).max(others.0 + LAG_MIN.0));
        if lags {
            let trial = self.trials.entry(member).or_insert(Trial { since: now, ..Trial::default() });
            trial.lagged += 1;
            trial.lagged_micros += took.0;
        }
        let Some(trial) = self.trials.get_mut(&member) else { return };
        trial.writes += 1;
        if trial.writes < TRIAL_WRITES_MIN {
            return;
        }
        if trial.lagged * 2 <= trial.writes {
            self.trials.remove(&member);
        } else if trial.since + TRIAL <= now && lags {
            self.slow.insert(member, (now + SLOW_FOR, trial.bottleneck()));
            self.trials.remove(&member);
        }
    }

    pub(crate) fn on_timed_ping(&mut self, member: OsdId, round_trip: Duration) {
        if let Some(trial) = self.trials.get_mut(&member) {
            trial.pings += 1;
            trial.ping_micros += round_trip.0;
        }
    }

    pub(crate) fn pause_forwarding(&mut self, to: OsdId, now: Tick) {
        self.missed_forward_at.insert(to, now);
    }

    pub(crate) fn is_forwarding_paused(&self, to: OsdId, now: Tick) -> bool {
        self.missed_forward_at.get(&to).is_some_and(|at| now < *at + FORWARDING_PAUSE)
    }

    pub(crate) fn is_slow(&self, osd: OsdId) -> bool {
        self.slow.contains_key(&osd)
    }

    pub(crate) fn is_in_doubt(&self, osd: OsdId) -> bool {
        self.silent.get(&osd).is_some_and(|(_, looks)| *looks >= LOOKS_TO_DOUBT)
    }

    pub(crate) fn is_given_up(&self, osd: OsdId) -> bool {
        self.silent.get(&osd).is_some_and(|(_, looks)| *looks >= LOOKS_TO_GIVE_UP)
    }

    fn silent_for(&self, looks_min: u32) -> Vec<OsdId> {
        self.silent.iter().filter(|(_, (_, looks))| *looks >= looks_min).map(|(osd, _)| *osd).collect()
    }

    fn has_just_reached(&self, count: u32) -> bool {
        self.silent.values().any(|(_, looks)| *looks == count)
    }
}

impl Env {
    /// With each poll. Returns whether PGs have to look at their members.
    pub(crate) fn look_at_peers(&mut self) -> bool {
        let now = self.now;
        if now < self.peers.look_at {
            return false;
        }
        let due = self.peers.look_at;
        self.peers.look_at = now + LOOK_EVERY + Duration(self.view.timeout_slack().0 / u64::from(LOOKS_TO_REPORT));
        self.net.excuse_absent(&self.view);
        let before = std::mem::take(&mut self.peers.silent);
        for (osd, since) in self.net.silent_since() {
            let looks = before.get(&osd).filter(|(known, _)| *known == since).map_or(0, |(_, looks)| *looks);
            self.peers.silent.insert(osd, (since, looks.saturating_add(1)));
        }
        self.observe_delays(&before, due);
        self.peers.slow.retain(|_, (until, _)| now < *until);
        for (osd, trial) in &self.peers.trials {
            if trial.lagged >= TIMED_AFTER_LAGGED && trial.since + TIMED_AFTER <= now {
                self.net.time_next_write(*osd);
            }
        }
        self.ping();
        self.report_peers();
        !self.peers.slow.is_empty() || !self.peers.silent_for(LOOKS_TO_GIVE_UP).is_empty()
    }

    /// N7 in net.rs. `before` holds those that owed an answer at the previous look, and this one was `due` then.
    fn observe_delays(&mut self, before: &BTreeMap<OsdId, (Tick, u32)>, due: Tick) {
        let (now, silent) = (self.now, &self.peers.silent);
        // A timer is set for the look only while an answer is owed.
        if let Some(since) = silent.values().map(|(since, _)| *since).min() {
            self.net.timeouts.observe(now - due.max(since), now);
        }
        for (osd, (since, _)) in before {
            let has_answered = self.net.is_ready(*osd) && silent.get(osd).is_none_or(|(owed, _)| owed != since);
            // After a longer silence the link was replaced, and the cause may have been the network.
            if has_answered && now - *since < self.net.timeouts.silence_timeout(now) {
                self.net.timeouts.observe(now - *since, now);
            }
        }
    }

    pub(crate) fn next_look_at_peers(&self) -> Option<Tick> {
        let peers = &self.peers;
        (!peers.silent.is_empty() || !peers.slow.is_empty() || self.net.silent_since().next().is_some())
            .then_some(peers.look_at)
    }

    /// A request for no leases is answered whatever the peer's disk does.
    fn ping(&mut self) {
        let mut osds = self.peers.silent_for(LOOKS_TO_DOUBT);
        for osd in &osds {
            self.net.want(*osd, self.now, &self.view, &mut self.actions);
        }
        if self.peers.has_just_reached(LOOKS_TO_DOUBT) {
            // Networks fail by hosts and racks, and it may be this OSD that is cut off.
            osds = self.net.linked().collect();
        }
        for osd in osds {
            let ping = Message::LeaseRequest(LeaseRequest { asked_at: self.now, pgs: Vec::new() });
            self.net.send(osd, ping, self.now, &mut self.actions);
        }
    }

    fn report_peers(&mut self) {
        let unreachable = self.peers.silent_for(LOOKS_TO_REPORT);
        let is_due = self.peers.report_at <= self.now || self.peers.has_just_reached(LOOKS_TO_REPORT);
        if is_due && !(unreachable.is_empty() && self.peers.slow.is_empty()) {
            self.peers.report_at = self.now + REPORT_EVERY;
            self.report_causes(&unreachable);
            let (from, slow) = (self.me(), self.peers.slow.keys().copied().collect());
            self.control(ControlRequest::PeersFailing { from, slow, unreachable });
        }
    }

    fn report_causes(&mut self, unreachable: &[OsdId]) {
        let (me, now) = (self.me(), self.now);
        let dropping = unreachable.iter().copied().filter(|osd| self.net.drops_large_packets(*osd, now));
        // This OSD's own writes cross no link.
        let slow = self.peers.slow.iter().filter_map(|(osd, (_, bottleneck))| {
            (if *osd == me { Some(Bottleneck::Disk) } else { *bottleneck }).map(|bottleneck| (*osd, bottleneck))
        });
        let report = PathReport {
            from: me.into(),
            drops_large_packets: dropping.take(PATH_OSDS_MAX).collect(),
            slow: slow.take(PATH_OSDS_MAX).collect(),
            stuck: Vec::new(),
        };
        if !report.is_empty() {
            self.control(ControlRequest::PathReport(Box::new(report)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After 20 s of writes, with the microseconds that the member and the others take for each.
    fn is_found_slow(took: impl Fn(u64) -> (u64, u64)) -> bool {
        let mut peers = Peers::default();
        for write in 0..2000 {
            let (own, others) = took(write);
            peers.on_prepared(OsdId(1), Duration(own), Some(Duration(others)), Tick(write * 10_000));
        }
        peers.is_slow(OsdId(1))
    }

    #[test]
    fn only_a_member_that_lags_far_and_for_long_is_slow() {
        assert!(is_found_slow(|_| (10_000, 2000)));
        assert!(!is_found_slow(|_| (40_000, 10_000)), "four times");
        assert!(!is_found_slow(|_| (1000, 20)), "a network away");
        assert!(!is_found_slow(|write| (if write % 3 == 0 { 50_000 } else { 200 }, 200)), "now and then");
        assert!(!is_found_slow(|write| (if write < 400 { 50_000 } else { 200 }, 200)), "for four seconds");
    }

    #[test]
    fn the_link_is_blamed_if_pings_behind_writes_take_most_of_their_time() {
        let bottleneck = |ping: Option<u64>| {
            let mut peers = Peers::default();
            for write in 0..100 {
                peers.on_prepared(OsdId(1), Duration(100_000), Some(Duration(1000)), Tick(write * 100_000));
                ping.into_iter().for_each(|micros| peers.on_timed_ping(OsdId(1), Duration(micros)));
            }
            peers.slow[&OsdId(1)].1
        };
        let found = [Some(95_000), Some(300), None].map(bottleneck);
        assert_eq!(found, [Some(Bottleneck::Link), Some(Bottleneck::Disk), None]);
    }
}
