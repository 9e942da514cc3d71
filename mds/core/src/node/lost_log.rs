//! A follower whose data directory was rolled back or emptied lacks entries that it has acknowledged. Raft assumes
//! that this never happens: the leader would not send them again, and the follower would commit what it does not have.
//! Its vote could also elect a node that lacks committed entries.

use super::group::Origin;
use super::{MetadataNode, NodeAction, NodeError};
use ashlar_types::MdsId;
use raft::eraftpb::{Message, MessageType};
use raft_prost::Message as _;

impl MetadataNode {
    /// Looks at a message before Raft does. Returns whether Raft is to see it.
    pub(super) fn check_for_lost_log(&mut self, message: &mut Message, actions: &mut Vec<NodeAction>) -> bool {
        let log = &self.raft.raft.raft_log;
        if self.members().contains(MdsId(message.from)) {
            self.committed_elsewhere = self.committed_elsewhere.max(message.commit);
        }
        match message.msg_type() {
            // Only an entry of the leader's own term proves that the logs agree up to it.
            MessageType::MsgHeartbeat
                if message.commit > log.committed && !log.match_term(message.commit, message.term) =>
            {
                message.commit = log.committed;
                // Raft never rejects a heartbeat, so the flag is free.
                let msg_type = MessageType::MsgHeartbeatResponse.into();
                let (from, to, term) = (message.to, message.from, message.term);
                let rejection = Message { msg_type, from, to, term, reject: true, ..Message::default() };
                actions.push(NodeAction::Send { to: MdsId(to), bytes: rejection.encode_to_vec() });
                true
            }
            MessageType::MsgHeartbeatResponse if message.reject && message.term == self.term() && self.is_leader() => {
                let next = log.last_index() + 1;
                let progress = self.raft.raft.mut_prs().get_mut(message.from);
                if let Some(progress) = progress.filter(|progress| progress.matched > 0) {
                    progress.matched = 0;
                    progress.become_probe();
                    progress.next_idx = next;
                }
                true
            }
            MessageType::MsgAppend if message.term >= self.term() => {
                let sent = message.entries.iter().map(|entry| (entry.index, entry.term));
                let mut committed = sent.chain([(message.index, message.log_term)]).filter(|at| at.0 <= log.committed);
                // Raft gives term 0 for an entry that was compacted.
                let lost = committed.find(|(index, term)| log.term(*index).is_ok_and(|own| own != 0 && own != *term));
                let Some((index, _)) = lost else { return true };
                // A leader halts when this node tells it. One whose history has no era yet cannot be told.
                if Origin::of(message).is_some_and(|origin| !origin.position.is_none()) {
                    self.on_other_history(MdsId(message.from));
                } else {
                    self.fail(NodeError::LeaderOlder { leader: MdsId(message.from), index }, actions);
                }
                false
            }
            // Raft would take a follower whose log is of another history for one that has entries which this node lacks.
            MessageType::MsgAppendResponse if message.term == self.term() => message.index <= log.last_index(),
            // A witness that was rolled back would elect the site that asks first, although the other has gone on.
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
                if self.config.is_witness && self.awaits_other_voters() =>
            {
                false
            }
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                // An empty node would vote for anybody, and a node gets its vote only after it has a log.
                // Raft rejects a candidate that is behind this node, which tells it what is committed.
                log.last_index() > 0
                    && (message.index >= self.committed_elsewhere || log.committed >= self.committed_elsewhere)
            }
            MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => {
                message.reject || (log.last_index() >= self.committed_elsewhere && !self.awaits_other_voters())
            }
            _ => true,
        }
    }
}
