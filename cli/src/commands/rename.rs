//! `ashlar snapshot rename` and `ashlar pool rename`.

use crate::args::SnapshotArg;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, to_value};
use ashlar_types::control::ControlRequest;
use ashlar_types::{DiskName, Name};
use serde::Serialize;

#[derive(Serialize)]
struct Renamed {
    #[serde(skip_serializing_if = "Option::is_none")]
    volume: Option<Name>,
    name: Name,
    previous_name: Name,
}

pub async fn snapshot(control: &Control, disk: DiskName, to: Name) -> Result<Output, CliError> {
    let (volume, name) = SnapshotArg { disk, name: None }.resolve()?;
    control.ask(ControlRequest::SnapshotRename { volume: volume.clone(), name: name.clone(), to: to.clone() }).await?;
    let text = format!("snapshot {volume}@{name} renamed to {volume}@{to}");
    Ok(Output::new(text, to_value(Renamed { volume: Some(volume), name: to, previous_name: name })))
}

pub async fn pool(control: &Control, name: Name, to: Name) -> Result<Output, CliError> {
    control.ask(ControlRequest::PoolRename { name: name.clone(), to: to.clone() }).await?;
    let text = format!("pool {name} renamed to {to}");
    Ok(Output::new(text, to_value(Renamed { volume: None, name: to, previous_name: name })))
}
