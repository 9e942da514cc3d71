//! Arguments of `ashlar perf`.

use ashlar_types::OsdId;
use clap::Args;

/// What is waited for at most between two looks.
const WATCH_SECONDS_MAX: u64 = 24 * 60 * 60;

#[derive(Debug, Args)]
pub struct PerfArgs {
    /// OSD to show [default: the cluster and each OSD]
    #[arg(long, value_name = "ID", value_parser = super::osd::osd)]
    pub osd: Option<OsdId>,
    /// Interval between repeated reports [default: one report since each OSD started]
    #[arg(long, value_name = "SECONDS", value_parser = super::seconds_in(1..=WATCH_SECONDS_MAX), allow_hyphen_values = true)]
    pub watch: Option<u64>,
    /// Number of reports [default: until interrupted]
    #[arg(long, value_name = "N", requires = "watch", value_parser = clap::value_parser!(u64).range(1..), allow_hyphen_values = true)]
    pub times: Option<u64>,
}
