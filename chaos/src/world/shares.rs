//! Volumes with shares: their requests wait in front of the PGs, and all that the checkers ask for must hold as it does without.

use super::World;
use crate::aim::Aim;
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;
use ashlar_types::qos::{Qos, Share};

/// So little that the few requests of simulated clients wait.
pub(super) const DEPTH: usize = 2;

impl World {
    /// Before anybody writes to it.
    pub(super) fn give_share(&mut self, volume: Name) {
        if self.aim() == Some(Aim::Shares) {
            let weight = *self.rng.choose(&[1, 300, 3000, Share::WEIGHT_MAX]).expect("not empty");
            let reserved_iops = *self.rng.choose(&[0, 0, 50, 100_000]).expect("not empty");
            let qos = Box::new(Qos { share: Share { weight, reserved_iops }, ..Qos::default() });
            self.ask_as_operator(ControlRequest::VolumeSetQos { names: vec![volume], qos });
        }
    }
}
