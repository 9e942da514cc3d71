//! Where a `PoolCreate` entry of the log puts the PGs. Frozen, like the bytes of old entries: the entry names no members, and it is applied
//! again at every start until a snapshot covers it. Another result would name OSDs as in sync that never had the data.

use crate::state::mix;
use ashlar_types::layout::FailureDomain;
use ashlar_types::view::{OsdInfo, PgConfig};
use ashlar_types::{OsdId, PgId, PoolId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Default)]
struct Load {
    copies: u64,
    primaries: u64,
}

/// The members of each PG of a new pool, the wanted primary first. `osds` has at least `replicas` entries.
pub(crate) fn place<'a>(
    pool: PoolId,
    pg_count: u32,
    replicas: u8,
    osds: &BTreeMap<OsdId, OsdInfo>,
    existing: impl Iterator<Item = &'a PgConfig>,
) -> Vec<Vec<OsdId>> {
    assert!(osds.len() >= usize::from(replicas), "the caller counted the OSDs");
    let hosts: BTreeSet<&str> = osds.values().map(|o| o.host.as_str()).collect();
    let domain = if hosts.len() >= usize::from(replicas) { FailureDomain::Host } else { FailureDomain::Osd };
    let mut loads: BTreeMap<OsdId, Load> = osds.keys().map(|id| (*id, Load::default())).collect();
    for config in existing {
        for (position, osd) in config.members.iter().enumerate() {
            if let Some(load) = loads.get_mut(osd) {
                load.copies += 1;
                load.primaries += u64::from(position == 0);
            }
        }
    }
    (0..pg_count).map(|index| place_one(PgId { pool, index }, replicas, domain, osds, &mut loads)).collect()
}

fn place_one(
    pg: PgId,
    replicas: u8,
    domain: FailureDomain,
    osds: &BTreeMap<OsdId, OsdInfo>,
    loads: &mut BTreeMap<OsdId, Load>,
) -> Vec<OsdId> {
    let mut members: Vec<&OsdInfo> = Vec::new();
    for _ in 0..replicas {
        let next = osds
            .values()
            .filter(|o| members.iter().all(|m| m.id != o.id && (domain == FailureDomain::Osd || m.host != o.host)))
            .min_by(|a, b| {
                // (load + 1) / capacity, compared without dividing; an OSD of unknown capacity counts as the smallest.
                let cost = |this: &OsdInfo, other: &OsdInfo| {
                    (u128::from(loads[&this.id].copies) + 1) * u128::from(other.capacity.max(1))
                };
                cost(a, b).cmp(&cost(b, a)).then_with(|| spread(pg, a.id).cmp(&spread(pg, b.id)))
            })
            .expect("there are at least as many failure domains as copies");
        members.push(next);
    }
    let primary = members
        .iter()
        .enumerate()
        .min_by_key(|(_, m)| (loads[&m.id].primaries, spread(pg, m.id)))
        .map(|(position, _)| position)
        .expect("a PG has members");
    members.swap(0, primary);
    for (position, member) in members.iter().enumerate() {
        let load = loads.get_mut(&member.id).expect("every OSD has a load");
        load.copies += 1;
        load.primaries += u64::from(position == 0);
    }
    members.iter().map(|m| m.id).collect()
}

/// Breaks ties differently for each PG, so that the partners of one OSD are many and its recovery is shared by all.
pub(crate) fn spread(pg: PgId, osd: OsdId) -> u64 {
    mix(u64::from(pg.pool.0) << 48 ^ u64::from(pg.index) << 16 ^ u64::from(osd.0))
}
