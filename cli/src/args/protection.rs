//! The arguments of `ashlar protection`.

use super::name;
use ashlar_types::Name;
use clap::{Args, Subcommand, ValueEnum};

#[derive(Debug, Args)]
pub struct ProtectionArgs {
    #[command(subcommand)]
    pub action: Option<ProtectionAction>,
    /// Comma-separated volumes to list, instead of all
    #[arg(long, alias = "volume", value_name = "A,B,...", value_delimiter = ',', value_parser = name)]
    pub volumes: Vec<Name>,
    /// Comma-separated states to list, instead of all
    #[arg(long, value_enum, value_delimiter = ',')]
    pub state: Vec<StandingArg>,
}

#[derive(Debug, Subcommand)]
pub enum ProtectionAction {
    /// Declare that volumes have lost their protection on purpose, which ends the warning
    Accept {
        /// Volume names
        #[arg(value_name = "VOLUME", value_parser = name, required_unless_present = "all")]
        volumes: Vec<Name>,
        /// Accept the losses of all volumes
        #[arg(long, conflicts_with = "volumes")]
        all: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum StandingArg {
    Lost,
    None,
    Manual,
    Protected,
}
