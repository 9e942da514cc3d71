//! The physical drives of a cluster, with the OSDs that depend on each.

use ashlar_types::OsdId;
use ashlar_types::monitoring::MonitorStatus;
use ashlar_types::view::ClusterView;
use std::collections::BTreeMap;
use std::fmt;

#[derive(Debug)]
pub struct Drive<'a> {
    pub host: &'a str,
    pub id: &'a str,
    pub osds: Vec<OsdId>,
    /// Those of `osds` that have their cache on it.
    pub cached: Vec<OsdId>,
}

impl fmt::Display for Drive<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = if self.cached.is_empty() { "drive" } else { "cache drive" };
        write!(f, "{noun} {} on host {}", self.id, self.host)
    }
}

pub fn all<'a>(view: &'a ClusterView, monitor: &'a MonitorStatus) -> Vec<Drive<'a>> {
    let mut drives = BTreeMap::new();
    for (osd, hardware) in &monitor.hardware {
        let Some(host) = view.osds.get(osd).map(|info| info.host.as_str()) else { continue };
        for id in hardware.drives() {
            let drive = drives.entry((host, id)).or_insert(Drive { host, id, osds: Vec::new(), cached: Vec::new() });
            drive.osds.push(*osd);
            drive.cached.extend(hardware.cache.contains(id).then_some(*osd));
        }
    }
    drives.into_values().collect()
}
