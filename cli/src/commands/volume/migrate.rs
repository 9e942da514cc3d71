//! `ashlar volume migrate` and `ashlar pool migrate`.

use super::volume_json;
use crate::args::{MigrateArgs, PoolMigrateArgs};
use crate::commands::job;
use crate::commands::security::key;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_types::Name;
use ashlar_types::control::{BinInfo, ControlRequest, Provision, VolumeInfo, VolumeState};
use ashlar_types::error_text::reasons;
use ashlar_wire_control::ControlClientError;
use serde::Serialize;

#[derive(Serialize)]
struct PoolMigrationJson {
    pool: Name,
    to: Name,
    volumes: Vec<Name>,
    /// False with `--no-wait`.
    finished: bool,
    /// The volumes that stay in the pool's bin.
    in_bin: usize,
}

pub async fn run(control: &Control, args: MigrateArgs) -> Result<Output, CliError> {
    let MigrateArgs { name, pool, provision, job: how } = args;
    let provision = provision.map(Provision::from);
    let before = control.volume(name.clone()).await?;
    let request = ControlRequest::VolumeMigrate { name: name.clone(), pool: pool.clone(), provision, rate: how.rate };
    let begun = job::ask(control, request).await?;
    if !before.properties.encrypted && key::status(control).await?.pools.contains(&pool) {
        note(&format!("notice: pool {pool} encrypts volume {name}"));
        key::tell_what_to_back_up(control).await;
    }
    job::attend(control, begun.clone(), how).await?;
    if how.no_wait {
        let text = format!("volume {name} is being migrated to pool {pool} by {}", begun.id);
        return Ok(Output::new(text, job::job_json(&begun)));
    }
    let volume = control.volume(name.clone()).await?;
    if volume.stable_id() != before.stable_id() || volume.pool_name != pool || volume.origin.is_some() {
        return Err(CliError::MigrationGivenUp { job: begun.id, volume: name, pool });
    }
    if volume.provision == Provision::Thin && provision.unwrap_or(before.provision) != Provision::Thin {
        return Err(CliError::MigratedThin { volume: name, pool });
    }
    let volume = job::zeroed(control, volume, how).await?;
    let preposition = if before.pool == volume.pool { "within" } else { "to" };
    Ok(Output::new(format!("volume {name} has migrated {preposition} pool {pool}"), volume_json(&volume)))
}

pub async fn pool(control: &Control, args: PoolMigrateArgs) -> Result<Output, CliError> {
    let PoolMigrateArgs { name, to, job: how } = args;
    let view = control.view().await?;
    if let Some(unknown) = [&name, &to].into_iter().find(|wanted| view.pools.values().all(|it| it.name != **wanted)) {
        return Err(CliError::NoPool { name: unknown.clone() });
    }
    if name == to {
        return Err(CliError::Usage { what: format!("--to must name another pool than {name}") });
    }
    let mut volumes: Vec<VolumeInfo> = control.call(ControlRequest::VolumeList).await?;
    // An interrupted run has left volumes that are in the new pool, and still read from the old one.
    let is_unfinished = |it: &VolumeInfo| it.pool_name == to && it.has_moved() && it.origin.is_some();
    volumes.retain(|it| it.state != VolumeState::Deleting && (it.pool_name == name || is_unfinished(it)));
    let clones = volumes.iter().filter(|it| it.pool_name == name && it.origin.is_some()).count();
    if clones > 0 {
        note(&format!("linked clones in pool {name}: {clones}; each gets its own copy of its parent's data"));
    }
    let (count, mut moved, mut left) = (volumes.len(), Vec::new(), Vec::new());
    // Newest first, so that no clone keeps the space of a parent that has moved.
    for volume in volumes.into_iter().rev().map(|volume| volume.name) {
        match run(control, MigrateArgs { name: volume.clone(), pool: to.clone(), provision: None, job: how }).await {
            Ok(_) => moved.push(volume),
            Err(error @ CliError::MigratedThin { .. }) => {
                note(&error.to_string());
                moved.push(volume);
            }
            Err(error @ CliError::Control(ControlClientError::Refused(_))) => {
                left.push(format!("\n  {volume}: {}", reasons(&error)));
            }
            Err(error) => return Err(error),
        }
    }
    if !left.is_empty() {
        let summary = format!("{} of {count} volumes were not migrated to pool {to}", left.len());
        return Err(CliError::Precondition { what: format!("{summary}; repeat the command later:{}", left.concat()) });
    }
    let bin: Vec<BinInfo> = control.call(ControlRequest::BinList).await?;
    let in_bin = bin.iter().filter(|entry| entry.pool_name == name).count();
    let verb = if how.no_wait { "being migrated" } else { "migrated" };
    let mut text = format!("volumes {verb} from pool {name} to pool {to}: {count}");
    if in_bin > 0 {
        text += &format!("\nvolumes that stay in the bin of pool {name}: {in_bin}");
    }
    Ok(Output::new(text, PoolMigrationJson { pool: name, to, volumes: moved, finished: !how.no_wait, in_bin }))
}
