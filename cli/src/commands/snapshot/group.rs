//! `ashlar snapshot group`: what several volumes held at one moment.

use super::{WAIT, disk_name, snapshot_json, state_word};
use crate::args::SnapshotGroupCommand;
use crate::commands::barrier;
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{self, Output, Table};
use ashlar_deploy::progress::explain_wait;
use ashlar_trust::unix_now;
use ashlar_types::control::{ControlRequest, SnapshotGroupInfo, SnapshotState};
use ashlar_types::{Name, format_bytes};
use serde::Serialize;
use serde_json::Value;
use std::fmt::Write as _;
use std::time::Duration;
use tokio::time::Instant;

pub async fn run(control: &Control, command: SnapshotGroupCommand) -> Result<Output, CliError> {
    match command {
        SnapshotGroupCommand::Create { name, volumes, timeout } => {
            create(control, name, volumes, Duration::from_secs(timeout)).await
        }
        SnapshotGroupCommand::List => {
            let groups: Vec<SnapshotGroupInfo> = control.call(ControlRequest::SnapshotGroupList).await?;
            let mut table = Table::new(&["NAME", "TAKEN", "STATE", "VOLUMES"]);
            for group in &groups {
                let mut volumes = volumes_of(group);
                volumes.extend((group.in_bin > 0).then(|| format!("({} in the bin)", group.in_bin)));
                let volumes = volumes.join(",");
                let state = state_word(group.state).to_owned();
                table.row([group.name.to_string(), utc(group.taken_at), state, volumes]);
            }
            Ok(Output::new(table.render(), groups.iter().map(group_json).collect::<Vec<_>>()))
        }
        SnapshotGroupCommand::Show { name } => {
            let group = control.call(ControlRequest::SnapshotGroupShow { name }).await?;
            Ok(Output::new(describe(&group), group_json(&group)))
        }
        SnapshotGroupCommand::Delete { name } => {
            control.ask(ControlRequest::SnapshotGroupDelete { name: name.clone() }).await?;
            let value = DeletedJson { name: name.clone(), deleted: true };
            Ok(Output::new(format!("snapshot group {name} deleted, with its snapshots"), value))
        }
    }
}

async fn create(control: &Control, name: Name, volumes: Vec<Name>, patience: Duration) -> Result<Output, CliError> {
    let deadline = Instant::now() + patience;
    let request = ControlRequest::SnapshotGroupCreate { name: name.clone(), volumes, taken_at: unix_now() };
    let SnapshotGroupInfo { left_out, .. } = control.call(request).await?;
    for volume in &left_out {
        output::note(&format!("ashlar: volume {volume} is an independent disk and was left out of the group"));
    }
    let timed_out = |pgs| CliError::GroupNotAvailable { name: name.to_string(), waited: patience, pgs };
    let options = WAIT.within(deadline.saturating_duration_since(Instant::now()));
    let text = format!(
        "snapshot group {name} was created; waiting for the placement groups to freeze it (see `ashlar health`). \
         Writes to its volumes are blocked until then, even if you interrupt this command; `ashlar snapshot group \
         delete {name}` cancels it."
    );
    let available = explain_wait(&text, ashlar_ops::snapshot::wait_for_group(control, &name, options)).await;
    let group = available.map_err(|error| barrier::explain(error, timed_out))?;
    let names: Vec<String> = group.snapshots.iter().map(|snapshot| disk_name(snapshot).to_string()).collect();
    let value = CreatedGroupJson { group: group_json(&group), left_out };
    Ok(Output::new(format!("snapshot group {name} created: {}", names.join(", ")), value))
}

fn volumes_of(group: &SnapshotGroupInfo) -> Vec<String> {
    group.snapshots.iter().map(|snapshot| snapshot.volume_name.to_string()).collect()
}

fn describe(group: &SnapshotGroupInfo) -> String {
    let mut text = String::new();
    let _ = writeln!(text, "name        {}", group.name);
    let _ = writeln!(text, "taken       {}", utc(group.taken_at));
    let _ = writeln!(text, "state       {}", state_word(group.state));
    for snapshot in &group.snapshots {
        let state = if snapshot.state == SnapshotState::Creating { ", creating" } else { "" };
        let _ = writeln!(text, "snapshot    {}, {}{state}", disk_name(snapshot), format_bytes(snapshot.size));
    }
    if group.in_bin > 0 {
        let _ = writeln!(text, "in the bin  {}", group.in_bin);
    }
    text
}

fn group_json(group: &SnapshotGroupInfo) -> GroupJson {
    GroupJson {
        name: group.name.clone(),
        taken_at: group.taken_at,
        state: state_word(group.state),
        snapshots: group.snapshots.iter().map(snapshot_json).collect(),
        in_bin: group.in_bin,
    }
}

#[derive(Serialize)]
struct DeletedJson {
    name: Name,
    deleted: bool,
}

#[derive(Serialize)]
struct CreatedGroupJson {
    #[serde(flatten)]
    group: GroupJson,
    left_out: Vec<Name>,
}

#[derive(Serialize)]
struct GroupJson {
    name: Name,
    taken_at: u64,
    state: &'static str,
    snapshots: Vec<Value>,
    in_bin: u64,
}
