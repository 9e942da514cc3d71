//! The arguments of `ashlar config`.

use ashlar_types::operations::SettingChange;
use ashlar_types::{DailyWindow, parse_bytes, parse_seconds};
use clap::{Subcommand, ValueEnum};

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// List the cluster's settings, or print the value of one
    Get {
        /// The setting [default: all]
        key: Option<SettingKey>,
    },
    /// Change a setting of the whole cluster, without a restart
    Set {
        /// The setting
        key: SettingKey,
        /// A duration such as 600, 30m or 2h, a daily window in UTC such as 22:00-04:00, or a rate such as 64MiB
        #[arg(allow_negative_numbers = true)]
        value: String,
    },
    /// Return a setting to its default, or to the value in the leader's configuration file
    Unset {
        /// The setting
        key: SettingKey,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum SettingKey {
    /// Seconds until a down OSD is marked out; 0 means never
    OsdOutAfter,
    /// Daily window (UTC) in which expired volumes are purged from the bin
    BinWindow,
    /// Daily window (UTC) in which scheduled scrubs begin
    ScrubWindow,
    /// Daily window (UTC) for deep scrubs; follows scrub_window unless it is set
    DeepScrubWindow,
    /// Bytes per second that each OSD recovers even if clients suffer; 0 derives it from the disk
    RecoveryRateMin,
}

impl SettingKey {
    /// Parses a value of this setting; `None` unsets it. The error describes the expected form.
    pub fn change(self, value: Option<&str>) -> Result<SettingChange, &'static str> {
        let window = || {
            let parsed = value.map(str::parse::<DailyWindow>).transpose();
            parsed.map_err(|_| "a daily window in UTC, such as 22:00-04:00, or 00:00-24:00 for the whole day")
        };
        let seconds =
            |text: &str| parse_seconds(text).map_err(|_| "a number of seconds, or a duration such as 30m, 2h or 1d");
        let rate = |text: &str| match text {
            "0" => Ok(0),
            _ => parse_bytes(text.trim_end_matches("/s")).map_err(|_| "bytes per second, such as 64MiB, or 0"),
        };
        Ok(match self {
            SettingKey::OsdOutAfter => SettingChange::OsdOutAfter(value.map(seconds).transpose()?),
            SettingKey::BinWindow => SettingChange::BinWindow(window()?),
            SettingKey::ScrubWindow => SettingChange::ScrubWindow(window()?),
            SettingKey::DeepScrubWindow => SettingChange::DeepScrubWindow(window()?),
            SettingKey::RecoveryRateMin => SettingChange::RecoveryRateMin(value.map(rate).transpose()?),
        })
    }
}
