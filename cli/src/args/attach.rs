//! What `ashlar attach` takes.

use super::name;
use ashlar_types::Name;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum AttachCommand {
    /// Who is connected to each attached volume: protocol, TLS, rates, latencies, and what slow requests waited for
    List {
        /// Only this volume and its snapshots [default: all]
        #[arg(value_parser = name)]
        name: Option<Name>,
    },
}
