//! `ashlar disk list`.

use super::osd::or_dash;
use crate::args::DiskCommand;
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_deploy::disk::inventory::{self, Disk, State};
use ashlar_deploy::place::Place;
use ashlar_types::{ClusterId, OsdId, format_bytes};
use serde::Serialize;
use std::path::PathBuf;

pub fn run(place: Option<Place>, command: DiskCommand) -> Result<Output, CliError> {
    let DiskCommand::List = command;
    let cluster = own_cluster(place);
    let (mut table, mut values) = (Table::new(&["DISK", "MODEL", "SIZE", "CLASS", "USABLE", "REASON"]), Vec::new());
    for Disk { device, path, model, size, is_rotational, state } in inventory::list()? {
        let (usable, class) = (state == State::Blank, if is_rotational { "hdd" } else { "ssd" });
        let osd = if let State::Osd(_, ids) = &state { ids.first().map(|id| id.0) } else { None };
        let (state, reason) = describe(state, cluster.as_deref());
        let answer = if usable { "yes" } else { "no" };
        table.row([
            device.display().to_string(),
            or_dash(&model),
            format_bytes(size),
            class.into(),
            answer.into(),
            reason.clone(),
        ]);
        values.push(DiskJson { device, path, model, size, class, usable, state, reason, osd });
    }
    Ok(Output::new(table.render(), values))
}

/// The cluster's id as far as local files tell it. Disks are listed before there is a cluster too.
fn own_cluster(place: Option<Place>) -> Option<String> {
    match Place::or_default(place).ok()? {
        Place::Host(folder) => Some(folder.load().ok()?.cluster),
        other => Some(Place::local(Some(other), "disk list").ok()?.1.cluster),
    }
}

/// Returns the state's name in JSON, and its explanation.
fn describe(state: State, own_cluster: Option<&str>) -> (&'static str, String) {
    let explicit = |what| format!("{what}; used only if named with --disk");
    let held = |[own, other]: [&'static str; 2], what: &str, cluster: ClusterId, ids: Vec<OsdId>| {
        let ids = ids.iter().map(OsdId::to_string).collect::<Vec<_>>().join(", ");
        match own_cluster.map(|own| own == cluster.to_string()) {
            Some(true) => (own, format!("holds {what}{ids} of this cluster")),
            Some(false) => (other, format!("holds {what}{ids} of another cluster ({cluster})")),
            None => (other, format!("holds {what}{ids} of cluster {cluster}")),
        }
    };
    match state {
        State::Blank => ("blank", "blank and unused".into()),
        State::Mounted(target) => ("mounted", format!("mounted on {target}")),
        State::Swap => ("swap", "in use as swap".into()),
        State::Partitions(names) => ("partitions", format!("has partitions ({})", names.join(", "))),
        State::Holders(names) => ("holders", format!("in use by {}", names.join(", "))),
        State::ReadOnly => ("read_only", "read-only".into()),
        State::NoPermission => ("no_permission", "no permission to open it; run as root".into()),
        State::Osd(cluster, ids) => held(["osd", "other_osd"], "", cluster, ids),
        State::Cache(cluster, ids) => held(["cache", "other_cache"], "the cache of ", cluster, ids),
        State::Virtual => ("virtual", explicit("virtual device")),
        State::Removable => ("removable", explicit("removable")),
        State::Multipath => ("multipath", explicit("one of several paths to a disk")),
        State::Zoned { is_host_managed: true } => {
            ("zoned", "host-managed zoned device (SMR or ZNS), which accepts only sequential writes".into())
        }
        State::Zoned { is_host_managed: false } => {
            ("zoned", explicit("host-aware zoned device (SMR), which is slow at random writes"))
        }
        State::TooSmall => ("too_small", "too small for an OSD".into()),
        State::InUse => ("in_use", "in use by another process".into()),
        State::Signature(found) => ("signature", format!("holds {found}")),
        State::Error(error) => ("error", error),
    }
}

#[derive(Serialize)]
struct DiskJson {
    device: PathBuf,
    path: PathBuf,
    model: String,
    size: u64,
    class: &'static str,
    usable: bool,
    state: &'static str,
    reason: String,
    osd: Option<u32>,
}
