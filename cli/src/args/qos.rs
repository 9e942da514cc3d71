//! What `ashlar qos` takes.

use super::disk;
use crate::error::CliError;
use ashlar_types::qos::{Limits, Qos, Setting};
use ashlar_types::{DiskName, Name};
use clap::{Args, Subcommand};

const SETTINGS: &str = "\
Limits, where RATE is {read,write,total}_{iops,bytes}_sec; 0 removes a setting:
  RATE                 Sustained rate
  RATE_burst           Burst rate
  RATE_burst_length    Burst duration in seconds [default: 1]
  RATE_per_gb          Sustained rate per GiB of volume size, up to RATE
  RATE_per_gb_min      Lower bound for the rate from RATE_per_gb
  size_iops_sec        Bytes per operation; larger requests count more
Scheduling on busy OSDs:
  weight               Relative share, 1 to 1000000 [default: 1000]
  reserved_iops_sec    IOPS that are served before weights apply
Also accepted:
  Cinder, libvirt      RATE_max, RATE_max_length
  FusionCompute        maxReadBytes, maxWriteBytes, totalRWBytes (KiB/s),
                       maxReadRequest, maxWriteRequest, totalRWRequest,
                       ioWeight";

#[derive(Debug, Subcommand)]
pub enum QosCommand {
    /// Change the given QoS settings, even while the volume is in use
    #[command(after_help = SETTINGS)]
    Set {
        #[command(flatten)]
        of: QosTarget,
        /// Settings to change, listed below
        #[arg(value_name = "SETTING=VALUE", required = true, value_parser = setting)]
        settings: Vec<Setting>,
    },
    /// Remove all QoS settings
    Clear(QosTarget),
    /// Show the QoS settings of volumes and their attachments
    Show {
        /// Volume to show [default: all]
        #[arg(value_parser = super::name)]
        name: Option<Name>,
    },
}

#[derive(Debug, Args)]
pub struct QosTarget {
    /// Volume name; VOLUME@SNAPSHOT is allowed with --attachment
    #[arg(value_parser = disk)]
    pub name: DiskName,
    /// Change the attachment's limits, which apply on top of the volume's until it is detached
    #[arg(long)]
    pub attachment: bool,
    /// Gateway of the attachment [default: the only one]
    #[arg(long, requires = "attachment")]
    pub gateway: Option<String>,
}

pub(super) fn setting(text: &str) -> Result<Setting, String> {
    let (name, value) = text.split_once('=').ok_or("expected SETTING=VALUE, such as total_iops_sec=5000")?;
    Setting::new(name, value).map_err(|error| error.to_string())
}

pub fn apply_qos(qos: Qos, settings: &[Setting]) -> Result<Qos, CliError> {
    qos.with(settings).map_err(|error| CliError::Usage { what: error.to_string() })
}

pub fn attachment_limits(limits: Limits, settings: &[Setting]) -> Result<Limits, CliError> {
    if !settings.iter().all(Setting::is_limit) {
        let what =
            "weight and reservation apply to a volume, not to an attachment; set them with `ashlar qos set VOLUME`"
                .to_owned();
        return Err(CliError::Usage { what });
    }
    Ok(apply_qos(Qos { limits, ..Qos::default() }, settings)?.limits)
}
