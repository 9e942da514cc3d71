//! Who the nodes of the group are, and where they are reached. Raft replicates it: a change is an entry of the log, takes effect where that
//! entry is applied, and every snapshot carries the result.
//! G1: an id that was removed never comes back: its disk may, with votes and entries that nobody else knows.
//! How the leader changes it: group.rs. Bytes: golden/members-v1.hex.

use crate::state::FormatError;
use crate::state::format::{contents, open, seal};
use ashlar_types::MdsId;
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const MAGIC: [u8; 2] = *b"AM";
const VERSION: u16 = 1;
const WHAT: &str = "members of the group";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Role {
    /// Gets the log, and has no vote.
    Learner,
    Voter,
    /// While the voters before and after a change decide together (joint consensus): only one of those after it...
    Coming,
    /// ...and only one of those before.
    Going,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Member {
    /// `HOST:PORT`; empty where a program wrote it that knew addresses from its configuration only.
    address: String,
    role: Role,
}

/// See the header of this file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    nodes: BTreeMap<MdsId, Member>,
    removed: BTreeSet<MdsId>,
}

impl Members {
    /// A new group, in which all vote.
    pub fn voting(nodes: &BTreeMap<MdsId, String>) -> Members {
        let voter = |(id, address): (&MdsId, &String)| (*id, Member { address: address.clone(), role: Role::Voter });
        Members { nodes: nodes.iter().map(voter).collect(), removed: BTreeSet::new() }
    }

    /// As version 1 of the daemon's store keeps them: by their ids alone.
    pub fn without_addresses(voters: impl IntoIterator<Item = MdsId>) -> Members {
        Members::voting(&voters.into_iter().map(|id| (id, String::new())).collect())
    }

    pub fn encode(&self) -> Vec<u8> {
        seal(MAGIC, VERSION, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Members, FormatError> {
        let (_, payload) = open(WHAT, MAGIC, VERSION, bytes)?;
        contents(WHAT, payload)
    }

    /// With addresses from the configuration where none are known.
    pub(super) fn with_addresses(mut self, known: &BTreeMap<MdsId, String>) -> Members {
        for (id, member) in self.nodes.iter_mut().filter(|(_, member)| member.address.is_empty()) {
            member.address = known.get(id).cloned().unwrap_or_default();
        }
        self
    }

    pub fn ids(&self) -> impl Iterator<Item = MdsId> + '_ {
        self.nodes.keys().copied()
    }

    /// Those who vote when the change that is under way is done.
    pub fn voters(&self) -> impl Iterator<Item = MdsId> + '_ {
        self.with_role(&[Role::Voter, Role::Coming])
    }

    pub(super) fn learners(&self) -> impl Iterator<Item = MdsId> + '_ {
        self.with_role(&[Role::Learner])
    }

    /// Whether it has a vote, and had it before the change that is under way.
    pub(super) fn decides(&self, node: MdsId) -> bool {
        self.with_role(&[Role::Voter, Role::Going]).any(|id| id == node)
    }

    pub(super) fn is_going(&self, node: MdsId) -> bool {
        self.nodes.get(&node).is_some_and(|member| member.role == Role::Going)
    }

    /// Whether nobody else has a vote.
    pub(super) fn is_alone(&self, node: MdsId) -> bool {
        !self.is_joint() && self.voters().eq([node])
    }

    /// Whether a change has begun that a second entry has to end.
    pub(super) fn is_joint(&self) -> bool {
        self.with_role(&[Role::Coming, Role::Going]).next().is_some()
    }

    pub fn was_removed(&self, node: MdsId) -> bool {
        self.removed.contains(&node)
    }

    /// Rises with each removal.
    pub(super) fn removed_count(&self) -> usize {
        self.removed.len()
    }

    pub fn contains(&self, node: MdsId) -> bool {
        self.nodes.contains_key(&node)
    }

    pub fn address(&self, node: MdsId) -> Option<&str> {
        self.nodes.get(&node).map(|member| member.address.as_str()).filter(|address| !address.is_empty())
    }

    pub(super) fn have_same_addresses(&self, other: &Members) -> bool {
        let others = other.nodes.iter().map(|(id, member)| (id, &member.address));
        self.nodes.iter().map(|(id, member)| (id, &member.address)).eq(others)
    }

    /// As Raft sees them.
    pub(super) fn conf_state(&self) -> ConfState {
        let ids = |roles: &'static [Role]| self.with_role(roles).map(|id| id.0).collect();
        let voters_outgoing = if self.is_joint() { ids(&[Role::Voter, Role::Going]) } else { Vec::new() };
        let (voters, learners) = (ids(&[Role::Voter, Role::Coming]), ids(&[Role::Learner]));
        ConfState { voters, learners, voters_outgoing, ..ConfState::default() }
    }

    /// After a change that the leader has proposed. `None`: this is none.
    pub(super) fn changed(&self, change: &ConfChangeV2) -> Option<Members> {
        let mut next = self.clone();
        if change.changes.is_empty() {
            next.end_change();
            return self.is_joint().then_some(next);
        }
        let is_joint = change.transition() == ConfChangeTransition::Explicit;
        let address = String::from_utf8(change.context.clone()).ok()?;
        for single in &change.changes {
            let node = MdsId(single.node_id);
            match single.change_type() {
                ConfChangeType::AddLearnerNode => {
                    let is_new = !self.removed.contains(&node) && !address.is_empty();
                    let member = Member { address: address.clone(), role: Role::Learner };
                    if !is_new || next.nodes.insert(node, member).is_some() {
                        return None;
                    }
                }
                ConfChangeType::AddNode => {
                    let member = next.nodes.get_mut(&node)?;
                    match member.role {
                        Role::Learner => member.role = if is_joint { Role::Coming } else { Role::Voter },
                        _ if address.is_empty() => return None,
                        _ => member.address.clone_from(&address),
                    }
                }
                ConfChangeType::RemoveNode => {
                    let member = next.nodes.get_mut(&node)?;
                    if is_joint && member.role == Role::Voter {
                        member.role = Role::Going;
                    } else {
                        next.nodes.remove(&node);
                        next.removed.insert(node);
                    }
                }
            }
        }
        let has_voters = next.voters().next().is_some();
        has_voters.then_some(next)
    }

    fn end_change(&mut self) {
        let gone: Vec<MdsId> = self.with_role(&[Role::Going]).collect();
        self.nodes.retain(|id, _| !gone.contains(id));
        self.removed.extend(gone);
        for member in self.nodes.values_mut().filter(|member| member.role == Role::Coming) {
            member.role = Role::Voter;
        }
    }

    fn with_role(&self, roles: &'static [Role]) -> impl Iterator<Item = MdsId> + '_ {
        self.nodes.iter().filter(|(_, member)| roles.contains(&member.role)).map(|(id, _)| *id)
    }
}

fn single(node: MdsId, kind: ConfChangeType) -> ConfChangeSingle {
    ConfChangeSingle { node_id: node.0, change_type: kind.into() }
}

/// A new node, as a learner.
pub(super) fn adding(node: MdsId, address: &str) -> ConfChangeV2 {
    let changes = vec![single(node, ConfChangeType::AddLearnerNode)];
    ConfChangeV2 { changes, context: address.as_bytes().to_vec(), ..ConfChangeV2::default() }
}

/// A voter that is reached elsewhere.
pub(super) fn moving(node: MdsId, address: &str) -> ConfChangeV2 {
    let changes = vec![single(node, ConfChangeType::AddNode)];
    ConfChangeV2 { changes, context: address.as_bytes().to_vec(), ..ConfChangeV2::default() }
}

/// Learners that vote from now on, and a node that goes. More than one of them together need the joint way, which [`ending`] ends.
pub(super) fn exchanging(coming: &[MdsId], going: Option<MdsId>) -> ConfChangeV2 {
    let coming = coming.iter().map(|node| single(*node, ConfChangeType::AddNode));
    let changes: Vec<_> = coming.chain(going.map(|node| single(node, ConfChangeType::RemoveNode))).collect();
    let transition = if changes.len() > 1 { ConfChangeTransition::Explicit } else { ConfChangeTransition::Auto };
    ConfChangeV2 { transition: transition.into(), changes, ..ConfChangeV2::default() }
}

pub(super) fn ending() -> ConfChangeV2 {
    ConfChangeV2::default()
}

/// A snapshot on its way to another node: the length of the members in 4 bytes, big-endian, the members, and the state.
pub(super) fn pack(members: &Members, state: &[u8]) -> Vec<u8> {
    let members = members.encode();
    let length = u32::try_from(members.len()).expect("a few nodes, and the ids of those before them");
    [&length.to_be_bytes(), members.as_slice(), state].concat()
}

/// The members and the state.
pub(super) fn unpack(bytes: &[u8]) -> Result<(Members, &[u8]), FormatError> {
    let short = || FormatError::Short { what: WHAT, len: bytes.len() };
    let (length, rest) = bytes.split_first_chunk::<4>().ok_or_else(short)?;
    let length = usize::try_from(u32::from_be_bytes(*length)).map_err(|_| short())?;
    let (members, state) = rest.split_at_checked(length).ok_or_else(short)?;
    Ok((Members::decode(members)?, state))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(ids: std::ops::RangeInclusive<u64>) -> Members {
        Members::voting(&ids.map(|id| (MdsId(id), format!("host{id}:7400"))).collect())
    }

    fn after(members: &Members, changes: &[ConfChangeV2]) -> Members {
        changes.iter().fold(members.clone(), |members, change| members.changed(change).expect("a good change"))
    }

    #[test]
    fn an_exchange_has_both_groups_decide_until_it_ends() {
        let members = after(&group(1..=3), &[adding(MdsId(4), "new:1"), exchanging(&[MdsId(4)], Some(MdsId(2)))]);
        let state = members.conf_state();
        assert_eq!((state.voters, state.voters_outgoing), (vec![1, 3, 4], vec![1, 2, 3]));
        assert!(members.is_joint() && members.is_going(MdsId(2)) && !members.was_removed(MdsId(2)));
        let members = after(&members, &[ending()]);
        assert!(members.ids().eq([1, 3, 4].map(MdsId)) && members.was_removed(MdsId(2)));
        assert_eq!((members.conf_state().voters_outgoing, members.address(MdsId(4))), (vec![], Some("new:1")));
    }

    #[test]
    fn what_no_leader_proposes_changes_nothing() {
        let members = after(&group(1..=2), &[exchanging(&[], Some(MdsId(2)))]);
        for change in [
            ending(),
            exchanging(&[], Some(MdsId(1))),
            exchanging(&[MdsId(9)], None),
            adding(MdsId(1), "a:1"),
            adding(MdsId(2), "a:1"),
            adding(MdsId(3), ""),
        ] {
            assert_eq!(members.changed(&change), None, "{change:?}");
        }
        assert_eq!(after(&members, &[moving(MdsId(1), "b:2")]).address(MdsId(1)), Some("b:2"));
    }

    /// Never edit: disks in the field hold these bytes.
    #[test]
    fn golden_bytes_of_members() {
        let golden = include_str!("../../golden/members-v1.hex").trim();
        let members =
            after(&group(1..=3), &[adding(MdsId(4), "d:4"), exchanging(&[], Some(MdsId(2))), adding(MdsId(5), "e:5")]);
        let members = after(&members, &[exchanging(&[MdsId(4)], Some(MdsId(3)))]);
        let hex: String = members.encode().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, golden);
        assert_eq!(Members::decode(&members.encode()), Ok(members));
    }

    #[test]
    fn a_packed_snapshot_is_read_whole_or_not_at_all() {
        let members = group(1..=3);
        let packed = pack(&members, b"ASstate");
        assert_eq!(unpack(&packed), Ok((members, b"ASstate".as_slice())));
        for length in 0..packed.len() - b"ASstate".len() {
            assert!(unpack(&packed[..length]).is_err(), "{length} bytes");
        }
    }
}
