//! What `ashlar attach` takes.

use super::name;
use ashlar_types::Name;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum AttachCommand {
    /// List clients with their protocol, TLS, rates, latencies and slow requests
    List {
        /// Volume to show, including its snapshots [default: all]
        #[arg(value_parser = name)]
        name: Option<Name>,
    },
}
