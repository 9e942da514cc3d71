//! Where very many requests overlap, further ones stand in line before they look at those in the lock: else each would look at all, on a thread
//! that other volumes share. In the line a request waits only for the last one before it at each of its bytes, be that a read or a write.
//!
//! N1: a request leaves only after all that it has waited for. So while it is in line, each of its bytes has a last one that is in line too.
//! N2: a request adds two stretches at most and removes those that it looks at, so it looks at two on average.

use super::Held;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Line {
    /// By key, until they have ended.
    members: BTreeMap<u64, Member>,
    /// Stretches that don't overlap, by their start: the end, and the key of the last request for them, which may have left.
    last: BTreeMap<u64, (u64, u64)>,
}

#[derive(Debug)]
struct Member {
    range: Held,
    /// How often it is in another's `behind`.
    ahead: usize,
    behind: Vec<u64>,
}

impl Line {
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Takes a request in if it overlaps one in line, and says whether it does.
    pub(super) fn join(&mut self, key: u64, range: Held) -> bool {
        let mut ahead = 0;
        while let Some(before) = self.cut_one(&range) {
            if let Some(member) = self.members.get_mut(&before) {
                member.behind.push(key);
                ahead += 1;
            }
        }
        if ahead > 0 {
            self.insert(key, range, ahead);
        }
        ahead > 0
    }

    /// Takes in one that has just found nobody to [`join`](Line::join).
    pub(super) fn begin(&mut self, key: u64, range: Held) {
        self.insert(key, range, 0);
    }

    fn insert(&mut self, key: u64, range: Held, ahead: usize) {
        self.members.insert(key, Member { range, ahead, behind: Vec::new() });
        self.last.insert(range.start, (range.end, key));
    }

    /// Cuts the range out of one stretch that reaches into it; gives that one's key.
    fn cut_one(&mut self, range: &Held) -> Option<u64> {
        let (&start, &(end, key)) =
            self.last.range(..range.end).next_back().filter(|(_, (end, _))| *end > range.start)?;
        self.last.remove(&start);
        let rests = [(start, range.start), (range.end, end)];
        self.last.extend(rests.into_iter().filter(|(start, end)| start < end).map(|(start, end)| (start, (end, key))));
        Some(key)
    }

    /// A request has ended, in line or not. Gives those that have nobody ahead any more.
    pub(super) fn leave(&mut self, key: u64) -> Vec<(u64, Held)> {
        let left = self.members.remove(&key);
        // Members have at most twice their number, so this removes half or more.
        if self.last.len() > 4 * self.members.len() {
            self.last.retain(|_, (_, key)| self.members.contains_key(key));
        }
        let Some(left) = left else { return Vec::new() };
        assert_eq!(left.ahead, 0, "N1");
        let move_up = |later| {
            let member = self.members.get_mut(&later).expect("N1");
            member.ahead -= 1;
            (member.ahead == 0).then_some((later, member.range))
        };
        left.behind.into_iter().filter_map(move_up).collect()
    }
}
