//! The time that is added to a timeout because of recent delays, as in Lifeguard (Dadgar, Phillips and Currey, 2018).
//! A node that is late itself, or whose peer was late and alive, takes longer to conclude that this peer is dead.

use super::MetadataNode;
use ashlar_types::Duration;

/// Shorter delays are scheduling noise. A quiet cluster therefore has no slack at all.
const NOISE: Duration = Duration::from_millis(100);
/// Bounds how much later a real failure is noticed.
const SLACK_MAX: Duration = Duration::from_millis(5000);
/// Below the time for which a new leader waits for OSDs, which a leader without a majority would otherwise keep away.
pub(super) const RAFT_SLACK_MAX: Duration = Duration::from_millis(3000);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slack(Duration);

impl Slack {
    pub(super) fn observe(&mut self, delay: Duration) {
        if delay > NOISE {
            self.0 = self.0.max(Duration(delay.0.saturating_mul(2)).min(SLACK_MAX));
        }
    }

    /// Called once a tick. The slack halves in four seconds, and the largest is gone after half a minute.
    pub(super) fn decay(&mut self) {
        self.0 = Duration(self.0.0.saturating_sub(self.0.0 / 128 + 500));
    }

    pub(super) fn get(self) -> Duration {
        self.0
    }
}

#[derive(Default)]
pub(super) struct Lateness {
    /// From this node's own delays.
    pub(super) own: Slack,
    /// From the delays of the other nodes' messages.
    pub(super) peers: Slack,
    /// Whether the shell has not been receiving for so long that the next tick proves nobody's silence.
    pub(super) is_deaf: bool,
    /// The ticks by which this leader has put off its next check of the majority.
    held_ticks: usize,
}

impl MetadataNode {
    pub(super) fn on_receiving_late(&mut self, by: Duration) {
        self.lateness.own.observe(by);
        self.lateness.is_deaf |= by >= self.config.osd_silence_max;
    }

    /// The ticks that are added to Raft's timeouts.
    pub(super) fn raft_slack_ticks(&self) -> usize {
        self.config.ticks_in(self.lateness.own.max(self.lateness.peers).get().min(RAFT_SLACK_MAX))
    }

    /// A message has come from a node whose previous one came `gap_ticks` ago.
    pub(super) fn observe_peer_gap(&mut self, gap_ticks: u64) {
        // After a longer gap the node was gone, which says nothing about delays.
        if gap_ticks <= (self.config.election_ticks_max + self.raft_slack_ticks()) as u64 {
            let late_ticks = gap_ticks.saturating_sub(self.config.heartbeat_ticks as u64);
            self.lateness.peers.observe(Duration(late_ticks * self.config.tick.0));
        }
    }

    pub(super) fn tick_raft(&mut self) {
        // The period of a leader's check of its majority cannot be set, so its counter is held back instead.
        if self.raft.raft.election_elapsed == 0 {
            self.lateness.held_ticks = 0;
        } else if self.is_leader()
            && self.raft.raft.lead_transferee.is_none()
            && self.lateness.held_ticks < self.raft_slack_ticks()
        {
            self.lateness.held_ticks += 1;
            self.raft.raft.election_elapsed -= 1;
        }
        self.set_election_timeout();
        self.raft.tick();
        self.lateness.own.decay();
        self.lateness.peers.decay();
    }
}
