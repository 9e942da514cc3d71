//! When volumes get their space, and how much pools may promise.

use ashlar_types::Name;
use ashlar_types::control::{OverCommit, Provision};
use clap::{Args, ValueEnum};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum ProvisionArg {
    /// Allocate space as data is written
    #[default]
    Thin,
    /// Thick, lazy-zeroed: reserve the full size without writing it
    Lazy,
    /// Thick, eager-zeroed: reserve the full size and fill it with zeroes
    Eager,
}

impl From<ProvisionArg> for Provision {
    fn from(arg: ProvisionArg) -> Provision {
        match arg {
            ProvisionArg::Thin => Provision::Thin,
            ProvisionArg::Lazy => Provision::Lazy,
            ProvisionArg::Eager => Provision::Eager,
        }
    }
}

/// What is waited for by default, as a takeover is.
const RESERVE_SECONDS: u64 = 60;

#[derive(Clone, Copy, Debug, Args)]
pub struct ReserveArgs {
    /// Seconds to wait for the space reservation
    #[arg(long, value_name = "SECONDS", default_value_t = RESERVE_SECONDS, value_parser = super::seconds_in(0..=super::TIMEOUT_SECONDS_MAX))]
    pub timeout: u64,
}

#[derive(Debug, Args)]
#[group(id = "change", required = true, multiple = true, args = ["provision", "size", "disk_mode", "sector_size", "wipe_freed"])]
pub struct VolumeSetArgs {
    /// Volume name
    #[arg(value_parser = super::name)]
    pub name: Name,
    /// Provisioning mode
    #[arg(long, value_name = "MODE")]
    pub provision: Option<ProvisionArg>,
    /// Disk mode; cannot be changed while the volume is attached
    #[arg(long, value_name = "MODE")]
    pub disk_mode: Option<super::DiskModeArg>,
    /// Logical sector size: 512 or 4096; cannot be changed once the volume has been used
    #[arg(long, value_name = "BYTES")]
    pub sector_size: Option<ashlar_types::SectorSize>,
    /// Overwrite blocks on every OSD soon after the volume frees them
    #[arg(long, value_name = "on|off")]
    pub wipe_freed: Option<super::SwitchArg>,
    /// New size, such as 20GiB, or +SIZE to grow by that amount
    #[arg(long, allow_hyphen_values = true)]
    pub size: Option<super::NewSize>,
    /// Allow a smaller size, even while the volume is in use
    ///
    /// Refused if there is data beyond the new end, or if several gateways serve the volume.
    #[arg(long, requires = "size")]
    pub shrink: bool,
    /// Shrink even if this destroys data beyond the new end
    #[arg(long, requires = "shrink")]
    pub force: bool,
    #[command(flatten)]
    pub reserve: ReserveArgs,
    #[command(flatten)]
    pub job: super::JobArgs,
}

/// A ratio, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OverCommitArg(pub Option<OverCommit>);

#[derive(Debug, thiserror::Error)]
#[error("an over-commit ratio is 0.01 to 10000, such as 20 or 1.5, or `none`")]
pub struct OverCommitError;

pub fn over_commit(text: &str) -> Result<OverCommitArg, OverCommitError> {
    if text == "none" {
        return Ok(OverCommitArg(None));
    }
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    let is_number = |text: &str| text.chars().all(|c| c.is_ascii_digit());
    if whole.is_empty() || !is_number(whole) || !is_number(part) || part.len() > 2 {
        return Err(OverCommitError);
    }
    let hundredths = format!("{part:0<2}").parse::<u32>().map_err(|_| OverCommitError)?;
    let whole = whole.parse::<u32>().map_err(|_| OverCommitError)?;
    let ratio = whole.checked_mul(100).and_then(|whole| whole.checked_add(hundredths)).ok_or(OverCommitError)?;
    if (1..=1_000_000).contains(&ratio) { Ok(OverCommitArg(Some(OverCommit(ratio)))) } else { Err(OverCommitError) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_have_two_places() {
        let ratio = |text| over_commit(text).ok().map(|arg| arg.0.map(|ratio| ratio.0));
        assert_eq!(ratio("none"), Some(None));
        for (text, hundredths) in [("20", 2000), ("1.5", 150), ("0.01", 1), ("10000", 1_000_000), ("1.05", 105)] {
            assert_eq!(ratio(text), Some(Some(hundredths)), "{text}");
        }
        for text in ["", "0", "0.00", "10000.01", "-1", "1.005", "x", ".5", "1,5", "99999999999"] {
            assert_eq!(ratio(text), None, "{text}");
        }
    }
}
