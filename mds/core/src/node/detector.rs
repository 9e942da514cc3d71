//! Who is up: the leader's memory of heartbeats (N3).
//! F1: only time in which this node ran counts. After a pause of its own, every OSD has as much time left as before it.
//! F2: a suspicion is followed up only if nothing is heard after it; a refused connection proves nothing (R5).
//! F3: of a PG's in-sync members, the one that was heard last goes down last. The PG waits for that one (R2), so it has to be the likeliest to live.
//! F4: the timeouts grow with this node's recent delays and with those of the OSD (slack.rs).
//! F5: in a large cluster, a delay that many OSDs share counts as this node's own. Marking them down would change thousands
//! of PGs, and that work would make the others late too.

use super::NodeConfig;
use super::slack::Slack;
use crate::state::{ClusterState, Command, Verdict};
use ashlar_types::control::{OsdHeartbeat, OsdUsage, control_delay};
use ashlar_types::perf::{OsdPerf, PerfReport};
use ashlar_types::{BootId, Duration, LayerId, OsdId, Revision, SessionId, Tick, VolumeId};
use std::collections::BTreeMap;

/// Suspicions taken from one heartbeat.
const SUSPECTS_MAX: usize = 256;
/// The most layers that an OSD reports at a time.
const LAYERS_PER_HEARTBEAT: usize = 2048;
/// With thousands of busy volumes every heartbeat is full, and merges must not wait for ever.
const LAYERS_WAIT_MAX: Duration = Duration::from_millis(120_000);
/// F3: so long a new leader waits to hear any member of a PG. They have to find it first, and until then it can't tell the living from the dead.
const SEARCH_MAX: Duration = Duration::from_millis(5000);
/// While OSDs find a new leader at shorter intervals than this and two control delays, the others may be on their way.
const ARRIVAL_GAP: Duration = Duration::from_millis(500);
/// Bounds that wait.
const ARRIVALS_MAX: Duration = Duration::from_millis(60_000);
/// The default period of an OSD's heartbeats.
pub(super) const PERIOD_MIN: Duration = Duration::from_millis(150);
/// Three heartbeats still fit into `osd_silence_max`.
const PERIOD_MAX: Duration = Duration::from_millis(500);
/// Between those limits, the leader gets 2,400 heartbeats a second.
const PERIOD_PER_OSD: Duration = Duration::from_micros(417);
/// The period shrinks only by this much in a tick, because each OSD learns of that with its next heartbeat.
const PERIOD_STEP: Duration = Duration::from_millis(1);
/// F5 applies to clusters with more OSDs than this.
const CROWD_MIN: usize = 32;
/// A proposal may be lost with the lead.
const VERDICT_AGAIN: Duration = Duration::from_millis(1000);

pub(super) struct Heard {
    pub(super) boot: BootId,
    since: Tick,
    pub(super) at: Tick,
    pub(super) suspected: Option<Tick>,
    /// When its going down or coming up was last proposed; not again until `osd_silence_max` later.
    proposed: Option<Tick>,
    /// `None` until it was heard.
    pub(super) usage: Option<OsdUsage>,
    /// Of the view that it has told of last.
    pub(super) view: Revision,
    /// Blocks of each layer.
    pub(super) layers: BTreeMap<LayerId, u64>,
    /// Whether all of its heartbeats so far were full of layers, so that `layers` is incomplete.
    pub(super) has_more_layers: bool,
    /// All that it has told, each stage as it was told last.
    perf: PerfReport,
    /// From the delays of its heartbeats.
    slack: Slack,
}

#[derive(Default)]
pub(super) struct Detector {
    /// The time for which this node has led and run (F1).
    ran: Tick,
    osds: BTreeMap<OsdId, Heard>,
    /// The revision at which a PG has changed last, and since when it is that.
    quiet: Option<(Revision, Tick)>,
    /// So many primaries were out of place before some were sent back just now.
    out_of_place: Option<usize>,
    /// When verdicts on reservations were last proposed.
    verdicts: BTreeMap<(VolumeId, Revision), Tick>,
    /// When workers of jobs were heard last, or first missed.
    workers: BTreeMap<SessionId, Tick>,
    /// The node's own, as of the last tick.
    own_slack: Slack,
    /// How much longer than [`PERIOD_MIN`] the OSDs are asked to wait between heartbeats.
    period_extension: Duration,
    /// When the last OSD was heard for the first time.
    last_arrival: Tick,
    /// The node takes these three: whether a heartbeat has come, the OSDs to ask for one, and the blocks that layers have
    /// gained. A loss of blocks wraps around.
    pub(super) has_news: bool,
    pub(super) probes: Vec<OsdId>,
    pub(super) block_changes: Vec<(LayerId, u64)>,
}

impl Detector {
    /// The time for which this node has led and run.
    pub(super) fn ran(&self) -> Tick {
        self.ran
    }

    pub(super) fn period_extension(&self) -> Duration {
        self.period_extension
    }

    /// F4
    pub(super) fn slack_for(&self, heard: &Heard) -> Duration {
        self.own_slack.max(heard.slack).get()
    }

    pub(super) fn worker_heard(&mut self, worker: SessionId) {
        self.workers.insert(worker, self.ran);
    }

    /// Adds those that were never heard, so that their time runs.
    pub(super) fn forget_workers_but(&mut self, workers: impl Iterator<Item = SessionId>) {
        let before = std::mem::take(&mut self.workers);
        self.workers = workers.map(|worker| (worker, before.get(&worker).copied().unwrap_or(self.ran))).collect();
    }

    pub(super) fn is_worker_silent(&self, worker: SessionId, patience: Duration) -> bool {
        self.workers.get(&worker).is_some_and(|at| *at + patience <= self.ran)
    }

    /// A heartbeat of the OSD's present process. Gives a command if it was taken for dead.
    pub(super) fn on_heartbeat(
        &mut self,
        state: &ClusterState,
        heartbeat: OsdHeartbeat,
        config: &NodeConfig,
    ) -> Option<Command> {
        let (osd, boot, now) = (heartbeat.osd, heartbeat.boot, self.ran);
        let period = Duration(PERIOD_MIN.0 + self.period_extension.0);
        if self.entry(osd, boot).usage.is_none() {
            self.last_arrival = now;
        }
        self.has_news = true;
        let heard = self.osds.get_mut(&osd).expect("it was just entered");
        if heard.usage.is_some() {
            heard.slack.observe(now - (heard.at + period));
        } else if state.osd_count() > CROWD_MIN {
            // F5: OSDs that were slow to find this leader are still busy with its view and their reports.
            heard.slack.observe(now - heard.since);
        }
        heard.at = now;
        heard.suspected = None;
        heard.usage = Some(*heartbeat.usage);
        heard.view = heartbeat.view;
        heard.has_more_layers &= heartbeat.layers.len() >= LAYERS_PER_HEARTBEAT && now - heard.since < LAYERS_WAIT_MAX;
        for (layer, blocks) in heartbeat.layers {
            let before = if blocks == 0 { heard.layers.remove(&layer) } else { heard.layers.insert(layer, blocks) };
            if before.unwrap_or(0) != blocks {
                self.block_changes.push((layer, blocks.wrapping_sub(before.unwrap_or(0))));
            }
        }
        heard.perf.extend(heartbeat.perf);
        if !state.is_up(osd) {
            let due = heard.proposed.is_none_or(|at| now - at > config.osd_suspect_grace);
            let again = due && state.can_be_up_again(osd);
            heard.proposed = if again { Some(now) } else { heard.proposed };
            return again.then_some(Command::OsdUp { osd, boot });
        }
        heard.proposed = None;
        for (suspect, boot) in heartbeat.suspects.into_iter().take(SUSPECTS_MAX) {
            self.on_suspicion(state, suspect, boot);
        }
        None
    }

    /// F1: the wait of a heartbeat at this node is no silence of its OSD.
    pub(super) fn on_queued(&mut self, osds: &[OsdId]) {
        for osd in osds {
            if let Some(heard) = self.osds.get_mut(osd) {
                heard.at = self.ran;
            }
        }
    }

    pub(super) fn on_suspicion(&mut self, state: &ClusterState, osd: OsdId, boot: BootId) {
        if state.is_present(osd, boot) && state.is_up(osd) {
            let now = self.ran;
            let suspected = &mut self.entry(osd, boot).suspected;
            let is_new = suspected.is_none();
            suspected.get_or_insert(now);
            if is_new && self.period_extension > Duration::ZERO {
                self.probes.push(osd);
            }
        }
    }

    /// Called once per tick of `span`. Gives the commands for those who are no longer heard.
    pub(super) fn check(
        &mut self,
        state: &ClusterState,
        span: Duration,
        own_slack: Slack,
        config: &NodeConfig,
    ) -> Vec<Command> {
        self.ran = self.ran + span;
        let own_slack = own_slack.max(self.shared_slack(state));
        self.own_slack = own_slack;
        let (now, mut slack_max) = (self.ran, own_slack);
        for (osd, heard) in &mut self.osds {
            heard.slack.decay();
            if state.is_up(*osd) {
                slack_max = slack_max.max(heard.slack);
            } else {
                // Silence counts from when it comes up.
                heard.at = now;
                heard.suspected = None;
            }
        }
        let (mut silent, distance, mut count) = (Vec::new(), state.sites().timeout_slack(), 0);
        let has_arrivals = now - self.last_arrival < ARRIVAL_GAP + Duration(2 * control_delay(state.osd_count()).0);
        for (osd, boot) in state.osds_up() {
            count += 1;
            let heard = self.entry(osd, boot);
            let slack = own_slack.max(heard.slack).get();
            let is_queued = heard.usage.is_none() && has_arrivals && now - heard.at < ARRIVALS_MAX;
            let is_silent = |slack: Duration| heard.at + config.osd_silence_max + distance + slack <= now && !is_queued;
            // F3: with the largest slack, every member that was heard earlier is silent too.
            let (silence, long_silence) = (is_silent(slack), is_silent(slack_max.get()));
            let suspicion = heard.suspected.is_some_and(|at| at + config.osd_suspect_grace + distance + slack <= now);
            let due = heard.proposed.is_none_or(|at| now - at >= config.osd_silence_max);
            let may_be_searching = heard.usage.is_none() && now - heard.at < SEARCH_MAX;
            let can_go = || self.is_outlived(state, osd) && !(may_be_searching && self.is_worth_awaiting(state, osd));
            if due && ((long_silence && !may_be_searching) || ((silence || suspicion) && can_go())) {
                self.entry(osd, boot).proposed = Some(now);
                silent.push((osd, boot));
            }
        }
        // A leader that is late sheds load by asking for fewer heartbeats, as that of a large cluster does.
        let period = (PERIOD_PER_OSD.0 * count).max(own_slack.get().0 / 2).clamp(PERIOD_MIN.0, PERIOD_MAX.0);
        let shrunk = self.period_extension.0.saturating_sub(PERIOD_STEP.0);
        self.period_extension = Duration(shrunk.max(period - PERIOD_MIN.0));
        // F3
        silent.sort_by_key(|(osd, _)| self.last_heard(state, *osd));
        silent.into_iter().map(|(osd, boot)| Command::OsdDown { osd, boot }).collect()
    }

    /// F5: the slack that a quarter of the OSDs have earned by late heartbeats, or that the present silence of three
    /// fifths would earn. A lost site has only half of them, and is noticed as early as ever.
    fn shared_slack(&self, state: &ClusterState) -> Slack {
        if self.osds.len() <= CROWD_MIN {
            return Slack::default();
        }
        let up = self.osds.iter().filter(|(osd, _)| state.is_up(**osd)).map(|(_, heard)| heard);
        let (mut slacks, mut heard_at): (Vec<_>, Vec<_>) = up.map(|heard| (heard.slack, heard.at)).unzip();
        let count = slacks.len();
        if count <= CROWD_MIN {
            return Slack::default();
        }
        let mut slack = *slacks.select_nth_unstable(count * 3 / 4).1;
        let silent_since = *heard_at.select_nth_unstable(count * 3 / 5).1;
        slack.observe(self.ran - (silent_since + PERIOD_MIN + self.period_extension));
        slack
    }

    /// F3: whether each PG that would go on without this OSD keeps a member that was heard later. Members on a lost host break no connection, so they
    /// count as up for longer than a live one that is suspected.
    fn is_outlived(&self, state: &ClusterState, osd: OsdId) -> bool {
        let own = self.last_heard(state, osd);
        state.in_sync_sets_with(osd).all(|in_sync| {
            let others = in_sync.iter().copied().filter(|other| *other != osd && state.is_up(*other));
            others.map(|other| self.last_heard(state, other)).max().is_none_or(|latest| latest > own)
        })
    }

    /// After the loss of a site, an OSD may try several dead nodes before it finds the leader. A 2+2 pool needs both
    /// remaining copies, so marking the slower one as down would stop writes until it has joined again.
    fn is_worth_awaiting(&self, state: &ClusterState, osd: OsdId) -> bool {
        state.is_needed_for_stretched_writes(osd, |other| state.is_up(other) && self.last_heard(state, other).is_some())
    }

    /// `None` if this leader has never heard its present process. The id orders those of one tick.
    fn last_heard(&self, state: &ClusterState, osd: OsdId) -> Option<(Tick, OsdId)> {
        let heard = self.osds.get(&osd)?;
        (heard.usage.is_some() && state.is_present(osd, heard.boot)).then_some((heard.at, osd))
    }

    /// Called after [`Detector::check`]. Gives a command once no PG has changed for long and primaries are not where
    /// they were meant to be. An eighth at a time, so that only so many PGs activate at once. Snapshots and the like don't count: a cloud has no
    /// pause between them.
    pub(super) fn rebalance(&mut self, state: &ClusterState, config: &NodeConfig) -> Option<Command> {
        const PGS_AT_ONCE_MIN: usize = 8;
        const BETWEEN_ROUNDS: Duration = Duration::from_millis(1000);
        let (revision, now) = (state.pgs_revision(), self.ran);
        let (_, since) = *self.quiet.insert(match self.quiet {
            Some((seen, since)) if seen == revision => (seen, since),
            _ => (revision, now),
        });
        let is_due = now - since >= config.rebalance_after;
        let before = self.out_of_place.take_if(|_| is_due || now - since >= BETWEEN_ROUNDS);
        if !is_due && before.is_none() {
            return None;
        }
        let mut pgs: Vec<_> = state.out_of_place().collect();
        // Primaries that hand over again at once must not be sent back each second.
        if !is_due && before <= Some(pgs.len()) {
            return None;
        }
        (self.quiet, self.out_of_place) = (None, Some(pgs.len()));
        pgs.truncate((pgs.len() / 8).max(PGS_AT_ONCE_MIN));
        (!pgs.is_empty()).then_some(Command::Rebalance { pgs })
    }

    /// `span` is meant for the default period.
    pub(super) fn was_heard_within(&self, osd: OsdId, span: Duration) -> bool {
        self.osds
            .get(&osd)
            .is_some_and(|heard| heard.usage.is_some() && self.ran - (heard.at + self.period_extension) <= span)
    }

    pub(super) fn heard(&self) -> impl Iterator<Item = (OsdId, &Heard)> {
        self.osds.iter().map(|(osd, heard)| (*osd, heard))
    }

    pub(super) fn heard_of(&self, osd: OsdId) -> Option<&Heard> {
        self.osds.get(&osd)
    }

    /// Whether this was not proposed a moment ago.
    pub(super) fn proposes(&mut self, verdict: &Verdict) -> bool {
        let now = self.ran;
        self.verdicts.retain(|_, at| now - *at < VERDICT_AGAIN);
        let key = (verdict.volume, verdict.since);
        // Asking must not renew the time, or a lost proposal would never be repeated.
        !self.verdicts.contains_key(&key) && self.verdicts.insert(key, now).is_none()
    }

    pub(super) fn perf(&self) -> impl Iterator<Item = OsdPerf> + '_ {
        let heard = self.osds.iter().filter(|(_, heard)| heard.usage.is_some());
        heard.map(|(osd, heard)| OsdPerf { osd: *osd, boot: heard.boot, stages: heard.perf.clone() })
    }

    /// A process seen for the first time begins with a full grace period.
    fn entry(&mut self, osd: OsdId, boot: BootId) -> &mut Heard {
        let now = self.ran;
        let fresh = || Heard {
            boot,
            since: now,
            at: now,
            suspected: None,
            proposed: None,
            usage: None,
            view: Revision(0),
            layers: BTreeMap::new(),
            has_more_layers: true,
            perf: PerfReport::new(),
            slack: Slack::default(),
        };
        let heard = self.osds.entry(osd).or_insert_with(fresh);
        if heard.boot != boot {
            let layers = std::mem::replace(heard, fresh()).layers;
            self.block_changes.extend(layers.into_iter().map(|(layer, blocks)| (layer, blocks.wrapping_neg())));
        }
        heard
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_is_repeated_however_often_it_is_due() {
        let (mut detector, verdict) =
            (Detector::default(), Verdict { volume: VolumeId(1), since: Revision(1), is_kept: true });
        let is_proposed = |_: &u32| {
            detector.ran = detector.ran + Duration::from_millis(250);
            detector.proposes(&verdict)
        };
        assert_eq!((0..9).filter(is_proposed).collect::<Vec<_>>(), [0, 4, 8]);
    }
}
