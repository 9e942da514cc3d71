//! How much space is left where volumes lie: their hosts are warned before writes fail.

use crate::error::GatewayError;
use crate::targets::Targets;
use ashlar_driver_iscsi::Server;
use ashlar_types::control::{ControlRequest, OsdUsage, Provision, SpaceReport};
use ashlar_types::iscsi::IscsiTarget;
use ashlar_types::view::ClusterView;
use ashlar_types::{OsdId, PoolId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(15);

/// As long as the gateway runs.
pub async fn watch(served: Arc<Targets>, server: Server) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let in_use: BTreeSet<String> = server.sessions().into_iter().filter_map(|session| session.target).collect();
        // Nothing is concluded from a silence.
        if !in_use.is_empty()
            && let Ok(targets) = served.all().await
        {
            let targets: Vec<IscsiTarget> = targets.into_iter().filter(|t| in_use.contains(&t.name)).collect();
            if let Err(error) = look(&served, &server, &targets).await {
                tracing::debug!(error = %error.one_line(), "cannot determine the free space");
            }
        }
    }
}

async fn look(served: &Targets, server: &Server, targets: &[IscsiTarget]) -> Result<(), GatewayError> {
    let portal = &served.portal;
    let SpaceReport { osds: usage, .. } = portal.control.call(ControlRequest::SpaceUse { volume: None }).await?;
    let view = portal.gateway.cluster().view();
    let mut free_by_pool = BTreeMap::new();
    for target in targets {
        let volume = ashlar_ops::volume(&portal.control, &target.volume_name).await?;
        let free = *free_by_pool.entry(volume.pool).or_insert_with(|| free_percent(&view, &usage, volume.pool));
        // What is reserved is there, however little the others have.
        let free = free.filter(|_| volume.provision == Provision::Thin);
        if let (Some(free), Some(unit)) = (free, server.unit(&target.name).await) {
            unit.on_free_space(free);
        }
    }
    Ok(())
}

/// Of the OSD that has least of those that keep the pool: when it is full, writes fail.
fn free_percent(view: &ClusterView, usage: &[(OsdId, OsdUsage)], pool: PoolId) -> Option<u8> {
    let configs = view.pgs.values().filter(|config| config.pg.pool == pool);
    let members: BTreeSet<OsdId> = configs.flat_map(|config| config.members.iter().copied()).collect();
    let free = |usage: &OsdUsage| {
        let free = u128::from(usage.free.saturating_sub(usage.unfilled)) * 100 / u128::from(usage.total.max(1));
        free.min(100) as u8
    };
    usage.iter().filter(|(osd, usage)| usage.total > 0 && members.contains(osd)).map(|(_, usage)| free(usage)).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::view::PgConfig;
    use ashlar_types::{BootId, Epoch, PgId};

    #[test]
    fn the_fullest_osd_of_the_pool_says_how_much_is_free() {
        let config = |pool, members: [u32; 2]| PgConfig {
            pg: PgId { pool: PoolId(pool), index: 0 },
            epoch: Epoch(1),
            members: members.map(OsdId).to_vec(),
            in_sync: Vec::new(),
            primary: None,
            primary_boot: BootId(0),
            min_size: 1,
        };
        let configs = [config(1, [1, 2]), config(2, [3, 4])];
        let view =
            ClusterView { pgs: configs.into_iter().map(|config| (config.pg, config)).collect(), ..Default::default() };
        let usage = [(1, 900, 0), (2, 500, 80), (3, 10, 0)]
            .map(|(osd, free, unfilled)| (OsdId(osd), OsdUsage { total: 1000, free, unfilled, ..OsdUsage::default() }));
        assert_eq!(free_percent(&view, &usage, PoolId(1)), Some(42));
        assert_eq!(free_percent(&view, &usage, PoolId(2)), Some(1), "one that has said nothing isn't full");
        assert_eq!(free_percent(&view, &usage, PoolId(3)), None);
    }
}
