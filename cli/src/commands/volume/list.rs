//! `ashlar volume list`.

use super::json::VolumeJson;
use super::{describe_origin, state_word};
use crate::commands::front_end::gateway;
use crate::commands::job;
use crate::commands::pool::space;
use crate::control::Control;
use crate::error::CliError;
use crate::names;
use crate::output::{Output, Table, is_raw};
use ashlar_display::names::has_generated_names;
use ashlar_types::control::{ListKind, ListQuery, VolumeInfo};
use ashlar_types::owner::Owner;
use ashlar_types::view::ClusterView;
use ashlar_types::{Name, format_bytes};
use ashlar_wire_control::FromReply;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Serialize)]
struct ListedJson<'a> {
    #[serde(flatten)]
    volume: VolumeJson<'a>,
    /// Raw bytes. Unknown if no OSD has reported to the leader, or if the leader does not provide the figure.
    used: Option<u64>,
    /// Raw bytes.
    provisioned: Option<u64>,
}

pub async fn run(control: &Control, pool: Option<Name>) -> Result<Output, CliError> {
    let (report, view) = tokio::try_join!(space::of_all_volumes(control), control.view())?;
    let volumes = match pool {
        None => control.volumes().await?,
        Some(pool) if view.pools.values().any(|info| info.name == pool) => of_pool(control, pool).await?,
        Some(pool) => {
            return Err(CliError::NotFound { what: format!("there is no pool {pool}; see `ashlar pool list`") });
        }
    };
    let has_reports = report.osds.iter().any(|(_, usage)| usage.total > 0);
    let usage: BTreeMap<_, _> = report.volumes.into_iter().collect();
    let is_attached = volumes.iter().any(|volume| !volume.attachments.is_empty());
    let down = if is_attached { gateway::down(control).await } else { Default::default() };
    let has_deleted_parents = volumes.iter().any(|volume| volume.origin.as_ref().is_some_and(|it| it.deleted));
    let imports = if has_deleted_parents { job::imports(control).await? } else { Vec::new() };
    let sources: BTreeMap<_, _> = imports.into_iter().map(|import| (import.volume, import.source)).collect();
    let has_owners = volumes.iter().any(|volume| owner(volume).is_some());
    let mut head = vec!["NAME", "SIZE", "POOL", "STATE", "GATEWAYS", "CLONE OF", "RAW USED", "RAW PROVISIONED"];
    if has_owners {
        head.extend(["PROJECT", "DISPLAY NAME"]);
    }
    let (mut table, mut json) = (Table::new(&head), Vec::new());
    for volume in &volumes {
        let used = usage.get(&volume.id).filter(|_| has_reports).map(space::total);
        let provisioned = raw_size(volume, &view);
        let own = volume.attachments.iter().filter(|attachment| attachment.name.snapshot.is_none());
        let gateways: Vec<String> =
            own.map(|it| format!("{}{}", it.gateway, gateway::down_mark(&down, &it.gateway))).collect();
        let cells = [
            Some(volume.name.to_string()),
            Some(format_bytes(volume.size)),
            Some(volume.pool_name.to_string()),
            Some(state_word(volume.state).to_owned()),
            (!gateways.is_empty()).then(|| gateways.join(",")),
            sources.get(&volume.stable_id()).cloned().or_else(|| volume.origin.as_deref().map(describe_origin)),
            used.map(format_bytes),
            provisioned.map(format_bytes),
            owner(volume).map(|owner| names::project(&owner.project)),
            owner(volume).map(Owner::printable_name),
        ];
        table.row(cells.into_iter().take(head.len()).map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
        json.push(ListedJson { volume: volume.into(), used, provisioned });
    }
    Ok(Output::new(table.render(), json))
}

async fn of_pool(control: &Control, pool: Name) -> Result<Vec<VolumeInfo>, CliError> {
    let mut query = ListQuery::new(ListKind::Volumes);
    query.pool = Some(pool);
    Ok(Vec::<VolumeInfo>::from_reply(control.client().list(query).await?)?)
}

/// Returns the owner, unless the volume's display name already tells it.
fn owner(volume: &VolumeInfo) -> Option<&Owner> {
    volume.owner.as_deref().filter(|_| is_raw() || !has_generated_names(volume.name.as_str()))
}

/// Returns the volume's size including all replicas or parity shards.
fn raw_size(volume: &VolumeInfo, view: &ClusterView) -> Option<u64> {
    let members = view.pools.get(&volume.pool)?.replicas;
    let data_shards = view.code_of(volume.pool).map_or(1, |code| code.data());
    Some(volume.size.saturating_mul(members.into()) / u64::from(data_shards))
}
