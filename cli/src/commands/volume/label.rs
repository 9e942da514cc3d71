//! `ashlar volume label`.

use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, to_value};
use ashlar_types::Name;
use ashlar_types::control::{ControlRequest, PropertyChange, VolumeInfo};
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Serialize)]
struct Labels {
    name: Name,
    labels: BTreeMap<String, String>,
}

pub async fn run(
    control: &Control,
    name: Name,
    set: Vec<(String, String)>,
    remove: Vec<String>,
) -> Result<Output, CliError> {
    if let Some((key, _)) = set.iter().find(|(key, _)| remove.contains(key)) {
        return Err(CliError::Usage { what: format!("cannot both set and remove label {key:?}") });
    }
    let set = set.into_iter().map(|(key, value)| PropertyChange::SetLabel { key, value });
    let changes: Vec<_> = set.chain(remove.into_iter().map(|key| PropertyChange::RemoveLabel { key })).collect();
    let request = match changes.is_empty() {
        true => ControlRequest::VolumeShow { name },
        false => ControlRequest::VolumeUpdate { name, changes },
    };
    let volume: VolumeInfo = control.call(request).await?;
    let (name, labels) = (volume.name, volume.properties.labels);
    let text = match labels.is_empty() {
        true => format!("volume {name} has no labels"),
        false => labels.iter().map(|(key, value)| format!("{key}={value}\n")).collect(),
    };
    Ok(Output::new(text, to_value(Labels { name, labels })))
}
