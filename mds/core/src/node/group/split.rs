//! Nodes whose histories have split (R14). A voter that was rolled back can give its vote twice, and two halves then
//! commit different entries. They may do so in the same term, where Raft sees no difference, so eras are compared.
//! The node with the higher revision notices it, and tells the others. None of them serves again until it is restarted,
//! and none takes a message from the other half, so that both histories stay intact.

use super::Origin;
use crate::node::{MetadataNode, NodeAction};
use crate::state::ClusterState;
use ashlar_types::MdsId;
use ashlar_types::history::Position;
use raft::eraftpb::{Message, MessageType};
use std::collections::BTreeSet;

/// Raft ignores this kind when it comes from a peer. `commit` has its usual meaning, and `index` and `log_term` are 0,
/// or two nodes whose histories differ.
const NOTICE: MessageType = MessageType::MsgUnreachable;
const NOTICE_TICKS: u64 = 2;

#[derive(Default)]
pub(super) struct Split {
    /// The first two nodes that were found to differ.
    between: Option<(MdsId, MdsId)>,
    /// The nodes that are known to differ from this one.
    other_half: BTreeSet<MdsId>,
}

/// Whether the history of `state` has gone another way than through `position`, and is not merely short of it.
fn contradicts(state: &ClusterState, position: Position) -> bool {
    position.revision <= state.view_revision() && !state.has_passed(position)
}

impl MetadataNode {
    pub(in crate::node) fn split_nodes(&self) -> Option<(MdsId, MdsId)> {
        self.group.split.between
    }

    pub(in crate::node) fn on_other_history(&mut self, node: MdsId) {
        self.group.split.between.get_or_insert((self.config.id, node));
        if self.group.split.other_half.insert(node) {
            // That index is of another log. This half needs a leader, which stops its OSDs.
            self.committed_elsewhere = 0;
        }
    }

    /// Returns whether the message may be of this node's history.
    pub(super) fn compare_histories(&mut self, from: MdsId, message: &Message, actions: &mut Vec<NodeAction>) -> bool {
        // A restore has ended any split that nodes from before it still announce.
        let counts =
            |origin: &Origin| self.group.members.contains(from) && !self.state.is_before_restore(origin.position);
        if let Some(Origin { position, .. }) = Origin::of(message).filter(counts) {
            let (kind, named) = (message.msg_type(), (MdsId(message.index), MdsId(message.log_term)));
            // Raft ignores a candidate while there is a leader. One that is ahead needs this node's position to compare.
            // One in a site that is cut off must learn what is committed, or it would accept the vote of a witness that
            // is rolled back later.
            let needs_answer = self.config.is_witness || position.revision > self.state.view_revision();
            if contradicts(&self.state, position) || (kind == NOTICE && named == (from, self.config.id)) {
                self.on_other_history(from);
            } else if kind == NOTICE && message.index != 0 {
                self.group.split.between.get_or_insert(named);
            } else if kind == MessageType::MsgRequestPreVote && self.leader.is_some() && needs_answer {
                self.send_notice(from, None, actions);
            }
        }
        !self.group.split.other_half.contains(&from)
    }

    /// The same for the state in a snapshot.
    pub(super) fn compare_states(&mut self, from: MdsId, theirs: &ClusterState) -> bool {
        let differs = contradicts(theirs, self.state.position()) || contradicts(&self.state, theirs.position());
        if differs {
            self.on_other_history(from);
        }
        !differs
    }

    pub(super) fn announce_split(&self, actions: &mut Vec<NodeAction>) {
        let Some(first) = self.split_nodes().filter(|_| self.group.ticks.is_multiple_of(NOTICE_TICKS)) else { return };
        for to in self.group.members.ids().filter(|node| *node != self.config.id) {
            let between = if self.group.split.other_half.contains(&to) { (self.config.id, to) } else { first };
            self.send_notice(to, Some(between), actions);
        }
    }

    fn send_notice(&self, to: MdsId, between: Option<(MdsId, MdsId)>, actions: &mut Vec<NodeAction>) {
        let (index, log_term) = between.map_or((0, 0), |(one, other)| (one.0, other.0));
        let (msg_type, from, commit) = (NOTICE.into(), self.config.id.0, self.committed());
        self.send(vec![Message { msg_type, from, to: to.0, index, log_term, commit, ..Message::default() }], actions);
    }
}
