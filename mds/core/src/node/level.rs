//! The node's part in upgrades: a raise of the cluster's level, and a cluster that is opened below [`Level::OLDEST`].
//! U3: below that level a node replays its log and takes part in elections. It serves only what a raise needs, and writes
//! no command and no snapshot of its own, so the release that wrote its directory can still start it.
//! U4: such a node exchanges no Raft messages with older programs. As their leader, it would stop a cluster that they serve.
//! U5: every node takes a snapshot once it has applied a raise, so that it never replays the entries of a lower level again.

use super::{MetadataNode, NodeAction};
use crate::state::Command;
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::{Level, Tick};

impl MetadataNode {
    /// Whether the state that this node has applied is below the oldest level at which it serves (U3).
    pub fn needs_finish(&self) -> bool {
        self.state.level() < Level::OLDEST
    }

    /// Only a leader that has applied its log knows that it is the cluster that is behind, and not this node.
    pub(super) fn check_level(&self) -> Result<(), ControlError> {
        if !self.needs_finish() {
            return Ok(());
        }
        self.check_up_to_date()?;
        Err(ControlError::needs_finish(self.state.level()))
    }

    /// U3. The only raise from below the oldest level is the one to the newest.
    pub(super) fn check_served(&self, request: &ControlRequest) -> Result<(), ControlError> {
        let is_partial_raise = matches!(request, ControlRequest::LevelRaise { level, .. } if *level < Level::NEWEST);
        if request.is_served_at_any_level() && !is_partial_raise { Ok(()) } else { self.check_level() }
    }

    /// Logs right behind the raise what the leader could not log before it, and answers once all of that is applied. So
    /// its era precedes its other commands (R14), and TLS is on when `upgrade finish` returns. If those entries are lost,
    /// the next leader proposes its own.
    pub(super) fn propose_raise(
        &mut self,
        id: u64,
        level: Level,
        raise: ControlRequest,
        deadline: Tick,
        actions: &mut Vec<NodeAction>,
    ) {
        let index = self.raft.raft.raft_log.last_index() + 1;
        self.propose(id, Command::Request(raise), deadline, actions);
        if self.raft.raft.raft_log.last_index() < index {
            return;
        }
        self.begin_era();
        if let Some(found) = self.certificates_change(level) {
            // Raft has just accepted the raise.
            let _ = self.raft.propose(Vec::new(), found.encode());
        }
        self.requests.forget_write(index);
        self.await_entry(id, deadline, actions);
    }
}
