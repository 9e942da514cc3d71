//! `ashlar volume detach`: takes a volume or a snapshot from its gateways, and returns when none of them can write to it any more.

use super::{attach, barrier};
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_gateway::documents;
use ashlar_types::DiskName;
use ashlar_types::control::ControlRequest;
use serde::Serialize;

pub async fn run(
    control: &Control,
    name: DiskName,
    gateway: Option<String>,
    initiator: Option<String>,
) -> Result<Output, CliError> {
    let volume = control.volume(name.volume.clone()).await?;
    let command = |gateway| ControlRequest::Detach { name: name.clone(), gateway };
    match (gateway, initiator) {
        (_, Some(_)) if name.snapshot.is_some() => {
            return Err(CliError::Conflict {
                what: format!("--initiator does not apply to {name}: a snapshot cannot be attached over iSCSI"),
            });
        }
        (_, Some(initiator)) => {
            let change = attach::dismiss(control, &volume, &initiator).await?;
            documents::change(control.client(), change).await?;
        }
        (gateway, _) if name.snapshot.is_some() => drop(control.ask(command(gateway)).await?),
        (Some(gateway), _) => {
            let change = attach::leave(control, &volume, &gateway).await?;
            documents::change(control.client(), change).await?;
        }
        (None, _) => {
            let change = attach::forget(control.view().await?.cluster, volume.first_id, command(None))?;
            documents::change(control.client(), change).await?;
        }
    }
    barrier::wait_until_passed(control, &name, volume.id, "detached").await?;
    let kind = if name.snapshot.is_some() { "snapshot" } else { "volume" };
    Ok(Output::new(format!("{kind} {name} detached"), DetachedJson { name: name.to_string(), detached: true }))
}

#[derive(Serialize)]
struct DetachedJson {
    name: String,
    detached: bool,
}
