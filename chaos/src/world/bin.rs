//! Volumes that go to the bin with their snapshots, clones and jobs, and are restored a moment later.

use super::client::volume_name;
use super::{Input, World};
use crate::clock::MS;
use crate::features::Feature;
use crate::net::ProcId;
use ashlar_types::control::{AttachMode, BinInfo, ControlReply, ControlRequest};
use ashlar_types::rng::Rng;

/// Each visit gives the volume and its snapshots new gateways.
pub(super) const CLIENTS_MAX: usize = 24;

impl World {
    /// The request that attaches the volume again finds it in the bin.
    pub fn put_in_bin(&mut self, rng: &mut Rng) {
        if !self.is_operator_idle() || self.clients.len() >= CLIENTS_MAX {
            return;
        }
        let volume = u32::try_from(rng.below(u64::from(self.volume_count()))).expect("few");
        self.trace(|| format!("volume {volume} goes to the bin"));
        let name = volume_name(volume);
        for disk in self.release_snapshots(volume).into_iter().chain([name.clone().into()]) {
            self.ask_as_operator(ControlRequest::Detach { name: disk, gateway: None });
        }
        // The default bin would lose the volume if a disk filled, and does not keep one that wipes its freed blocks.
        // Level 7 has none.
        let is_kept = !self.may_lack_room() && !self.shape.wipes_freed && !self.awaits_raise();
        let is_default = self.shape.features.has(Feature::Undo) && is_kept;
        self.ask_as_operator(ControlRequest::VolumeToBin {
            name,
            with_snapshots: true,
            retention: (!is_default).then_some(1 << 28),
            at: 0,
        });
        self.push_attach(volume, AttachMode::Force);
    }

    pub(super) fn bin(&self) -> Vec<BinInfo> {
        match self.newest_state().and_then(|state| state.query(&ControlRequest::BinList)) {
            Some(Ok(ControlReply::Bin(bin))) => bin,
            _ => Vec::new(),
        }
    }

    /// Puts the restore of a volume ahead of the operator's next request. Returns false if the bin is empty. A late copy
    /// of a request can put a volume there whenever it is detached.
    pub(super) fn restore_from_bin(&mut self) -> bool {
        let Some(entry) = self.bin().into_iter().find(|entry| !super::undo::is_mistake(&entry.name)) else {
            return false;
        };
        self.operator.script.push_front(ControlRequest::BinRestore { volume: entry.id, name: None });
        let at = self.now + self.rng.below(300 * MS);
        self.put(at, ProcId::Operator, Input::WatchAgain);
        true
    }
}
