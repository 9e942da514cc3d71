//! `ashlar volume detach`: takes a volume or a snapshot from its gateways, and returns when none of them can write to it any more.

use super::{barrier, device};
use crate::control::Control;
use crate::error::CliError;
use crate::output::Output;
use ashlar_ops::{attachment, iscsi};
use ashlar_types::DiskName;
use serde::Serialize;

pub async fn run(
    control: &Control,
    name: DiskName,
    gateway: Option<String>,
    initiator: Option<String>,
) -> Result<Output, CliError> {
    let volume = control.volume(name.volume.clone()).await?;
    match initiator {
        Some(_) if name.snapshot.is_some() => {
            return Err(CliError::Usage {
                what: format!("--initiator and --host-nqn do not apply to {name}, because it is a snapshot"),
            });
        }
        Some(initiator) => iscsi::detach_initiator(control, &volume, &initiator).await?,
        None => {
            device::remove_before_detach(control, &name, gateway.as_deref()).await?;
            attachment::detach(control, &volume, name.snapshot.clone(), gateway.as_deref()).await?;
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
