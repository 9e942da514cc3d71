//! Digests of a PG's floors, by which an activation exchanges only those in which its members differ
//! (docs/internals/protocol.md#floor-digests). They are kept in memory only.

use super::Store;
use super::state::PgMem;
use crate::policy::Policy;
use ashlar_types::view::{Fences, Floor};
use ashlar_types::{Crc, PgId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// By bucket: the XOR of the hashes of its floors. Empty buckets are left out.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct FloorDigests(BTreeMap<u8, u64>);

fn bucket_of(volume: VolumeId) -> u8 {
    volume.0 as u8
}

/// Part of the protocol, so it cannot be the standard library's hash, which may change.
fn hash(volume: VolumeId, floor: &Floor) -> u64 {
    let Floor { stack_revision, oldest_attachment, generations, closed, lineage } = floor;
    let lineage = lineage.as_ref().map_or(0, |lineage| 1 << 32 | u64::from(Crc::of(&lineage.0).0));
    let fixed = [volume.0, stack_revision.0.into(), oldest_attachment.0, u64::from(*closed), lineage];
    let generations = generations.iter().flat_map(|(attachment, generation)| [attachment.0, generation.0.into()]);
    fixed.into_iter().chain(generations).fold(0, |state: u64, word| {
        // One step of splitmix64.
        let mut x = (state ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    })
}

impl FloorDigests {
    pub(super) fn of(fences: &Fences) -> FloorDigests {
        let mut digests = FloorDigests::default();
        fences.floors.iter().for_each(|(volume, floor)| digests.toggle(*volume, floor));
        digests
    }

    /// Adds a floor, or removes one that was added.
    fn toggle(&mut self, volume: VolumeId, floor: &Floor) {
        let digest = self.0.entry(bucket_of(volume)).or_default();
        *digest ^= hash(volume, floor);
        if *digest == 0 {
            self.0.remove(&bucket_of(volume));
        }
    }
}

impl PgMem {
    pub(super) fn raise_fences(&mut self, raised: &Fences) {
        let mut toggle_named = |fences: &Fences| {
            // A volume may be named twice: with a floor, and as gone.
            let named: BTreeMap<_, _> = raised.volumes().flat_map(|volumes| fences.floors.range(volumes)).collect();
            named.into_iter().for_each(|(volume, floor)| self.floor_digests.toggle(*volume, floor));
        };
        toggle_named(&self.state.fences);
        self.state.fences.raise(raised);
        toggle_named(&self.state.fences);
    }
}

impl<P: Policy> Store<P> {
    pub fn floor_digests(&self, pg: PgId) -> BTreeMap<u8, u64> {
        self.state.pgs.get(&pg).map(|mem| mem.floor_digests.0.clone()).unwrap_or_default()
    }

    /// The PG's fences, with only the floors of these buckets.
    pub fn fences_in(&self, pg: PgId, buckets: &[u8]) -> Fences {
        let Some(Fences { floors, gone, retired }) = self.pg(pg).map(|state| &state.fences) else {
            return Fences::default();
        };
        let mut fences = Fences { floors: BTreeMap::new(), gone: gone.clone(), retired: retired.clone() };
        if !buckets.is_empty() {
            let buckets: BTreeSet<u8> = buckets.iter().copied().collect();
            let wanted = floors.iter().filter(|(volume, _)| buckets.contains(&bucket_of(**volume)));
            fences.floors = wanted.map(|(volume, floor)| (*volume, floor.clone())).collect();
        }
        fences
    }
}
