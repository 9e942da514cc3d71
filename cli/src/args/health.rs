//! The arguments of `ashlar health`.

use super::bin::retention;
use super::osd::osd;
use ashlar_health::Code;
use ashlar_types::OsdId;
use ashlar_types::monitoring::{DaemonId, MUTE_SECONDS_MAX};
use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct HealthArgs {
    #[command(subcommand)]
    pub action: Option<HealthAction>,
}

#[derive(Debug, Subcommand)]
pub enum HealthAction {
    /// Mute a problem for a time, together with its symptoms
    ///
    /// A muted problem is still listed, but does not count for the exit status or for alerts.
    /// A problem that is not an error now comes back if it becomes one.
    Mute {
        #[command(flatten)]
        check: CheckArgs,
        /// Time until the mute expires, such as 30m or 7d; at most 366d
        #[arg(long = "for", value_name = "TIME", default_value = "1h", value_parser = duration)]
        seconds: u64,
        /// A note for other operators
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// End a mute early
    Unmute(CheckArgs),
    /// List the mutes
    Mutes,
    /// Reset the media error counts of an OSD's disk
    Clear {
        /// The OSD, such as osd.3 or 3
        #[arg(value_parser = osd)]
        id: OsdId,
    },
    /// Stop monitoring a gateway or an API instance that is gone for good
    Forget {
        /// The daemon as `ashlar health` names it: gateway.NAME or api.NAME
        daemon: DaemonId,
    },
}

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The problem's code, such as OSD_DOWN
    pub code: Code,
    /// The host, daemon or pool that `ashlar health` shows after the code [default: all]
    pub subject: Option<String>,
}

fn duration(text: &str) -> Result<u64, &'static str> {
    let seconds = retention(text).ok().filter(|seconds| (1..=MUTE_SECONDS_MAX).contains(seconds));
    seconds.ok_or("expected a duration such as 90s, 30m or 4h, of at most 366d")
}
