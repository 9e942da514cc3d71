//! Digests of a PG's floors and id ranges, by which an activation exchanges only those in which its members differ
//! (docs/internals/protocol.md#floor-digests). They are kept in memory only.

use super::Store;
use super::state::PgMem;
use ashlar_types::view::{Fences, Floor};
use ashlar_types::{Crc, IdSet, Numbered, PgId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// The first word of a range's hash. No volume has these ids, which keeps ranges apart from floors.
const GONE: u64 = u64::MAX;
const RETIRED: u64 = u64::MAX - 1;

/// By bucket: the XOR of the hashes of its floors and ranges. Empty buckets are left out.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct FloorDigests(BTreeMap<u8, u64>);

/// A floor belongs to the bucket of its volume, and a range to that of its first id.
fn bucket_of(id: impl Numbered) -> u8 {
    id.number() as u8
}

/// Part of the protocol, so it cannot be the standard library's hash, which may change.
fn hash(words: impl IntoIterator<Item = u64>) -> u64 {
    words.into_iter().fold(0, |state: u64, word| {
        // One step of splitmix64.
        let mut x = (state ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    })
}

fn hash_floor(volume: VolumeId, floor: &Floor) -> u64 {
    let Floor { stack_revision, oldest_attachment, generations, closed, lineage } = floor;
    let lineage = lineage.as_ref().map_or(0, |lineage| 1 << 32 | u64::from(Crc::of(&lineage.0).0));
    let fixed = [volume.0, stack_revision.0.into(), oldest_attachment.0, u64::from(*closed), lineage];
    let generations = generations.iter().flat_map(|(attachment, generation)| [attachment.0, generation.0.into()]);
    hash(fixed.into_iter().chain(generations))
}

impl FloorDigests {
    pub(super) fn of(fences: &Fences) -> FloorDigests {
        let mut digests = FloorDigests::default();
        digests.toggle_named(fences, fences);
        digests
    }

    /// Adds the parts of `fences` that raising them by `named` can change, or removes them if they were added.
    fn toggle_named(&mut self, fences: &Fences, named: &Fences) {
        // A volume may be named twice: with a floor, and as gone.
        let floors: BTreeMap<_, _> = named.volumes().flat_map(|volumes| fences.floors.range(volumes)).collect();
        floors.into_iter().for_each(|(volume, floor)| self.toggle(bucket_of(*volume), hash_floor(*volume, floor)));
        self.toggle_ranges(GONE, &fences.gone, &named.gone);
        self.toggle_ranges(RETIRED, &fences.retired, &named.retired);
    }

    fn toggle_ranges<T: Numbered + Ord>(&mut self, kind: u64, ids: &IdSet<T>, named: &IdSet<T>) {
        let ranges: BTreeSet<(T, T)> = named.ranges().flat_map(|(first, last)| ids.touching(first, last)).collect();
        for (first, last) in ranges {
            self.toggle(bucket_of(first), hash([kind, first.number(), last.number()]));
        }
    }

    fn toggle(&mut self, bucket: u8, hash: u64) {
        let digest = self.0.entry(bucket).or_default();
        *digest ^= hash;
        if *digest == 0 {
            self.0.remove(&bucket);
        }
    }
}

impl PgMem {
    pub(super) fn raise_fences(&mut self, raised: &Fences) {
        self.floor_digests.toggle_named(&self.state.fences, raised);
        self.state.fences.raise(raised);
        self.floor_digests.toggle_named(&self.state.fences, raised);
    }
}

impl Store {
    pub fn floor_digests(&self, pg: PgId) -> BTreeMap<u8, u64> {
        self.state.pgs.get(&pg).map(|mem| mem.floor_digests.0.clone()).unwrap_or_default()
    }

    /// The PG's floors and ranges in these buckets.
    pub fn fences_in(&self, pg: PgId, buckets: &[u8]) -> Fences {
        let Some(Fences { floors, gone, retired }) = self.pg(pg).map(|s| &s.fences).filter(|_| !buckets.is_empty())
        else {
            return Fences::default();
        };
        let buckets: BTreeSet<u8> = buckets.iter().copied().collect();
        let floors = floors.iter().filter(|(volume, _)| buckets.contains(&bucket_of(**volume)));
        let floors = floors.map(|(volume, floor)| (*volume, floor.clone())).collect();
        Fences { floors, gone: ranges_in(gone, &buckets), retired: ranges_in(retired, &buckets) }
    }
}

fn ranges_in<T: Numbered>(ids: &IdSet<T>, buckets: &BTreeSet<u8>) -> IdSet<T> {
    let wanted = ids.ranges().filter(|(first, _)| buckets.contains(&bucket_of(*first)));
    IdSet::from_ranges(wanted).expect("some ranges of a set are a set")
}
