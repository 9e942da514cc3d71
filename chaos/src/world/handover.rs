//! A gateway restarts in place: its successor keeps the boot id and continues the session, without a barrier
//! (client/src/shell/gateway/succession.rs). Frames of the old process may still be on their way to the OSDs.

use super::client::ClientState;
use super::{Phase, World};
use crate::aim::Aim;
use crate::clock::MS;
use crate::plant::Plant;
use ashlar_client::core::SessionProgress;

/// Of the moments at which a gateway has no request in flight.
const HANDOVERS_PERMILLE: u64 = 20;

impl World {
    /// Returns whether the process has ended.
    pub(super) fn maybe_hand_over(&mut self, id: u32) -> bool {
        use Aim::{BreakConnections, SlowNodes, Snapshots, TakeOver, Uniform};
        let is_drawn = matches!(self.aim(), Some(BreakConnections | SlowNodes | Snapshots | TakeOver | Uniform));
        let is_wanted = self.plant.is_none_or(|plant| plant == Plant::HandoverForgetsNumbers);
        let client = &self.clients[&id];
        let ClientState::Running(session) = &client.state else { return false };
        // A write to a shared volume can fail with an unknown outcome, and the real gateway then hands nothing over.
        let is_idle = session.is_idle() && client.sizing.work.is_none() && self.shape.sharers <= 1;
        // A later client with this boot id is the same process, which has opened the volume anew and hands over only once.
        let is_idle = is_idle && self.clients.range(id + 1..).all(|(_, later)| later.boot != client.boot);
        let mut rng = self.rng.clone().fork(0x5c ^ self.stats.requests << 8);
        if !(is_drawn && is_wanted && is_idle && self.phase == Phase::Load && rng.permille(HANDOVERS_PERMILLE)) {
            return false;
        }
        let progress = if self.plant.is_some() { SessionProgress::default() } else { session.progress() };
        let handed = (client.session, progress);
        self.trace(|| format!("client {id} hands its session over"));
        self.crash_client(id);
        self.clients.get_mut(&id).expect("it was just there").handed_over = Some(handed);
        self.stats.handovers += 1;
        self.restart_client_in(id, rng.between(1, 30) * MS);
        true
    }
}

#[cfg(test)]
mod tests {
    use crate::aim::Aim;
    use crate::run::{Options, run_seed};

    #[test]
    fn sessions_are_handed_over_under_faults() {
        let options = Options { aim: Some(Aim::BreakConnections), ..Options::default() };
        let passed = (0..8).map(|seed| run_seed(seed, options)).inspect(|it| assert!(it.failure.is_none(), "{it}"));
        assert!(passed.map(|report| report.stats.handovers).sum::<u64>() >= 4);
    }
}
