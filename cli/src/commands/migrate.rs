//! `ashlar volume migrate`.

use super::job;
use super::volume::volume_json;
use crate::args::MigrateArgs;
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_types::control::{ControlRequest, Provision};

pub async fn run(control: &Control, args: MigrateArgs) -> Result<Output, CliError> {
    let MigrateArgs { name, pool, provision, job: how } = args;
    let provision = provision.map(Provision::from);
    let before = control.volume(name.clone()).await?;
    let request = ControlRequest::VolumeMigrate { name: name.clone(), pool: pool.clone(), provision, rate: how.rate };
    let begun = job::ask(control, request).await?;
    job::attend(control, begun.clone(), how).await?;
    if how.no_wait {
        let text = format!("volume {name} is being migrated to pool {pool} by {}", begun.id);
        return Ok(Output::new(text, job::job_json(&begun)));
    }
    let volume = control.volume(name.clone()).await?;
    if volume.first_id != before.first_id || volume.pool_name != pool || volume.origin.is_some() {
        return Err(CliError::MigrationGivenUp { job: begun.id, volume: name, pool });
    }
    if volume.provision == Provision::Thin && provision.unwrap_or(before.provision) != Provision::Thin {
        return Err(CliError::MigratedThin { volume: name, pool });
    }
    let volume = job::zeroed(control, volume, how).await?;
    Ok(Output::new(format!("volume {name} has migrated to pool {pool}"), volume_json(&volume)))
}
