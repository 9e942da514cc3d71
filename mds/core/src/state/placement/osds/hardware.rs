//! The drives that OSDs report, and the device classes and limits on pools that follow from them.

use crate::state::{ClusterState, Outcome, check_text, invalid, wrong_state};
use ashlar_types::control::ControlError;
use ashlar_types::hardware::{DRIVES_MAX, Drives, Hardware};
use ashlar_types::layout::Scope;
use ashlar_types::{Name, OsdId};
use std::collections::BTreeSet;

impl ClusterState {
    pub(crate) fn hardware_of(&self, osd: OsdId) -> Option<&Hardware> {
        self.placement.osds.get(&osd)?.value.hardware.as_ref()
    }

    /// The OSDs that have reported their drives and were not removed, each with its host.
    pub(crate) fn hardware(&self) -> impl Iterator<Item = (OsdId, &str, &Hardware)> {
        let records = self.placement.osds.values().map(|osd| &osd.value);
        let reported = records.filter_map(|osd| Some((osd.info.id, osd.info.host.as_str(), osd.hardware.as_ref()?)));
        reported.filter(|(osd, ..)| !self.is_removed(*osd))
    }

    pub(in crate::state) fn drives(&self) -> Drives {
        Drives::new(&Vec::from_iter(self.hardware()))
    }

    /// A late report must not replace the drives of a newer process.
    pub(in crate::state) fn osd_hardware_found(&mut self, osd: OsdId, hardware: Hardware) -> Outcome {
        if !self.placement.osds.contains_key(&osd) || self.hardware_of(osd).is_some() {
            return self.unchanged();
        }
        self.set_hardware(osd, hardware, false);
        self.done()
    }

    /// Only the first report sets a class, and the cache has no part in it, so that an OSD never leaves a pool by
    /// itself. An OSD that has run before gets no class that a pool is restricted to, since data would move to it.
    pub(in crate::state) fn set_hardware(&mut self, osd: OsdId, hardware: Hardware, is_first_start: bool) {
        if self.hardware_of(osd) == Some(&hardware) {
            return;
        }
        let class = hardware.kind.and_then(|kind| Name::new(kind.word()).ok());
        let is_safe = is_first_start || self.placement.pools.values().all(|pool| pool.value.scope.class != class);
        let record = &mut self.placement.osds.get_mut(&osd).expect("the caller looked it up").value;
        if is_safe && record.hardware.is_none() && record.class.is_none() && !record.is_class_removed {
            record.class = class;
        }
        record.hardware = Some(hardware);
        self.layout_changes();
    }

    /// Refuses `needed` copies or shards if the scope has enough OSDs for them, but too few drives.
    pub(in crate::state) fn check_drives(&self, scope: &Scope, needed: u8, what: &str) -> Result<(), ControlError> {
        let drives = self.drives();
        let groups: Vec<OsdId> = self.osds_for(scope).map(|osd| drives.disk_group(osd.id)).collect();
        let (osds, found) = (groups.len(), BTreeSet::from_iter(groups).len());
        if found < usize::from(needed) && osds >= usize::from(needed) {
            return Err(wrong_state(format!(
                "{needed} {what} need {needed} drives, but the {osds} eligible OSDs share {found}; add OSDs on other \
                 drives or use fewer {what}"
            )));
        }
        Ok(())
    }
}

/// The leader checks this before a report enters the log.
pub(crate) fn check_hardware(hardware: &Hardware) -> Result<(), ControlError> {
    if hardware.disk.len().max(hardware.cache.len()) > DRIVES_MAX {
        return Err(invalid(format!("a disk or a cache can span at most {DRIVES_MAX} drives")));
    }
    hardware.drives().try_for_each(|id| check_text("a drive's id", id, false))
}
