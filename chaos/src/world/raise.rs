//! The cluster begins at level 7, and the operator runs `ashlar upgrade finish` under load until it succeeds.

use super::{Input, Phase, World};
use crate::clock::{Instant, MS};
use crate::features::Feature;
use crate::run::Reason;
use ashlar_mds_core::node::NodeEvent;
use ashlar_mds_core::state::ClusterState;
use ashlar_types::control::ControlRequest;
use ashlar_types::rng::Rng;
use ashlar_types::{Level, MdsId};

const STREAM: u64 = 0x7a;
/// The leader refuses the raise while a daemon is down (U2).
const RETRY_AFTER: Instant = 100 * MS;

#[derive(Debug)]
pub(super) struct Raise {
    rng: Rng,
    /// Drawn when the load begins.
    ask_at: Option<Instant>,
}

impl Raise {
    pub(super) fn new(seed: u64) -> Raise {
        Raise { rng: Rng::new(seed).fork(STREAM), ask_at: None }
    }
}

impl World {
    /// Whether the cluster is still at level 7.
    pub(super) fn awaits_raise(&self) -> bool {
        self.shape.features.has(Feature::Raise) && !self.truth.has_level(Level::EIGHT)
    }

    pub(super) fn drive_raise(&mut self) {
        if self.awaits_raise() {
            self.ask_for_raise();
        } else if self.raise.ask_at.take().is_some() && self.phase == Phase::Load {
            self.stats.used.set(Feature::Raise, true);
            // The raise has just been applied, so the leader's snapshot is unlikely to be durable yet.
            if let Some(leader) = self.mds_leader().filter(|_| self.raise.rng.one_in(3)) {
                self.crash_mds(leader);
                self.restart_mds_in(leader, 300 * MS);
            }
        }
    }

    fn ask_for_raise(&mut self) {
        // The second half of the load is left to the features that need level 8.
        let Raise { rng, ask_at } = &mut self.raise;
        let ask_at = ask_at.get_or_insert_with(|| self.now + rng.below(self.shape.load_time / 2));
        let request = ControlRequest::LevelRaise { level: Level::EIGHT, force: false };
        if self.now >= *ask_at && !self.operator.script.contains(&request) {
            *ask_at = self.now + RETRY_AFTER;
            self.trace(|| "the level is to be raised".to_owned());
            self.ask_as_operator(request);
        }
    }

    /// Gives a node the level of the daemon that `input` comes from, as the streams between real daemons do.
    pub(super) fn report_levels(&mut self, to: MdsId, input: &Input) {
        if !self.awaits_raise() {
            return;
        }
        let level = Level::NEWEST;
        match input {
            Input::Raft { from, .. } => self.step_mds(to, NodeEvent::PeerLevel { peer: *from, level }),
            Input::Request { request, .. } => match &**request {
                ControlRequest::OsdHeartbeat(heartbeat) => {
                    self.step_mds(to, NodeEvent::OsdLevel { osd: heartbeat.osd, boot: heartbeat.boot, level });
                }
                ControlRequest::LevelRaise { .. } => self.report_gateway_levels(to),
                _ => {}
            },
            _ => {}
        }
    }

    /// Only the gateways of local pools are registered (locality.rs), and they send no heartbeats by themselves.
    fn report_gateway_levels(&mut self, to: MdsId) {
        for (gateway, host) in self.operator.gateway_hosts.clone() {
            // The leader assumes the same of a gateway that has not reported its host.
            let host = if host.is_empty() { gateway.clone() } else { host };
            let request = ControlRequest::GatewayHeartbeat { gateway, host, level: Level::NEWEST };
            self.step_mds(to, NodeEvent::Request { id: u64::MAX, request });
        }
    }

    pub(super) fn unraised(&self) -> Option<String> {
        let is_behind = self.awaits_raise() || self.states().any(|state| state.level() < Level::EIGHT);
        is_behind.then(|| "not all metadata nodes have reached level 8".to_owned())
    }

    /// U5: no node would replay the entries of level 7 at its next start.
    pub(super) fn check_raise_saved(&self) -> Result<(), Reason> {
        for (id, mds) in self.mds.iter().filter(|_| self.shape.features.has(Feature::Raise)) {
            let level = ClusterState::decode(&mds.durable.snapshot.data).map(|state| state.level());
            if level != Ok(Level::EIGHT) {
                return Err(Reason::Stores(format!("U5: the durable snapshot of {id} is at {level:?}")));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::aim::Aim;
    use crate::features::Feature;
    use crate::run::{Options, run_seed};
    use crate::world::together::draw_features;

    #[test]
    fn the_level_is_raised_among_the_faults_of_other_features() {
        let options = |seed: u64| Options { aim: Some(Aim::Together), is_coded: seed % 2 == 1, ..Options::default() };
        let seeds = (0..100).filter(|seed| draw_features(*seed, options(*seed)).has(Feature::Raise)).take(4);
        let mut raised_under_load = 0;
        for report in seeds.map(|seed| run_seed(seed, options(seed))) {
            assert!(report.failure.is_none(), "{report}");
            raised_under_load += u32::from(report.stats.used.has(Feature::Raise));
        }
        assert!(raised_under_load > 0, "no raise was applied while the load ran");
    }
}
