//! Whether the copies that stretching or unstretching adds to a zone fit there. A move that cannot finish would fill the
//! zone's OSDs, and so stop the writes of all their pools.

use crate::state::{ClusterState, limit, wrong_state};
use ashlar_types::control::ControlError;
use ashlar_types::layout::Scope;
use ashlar_types::sites::SiteChange;
use ashlar_types::view::OsdInfo;
use ashlar_types::{LayerId, OsdId, PoolId, format_bytes};
use std::collections::{BTreeMap, BTreeSet};

/// What an OSD has reported to this leader.
pub(crate) struct ReportedSpace<'a> {
    /// The bytes that moves may take.
    pub(crate) room: u64,
    pub(crate) layer_blocks: &'a BTreeMap<LayerId, u64>,
}

type Reports<'a> = BTreeMap<OsdId, ReportedSpace<'a>>;

/// A zone, with the OSDs that a pool may use there.
type Target<'a> = (String, Vec<&'a OsdInfo>);

/// The copies of a pool's PGs that a zone still has to receive.
struct Influx {
    pool: PoolId,
    zone: String,
    osds: BTreeSet<OsdId>,
    added: usize,
}

impl ClusterState {
    pub(crate) fn check_influx(&self, change: &SiteChange, reports: &Reports) -> Result<(), ControlError> {
        for influx in self.influx(change).iter().flatten() {
            let Influx { pool, zone, osds, .. } = influx;
            if !self.backings().values().any(|backing| backing.pool == *pool) {
                continue;
            }
            if self.placement.osds.keys().any(|osd| self.is_up(*osd) && !reports.contains_key(osd)) {
                return Err(ControlError::Busy);
            }
            let mut room = osds.iter().filter_map(|osd| Some(reports.get(osd)?.room)).fold(0, u64::saturating_add);
            for other in self.pending_influx().filter(|other| other.pool != *pool && !other.osds.is_disjoint(osds)) {
                room = room.saturating_sub(self.influx_bytes(&other, reports)?);
            }
            let needed = self.influx_bytes(influx, reports)?;
            if needed > room {
                let [needed, room] = [needed, room].map(format_bytes);
                let lack = format!("the pool needs {needed} more in zone {zone}, which has room for {room}");
                return Err(match osds.iter().find(|osd| !reports.contains_key(osd)) {
                    Some(osd) => wrong_state(format!("{lack} while {osd} is down; start it, or add OSDs there")),
                    None => limit(format!("{lack}; add OSDs there, or delete data")),
                });
            }
        }
        Ok(())
    }

    /// `None` for a change that moves nothing into a zone, or that the log refuses.
    fn influx(&self, change: &SiteChange) -> Option<Vec<Influx>> {
        match change {
            SiteChange::Stretch { pool, zones, copies } => {
                let (id, copies, (zones, osds)) = self.plan_stretch(pool, zones.clone(), *copies).ok()?;
                (self.copies_per_site(id) != Some(copies))
                    .then(|| self.influx_into(id, copies, zones.into_iter().zip(osds)))
            }
            SiteChange::Unstretch { pool, zone, replicas } => {
                let id = self.pool_for_volume(Some(pool)).ok().filter(|id| self.is_stretched(*id))?;
                let (scope, replicas) = self.plan_unstretch(id, zone.clone(), *replicas).ok()?;
                Some(self.influx_into(id, replicas, self.scope_target(&scope)))
            }
            _ => None,
        }
    }

    /// What stretched pools, and those that keep to one zone, still have to copy.
    fn pending_influx(&self) -> impl Iterator<Item = Influx> {
        self.placement.pools.iter().flat_map(|(id, pool)| {
            let pool = &pool.value;
            match self.is_stretched(*id).then(|| self.plan_stretch(&pool.info.name, None, None)) {
                Some(Ok((_, copies, (zones, osds)))) => self.influx_into(*id, copies, zones.into_iter().zip(osds)),
                _ => self.influx_into(*id, pool.info.replicas, self.scope_target(&pool.scope)),
            }
        })
    }

    fn scope_target(&self, scope: &Scope) -> Option<Target<'_>> {
        Some((scope.zone.as_ref()?.to_string(), self.osds_for(scope).collect()))
    }

    fn influx_into<'a>(&self, pool: PoolId, copies: u8, targets: impl IntoIterator<Item = Target<'a>>) -> Vec<Influx> {
        let influx = targets.into_iter().map(|(zone, osds)| {
            let osds: BTreeSet<OsdId> = osds.iter().map(|osd| osd.id).collect();
            let held = self
                .placement
                .pgs
                .of_pool(pool)
                .map(|config| config.members.iter().filter(|id| osds.contains(id)).count());
            let added = held.map(|held| usize::from(copies).saturating_sub(held)).sum();
            Influx { pool, zone, osds, added }
        });
        influx.filter(|influx| influx.added > 0).collect()
    }

    /// Extrapolates from the reported copies, since a new leader knows nothing of the OSDs that are down.
    fn influx_bytes(&self, Influx { pool, added, .. }: &Influx, reports: &Reports) -> Result<u64, ControlError> {
        let members = self.placement.pgs.of_pool(*pool).flat_map(|config| &config.members);
        let reported = members.filter(|osd| reports.contains_key(osd)).count().max(1) as u64;
        let planned = u64::from(self.pg_count(*pool)) * u64::from(self.placement.pools[pool].value.info.replicas);
        let mut blocks: BTreeMap<LayerId, u64> = BTreeMap::new();
        for (layer, count) in reports.values().flat_map(|report| report.layer_blocks) {
            *blocks.entry(*layer).or_default() += count;
        }
        blocks.values_mut().for_each(|count| *count = count.saturating_mul(planned) / reported);
        let used = BTreeMap::from_iter(self.space_report(None, &blocks)?.pools)[pool].used;
        Ok((used.live + used.snapshots + used.shared + used.reserved) / planned * *added as u64)
    }
}
