//! OSDs and their processes. A boot id is one process; a newer one proves the older dead (R5, R7), so a boot that was
//! replaced never comes back, however late its messages arrive.

use crate::state::{ClusterState, Outcome, Revised, check_text, invalid, limit, not_found};
use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::hardware::Hardware;
use ashlar_types::history::OsdProcess;
use ashlar_types::tagged::is_default;
use ashlar_types::view::OsdInfo;
use ashlar_types::{BootId, Name, OsdId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const OSDS_MAX: usize = 10_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct OsdRecord {
    pub(in crate::state) info: OsdInfo,
    /// Its present process said that it stops; it isn't taken for up again.
    pub(in crate::state) stopped: bool,
    /// All boots that were replaced. Eight bytes for each start of a process are worth never being fooled by a late message.
    pub(in crate::state) replaced: BTreeSet<BootId>,
    pub(in crate::state) class: Option<Name>,
    /// An administrator has asked for no class, so none is detected.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(in crate::state) is_class_removed: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(in crate::state) hardware: Option<Hardware>,
}

impl OsdRecord {
    pub(in crate::state) fn new(info: OsdInfo, stopped: bool, replaced: BTreeSet<BootId>) -> OsdRecord {
        OsdRecord { info, stopped, replaced, class: None, is_class_removed: false, hardware: None }
    }
}

impl ClusterState {
    pub(in crate::state) fn osd_create(&mut self, host: String) -> Outcome {
        check_text("the host's name", &host, false)?;
        if self.placement.osds.len() >= OSDS_MAX {
            return Err(limit(format!("the cluster has reached the limit of {OSDS_MAX} OSDs")));
        }
        let id = OsdId(self.next.osd);
        self.next.osd += 1;
        let modified = self.touch_view();
        let info = OsdInfo { id, boot: BootId(0), up: false, address: String::new(), host, capacity: 0 };
        let value = OsdRecord::new(info, false, BTreeSet::new());
        self.placement.osds.insert(id, Revised { modified, value });
        Ok(ControlReply::OsdCreated { osd: id, cluster: self.cluster })
    }

    /// For a restore: no process of it runs, and the backup may not know it at all.
    pub(in crate::state) fn osd_found_stopped(&mut self, osd: OsdId) {
        let info =
            OsdInfo { id: osd, boot: BootId(0), up: false, address: String::new(), host: String::new(), capacity: 0 };
        let value = OsdRecord::new(info, true, BTreeSet::new());
        self.placement.osds.entry(osd).or_insert(Revised { modified: self.view_revision, value }).value.stopped = true;
        self.next.osd = self.next.osd.max(osd.0 + 1);
        self.set_up(osd, false);
    }

    pub(crate) fn check_registration(&self, process: &OsdProcess) -> Result<(), ControlError> {
        let (osd, boot) = (process.osd, process.boot);
        check_text("the OSD's address", &process.address, false)?;
        check_text("the host's name", &process.host, false)?;
        let record = &self.placement.osds.get(&osd).ok_or_else(|| not_found("OSD", osd))?.value;
        check_boot(record, boot)?;
        let was = &record.info;
        if self.is_removed(osd) {
            return Err(invalid(format!(
                "{osd} was removed from the cluster; use `ashlar osd create` to reuse its disk as a new OSD"
            )));
        }
        if was.boot == boot && record.stopped {
            return Err(invalid(format!("{osd} ({boot}) has already reported that it is stopping")));
        }
        Ok(())
    }

    pub(in crate::state) fn osd_register(&mut self, process: OsdProcess) -> Outcome {
        self.check_registration(&process)?;
        let OsdProcess { osd, boot, address, host, capacity } = process;
        let was = &self.placement.osds[&osd].value.info;
        let info = OsdInfo { id: osd, boot, up: true, address, host, capacity };
        if *was == info {
            return self.unchanged();
        }
        let has_moved = was.host != info.host || was.capacity != info.capacity;
        let (old_boot, was_up) = (was.boot, was.up);
        let modified = self.touch_view();
        let record = self.placement.osds.get_mut(&osd).expect("looked up above");
        record.modified = modified;
        record.value.info = info;
        if old_boot != boot {
            record.value.stopped = false;
            if old_boot != BootId(0) {
                record.value.replaced.insert(old_boot);
            }
            self.pgs_on_new_boot(osd);
        } else if !was_up {
            self.pgs_on_up_again(osd);
        }
        self.heard_again(osd);
        self.grow_automatic_replicas();
        if has_moved {
            self.layout_changes();
        }
        self.done()
    }

    pub(in crate::state) fn osd_stopping(&mut self, osd: OsdId, boot: BootId) -> Outcome {
        let record = self.placement.osds.get_mut(&osd).ok_or_else(|| not_found("OSD", osd))?;
        check_boot(&record.value, boot)?;
        if record.value.info.boot != boot {
            return Err(invalid(format!("{osd} has never started as {boot}")));
        }
        record.value.stopped = true;
        self.osd_down(osd, boot)
    }

    pub(in crate::state) fn osd_down(&mut self, osd: OsdId, boot: BootId) -> Outcome {
        if !self.is_present(osd, boot) || !self.is_up(osd) {
            return self.unchanged();
        }
        self.set_up(osd, false);
        self.forget_faults_of(osd);
        self.pgs_on_down(osd);
        self.done()
    }

    pub(in crate::state) fn osd_up(&mut self, osd: OsdId, boot: BootId) -> Outcome {
        let stopped = self.placement.osds.get(&osd).is_none_or(|o| o.value.stopped);
        if !self.is_present(osd, boot) || self.is_up(osd) || stopped {
            return self.unchanged();
        }
        self.set_up(osd, true);
        self.pgs_on_up_again(osd);
        self.heard_again(osd);
        self.grow_automatic_replicas();
        self.done()
    }

    /// Whether `boot` is the process that is taken to be the OSD's present one.
    pub(crate) fn is_present(&self, osd: OsdId, boot: BootId) -> bool {
        boot != BootId(0) && self.placement.osds.get(&osd).is_some_and(|o| o.value.info.boot == boot)
    }

    pub(crate) fn is_up(&self, osd: OsdId) -> bool {
        self.placement.osds.get(&osd).is_some_and(|o| o.value.info.up)
    }

    /// Whether a heartbeat of its present process would make it up again.
    pub(crate) fn can_be_up_again(&self, osd: OsdId) -> bool {
        self.placement.osds.get(&osd).is_some_and(|o| !o.value.info.up && !o.value.stopped)
    }

    /// The OSDs that are up, with their processes.
    pub(crate) fn osds_up(&self) -> impl Iterator<Item = (OsdId, BootId)> + '_ {
        self.placement.osds.values().map(|o| &o.value.info).filter(|o| o.up).map(|o| (o.id, o.boot))
    }

    pub(crate) fn osd_count(&self) -> usize {
        self.placement.osds.len()
    }

    /// The OSDs that have started and were not removed.
    pub(crate) fn osds_known(&self) -> impl Iterator<Item = &OsdInfo> {
        self.placement.osds.values().map(|o| &o.value.info).filter(|o| o.boot != BootId(0) && !self.is_removed(o.id))
    }

    pub(in crate::state) fn boot_of(&self, osd: OsdId) -> BootId {
        self.placement.osds.get(&osd).map_or(BootId(0), |o| o.value.info.boot)
    }

    fn set_up(&mut self, osd: OsdId, up: bool) {
        let modified = self.touch_view();
        let record = self.placement.osds.get_mut(&osd).expect("the caller looked it up");
        record.modified = modified;
        record.value.info.up = up;
    }
}

fn check_boot(record: &OsdRecord, boot: BootId) -> Result<(), ControlError> {
    let osd = record.info.id;
    if boot == BootId(0) {
        return Err(invalid(format!("{osd}: {boot} is not a valid boot id")));
    }
    if record.replaced.contains(&boot) {
        return Err(invalid(format!("{osd} has been started again since {boot}")));
    }
    Ok(())
}
