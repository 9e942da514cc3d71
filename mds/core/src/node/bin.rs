//! What has expired in the bin is purged by the leader, in a window of the day (docs/internals/control-plane.md#the-bin). The state has no clock, and this node
//! only the one that its shell hands in: without it nothing expires.

use super::{MetadataNode, NodeAction};
use crate::state::Command;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::{Tick, VolumeId};

/// Volumes in one command: each begins a barrier, of which every OSD and gateway is told.
const PURGED_AT_ONCE: usize = 16;
/// Seconds between two looks, each of which goes through all volumes.
const LOOK_SECONDS: u64 = 5;

/// The wall clock, as the shell has told it last.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Wall {
    /// Seconds since 1970.
    pub(super) unix: Option<u64>,
    looked: u64,
}

impl MetadataNode {
    pub(super) fn on_wall_clock(&mut self, unix: u64) {
        self.wall.unix = Some(unix);
        if self.is_leader() && self.state.is_bin_clock_due(unix) {
            self.propose_own(Command::BinClock { now: unix });
        }
        // A clock that was set back looks again at once.
        let is_due = unix.abs_diff(self.wall.looked) >= LOOK_SECONDS;
        let window = self.state.settings().bin_window.unwrap_or(self.config.bin_window);
        if !self.is_leader() || !is_due || !window.contains(unix) || self.state.bin_clock_step(unix).is_some() {
            return;
        }
        self.wall.looked = unix;
        let volumes = self.state.bin_expired(unix, PURGED_AT_ONCE);
        if !volumes.is_empty() {
            self.propose_own(Command::BinExpire { volumes, now: unix });
        }
        let snapshots = self.state.undo_expired(unix, PURGED_AT_ONCE);
        if !snapshots.is_empty() {
            self.propose_own(Command::UndoExpire { snapshots, now: unix });
        }
    }

    /// By this clock, and not by that of whoever asks; outside of the window too. What has not expired costs no entry. Who brings the volume back at that
    /// moment, and deletes it again when he has heard that it is back, is not purged: this command stands before his then, and finds nothing in the bin.
    pub(super) fn on_purge_expired(
        &mut self,
        id: u64,
        volume: VolumeId,
        secure: bool,
        deadline: Tick,
        actions: &mut Vec<NodeAction>,
    ) {
        let Some(now) = self.wall.unix.filter(|now| self.state.bin_clock_step(*now).is_none()) else {
            return self.reply(id, Err(ControlError::Busy), actions);
        };
        if !self.state.is_expired(volume, now) {
            return self.reply(id, Ok(ControlReply::Bin(Vec::new())), actions);
        }
        let command = match secure {
            true => Command::Request(ControlRequest::BinWipe { volume, at: now }),
            false => Command::BinExpire { volumes: vec![volume], now },
        };
        self.propose(id, command, deadline, actions);
    }
}
