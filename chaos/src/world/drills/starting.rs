//! When an OSD that mounts its store for a long time is marked out.

use super::operations::request;
use super::*;
use ashlar_types::BootId;
use ashlar_types::operations::SettingChange;

const OSD: OsdId = OsdId(1);

fn with_an_osd_down() -> Drill {
    let mut drill = Drill::new(0, 3);
    drill.load(500 * MS, 0);
    request(&mut drill.world, ControlRequest::SettingSet { change: SettingChange::OsdOutAfter(Some(6)) });
    drill.world.crash_osd_silently(OSD, true, 1000 * SECOND);
    drill
}

/// Sends a report of (boot, bytes) each second. Returns whether the OSD is out then.
fn is_out_after(drill: &mut Drill, reports: impl Iterator<Item = (u64, u64)>) -> bool {
    for (boot, io_bytes) in reports {
        request(&mut drill.world, ControlRequest::OsdStarting { osd: OSD, boot: BootId(boot), io_bytes });
        drill.pass(SECOND);
    }
    drill.world.osds_out() == [OSD]
}

#[test]
fn an_osd_stays_in_for_as_long_as_its_mount_makes_progress() {
    let mut drill = with_an_osd_down();
    assert!(!is_out_after(&mut drill, (0..30).map(|second| (1, second))));
    assert!(!is_out_after(&mut drill, (0..3).map(|_| (1, 30))));
    assert!(is_out_after(&mut drill, (0..5).map(|_| (1, 30))));
}

#[test]
fn an_osd_that_keeps_crashing_during_its_mount_is_marked_out() {
    assert!(is_out_after(&mut with_an_osd_down(), (0..15).map(|second| (1 + second / 4, second % 4))));
}
