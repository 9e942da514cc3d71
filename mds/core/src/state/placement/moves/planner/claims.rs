//! Moves the PGs that belong to slices, by how full their OSDs are. Failure domains hold as for any move (Y1, Y3).
//! Y4: a copy goes to its PG's host only if that OSD then stays within [`TAKES_UP_TO`] of the mean, and leaves it only from
//!     beyond [`KEEPS_UP_TO`]. So it does not go back and forth.
//! Y5: a move for balance narrows the gap between its two OSDs, and opens none that would move it back.

use super::{Copies, Disk, Planner, position};
use crate::state::OsdSpace;
use ashlar_types::OsdId;
use ashlar_types::layout::{MoveReason, OsdPlace, PgMove};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Fill levels are millionths of an OSD's weighted capacity.
const PERCENT: u64 = 10_000;
const TAKES_UP_TO: u64 = 20 * PERCENT;
const KEEPS_UP_TO: u64 = 25 * PERCENT;
/// Whatever the mean, no copy follows its volume beyond the first level, and none stays for it beyond the second.
const TAKES_MAX: u64 = 75 * PERCENT;
const KEEPS_MAX: u64 = 80 * PERCENT;
const GAP_MIN: u64 = 5 * PERCENT;
/// A smaller copy is not worth a move for balance.
const GAIN_MIN: u64 = PERCENT / 10;

/// A PG that belongs to a slice. Hosts have the numbers of [`Disk::host`].
#[derive(Clone, Debug, Default)]
pub(in crate::state) struct Claim {
    /// What the slices' volumes have in one copy.
    pub bytes: u64,
    pub home: Option<u32>,
    /// Whether a copy should go to `home` by now.
    pub is_due: bool,
    /// Its earlier homes, the latest first.
    pub former: Vec<u32>,
}

/// The space of the planner's disks, in their order; `None` if an OSD has not reported.
type Spaces = [Option<OsdSpace>];

fn capacity(disk: &Disk) -> u128 {
    (u128::from(disk.size) << 20) / u128::from(OsdPlace::WEIGHT)
}

fn level(bytes: u128, capacity: u128) -> u64 {
    u64::try_from(bytes * u128::from(100 * PERCENT) / capacity.max(1)).unwrap_or(u64::MAX / 2)
}

impl Planner<'_> {
    /// `is_mixed`: the PGs also hold chunks of other volumes.
    pub(in crate::state) fn plan_claims(
        mut self,
        claims: &BTreeMap<u32, Claim>,
        spaces: &mut Spaces,
        is_mixed: bool,
    ) -> Vec<PgMove> {
        let reported: Vec<usize> =
            (0..self.disks.len()).filter(|it| self.is_to_hold(*it) && spaces[*it].is_some()).collect();
        let used = reported.iter().filter_map(|disk| spaces[*disk]).map(|space| u128::from(space.used)).sum();
        let mean = level(used, reported.iter().map(|disk| capacity(&self.disks[*disk])).sum());
        // What the other volumes have in a PG is not known, but it is no more than the mean of all copies.
        let copies: u128 = reported.iter().map(|disk| u128::from(self.disks[*disk].copies)).sum();
        let others = if is_mixed { u64::try_from(used / copies.max(1)).unwrap_or(0) } else { 0 };
        let mut on_host: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
        reported.iter().for_each(|disk| on_host.entry(self.disks[*disk].host).or_default().push(*disk));
        let mut held: BTreeMap<usize, Vec<(usize, &Claim)>> = BTreeMap::new();
        for (index, claim) in claims {
            let (pg, bytes) = (*index as usize, claim.bytes + others);
            let local = claim.home.and_then(|home| on_host.get(&home)).map_or(&[][..], Vec::as_slice);
            if let Some((from, to)) =
                self.homecoming(&self.pgs[pg], claim, local, |disk| self.fill(spaces, disk, bytes), mean)
            {
                self.shift(pg, (from, to), bytes, spaces);
            }
            for osd in &self.pgs[pg].members {
                held.entry(position(self.disks, *osd)).or_default().push((pg, claim));
            }
        }
        let mut by_fill = reported;
        by_fill.sort_by_key(|disk| self.fill(spaces, *disk, 0));
        for giver in by_fill.iter().rev().copied() {
            let Some(mut own) = held.remove(&giver).filter(|_| spaces[giver].is_some_and(|it| !it.is_shedding)) else {
                continue;
            };
            let (disk, fill) = (self.disks[giver], self.fill(spaces, giver, 0));
            own.retain(|(pg, claim)| !self.pgs[*pg].is_busy && level(claim.bytes.into(), capacity(&disk)) >= GAIN_MIN);
            own.sort_by_key(|(_, claim)| (claim.home == Some(disk.host), Reverse(claim.bytes)));
            let is_overfull = fill > KEEPS_MAX.min(mean + KEEPS_UP_TO);
            let found = own.into_iter().find_map(|(pg, claim)| {
                let (bytes, must_stay) = (claim.bytes + others, claim.home == Some(disk.host) && !is_overfull);
                let takers = by_fill.iter().copied().take_while(|taker| self.fill(spaces, *taker, 0) + GAP_MIN <= fill);
                let mut takers = takers.filter(|taker| !must_stay || self.disks[*taker].host == disk.host);
                let is_good = |taker: &usize| {
                    self.fill(spaces, *taker, bytes) + GAP_MIN <= fill
                        && self.can_replace(&self.pgs[pg], disk.osd, *taker)
                };
                takers.find(is_good).map(|taker| (pg, taker, bytes))
            });
            if let Some((pg, taker, bytes)) = found {
                self.shift(pg, (disk.osd, taker), bytes, spaces);
            }
        }
        self.moves
    }

    /// The member that makes way for a copy on the PG's host, and the disk that gets it. `fill` includes that copy.
    fn homecoming(
        &self,
        copies: &Copies,
        claim: &Claim,
        local: &[usize],
        fill: impl Fn(usize) -> u64,
        mean: u64,
    ) -> Option<(OsdId, usize)> {
        let host = |osd: &OsdId| self.disks[position(self.disks, *osd)].host;
        if !claim.is_due || copies.is_busy || copies.members.iter().any(|osd| Some(host(osd)) == claim.home) {
            return None;
        }
        let mut takers: Vec<usize> =
            local.iter().copied().filter(|disk| fill(*disk) <= TAKES_MAX.min(mean + TAKES_UP_TO)).collect();
        takers.sort_by_key(|disk| (fill(*disk) / GAP_MIN, self.rank(*disk, 1)));
        // A guest often returns to a host, so those where it has been keep their copies longest.
        let age = |osd: &OsdId| claim.former.iter().position(|former| *former == host(osd)).unwrap_or(usize::MAX);
        takers.into_iter().find_map(|to| {
            let members = copies.members.iter().copied().filter(|from| self.can_replace(copies, *from, to));
            Some((members.max_by_key(|osd| (age(osd), fill(position(self.disks, *osd))))?, to))
        })
    }

    fn can_replace(&self, copies: &Copies, from: OsdId, to: usize) -> bool {
        let disk = &self.disks[to];
        self.may_take(to) && disk.osd != from && self.fits(disk, self.staying(copies, Some(from)))
    }

    /// With `more` bytes.
    fn fill(&self, spaces: &Spaces, disk: usize, more: u64) -> u64 {
        level(u128::from(spaces[disk].map_or(0, |space| space.used)) + u128::from(more), capacity(&self.disks[disk]))
    }

    fn shift(&mut self, pg: usize, (from, to): (OsdId, usize), bytes: u64, spaces: &mut Spaces) {
        spaces[to].iter_mut().for_each(|space| space.used += bytes);
        spaces[position(self.disks, from)].iter_mut().for_each(|space| space.is_shedding = true);
        let (from, to) = (Some(from), Some(self.disks[to].osd));
        self.carry_out(pg, PgMove { pg: self.pgs[pg].pg, from, to, reason: MoveReason::Balance });
    }
}
