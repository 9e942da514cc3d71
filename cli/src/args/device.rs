//! The arguments of `ashlar device`.

use super::disk;
use ashlar_types::DiskName;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum DeviceCommand {
    /// List this host's devices; exit with status 1 if one has a problem
    List,
    /// Remove a device, and leave its volume attached
    Remove {
        /// Volume name, or VOLUME@SNAPSHOT
        #[arg(value_parser = disk)]
        name: DiskName,
        /// Remove it even if it is in use, which fails its requests and loses writes that are still cached
        #[arg(long)]
        force: bool,
    },
    /// Check whether this host's kernel can create and resize devices
    Check,
    /// Run the device manager in the foreground, until the host has no devices
    ///
    /// It reconnects devices to a restarted gateway. Commands start it when they need it.
    Manager,
}
