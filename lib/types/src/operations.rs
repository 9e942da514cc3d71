//! What operators change for the whole cluster while it runs: its settings, and which hosts are in maintenance.

use crate::DailyWindow;
use crate::tagged::is_default;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The longest `osd_out_after`, in seconds: a year.
pub const OSD_OUT_AFTER_MAX: u64 = 366 * 24 * 60 * 60;
/// The longest maintenance, in seconds: a week. Data has less redundancy for as long as the host is down.
pub const MAINTENANCE_MAX: u64 = 7 * 24 * 60 * 60;
/// The values of `recovery_rate_min` other than 0, in bytes per second.
pub const RECOVERY_RATES: std::ops::RangeInclusive<u64> = 1 << 20..=16 << 30;

/// Part of the cluster view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Operations {
    pub settings: Settings,
    /// The hosts in maintenance, each with its expiry in seconds since 1970.
    pub maintenance: BTreeMap<String, u64>,
    /// The leader keeps these two current, so that only its clock decides.
    pub is_scrub_window_closed: bool,
    pub is_deep_scrub_window_closed: bool,
}

impl Operations {
    /// Whether a scheduled scrub may begin now.
    pub fn allows_scrub(&self, deep: bool) -> bool {
        !if deep { self.is_deep_scrub_window_closed } else { self.is_scrub_window_closed }
    }
}

/// The cluster's settings. Where one is `None`, the leader's configuration file or the default applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// Seconds until a down OSD is marked out; 0 means never.
    pub osd_out_after: Option<u64>,
    pub bin_window: Option<DailyWindow>,
    pub scrub_window: Option<DailyWindow>,
    /// Defaults to `scrub_window`.
    pub deep_scrub_window: Option<DailyWindow>,
    /// Bytes per second that each OSD recovers however clients fare; 0 derives the rate from the disk.
    #[serde(skip_serializing_if = "is_default")]
    pub recovery_rate_min: Option<u64>,
}

impl Settings {
    /// The window in which scheduled scrubs begin.
    pub fn window_of_scrub(&self, deep: bool) -> DailyWindow {
        self.deep_scrub_window.filter(|_| deep).or(self.scrub_window).unwrap_or(DailyWindow::WHOLE_DAY)
    }

    pub fn apply(&mut self, change: SettingChange) {
        match change {
            SettingChange::OsdOutAfter(value) => self.osd_out_after = value,
            SettingChange::BinWindow(value) => self.bin_window = value,
            SettingChange::ScrubWindow(value) => self.scrub_window = value,
            SettingChange::DeepScrubWindow(value) => self.deep_scrub_window = value,
            SettingChange::RecoveryRateMin(value) => self.recovery_rate_min = value,
        }
    }
}

/// A new value for one of the [`Settings`]; `None` unsets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingChange {
    OsdOutAfter(Option<u64>),
    BinWindow(Option<DailyWindow>),
    ScrubWindow(Option<DailyWindow>),
    DeepScrubWindow(Option<DailyWindow>),
    RecoveryRateMin(Option<u64>),
}
