//! How the group changes its members while it runs. The leader does one step after the other: Raft takes no second change before the first is applied.
//! G2: learners that have caught up begin to vote in pairs, or in the place of a node that goes: with an even number of voters more nodes have to
//! answer, and no more may be lost. Only a removal without a successor leaves an even number, until the next node comes.
//! G3: a removal is answered when a majority of those who are left knows of it, and the removed node votes until they have told it so. Before
//! that some of them still count on it: Raft's changes take effect where they are applied, not where they are written.
//! G4: whoever hears of nobody asks whether he is still a member (`ask_for_farewell`): removed nodes get no log that could tell them.
//! G5: every change is followed by a snapshot at once. A new node can take none that doesn't know it; and how far the log is committed is not always on
//! the disk, so after a restart nodes would count on one that is gone. Nobody tells a removed node to stop before that.

mod origin;
mod split;

pub(super) use origin::Origin;

use super::members::{self, Members};
use super::{MetadataNode, NodeAction, NodeError, SnapshotRecord};
use crate::state::{ClusterState, Command, FormatError};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, MdsNode};
use ashlar_types::{MdsId, Tick};
use raft::eraftpb::{ConfChangeV2, Entry, Message, MessageType, Snapshot};
use raft_prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};

/// Nodes of a group. More of them make it slower, not safer.
const NODES_MAX: usize = 5;
/// Log entries that a node may be behind and counts as having caught up.
const BEHIND_MAX: u64 = 100;
/// Between two questions of a node that knows of its removal.
const FAREWELL_TICKS: u64 = 4;

/// What a node knows of its group.
#[derive(Default)]
pub(super) struct Group {
    pub(super) members: Members,
    /// Before the last change.
    before: Members,
    /// The entry that changed them last.
    changed_at: u64,
    /// The entry that changed last who they are or where they are reached.
    nodes_changed: u64,
    /// The change that a write of this token makes durable, with a snapshot.
    saving: Option<(u64, u64)>,
    /// The last one that is.
    saved_at: u64,
    /// Of this life of the node.
    ticks: u64,
    /// When something came from them last.
    heard: BTreeMap<MdsId, u64>,
    /// The addresses that their last messages named.
    senders: BTreeMap<MdsId, String>,
    split: split::Split,
    /// The tick at which this node last saw the leader change.
    leader_changed_at: u64,
    /// Requests for removals that this leader has proposed.
    removals: Vec<Removal>,
    /// This node was removed.
    farewell: Option<Farewell>,
}

struct Removal {
    id: u64,
    node: MdsId,
    deadline: Tick,
}

struct Farewell {
    /// The newest that were told.
    members: Members,
    told_by: BTreeSet<MdsId>,
}

/// What a request comes to.
enum Step {
    Nothing,
    Change(ConfChangeV2),
    Remove(MdsId, ConfChangeV2),
    /// Has to be done before, and then the client asks again.
    First(ConfChangeV2),
    HandOver(MdsId),
}

impl Group {
    /// With what the disk holds of the log up to `saved_at`.
    pub(super) fn new(saved_at: u64) -> Group {
        Group { saved_at, ..Group::default() }
    }

    pub(super) fn has_changed_after(&self, index: u64) -> bool {
        self.changed_at > index
    }

    pub(super) fn on_leader_change(&mut self) {
        self.leader_changed_at = self.ticks;
    }

    /// A snapshot of the present members is on its way to the disk.
    pub(super) fn on_saving(&mut self, token: u64) {
        self.saving = Some((token, self.changed_at));
    }

    pub(super) fn on_saved(&mut self, token: u64) {
        if let Some((_, changed_at)) = self.saving.take_if(|(waited_for, _)| *waited_for <= token) {
            self.saved_at = changed_at;
        }
    }
}

impl MetadataNode {
    /// The nodes of the group, as far as this one has applied the log.
    pub fn members(&self) -> &Members {
        &self.group.members
    }

    /// Another number when the nodes are others, or reached elsewhere.
    pub fn nodes_changed(&self) -> u64 {
        self.group.nodes_changed
    }

    /// Where another node is reached, as far as this one knows.
    pub fn address(&self, node: MdsId) -> Option<&str> {
        let farewell = self.group.farewell.as_ref().and_then(|farewell| farewell.members.address(node));
        let known = self.group.members.address(node).or(farewell);
        known.or_else(|| self.config.peers.get(&node).map(String::as_str))
    }

    /// The leader's address, unless this node leads.
    pub fn leader_address(&self) -> Option<String> {
        let leader = self.leader.filter(|leader| *leader != self.config.id)?;
        self.address(leader).map(str::to_owned)
    }

    /// Whether Raft is to see this message. Any node may send one: those who came while this one was away are strangers to it.
    pub(super) fn admits(&mut self, from: MdsId, message: &Message, actions: &mut Vec<NodeAction>) -> bool {
        if self.group.members.was_removed(from) {
            self.say_farewell(from, actions);
            return false;
        }
        let kind = message.msg_type();
        let is_answer = matches!(kind, MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse);
        // Nobody else can lead where nobody else votes. Whoever says so belongs to another group that was begun in this cluster's name.
        if self.group.members.is_alone(self.config.id) && !is_answer {
            self.witnesses.has_other_leader |= matches!(kind, MessageType::MsgAppend | MessageType::MsgHeartbeat);
            return false;
        }
        if !self.compare_histories(from, message, actions) {
            return false;
        }
        if self.group.members.contains(from) {
            if let Some(origin) = Origin::of(message) {
                origin.address.clone_into(self.group.senders.entry(from).or_default());
            }
            let before = self.group.heard.insert(from, self.group.ticks);
            // Only these are sent regularly.
            let is_regular = matches!(kind, MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse);
            if let Some(before) = before.filter(|at| is_regular && *at > self.group.leader_changed_at) {
                self.observe_peer_gap(self.group.ticks - before);
            }
        }
        kind != MessageType::MsgSnapshot || self.admits_snapshot(from, message.get_snapshot(), actions)
    }

    /// Raft asserts on a snapshot that it has accepted, so one that cannot be used is dropped before.
    fn admits_snapshot(&mut self, from: MdsId, snapshot: &Snapshot, actions: &mut Vec<NodeAction>) -> bool {
        let Ok(record) = self.read_snapshot(snapshot) else { return false };
        if record.members.was_removed(self.config.id) {
            self.on_farewell(from, record.members, actions);
            return false;
        }
        let told = snapshot.get_metadata().get_conf_state();
        record.members.contains(self.config.id)
            && record.members.conf_state() == *told
            && ClusterState::decode(&record.data)
                .is_ok_and(|state| state.cluster() == self.config.cluster && self.compare_states(from, &state))
    }

    pub(super) fn read_snapshot(&self, snapshot: &Snapshot) -> Result<SnapshotRecord, FormatError> {
        let metadata = snapshot.get_metadata();
        let (members, state) = members::unpack(&snapshot.data)?;
        let members = members.with_addresses(&self.config.peers);
        Ok(SnapshotRecord { index: metadata.index, term: metadata.term, members, data: state.to_vec().into() })
    }

    /// Takes a change of members that is committed.
    pub(super) fn apply_change(&mut self, entry: &Entry) -> Result<ControlReply, NodeError> {
        let unreadable = || NodeError::Change { index: entry.index };
        let change = ConfChangeV2::decode(entry.data.as_slice()).map_err(|_| unreadable())?;
        let members = self.group.members.changed(&change).ok_or_else(unreadable)?;
        let mut state = self.raft.apply_conf_change(&change).map_err(|error| NodeError::Raft(error.to_string()))?;
        for ids in [&mut state.voters, &mut state.learners, &mut state.voters_outgoing] {
            ids.sort_unstable();
        }
        assert!(state == members.conf_state(), "Raft and this node know the same members");
        self.set_members(members, entry.index);
        Ok(ControlReply::Done { revision: self.state.view_revision() })
    }

    pub(super) fn set_members(&mut self, members: Members, changed_at: u64) {
        if members.was_removed(self.config.id) && self.group.farewell.is_none() {
            self.group.farewell = Some(Farewell { members: members.clone(), told_by: BTreeSet::new() });
        }
        if !members.have_same_addresses(&self.group.members) {
            self.group.nodes_changed = changed_at;
        }
        self.group.before = std::mem::replace(&mut self.group.members, members);
        self.group.changed_at = changed_at;
    }

    pub(super) fn on_group_tick(&mut self, now: Tick, actions: &mut Vec<NodeAction>) {
        self.group.ticks += 1;
        self.answer_removals(now, actions);
        self.ask_for_farewell(actions);
        self.announce_split(actions);
        if self.is_leader() {
            if self.group.members.is_going(self.config.id) {
                // Who is there to stay ends the change.
                if let Some(successor) = self.successor() {
                    self.raft.transfer_leader(successor.0);
                }
            } else if let Some(change) = self.next_change() {
                // Dropped where the lead is being lost; the next leader finds the same.
                let _ = self.raft.propose_conf_change(Vec::new(), change);
            }
        } else if self.group.members.is_alone(self.config.id) {
            self.campaign();
        }
    }

    /// What the leader changes without being asked.
    fn next_change(&self) -> Option<ConfChangeV2> {
        let members = &self.group.members;
        if self.is_changing() || self.needs_finish() {
            return None;
        }
        if members.is_joint() {
            return Some(members::ending());
        }
        let own = self.config.peers.get(&self.config.id);
        if let Some(address) = own.filter(|address| members.address(self.config.id) != Some(address.as_str())) {
            return Some(members::moving(self.config.id, address));
        }
        // Only voters: for a learner, the same entry would be a promotion.
        for node in members.voters().filter(|node| *node != self.config.id && self.is_heard(*node)) {
            // R17: a twin that is kept out of Raft still sends reports.
            let current = self.group.senders.get(&node).map(String::as_str).or_else(|| self.reported_address(node));
            if let Some(address) = current.filter(|new| !new.is_empty() && members.address(node) != Some(*new)) {
                return Some(members::moving(node, address));
            }
        }
        // G2
        let wanted = if members.voters().count().is_multiple_of(2) { 1 } else { 2 };
        let ready: Vec<MdsId> = self.ready_learners().take(wanted).collect();
        (ready.len() == wanted).then(|| members::exchanging(&ready, None))
    }

    /// Whether a change may be under way, or this leader doesn't know yet what is.
    fn is_changing(&self) -> bool {
        self.raft.raft.has_pending_conf() || !self.raft.raft.commit_to_current_term()
    }

    fn ready_learners(&self) -> impl Iterator<Item = MdsId> + '_ {
        // One that has nothing yet does not vote (lost_log.rs).
        let behind_max = BEHIND_MAX.min(self.raft.raft.raft_log.last_index() - 1);
        self.group.members.learners().filter(move |node| self.is_heard(*node) && self.behind(*node) <= behind_max)
    }

    /// A node that has just started does not win an election before every voter had time to say what is committed, and a
    /// witness does not vote before that.
    pub(super) fn awaits_other_voters(&self) -> bool {
        let is_unheard = |node| node != self.config.id && !self.group.heard.contains_key(&node);
        self.group.ticks <= 2 * self.config.election_ticks_max as u64 && self.group.members.voters().any(is_unheard)
    }

    pub(super) fn is_heard(&self, node: MdsId) -> bool {
        let patience = self.config.election_ticks_min as u64;
        let is_recent = |at: &u64| self.group.ticks - at <= patience;
        node == self.config.id || self.group.heard.get(&node).is_some_and(is_recent)
    }

    /// Log entries that the leader doesn't know to be on a node's disk.
    fn behind(&self, node: MdsId) -> u64 {
        let matched = self.raft.raft.prs().get(node.0).map_or(0, |progress| progress.matched);
        if node == self.config.id { 0 } else { self.raft.raft.raft_log.last_index() - matched }
    }

    pub(super) fn has_caught_up(&self, node: MdsId) -> bool {
        self.behind(node) <= BEHIND_MAX
    }

    /// The voter that can take over soonest.
    fn successor(&self) -> Option<MdsId> {
        let others = self.group.members.voters().filter(|node| *node != self.config.id && self.is_heard(*node));
        others.min_by_key(|node| self.behind(*node))
    }

    pub(super) fn on_group_request(
        &mut self,
        id: u64,
        request: &ControlRequest,
        deadline: Tick,
        actions: &mut Vec<NodeAction>,
    ) {
        let step = match request {
            ControlRequest::MdsAdd { node, address } => self.judge_add(*node, address),
            ControlRequest::MdsRemove { node } => self.judge_remove(*node),
            ControlRequest::MdsLead { node } => self.judge_lead(*node),
            _ => return self.reply(id, Ok(ControlReply::MdsNodes(self.nodes())), actions),
        };
        if matches!(step, Ok(Step::Change(_) | Step::Remove(..))) {
            // Raft's own entry has no room for the audit trail's. As a command the request changes nothing.
            let entry = self.log_entry(Command::Request(request.clone()), &self.requests.caller);
            // Dropped only where the change is too.
            let _ = entry.map(|data| self.raft.propose(Vec::new(), data));
        }
        let is_proposed = match step {
            Ok(Step::Nothing) => {
                let revision = self.state.view_revision();
                return self.reply(id, Ok(ControlReply::Done { revision }), actions);
            }
            Err(refusal) => return self.reply(id, Err(refusal), actions),
            Ok(Step::Change(change)) => match self.raft.propose_conf_change(Vec::new(), change) {
                Ok(()) => return self.await_entry(id, deadline, actions),
                Err(_) => false,
            },
            Ok(Step::Remove(node, change)) => {
                let is_proposed = self.raft.propose_conf_change(Vec::new(), change).is_ok();
                if is_proposed {
                    self.group.removals.push(Removal { id, node, deadline });
                    return;
                }
                false
            }
            Ok(Step::First(change)) => self.raft.propose_conf_change(Vec::new(), change).is_ok(),
            Ok(Step::HandOver(node)) => {
                self.raft.transfer_leader(node.0);
                true
            }
        };
        let answer = if is_proposed { ControlError::Busy } else { self.not_leader() };
        self.reply(id, Err(answer), actions);
    }

    fn nodes(&self) -> Vec<MdsNode> {
        let members = &self.group.members;
        let is_known = self.is_change_known();
        let node = |id: MdsId| MdsNode {
            id,
            address: self.address(id).unwrap_or_default().to_owned(),
            // Whoever is told that a node votes may count on it, also if this leader is lost now (G3).
            votes: members.decides(id) && (is_known || self.group.before.decides(id)),
            leads: id == self.config.id,
            behind: self.behind(id),
            heard: self.is_heard(id),
            host: None,
        };
        members.ids().map(node).collect()
    }

    fn judge_add(&self, node: MdsId, address: &str) -> Result<Step, ControlError> {
        let members = &self.group.members;
        let invalid = |text: String| Err(ControlError::Invalid(text));
        let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port);
        if node.0 == 0 || !port.is_some_and(|port| port.parse::<u16>().is_ok_and(|port| port > 0)) {
            return invalid(format!(
                "{node} at {address:?}: metadata nodes are numbered from 1 and reached at HOST:PORT"
            ));
        }
        if members.was_removed(node) {
            return invalid(format!(
                "{node} was removed from this group, and its id cannot be reused: choose another one"
            ));
        }
        if members.learners().any(|id| id == node) && members.address(node) == Some(address) {
            return Ok(Step::Nothing);
        }
        if members.contains(node) {
            return Err(ControlError::Exists { what: "metadata node".into(), name: node.to_string() });
        }
        if let Some(other) = members.ids().find(|id| members.address(*id) == Some(address)) {
            return invalid(format!("{other} already uses the address {address}"));
        }
        if members.ids().count() >= NODES_MAX {
            return invalid(format!("the group has reached the limit of {NODES_MAX} nodes; remove one first"));
        }
        self.change(members::adding(node, address)).map(Step::Change)
    }

    fn judge_remove(&self, node: MdsId) -> Result<Step, ControlError> {
        let members = &self.group.members;
        if !members.contains(node) {
            return Err(ControlError::NotFound { what: "metadata node".into(), name: node.to_string() });
        }
        if members.learners().any(|id| id == node) {
            return Ok(Step::Remove(node, self.change(members::exchanging(&[], Some(node)))?));
        }
        // G2: an odd number stays odd if somebody stands by.
        let successor = if members.voters().count() % 2 == 1 { self.ready_learners().next() } else { None };
        let left: Vec<MdsId> = members.voters().filter(|id| *id != node).chain(successor).collect();
        let missed: Vec<String> = left.iter().filter(|id| !self.is_heard(**id)).map(ToString::to_string).collect();
        if left.is_empty() {
            return Err(ControlError::WrongState(format!(
                "{node} is the last voting node; add another node first, which takes its place when it has caught up"
            )));
        }
        if (left.len() - missed.len()) * 2 <= left.len() {
            return Err(ControlError::WrongState(format!(
                "without {node} no majority would be left: there is no response from {}; start it first, or remove \
                 it instead. The only way to force it is `ashlar mds restore` (docs/guide/recover.md), which interrupts \
                 all volumes",
                missed.join(", ")
            )));
        }
        if node != self.config.id {
            let coming: Vec<MdsId> = successor.into_iter().collect();
            return Ok(Step::Remove(node, self.change(members::exchanging(&coming, Some(node)))?));
        }
        // A leader hands over before it goes, to a learner if there is nobody else.
        match (self.successor(), successor) {
            (Some(next), _) => Ok(Step::HandOver(next)),
            (None, Some(next)) => self.change(members::exchanging(&[next], None)).map(Step::First),
            (None, None) => Err(ControlError::Busy),
        }
    }

    fn judge_lead(&self, node: MdsId) -> Result<Step, ControlError> {
        if node == self.config.id {
            return Ok(Step::Nothing);
        }
        let members = &self.group.members;
        if !members.contains(node) {
            return Err(ControlError::NotFound { what: "metadata node".into(), name: node.to_string() });
        }
        if !members.voters().any(|id| id == node) {
            return Err(ControlError::WrongState(format!("{node} cannot become the leader: it is not a voting node")));
        }
        if !self.is_heard(node) {
            return Err(ControlError::WrongState(format!(
                "{node} cannot become the leader: it is not responding; start it first"
            )));
        }
        Ok(Step::HandOver(node))
    }

    /// Not while another change is under way; clients ask again by themselves.
    fn change(&self, change: ConfChangeV2) -> Result<ConfChangeV2, ControlError> {
        let is_busy = self.is_changing() || self.group.members.is_joint();
        if is_busy { Err(ControlError::Busy) } else { Ok(change) }
    }

    /// G3
    fn answer_removals(&mut self, now: Tick, actions: &mut Vec<NodeAction>) {
        for removal in std::mem::take(&mut self.group.removals) {
            let is_done = self.group.members.was_removed(removal.node) && self.is_change_known();
            if self.is_leader() && is_done {
                let revision = self.state.view_revision();
                self.reply(removal.id, Ok(ControlReply::Done { revision }), actions);
            } else if !self.is_leader() || removal.deadline <= now {
                self.reply(removal.id, Err(ControlError::Undecided), actions);
            } else {
                self.group.removals.push(removal);
            }
        }
    }

    /// Whether a majority knows that the last change is committed.
    fn is_change_known(&self) -> bool {
        let changed_at = self.group.changed_at;
        let progress = |node: &MdsId| self.raft.raft.prs().get(node.0);
        let knows = |node: &MdsId| {
            *node == self.config.id || progress(node).is_some_and(|progress| progress.committed_index >= changed_at)
        };
        let voters = self.group.members.voters();
        let (knowing, all) = voters.fold((0, 0), |(knowing, all), node| (knowing + usize::from(knows(&node)), all + 1));
        knowing * 2 > all
    }

    /// G4. Raft takes no notice of an answer that it hasn't asked for.
    fn ask_for_farewell(&mut self, actions: &mut Vec<NodeAction>) {
        let patience = self.config.election_ticks_max as u64;
        let last = self.group.heard.values().max().copied().unwrap_or(0);
        // Whoever may be elected asks for votes, and hears it then.
        let is_lonely = !self.raft.raft.promotable() && self.group.ticks - last > patience;
        let (period, nodes): (u64, BTreeSet<MdsId>) = match &self.group.farewell {
            Some(farewell) => (FAREWELL_TICKS, farewell.members.ids().collect()),
            None if is_lonely => {
                (patience, self.group.members.ids().chain(self.config.peers.keys().copied()).collect())
            }
            None => return,
        };
        if !self.group.ticks.is_multiple_of(period) {
            return;
        }
        for to in nodes.into_iter().filter(|node| *node != self.config.id && !self.is_too_old(*node)) {
            let msg_type = MessageType::MsgHeartbeatResponse.into();
            let message = Message { msg_type, from: self.config.id.0, to: to.0, ..Message::default() };
            actions.push(NodeAction::Send { to, bytes: message.encode_to_vec() });
        }
    }

    /// In the form of a snapshot without a state: who the members are, and who is none any more.
    fn say_farewell(&self, to: MdsId, actions: &mut Vec<NodeAction>) {
        // G5
        if self.group.saved_at < self.group.changed_at {
            return;
        }
        let msg_type = MessageType::MsgSnapshot.into();
        let mut message = Message { msg_type, from: self.config.id.0, to: to.0, ..Message::default() };
        message.mut_snapshot().data = members::pack(&self.group.members, &[]);
        actions.push(NodeAction::Send { to, bytes: message.encode_to_vec() });
    }

    fn on_farewell(&mut self, from: MdsId, members: Members, actions: &mut Vec<NodeAction>) {
        let first = || Farewell { members: members.clone(), told_by: BTreeSet::new() };
        let farewell = self.group.farewell.get_or_insert_with(first);
        farewell.told_by.insert(from);
        if members.removed_count() >= farewell.members.removed_count() {
            farewell.members = members;
        }
        let told = farewell.members.voters().filter(|node| farewell.told_by.contains(node)).count();
        if told * 2 > farewell.members.voters().count() {
            self.fail(NodeError::Removed { id: self.config.id }, actions);
        }
    }
}
