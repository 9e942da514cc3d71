//! `ashlar disk list`.

use super::or_dash;
use crate::args::DiskCommand;
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_deploy::disk::inventory::{self, Disk, State};
use ashlar_deploy::place::Place;
use ashlar_types::format_bytes;
use serde::Serialize;
use std::path::PathBuf;

pub fn run(place: Option<Place>, command: DiskCommand) -> Result<Output, CliError> {
    let DiskCommand::List = command;
    let cluster = own_cluster(place);
    let (mut table, mut values) = (Table::new(&["DISK", "MODEL", "SIZE", "CLASS", "USABLE", "REASON"]), Vec::new());
    for Disk { device, path, model, size, is_rotational, state } in inventory::list()? {
        let (usable, class) = (state == State::Blank, if is_rotational { "hdd" } else { "ssd" });
        let osd = if let State::Osd(_, ids) = &state { ids.first().map(|id| id.0) } else { None };
        let (state, reason) = state.describe(cluster.as_deref());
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
