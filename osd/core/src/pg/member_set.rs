//! A set of members of one PG. Every write makes some, so the usual sizes need no allocation.

use ashlar_types::OsdId;
use smallvec::SmallVec;
use std::ops::Deref;

/// Distinct OSDs, in the order in which they were added.
#[derive(Debug, Default)]
pub(super) struct MemberSet(SmallVec<OsdId, 6>);

impl MemberSet {
    /// `members` must be distinct, as the lists of a configuration are.
    #[inline]
    pub(super) fn of(members: &[OsdId]) -> MemberSet {
        MemberSet(members.into())
    }

    pub(super) fn insert(&mut self, member: OsdId) {
        if !self.contains(&member) {
            self.0.push(member);
        }
    }

    /// Returns whether it was in the set.
    #[inline]
    pub(super) fn remove(&mut self, member: &OsdId) -> bool {
        self.iter().position(|other| other == member).map(|at| self.0.remove(at)).is_some()
    }
}

impl Deref for MemberSet {
    type Target = [OsdId];
    #[inline]
    fn deref(&self) -> &[OsdId] {
        &self.0
    }
}
