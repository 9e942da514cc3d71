//! Selects the busiest volumes from the daemons' last reports.

use super::{REPORT_AGE_MAX, check_count};
use crate::node::MetadataNode;
use crate::state::check_text;
use ashlar_types::VolumeId;
use ashlar_types::control::ControlError;
use ashlar_types::monitoring::{DaemonLoad, LOAD_OSDS_MAX, LOAD_VOLUMES_MAX, Load};
use std::cmp::Reverse;

const LISTED_VOLUMES_MAX: u32 = 1000;

pub(super) fn check(load: &Load) -> Result<(), ControlError> {
    check_count("volumes", load.volumes.len(), LOAD_VOLUMES_MAX)?;
    load.volumes.iter().try_for_each(|volume| {
        volume.name.splitn(2, '@').try_for_each(|part| check_text("a volume's name", part, true))?;
        check_count("OSDs for one volume", volume.osds.len(), LOAD_OSDS_MAX)
    })
}

impl MetadataNode {
    pub(in crate::node) fn load_status(&self, volumes_max: u32, only: Option<VolumeId>) -> Vec<DaemonLoad> {
        let (mut daemons, mut volumes) = (Vec::new(), Vec::new());
        let recent = self.monitor.heard.values().filter(|heard| heard.age(self.detector.ran()) <= REPORT_AGE_MAX);
        for report in recent.map(|heard| &heard.report).filter(|report| !report.is_stopping) {
            let Some(load) = &report.load else { continue };
            for volume in load.volumes.iter().filter(|volume| only.is_none_or(|id| id == volume.volume)) {
                let rate = volume.io.ops().saturating_mul(1000) / load.window_ms.max(1);
                volumes.push((rate, daemons.len(), volume));
            }
            let load = Load { volumes: Vec::new(), ..*load };
            daemons.push(DaemonLoad { id: report.id.clone(), host: report.info.host.clone(), load });
        }
        volumes.sort_by_key(|(rate, ..)| Reverse(*rate));
        for (_, daemon, volume) in volumes.into_iter().take(volumes_max.min(LISTED_VOLUMES_MAX) as usize) {
            daemons[daemon].load.volumes.push(volume.clone());
        }
        daemons
    }
}
