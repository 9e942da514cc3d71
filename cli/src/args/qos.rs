//! What `ashlar qos` takes.

use super::disk;
use ashlar_types::qos::Setting;
use ashlar_types::{DiskName, Name};
use clap::{Args, Subcommand};

const SETTINGS: &str = "\
Limits, where RATE is {read,write,total}_{iops,bytes}_sec; 0 takes a setting away:
  RATE                 the sustained rate, like total_iops_sec=5000 or write_bytes_sec=100MiB
  RATE_burst           the rate of a burst
  RATE_burst_length    for how many seconds [default: 1]
  RATE_per_gb          the sustained rate for each GiB of the volume, at most RATE
  RATE_per_gb_min      and at least this
  size_iops_sec        a request of more bytes counts as proportionally many operations
The share of busy OSDs:
  weight               1 to 1000000 [default: 1000]
  reserved_iops_sec    served before weights count
Cinder's and libvirt's RATE_max and RATE_max_length, and FusionCompute's maxReadBytes, maxWriteBytes, totalRWBytes (KiB a second),
maxReadRequest, maxWriteRequest, totalRWRequest and ioWeight are understood too.";

#[derive(Debug, Subcommand)]
pub enum QosCommand {
    /// Change some settings and keep the others; also while the volume is in use
    #[command(after_help = SETTINGS)]
    Set {
        #[command(flatten)]
        of: QosTarget,
        #[arg(value_name = "SETTING=VALUE", required = true, value_parser = setting)]
        settings: Vec<Setting>,
    },
    /// Take all settings away
    Clear(QosTarget),
    /// What is set for a volume and its attachments, or for all that have anything
    Show {
        #[arg(value_parser = super::name)]
        name: Option<Name>,
    },
}

#[derive(Debug, Args)]
pub struct QosTarget {
    /// The volume; with --attachment also VOLUME@SNAPSHOT
    #[arg(value_parser = disk)]
    pub name: DiskName,
    /// Of its attachment alone, for as long as that lasts, beside those of the volume
    #[arg(long)]
    pub attachment: bool,
    /// The attachment at this gateway [default: the only one]
    #[arg(long, requires = "attachment")]
    pub gateway: Option<String>,
}

pub(super) fn setting(text: &str) -> Result<Setting, String> {
    let (name, value) = text.split_once('=').ok_or("write it like total_iops_sec=5000")?;
    Setting::new(name, value).map_err(|error| error.to_string())
}
