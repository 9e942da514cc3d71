//! How much more each pool can store.

use crate::placement;
use ashlar_types::control::OsdUsage;
use ashlar_types::view::{ClusterView, RESERVED_HEADROOM_BLOCKS, reserved_blocks};
use ashlar_types::{BLOCK_BYTES, CHUNK_BYTES, OsdId, PgId, PoolId};
use std::collections::BTreeMap;

/// With less than this fraction free, an OSD receives no new replicas.
pub(crate) const NEARLY_FULL_DIVISOR: u64 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Available {
    /// The bytes that volumes can write, without replicas or parity.
    pub bytes: u64,
    /// The OSD that is full first.
    pub limited_by: OsdId,
}

/// New data spreads over all PGs, so a pool is full as soon as one of its OSDs is. The present placement of the PGs
/// accounts for failure domains, classes and weights.
///
/// An OSD that is down counts with its last report, since it has to catch up. Returns `None` while an OSD that is up
/// has not reported, or if none has.
pub fn available(view: &ClusterView, usage: &BTreeMap<OsdId, OsdUsage>, pool: PoolId) -> Option<Available> {
    let pg_count = view.pools.get(&pool)?.pg_count;
    // Of so many new chunks, each PG gets one, or two if it has not split yet (`place_chunk`).
    let slots = pg_count.next_power_of_two();
    let mut shares: BTreeMap<OsdId, u64> = BTreeMap::new();
    for (id, pg) in view.pgs.range(PgId { pool, index: 0 }..=PgId { pool, index: u32::MAX }) {
        let is_unsplit = id.index < slots / 2 && id.index + slots / 2 >= pg_count;
        for osd in placement::staying(view, pg) {
            *shares.entry(osd).or_default() += 1 + u64::from(is_unsplit);
        }
    }
    let mut members = Vec::new();
    // Sparse files on one host whose file systems have the same size are taken to share that file system.
    let mut file_systems: BTreeMap<(&str, u64), u64> = BTreeMap::new();
    for (osd, share) in shares {
        let Some(info) = view.osds.get(&osd) else { continue };
        match usage.get(&osd).filter(|usage| usage.total > 0) {
            Some(usage) => {
                if let Some(host) = usage.host {
                    *file_systems.entry((info.host.as_str(), host.total)).or_default() += share;
                }
                members.push((info, usage, share));
            }
            None if info.up => return None,
            None => {}
        }
    }
    let bytes_per_chunk = reserved_blocks(1, view.code_of(pool), 0) * u64::from(BLOCK_BYTES);
    let fits = |room: u64, share: u64| {
        let chunks = u128::from(room) * u128::from(slots) / (u128::from(share) * u128::from(bytes_per_chunk));
        u64::try_from(chunks * u128::from(CHUNK_BYTES)).unwrap_or(u64::MAX)
    };
    let limits = members.into_iter().map(|(info, usage, share)| {
        let unreserved = usage.free.saturating_sub(usage.unfilled);
        let own = fits(unreserved.saturating_sub(RESERVED_HEADROOM_BLOCKS * u64::from(BLOCK_BYTES)), share);
        let shared = usage.host.map(|host| fits(host.available, file_systems[&(info.host.as_str(), host.total)]));
        Available { bytes: own.min(shared.unwrap_or(u64::MAX)), limited_by: info.id }
    });
    limits.min()
}

/// Returns the part of a pool's raw bytes that is data. It is too high while small writes to an erasure-coded pool
/// await destaging, and too low while copies are missing.
pub fn without_redundancy(view: &ClusterView, pool: PoolId, raw: u64) -> u64 {
    let members = view.pools.get(&pool).map_or(1, |info| info.replicas.max(1));
    raw / u64::from(members) * view.code_of(pool).map_or(1, |code| u64::from(code.data()))
}

/// Like [`available`], but the bytes that leave no OSD nearly full.
pub fn available_until_nearly_full(view: &ClusterView, usage: &BTreeMap<OsdId, OsdUsage>, pool: PoolId) -> Option<u64> {
    let reduced =
        |usage: &OsdUsage| OsdUsage { free: usage.free.saturating_sub(usage.total / NEARLY_FULL_DIVISOR), ..*usage };
    let usage = usage.iter().map(|(osd, usage)| (*osd, reduced(usage))).collect();
    Some(available(view, &usage, pool)?.bytes)
}
