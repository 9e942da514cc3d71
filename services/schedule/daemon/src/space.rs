//! Measures what volumes store and what pools can take, for tiering schedules.

use ashlar_health::placement::forget_removed;
use ashlar_health::space::available_until_nearly_full;
use ashlar_schedule_core::tiering::Space;
use ashlar_schedule_core::{Metadata, RequestError};
use ashlar_types::control::{ControlRequest, OsdUsage, SpaceReport, SpaceUse, VolumeInfo};
use ashlar_types::view::ClusterView;
use ashlar_types::{OsdId, PoolId, Revision};
use std::collections::BTreeMap;

pub(crate) async fn measure(service: &impl Metadata) -> Result<Space, RequestError> {
    let mut view: ClusterView = service.call(ControlRequest::ViewSince { revision: Revision(0) }).await?;
    forget_removed(&mut view);
    let volumes: Vec<VolumeInfo> = service.call(ControlRequest::VolumeList).await?;
    let report: SpaceReport = service.call(ControlRequest::SpaceUseOfAll).await?;
    let usage: BTreeMap<OsdId, OsdUsage> = report.osds.into_iter().collect();
    let room = view.pools.keys().filter_map(|pool| Some((*pool, available_until_nearly_full(&view, &usage, *pool)?)));

    // The report counts only the copies on OSDs that the leader has heard.
    let mut heard: BTreeMap<PoolId, u128> = BTreeMap::new();
    for (id, pg) in &view.pgs {
        *heard.entry(id.pool).or_default() += pg.in_sync.iter().filter(|osd| usage.contains_key(osd)).count() as u128;
    }
    let one_copy = |pool: PoolId, raw: u64| {
        let shards = u128::from(view.pools.get(&pool)?.pg_count) * u128::from(view.data_shards(pool));
        u64::try_from((u128::from(raw) * shards).checked_div(*heard.get(&pool)?)?).ok()
    };
    let pools: BTreeMap<_, _> = volumes.iter().map(|volume| (volume.id, volume.pool)).collect();
    let children: BTreeMap<_, _> =
        volumes.iter().filter_map(|it| Some((it.origin.as_ref()?.base.volume, it.pool))).collect();
    let sizes = report.volumes.into_iter().filter_map(|(id, SpaceUse { live, snapshots, shared, reserved, .. })| {
        let raw = live + snapshots + shared + reserved;
        // No list gives the pool that a migration has left, so the one with the fewest copies is assumed.
        let left = || {
            view.pools
                .keys()
                .filter(|pool| children.get(&id) != Some(pool))
                .filter_map(|pool| one_copy(*pool, raw))
                .max()
        };
        Some((id, pools.get(&id).map_or_else(left, |pool| one_copy(*pool, raw))?))
    });
    Ok(Space { room: room.collect(), volumes: sizes.collect() })
}
