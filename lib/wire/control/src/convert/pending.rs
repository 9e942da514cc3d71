//! The barriers and merges of views. In a large cluster they are most of a view, so a watch sends only those that have
//! changed, and names their PGs by runs of indexes (docs/internals/control-plane.md#views).

use super::ProtoError;
use crate::proto;
use ashlar_types::view::{Barrier, ClusterView, Merge};
use ashlar_types::{OsdId, PgId, PoolId};
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

/// Far above any pool's PGs. It bounds what a few bytes can expand to.
const PG_INDEX_MAX: u32 = 1 << 20;

/// Which of the awaited PGs a watcher keeps in each barrier and merge. The first is always kept, and names the pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Interest {
    All,
    /// Those of which the OSD is a member. It may also hear late of work that involves none of them.
    Osd(OsdId),
    /// No others.
    Gateway,
}

/// PGs with consecutive indexes, as the first and their number.
#[derive(Debug, Default)]
pub(super) struct Runs(Vec<(PgId, u32)>);

impl Runs {
    /// The PGs are sorted and belong to one pool.
    pub(super) fn encode(pgs: &[PgId]) -> Vec<u32> {
        let (mut numbers, mut end) = (Vec::from_iter(pgs.first().map(|pg| pg.pool.0)), 0);
        for run in pgs.chunk_by(|pg, next| pg.index + 1 == next.index) {
            let length = run.len() as u32;
            numbers.push((run[0].index - end) << 1 | u32::from(length > 1));
            numbers.extend((length > 1).then_some(length));
            end = run[0].index + length;
        }
        numbers
    }

    pub(super) fn decode(numbers: Vec<u32>) -> Result<Runs, ProtoError> {
        let (mut runs, mut numbers, mut end) = (Vec::new(), numbers.into_iter(), 0);
        let pool = PoolId(numbers.next().unwrap_or(0));
        while let Some(number) = numbers.next() {
            let length = if number & 1 == 1 { super::required("the length of a run", numbers.next())? } else { 1 };
            let index = end + (number >> 1);
            end = index.saturating_add(length);
            if end > PG_INDEX_MAX || length == 0 {
                return Err(ProtoError::Range { field: "pg_runs", found: end.into() });
            }
            runs.push((PgId { pool, index }, length));
        }
        Ok(Runs(runs))
    }

    pub(super) fn all(&self) -> Vec<PgId> {
        let run = |&(first, length): &(PgId, u32)| (0..length).map(move |n| PgId { index: first.index + n, ..first });
        self.0.iter().flat_map(run).collect()
    }

    fn first_and(&self, own: &BTreeSet<PgId>) -> Vec<PgId> {
        let among_own =
            |&(first, length): &(PgId, u32)| own.range(first..=PgId { index: first.index + (length - 1), ..first });
        let first = self.0.first().map(|(first, _)| first);
        let mut pgs: Vec<PgId> = first.into_iter().chain(self.0.iter().flat_map(among_own)).copied().collect();
        pgs.dedup();
        pgs
    }
}

/// The leader's side of all watches: the last view.
#[derive(Debug, Default)]
pub struct Announced {
    barriers: BTreeMap<u64, proto::Barrier>,
    merges: BTreeMap<u64, proto::Merge>,
    /// Everything else, without the revision.
    rest: proto::ClusterView,
}

/// One view in two encodings.
#[derive(Debug)]
pub struct Encoded {
    /// For a stream that has carried the view before.
    pub changes: proto::watch_item::Item,
    pub complete: proto::watch_item::Item,
    /// Whether barriers or merges have changed, and nothing else.
    pub is_only_pending_work: bool,
}

impl Announced {
    pub fn encode(&mut self, view: ClusterView) -> Encoded {
        let mut view = proto::ClusterView::from(view);
        let complete = proto::watch_item::Item::View(view.encode_to_vec().into());
        let (barriers, ended_barriers) = replace(&mut self.barriers, take(&mut view.barriers), |it| it.id);
        let (merges, ended_merges) = replace(&mut self.merges, take(&mut view.merges), |it| it.id);
        let revision = take(&mut view.revision);
        let changed = barriers.len() + merges.len() + ended_barriers.len() + ended_merges.len();
        let is_only_pending_work = changed > 0 && view == self.rest;
        self.rest = view.clone();
        let has_changes_only = true;
        let view =
            proto::ClusterView { revision, has_changes_only, barriers, merges, ended_barriers, ended_merges, ..view };
        Encoded { changes: proto::watch_item::Item::View(view.encode_to_vec().into()), complete, is_only_pending_work }
    }
}

/// Makes `new` the known items. Returns those that differ, and the ids of those that are gone.
fn replace<T: Clone + PartialEq>(known: &mut BTreeMap<u64, T>, new: Vec<T>, id: fn(&T) -> u64) -> (Vec<T>, Vec<u64>) {
    let changed = new.iter().filter(|item| known.remove(&id(item)).as_ref() != Some(*item)).cloned().collect();
    let ended = std::mem::replace(known, new.into_iter().map(|item| (id(&item), item)).collect());
    (changed, ended.into_keys().collect())
}

/// An item of a watch that has been checked, but not yet applied.
pub(crate) struct Update {
    /// Its barriers and merges have no PGs yet.
    pub(crate) view: ClusterView,
    barrier_runs: Vec<Runs>,
    merge_runs: Vec<Runs>,
    /// The ended barriers and merges, or `None` if the view has all that are pending.
    ended: Option<(Vec<u64>, Vec<u64>)>,
}

impl Update {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Update, ProtoError> {
        let mut view = proto::ClusterView::decode(bytes).map_err(ProtoError::Decode)?;
        let barrier_runs = view.barriers.iter_mut().map(|it| Runs::decode(take(&mut it.pg_runs)));
        let merge_runs = view.merges.iter_mut().map(|it| Runs::decode(take(&mut it.pg_runs)));
        let barrier_runs = barrier_runs.collect::<Result<_, _>>()?;
        let merge_runs = merge_runs.collect::<Result<_, _>>()?;
        let ended = (take(&mut view.ended_barriers), take(&mut view.ended_merges));
        let ended = view.has_changes_only.then_some(ended);
        Ok(Update { view: view.try_into()?, barrier_runs, merge_runs, ended })
    }
}

/// The watcher's side, which completes each view.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) interest: Interest,
    own: BTreeSet<PgId>,
    barriers: BTreeMap<u64, (Runs, Barrier)>,
    merges: BTreeMap<u64, (Runs, Merge)>,
}

impl Received {
    pub(crate) fn new(interest: Interest) -> Received {
        Received { interest, own: BTreeSet::new(), barriers: BTreeMap::new(), merges: BTreeMap::new() }
    }

    pub(crate) fn apply(&mut self, Update { mut view, barrier_runs, merge_runs, ended }: Update) -> ClusterView {
        let mut has_other_pgs = false;
        if let Interest::Osd(osd) = self.interest {
            for (pg, config) in &view.pgs {
                has_other_pgs |= if config.is_member(osd) { self.own.insert(*pg) } else { self.own.remove(pg) };
            }
        }
        match ended {
            Some((barriers, merges)) => {
                barriers.iter().for_each(|id| drop(self.barriers.remove(id)));
                merges.iter().for_each(|id| drop(self.merges.remove(id)));
            }
            None => (self.barriers, self.merges) = Default::default(),
        }
        self.barriers.extend(view.barriers.drain(..).zip(barrier_runs).map(|(it, runs)| (it.id, (runs, it))));
        self.merges.extend(view.merges.drain(..).zip(merge_runs).map(|(it, runs)| (it.id, (runs, it))));
        let barriers = self.barriers.values_mut().map(|(runs, it)| (runs, &mut it.pgs));
        for (runs, pgs) in barriers.chain(self.merges.values_mut().map(|(runs, it)| (runs, &mut it.pgs))) {
            if pgs.is_empty() || has_other_pgs {
                *pgs = if self.interest == Interest::All { runs.all() } else { runs.first_and(&self.own) };
            }
        }
        view.barriers = self.barriers.values().map(|(_, barrier)| barrier.clone()).collect();
        view.merges = self.merges.values().map(|(_, merge)| merge.clone()).collect();
        view
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::view::PgConfig;
    use ashlar_types::{BootId, Epoch, LayerId, Revision, VolumeId};

    fn pgs(indexes: impl IntoIterator<Item = u32>) -> Vec<PgId> {
        indexes.into_iter().map(|index| PgId { pool: PoolId(3), index }).collect()
    }

    fn view(revision: u64, barriers: &[(u64, Vec<PgId>)]) -> ClusterView {
        let barrier = |(id, pgs): &(u64, Vec<PgId>)| {
            let (floor, gone, retire) = Default::default();
            Barrier { id: *id, volume: VolumeId(*id), floor, gone, retire, pgs: pgs.clone() }
        };
        let merge = |(id, pgs): &(u64, Vec<PgId>)| Merge::new(*id, VolumeId(*id), LayerId(1), LayerId(2), pgs.clone());
        let (barriers, merges) = (barriers.iter().map(barrier).collect(), barriers.iter().map(merge).collect());
        ClusterView { revision: Revision(revision), barriers, merges, ..ClusterView::default() }
    }

    fn bytes(item: &proto::watch_item::Item) -> &[u8] {
        let proto::watch_item::Item::View(bytes) = item else { panic!("not a view") };
        bytes
    }

    fn receive(watcher: &mut Received, item: &proto::watch_item::Item) -> ClusterView {
        watcher.apply(Update::decode(bytes(item)).expect("readable"))
    }

    #[test]
    fn a_watcher_gets_only_the_changes_and_has_every_view_whole() {
        let mut many: Vec<_> = (1..=100).map(|id| (id, pgs(0..16_384))).collect();
        let first = view(1, &many);
        many.remove(7);
        many[20].1 = pgs([0, 2, 3, 4, 9, 16_383]);
        let (mut leader, mut watcher) = (Announced::default(), Received::new(Interest::All));
        let encoded = leader.encode(first.clone());
        assert!(bytes(&encoded.complete).len() < 200 * 30);
        assert_eq!(receive(&mut watcher, &encoded.complete), first);
        let encoded = leader.encode(view(2, &many));
        assert!(encoded.is_only_pending_work && bytes(&encoded.changes).len() < 100);
        assert_eq!(receive(&mut watcher, &encoded.changes), view(2, &many));
        assert_eq!(ClusterView::try_from(proto::ClusterView::from(view(2, &many))), Ok(view(2, &many)));
        assert!(!leader.encode(view(3, &many)).is_only_pending_work, "a new revision alone is meant for everybody");
        assert_eq!(receive(&mut watcher, &leader.encode(view(4, &[])).complete), view(4, &[]));
    }

    #[test]
    fn an_osd_keeps_the_first_pg_and_its_own_also_those_that_it_joins_later() {
        let (mut leader, mut watcher) = (Announced::default(), Received::new(Interest::Osd(OsdId(7))));
        let mut after = |revision, index, member| {
            let (mut next, pg, members) = (view(revision, &[(1, pgs(2..50))]), pgs([index])[0], vec![OsdId(member)]);
            let (in_sync, epoch, primary_boot) = (members.clone(), Epoch(1), BootId(1));
            next.pgs.insert(pg, PgConfig { pg, epoch, members, in_sync, primary: None, primary_boot, min_size: 1 });
            let encoded = leader.encode(next);
            assert!(!encoded.is_only_pending_work);
            let seen = receive(&mut watcher, &encoded.changes);
            assert_eq!(seen.barriers[0].pgs, seen.merges[0].pgs);
            seen.barriers[0].pgs.clone()
        };
        let seen = [after(1, 9, 7), after(2, 49, 7), after(3, 50, 7), after(4, 2, 7), after(5, 9, 8)];
        assert_eq!(seen, [pgs([2, 9]), pgs([2, 9, 49]), pgs([2, 9, 49]), pgs([2, 9, 49]), pgs([2, 49])]);
    }

    #[test]
    fn runs_that_are_cut_off_empty_or_huge_are_refused() {
        for numbers in [vec![1, 1], vec![1, 1, 0], vec![1, 1, u32::MAX], vec![1, u32::MAX - 1]] {
            assert!(Runs::decode(numbers.clone()).is_err(), "{numbers:?}");
        }
    }
}
