//! `ashlar df`: the raw capacity and usage of the cluster and of each pool, and what each pool can still store.

use super::space;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table};
use crate::style;
use ashlar_types::control::{OsdUsage, SpaceReport};
use ashlar_types::view::ClusterView;
use ashlar_types::{Name, OsdId, format_bytes};
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Clone, Serialize)]
pub struct Usage {
    capacity: u64,
    used: u64,
    reserved: u64,
    /// Free space that is not reserved.
    available: u64,
    /// OSDs that are down or have not reported yet.
    osds_not_counted: Vec<OsdId>,
    pools: Vec<PoolUsage>,
}

#[derive(Clone, Serialize)]
struct PoolUsage {
    name: Name,
    replicas: u8,
    ec: Option<String>,
    capacity: u64,
    used: u64,
    reserved: u64,
    provisioned: u64,
    provisioned_max: Option<u64>,
    /// `used` without replicas or parity.
    stored: u64,
    /// What volumes can still write, without replicas or parity. Null until the pool's OSDs have reported.
    available: Option<u64>,
    /// The OSD that is full first.
    limited_by: Option<OsdId>,
}

pub async fn run(control: &Control) -> Result<Output, CliError> {
    let usage = Usage::new(&control.view().await?, &space::of_pools(control).await?);
    Ok(Output::new(usage.render(), usage))
}

impl Usage {
    pub fn new(view: &ClusterView, report: &SpaceReport) -> Usage {
        let mut counted: BTreeMap<OsdId, &OsdUsage> = report.osds.iter().map(|(id, usage)| (*id, usage)).collect();
        counted.retain(|id, usage| usage.total > 0 && view.osds.get(id).is_some_and(|osd| osd.up));
        let reported: BTreeMap<OsdId, OsdUsage> = report.osds.iter().copied().collect();
        let pools = report.pools.iter().filter_map(|(id, pool)| {
            let info = view.pools.get(id)?;
            let available = ashlar_health::space::available(view, &reported, *id);
            Some(PoolUsage {
                name: info.name.clone(),
                replicas: info.replicas,
                ec: view.code_of(*id).map(|code| code.to_string()),
                capacity: pool.capacity,
                used: space::total(&pool.used),
                reserved: pool.used.reserved,
                provisioned: pool.provisioned,
                provisioned_max: pool.provisioned_max(),
                stored: ashlar_health::space::without_redundancy(view, *id, space::total(&pool.used)),
                available: available.map(|available| available.bytes),
                limited_by: available.map(|available| available.limited_by),
            })
        });
        Usage {
            capacity: counted.values().map(|osd| osd.total).sum(),
            used: counted.values().map(|osd| osd.used).sum(),
            reserved: counted.values().map(|osd| osd.unfilled).sum(),
            available: counted.values().map(|osd| osd.free.saturating_sub(osd.unfilled)).sum(),
            osds_not_counted: view.osds.keys().filter(|id| !counted.contains_key(id)).copied().collect(),
            pools: pools.collect(),
        }
    }

    /// The lines of `status`.
    pub fn summary(&self) -> String {
        let mut text = format!("space    raw: {} of {} used\n", format_bytes(self.used), format_bytes(self.capacity));
        for pool in &self.pools {
            let Some(available) = pool.available.map(format_bytes) else { continue };
            text +=
                &format!("         usable in {}: {} stored, {available} free\n", pool.name, format_bytes(pool.stored));
        }
        text
    }

    fn render(&self) -> String {
        let mut cluster = Table::new(&["CAPACITY", "USED", "RESERVED", "AVAILABLE", "USE%"]);
        let sizes = [self.capacity, self.used, self.reserved, self.available].map(format_bytes);
        cluster.row(sizes.into_iter().chain([percent(self.used, self.capacity)]));
        let mut pools = Table::new(&[
            "POOL",
            "REPLICAS",
            "CAPACITY",
            "USED",
            "RESERVED",
            "PROVISIONED",
            "USE%",
            "STORED",
            "MAX AVAIL",
            "LIMITED BY",
        ]);
        for pool in &self.pools {
            let replicas = pool.ec.as_ref().map_or_else(|| pool.replicas.to_string(), |code| format!("ec {code}"));
            let sizes = [pool.capacity, pool.used, pool.reserved, pool.provisioned].map(format_bytes);
            let limit = [
                Some(format_bytes(pool.stored)),
                pool.available.map(format_bytes),
                pool.limited_by.map(|osd| osd.to_string()),
            ];
            let cells =
                [pool.name.to_string(), replicas].into_iter().chain(sizes).chain([percent(pool.used, pool.capacity)]);
            pools.row(cells.chain(limit.map(|cell| cell.unwrap_or_else(|| "-".to_owned()))));
        }
        let mut text = format!(
            "{}\n{}\nSTORED is a pool's data. MAX AVAIL is the data that still fits, until the first of its OSDs is full.\n\
             All other sizes are raw: they include all replicas and parity.\n",
            cluster.render(),
            pools.render()
        );
        if !self.osds_not_counted.is_empty() {
            let names = self.osds_not_counted.iter().map(OsdId::to_string).collect::<Vec<_>>().join(", ");
            text += &style::warning(format!("The totals omit OSDs that are down or have not reported yet: {names}."));
        }
        text
    }
}

fn percent(part: u64, whole: u64) -> String {
    if whole == 0 { "-".to_owned() } else { format!("{:.1}%", part as f64 * 100.0 / whole as f64) }
}
