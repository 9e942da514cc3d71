//! Release 0.4.0 refuses a report with a field that it does not know, and has `follows_clean_stop` as a bit of the boot id.

use ashlar_types::Level;
use ashlar_types::monitoring::{DaemonKind, DaemonReport};

/// The boot id of a daemon other than an OSD is its start time in nanoseconds, which leaves this bit free.
const FOLLOWS_CLEAN_STOP: u64 = 1 << 63;

pub(super) fn hide_clean_stop(report: &mut DaemonReport) {
    if std::mem::take(&mut report.follows_clean_stop) {
        report.boot.0 |= FOLLOWS_CLEAN_STOP;
    }
}

/// `sender` is the level that the sender's program supports. A changed boot id would count as a restart, so a daemon of
/// 0.4.0 keeps the bit, which earlier leaders have stored, and a newer one gets the id that it sends from level 8.
pub(crate) fn reveal_clean_stop(report: &mut DaemonReport, sender: Level) {
    // The boot id of an OSD is random.
    if report.id.kind != DaemonKind::Osd && report.boot.0 & FOLLOWS_CLEAN_STOP != 0 {
        report.follows_clean_stop = true;
        if sender >= Level::EIGHT {
            report.boot.0 &= !FOLLOWS_CLEAN_STOP;
        }
    }
}
