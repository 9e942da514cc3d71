//! What `ashlar iscsi` takes.

use super::name;
use ashlar_types::Name;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum IscsiCommand {
    /// List the iSCSI targets and their permitted initiators
    Targets,
    /// List the sessions that the gateways last reported
    Sessions,
    /// List persistent reservations and registered initiators
    Reservations {
        /// Volume to show [default: all]
        #[arg(value_parser = name)]
        name: Option<Name>,
    },
}
