//! Chooses the entries that leave a full audit trail. Whoever has the most in it gives way, so that noise pushes out
//! only its own kind.

use super::size;
use ashlar_types::audit::AuditEntry;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

/// The newest entries stay whoever made them, so that an export which follows the trail misses none.
const RECENT_BYTES: u64 = 4 << 20;

type Key = for<'a> fn(&'a AuditEntry) -> (&'a str, bool);

/// Each divides the shares of the one before. The daemon comes first, because it could invent any number of users.
const DIVISIONS: [Key; 3] = [daemon, user, kind];

fn daemon(entry: &AuditEntry) -> (&str, bool) {
    (entry.by.split_once(" for ").map_or(&entry.by[..], |(daemon, _)| daemon), false)
}

/// The id in `NAME (ID)`, because some users can choose their names.
fn user(entry: &AuditEntry) -> (&str, bool) {
    let user = entry.by.split_once(" for ").map_or("", |(_, user)| user);
    (user.rsplit_once(" (").map_or(user, |(_, id)| id), false)
}

/// Keeps a user from hiding a deletion behind refused requests, or behind other changes.
fn kind(entry: &AuditEntry) -> (&str, bool) {
    let action = entry.what.strip_prefix(r#"{"action":""#).and_then(|rest| rest.split_once('"'));
    (action.map_or("", |(action, _)| action), entry.refused)
}

/// Drops at least `excess` bytes, unless only recent entries are left. Returns the bytes that it has dropped.
pub(super) fn make_room(entries: &mut VecDeque<AuditEntry>, excess: u64) -> u64 {
    let mut recent = 0;
    let last_old = entries.iter().rposition(|entry| {
        recent += size(entry);
        recent > RECENT_BYTES
    });
    let mut eviction = Eviction { entries, is_kept: vec![true; entries.len()] };
    let freed = eviction.free(Vec::from_iter(0..last_old.map_or(0, |last| last + 1)), excess, &DIVISIONS);
    let mut is_kept = eviction.is_kept.into_iter();
    entries.retain(|_| is_kept.next().unwrap_or(true));
    freed
}

struct Eviction<'a> {
    entries: &'a VecDeque<AuditEntry>,
    is_kept: Vec<bool>,
}

impl Eviction<'_> {
    /// `members` are positions in the trail, oldest first.
    fn free(&mut self, members: Vec<usize>, excess: u64, divisions: &[Key]) -> u64 {
        let mut freed = 0;
        let Some((key, finer)) = divisions.split_first() else {
            for at in members {
                if freed >= excess {
                    break;
                }
                freed += size(&self.entries[at]);
                self.is_kept[at] = false;
            }
            return freed;
        };
        let mut shares: BTreeMap<_, (u64, Vec<usize>)> = BTreeMap::new();
        for at in members {
            let (bytes, members) = shares.entry(key(&self.entries[at])).or_default();
            *bytes += size(&self.entries[at]);
            members.push(at);
        }
        let mut shares = Vec::from_iter(shares.into_values());
        shares.sort_by_key(|(bytes, members)| (Reverse(*bytes), members[0]));
        let limit = limit(&Vec::from_iter(shares.iter().map(|(bytes, _)| *bytes)), excess);
        for (bytes, members) in shares {
            if freed >= excess || bytes <= limit {
                break;
            }
            freed += self.free(members, (bytes - limit).min(excess - freed), finer);
        }
        freed
    }
}

/// Returns the highest limit for each share that frees `excess` bytes. `shares` has the largest first.
fn limit(shares: &[u64], excess: u64) -> u64 {
    let mut sum = 0;
    for (at, bytes) in shares.iter().enumerate() {
        sum += bytes;
        let limit = sum.saturating_sub(excess) / (at as u64 + 1);
        if limit >= shares.get(at + 1).copied().unwrap_or(0) {
            return limit;
        }
    }
    0
}
