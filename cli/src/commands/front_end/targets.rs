//! Reads the records that `ashlar iscsi` and `ashlar nvme` list.

use super::gateway::{self, down_mark};
use crate::control::Control;
use crate::error::CliError;
use ashlar_ops::iscsi;
use ashlar_types::Name;
use ashlar_types::iscsi::{IscsiTarget, TARGETS};
use ashlar_types::nvme::Fabric;
use ashlar_wire_control::records;
use serde::de::DeserializeOwned;

pub struct Listed {
    pub target: IscsiTarget,
    /// The `HOST:PORT` of each path, or its gateway's name if that is unknown.
    pub portals: Vec<String>,
    /// The same for a table, with a mark on gateways that are down.
    pub portals_cell: String,
}

pub async fn all(control: &Control, fabric: Fabric) -> Result<Vec<IscsiTarget>, CliError> {
    let found = records::all(control.client(), TARGETS).await?;
    Ok(found.into_iter().map(|kept| kept.value).filter(|target| Fabric::of(target) == fabric).collect())
}

pub async fn with_portals(control: &Control, fabric: Fabric) -> Result<Vec<Listed>, CliError> {
    let (known, down) = (iscsi::portals(control, fabric).await?, gateway::down(control).await);
    let address = |name: &String| known.iter().find(|it| it.name == *name).map_or(name, |it| &it.address).clone();
    let list = |target: IscsiTarget| {
        let marked = target.gateways.iter().map(|name| format!("{}{}", address(name), down_mark(&down, name)));
        let portals_cell = marked.collect::<Vec<_>>().join(",");
        Listed { portals: target.gateways.iter().map(address).collect(), portals_cell, target }
    };
    Ok(all(control, fabric).await?.into_iter().map(list).collect())
}

/// Returns the reservations of one volume or of all, in the protocol's own format.
pub async fn reservations<T: DeserializeOwned>(
    control: &Control,
    fabric: Fabric,
    volume: Option<Name>,
) -> Result<Vec<(Name, T)>, CliError> {
    let mut targets = all(control, fabric).await?;
    if let Some(volume) = volume {
        targets.retain(|target| target.volume_name == volume);
        control.volume(volume).await?;
    }
    let mut found = Vec::new();
    for target in targets {
        let [_, key] = iscsi::record_keys(&target.name);
        found.extend(records::one(control.client(), &key).await?.map(|kept| (target.volume_name, kept.value)));
    }
    Ok(found)
}
