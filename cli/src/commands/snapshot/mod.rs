//! `ashlar snapshot`: what a volume held at a moment, under a name.

pub mod diff;
mod group;
pub mod lock;

use super::time::utc;
use super::volume::{reserve, volume_json};
use super::{barrier, rename};
use crate::args::{SnapshotArg, SnapshotCommand};
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, Table, to_value};
use ashlar_deploy::progress::explain_wait;
use ashlar_ops::snapshot::WaitOptions;
use ashlar_trust::unix_now;
use ashlar_types::control::{ControlRequest, Provision, SnapshotInfo, SnapshotState};
use ashlar_types::lock::Lock;
use ashlar_types::{DiskName, Name, format_bytes};
use lock::Locks;
use serde::Serialize;
use serde_json::Value;
use std::fmt::Write as _;
use std::time::Duration;
use tokio::time::Instant;

/// Barriers take milliseconds, and who takes a snapshot may hold something up meanwhile.
pub const WAIT: WaitOptions = WaitOptions::every(Duration::from_millis(2));

pub async fn run(control: &Control, command: SnapshotCommand, json: bool) -> Result<Output, CliError> {
    match command {
        SnapshotCommand::Create { snapshot, thin_snapshots, timeout } => {
            create(control, &snapshot, thin_snapshots, Duration::from_secs(timeout)).await
        }
        SnapshotCommand::List { volume } => {
            let snapshots = list(control, volume).await?;
            Ok(table(&snapshots, &lock::of(control, &snapshots).await?))
        }
        SnapshotCommand::Show { snapshot } => {
            let (volume, name) = snapshot.resolve()?;
            let info = control.call(ControlRequest::SnapshotShow { volume, name }).await?;
            let locks = lock::of(control, std::slice::from_ref(&info)).await?;
            Ok(Output::new(describe(&info, &locks), json_with_lock(&info, &locks)))
        }
        SnapshotCommand::Diff(args) => diff::run(control, args.compared()?, json).await,
        SnapshotCommand::Delete { snapshot } => delete(control, &snapshot).await,
        SnapshotCommand::Revert { snapshot, force } => revert(control, &snapshot, force).await,
        SnapshotCommand::Rename { snapshot, to } => rename::snapshot(control, snapshot, to).await,
        SnapshotCommand::Lock(args) => lock::lock(control, args).await,
        SnapshotCommand::Unlock { snapshot } => lock::unlock(control, &snapshot).await,
        SnapshotCommand::Group(command) => group::run(control, command).await,
    }
}

fn table(snapshots: &[SnapshotInfo], locks: &Locks) -> Output {
    let mut head = vec!["NAME", "SIZE", "TAKEN", "STATE", "GROUP"];
    head.extend((!locks.is_empty()).then_some("LOCKED"));
    let mut table = Table::new(&head);
    for snapshot in snapshots {
        let (size, state) = (format_bytes(snapshot.size), state_word(snapshot.state).to_owned());
        let group = snapshot.group.as_ref().map(ToString::to_string).unwrap_or_default();
        let cells = [disk_name(snapshot).to_string(), size, utc(snapshot.taken_at), state, group];
        table.row(cells.into_iter().chain(locks.get(&snapshot.id).copied().map(lock::describe)));
    }
    Output::new(table.render(), snapshots.iter().map(|it| json_with_lock(it, locks)).collect::<Vec<_>>())
}

async fn create(control: &Control, snapshot: &SnapshotArg, thin: bool, patience: Duration) -> Result<Output, CliError> {
    let (volume, name) = snapshot.resolve()?;
    let deadline = Instant::now() + patience;
    let taken_at = unix_now();
    let request = ControlRequest::SnapshotCreate { volume: volume.clone(), name: name.clone(), taken_at, thin };
    let created = control.call(request).await?;
    let timed_out = |pgs| CliError::NotAvailable { name: disk_name(&created).to_string(), waited: patience, pgs };
    let options = WAIT.within(deadline.saturating_duration_since(Instant::now()));
    let text = format!(
        "snapshot {} was created; waiting for its placement groups to freeze it (see `ashlar health`). Interrupting \
         this command undoes nothing: the snapshot may change until they respond, and becomes available then.",
        disk_name(&created)
    );
    let available = explain_wait(&text, ashlar_ops::snapshot::wait(control, &volume, &name, options)).await;
    let info = available.map_err(|error| barrier::explain(error, timed_out))?;
    check_reserved(control, &info, deadline.saturating_duration_since(Instant::now())).await?;
    let text = format!("snapshot {} created: {}", disk_name(&info), format_bytes(info.size));
    Ok(Output::new(text, snapshot_json(&info)))
}

/// A volume that has its space reserved has as much reserved again for what it overwrites now, or is thin.
async fn check_reserved(control: &Control, snapshot: &SnapshotInfo, patience: Duration) -> Result<(), CliError> {
    let name = snapshot.volume_name.clone();
    let volume = control.volume(name).await?;
    if volume.is_reserving && reserve::wait(control, volume, patience).await?.provision == Provision::Thin {
        let done = format!("snapshot {} was created", disk_name(snapshot));
        return Err(CliError::BecameThin { name: snapshot.volume_name.to_string(), done });
    }
    Ok(())
}

/// Returns when the name is gone. What only it held follows in the background.
async fn delete(control: &Control, snapshot: &SnapshotArg) -> Result<Output, CliError> {
    let (volume, name) = snapshot.resolve()?;
    let disk = DiskName { volume: volume.clone(), snapshot: Some(name.clone()) };
    control.ask(ControlRequest::SnapshotDelete { volume: volume.clone(), name: name.clone() }).await?;
    let value = DeletedJson { volume, name, deleted: true };
    Ok(Output::new(format!("snapshot {disk} deleted"), value))
}

async fn revert(control: &Control, snapshot: &SnapshotArg, force: bool) -> Result<Output, CliError> {
    let (volume, name) = snapshot.resolve()?;
    let disk = DiskName { volume: volume.clone(), snapshot: Some(name.clone()) };
    let newest = list(control, Some(volume.clone())).await?.last().map(|snapshot| snapshot.id);
    let reverted = ashlar_ops::snapshot::revert(control, volume.clone(), name, force).await;
    let info = reverted.map_err(|error| CliError::from(error).suggest_force("snapshot revert"))?;
    barrier::wait_until_passed(control, &volume.clone().into(), info.id, "reverted").await?;
    let snapshots = list(control, Some(volume)).await?;
    let undo = snapshots.iter().find(|snapshot| snapshot.expires_at.is_some() && Some(snapshot.id) > newest);
    let text = format!("volume {} reverted to {disk}: {}{}", info.name, format_bytes(info.size), way_back(undo));
    Ok(Output::new(
        text,
        RevertedJson { volume: volume_json(&info), undo: undo.map(|undo| disk_name(undo).to_string()) },
    ))
}

/// The last line of a command that has replaced a volume's contents. It is empty if they were not kept.
pub fn way_back(undo: Option<&SnapshotInfo>) -> String {
    let Some((undo, until)) = undo.and_then(|undo| Some((disk_name(undo), utc(undo.expires_at?)))) else {
        return String::new();
    };
    format!(
        "\nits former contents are kept until {until}, or until their space is needed; go back with `ashlar snapshot \
         revert {undo}`"
    )
}

/// In the order in which they were taken, volume by volume.
pub async fn list(control: &Control, volume: Option<Name>) -> Result<Vec<SnapshotInfo>, CliError> {
    control.call(ControlRequest::SnapshotList { volume }).await
}

pub fn disk_name(snapshot: &SnapshotInfo) -> DiskName {
    DiskName { volume: snapshot.volume_name.clone(), snapshot: Some(snapshot.name.clone()) }
}

pub fn state_word(state: SnapshotState) -> &'static str {
    match state {
        SnapshotState::Creating => "creating",
        SnapshotState::Available => "available",
    }
}

fn describe(snapshot: &SnapshotInfo, locks: &Locks) -> String {
    let mut text = String::new();
    let _ = writeln!(text, "name        {}", disk_name(snapshot));
    let _ = writeln!(text, "id          {}", snapshot.id);
    let _ = writeln!(text, "size        {} ({} bytes)", format_bytes(snapshot.size), snapshot.size);
    let _ = writeln!(text, "taken       {}", utc(snapshot.taken_at));
    let _ = writeln!(text, "state       {}", state_word(snapshot.state));
    let layers: Vec<String> = snapshot.layers.iter().map(ToString::to_string).collect();
    let _ = writeln!(text, "layers      {}", layers.join(", "));
    if let Some(group) = &snapshot.group {
        let _ = writeln!(text, "group       {group}");
    }
    if let Some(at) = snapshot.expires_at {
        let _ = writeln!(text, "expires     {}, or when its space is needed; a rename keeps it", utc(at));
    }
    if let Some(lock) = locks.get(&snapshot.id) {
        let _ = writeln!(text, "locked      {}", lock::describe(*lock));
    }
    text
}

/// One line of `volume show`.
pub fn describe_briefly(snapshot: &SnapshotInfo, locks: &Locks) -> String {
    let state = if snapshot.state == SnapshotState::Creating { ", creating" } else { "" };
    let lock = locks.get(&snapshot.id).map(|lock| format!(", locked {}", lock::describe(*lock))).unwrap_or_default();
    let expiry = snapshot.expires_at.map(|at| format!(", expires {}", utc(at))).unwrap_or_default();
    format!("{}, {}, taken {}{state}{lock}{expiry}", snapshot.name, format_bytes(snapshot.size), utc(snapshot.taken_at))
}

pub fn json_with_lock(snapshot: &SnapshotInfo, locks: &Locks) -> Value {
    to_value(WithLockJson { snapshot: snapshot_json(snapshot), lock: locks.get(&snapshot.id).copied() })
}

pub fn snapshot_json(snapshot: &SnapshotInfo) -> Value {
    to_value(SnapshotJson {
        id: snapshot.id.0,
        name: snapshot.name.clone(),
        volume: snapshot.volume_name.clone(),
        size: snapshot.size,
        taken_at: snapshot.taken_at,
        state: state_word(snapshot.state),
        layers: snapshot.layers.iter().map(|layer| layer.0).collect(),
        group: snapshot.group.clone(),
        expires_at: snapshot.expires_at,
    })
}

#[derive(Serialize)]
struct WithLockJson {
    #[serde(flatten)]
    snapshot: Value,
    lock: Option<Lock>,
}

#[derive(Serialize)]
struct DeletedJson {
    volume: Name,
    name: Name,
    deleted: bool,
}

#[derive(Serialize)]
struct SnapshotJson {
    id: u64,
    name: Name,
    volume: Name,
    size: u64,
    taken_at: u64,
    state: &'static str,
    layers: Vec<u64>,
    group: Option<Name>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<u64>,
}

#[derive(Serialize)]
struct RevertedJson {
    #[serde(flatten)]
    volume: Value,
    /// The snapshot that has the former contents.
    undo: Option<String>,
}
