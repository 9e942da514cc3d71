//! `ashlar volume` and `ashlar snapshot` through the volume API, for who has an openrc and no certificate of the cluster.
//! Nothing here knows a cluster's folder or its metadata service. Why there are two ways: docs/guide/tenants.md.

mod attach;
mod error;
mod snapshot;
mod volume;
mod way;

pub use error::TenantError;
pub use way::{OFFERED, is_chosen};

use crate::args::Command;
use crate::error::CliError;
use crate::output::Output;
use ashlar_tenant::Session;
use clap::ArgMatches;

/// `given`: what `command` was read from.
pub async fn run(command: Command, given: &ArgMatches) -> Result<Output, CliError> {
    way::check(given)?;
    let session = Session::open().await?;
    match command {
        Command::Volume(command) => volume::run(&session, command).await,
        Command::Snapshot(command) => snapshot::run(&session, command).await,
        _ => unreachable!("way::check refuses other commands"),
    }
}
