//! Checks whether OSDs can be emptied.

use ashlar_types::OsdId;
use ashlar_types::control::ControlRequest;
use ashlar_types::layout::{MovePlan, OsdChange, Supposition};
use ashlar_types::recovery::RecoveryStatus;
use ashlar_types::view::ClusterView;
use ashlar_wire_control::{ControlClientError, MetadataService};

#[derive(Debug)]
pub struct DrainCheck {
    pub plan: MovePlan,
    /// The number of copies that no other OSD can take. A drain finishes only if there are none.
    pub stuck: u32,
}

/// Plans the moves as if these OSDs were marked out. It changes nothing.
pub async fn check(service: &dyn MetadataService, osds: &[OsdId]) -> Result<DrainCheck, ControlClientError> {
    let suppose = osds.iter().map(|osd| Supposition::Change(*osd, OsdChange::Out(true))).collect();
    let plan = service.call(ControlRequest::MovePlan { suppose }).await?;
    Ok(DrainCheck { stuck: stuck(&plan, osds), plan })
}

/// Returns the number of copies that the plan leaves on these OSDs.
pub fn stuck(plan: &MovePlan, osds: &[OsdId]) -> u32 {
    osds.iter().filter_map(|osd| plan.copies.get(osd)).map(|(_, after)| *after).sum()
}

/// Returns the number of copies that have yet to move before an OSD can be removed.
pub fn copies_left(view: &ClusterView, recovery: &RecoveryStatus, osd: OsdId) -> usize {
    match view.pgs.values().filter(|config| config.is_member(osd)).count() {
        // An OSD that is down leaves its PGs at once, before its copies have been rebuilt.
        0 => recovery.jobs.iter().find(|job| job.goal.osd() == Some(osd)).map_or(0, |job| job.left as usize),
        copies => copies,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_copies_that_stay_on_the_drained_osds_are_stuck() {
        let copies = [(OsdId(1), (8, 0)), (OsdId(2), (8, 3)), (OsdId(3), (8, 21))].into();
        let plan = MovePlan { copies, ..MovePlan::default() };
        assert_eq!(stuck(&plan, &[OsdId(1), OsdId(9)]), 0);
        assert_eq!(stuck(&plan, &[OsdId(1), OsdId(2)]), 3);
    }
}
