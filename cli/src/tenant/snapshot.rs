//! `ashlar snapshot` through the API. The options that are not read here are refused by `way::check`.

use super::volume::{self, volume_json};
use crate::args::{SnapshotArg, SnapshotCommand};
use crate::commands::time::{parse_utc, utc};
use crate::error::CliError;
use crate::output::{Output, Table};
use ashlar_tenant::{Kind, Resource, Session, SessionError, Volume, WAIT_TIMEOUT, belonging_to};
use ashlar_types::{Name, format_bytes};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

pub type Snapshot = Resource<OfSnapshot>;

#[derive(Debug, Deserialize)]
pub struct OfSnapshot {
    volume_id: String,
    created_at: String,
}

impl Kind for OfSnapshot {
    const WORD: &'static str = "snapshot";
}

pub async fn run(session: &Session, command: SnapshotCommand) -> Result<Output, CliError> {
    match command {
        SnapshotCommand::Create { snapshot, timeout, .. } => {
            let (of, name) = snapshot.resolve()?;
            let volume = volume::find(session, &of).await?;
            let made =
                Snapshot::create(session, &name, &belonging_to(&volume), json!({ "volume_id": volume.id })).await?;
            let made = made.settled(session, Duration::from_secs(timeout)).await?;
            let text = format!("snapshot {of}@{name} created: {}", format_bytes(made.bytes()));
            Ok(Output::new(text, snapshot_json(&made, &volume.label())))
        }
        SnapshotCommand::List { volume } => list(session, volume).await,
        SnapshotCommand::Show { snapshot } => {
            let (volume, snapshot) = resolve(session, &snapshot).await?;
            Ok(Output::new(describe(&volume, &snapshot), snapshot_json(&snapshot, &volume.label())))
        }
        SnapshotCommand::Delete { snapshot } => {
            let (volume, snapshot) = resolve(session, &snapshot).await?;
            snapshot.delete(session, "").await?;
            let value = DeletedJson { volume: volume.label(), name: snapshot.name.clone(), deleted: true };
            Ok(Output::new(format!("snapshot {}@{} deleted", volume.label(), snapshot.label()), value))
        }
        SnapshotCommand::Revert { snapshot, .. } => {
            let (volume, snapshot) = resolve(session, &snapshot).await?;
            let volume =
                volume.act(session, &json!({ "revert": { "snapshot_id": snapshot.id } }), WAIT_TIMEOUT).await?;
            let (name, size) = (volume.label(), format_bytes(volume.bytes()));
            let text = format!("volume {name} reverted to {name}@{}: {size}", snapshot.label());
            Ok(Output::new(text, volume_json(&volume)))
        }
        _ => unreachable!("way::check refuses other commands"),
    }
}

pub async fn find(session: &Session, volume: &Volume, name: &Name) -> Result<Snapshot, SessionError> {
    match Snapshot::find(session, name, &belonging_to(volume)).await {
        // An id may be that of another volume's snapshot.
        Ok(snapshot) if snapshot.own.volume_id == volume.id => Ok(snapshot),
        Ok(_) | Err(SessionError::NotFound { .. }) => {
            Err(SessionError::NotFound { kind: OfSnapshot::WORD, name: format!("{}@{name}", volume.label()) })
        }
        Err(error) => Err(error),
    }
}

async fn resolve(session: &Session, arg: &SnapshotArg) -> Result<(Volume, Snapshot), CliError> {
    let (of, name) = arg.resolve()?;
    let volume = volume::find(session, &of).await?;
    let snapshot = find(session, &volume, &name).await?;
    Ok((volume, snapshot))
}

/// In the order in which they were taken, volume by volume.
async fn list(session: &Session, of: Option<Name>) -> Result<Output, CliError> {
    let (filter, volumes) = match of {
        Some(name) => {
            let volume = volume::find(session, &name).await?;
            (belonging_to(&volume), vec![volume])
        }
        None => (String::new(), Volume::list(session, "").await?),
    };
    let labels: BTreeMap<String, String> = volumes.iter().map(|volume| (volume.id.clone(), volume.label())).collect();
    // A volume can be given to another project without its snapshots.
    let volume_of = |one: &Snapshot| labels.get(&one.own.volume_id).unwrap_or(&one.own.volume_id).clone();
    let mut snapshots = Snapshot::list(session, &filter).await?;
    snapshots.sort_by_cached_key(volume_of);
    let mut table = Table::new(&["NAME", "SIZE", "TAKEN", "STATE", "ID"]);
    for one in &snapshots {
        let name = format!("{}@{}", volume_of(one), one.label());
        table.row([name, format_bytes(one.bytes()), taken(one), one.status.clone(), one.id.clone()]);
    }
    Ok(Output::new(table.render(), snapshots.iter().map(|one| snapshot_json(one, &volume_of(one))).collect::<Vec<_>>()))
}

fn describe(volume: &Volume, snapshot: &Snapshot) -> String {
    let mut text = String::new();
    let _ = writeln!(text, "name        {}@{}", volume.label(), snapshot.label());
    let _ = writeln!(text, "id          {}", snapshot.id);
    let _ = writeln!(text, "size        {} ({} bytes)", format_bytes(snapshot.bytes()), snapshot.bytes());
    let _ = writeln!(text, "taken       {}", taken(snapshot));
    let _ = writeln!(text, "state       {}", snapshot.status);
    text
}

pub fn taken(snapshot: &Snapshot) -> String {
    parse_utc(&snapshot.own.created_at).map_or_else(|| snapshot.own.created_at.clone(), utc)
}

pub fn snapshot_json(snapshot: &Snapshot, volume: &str) -> SnapshotJson {
    SnapshotJson {
        id: snapshot.id.clone(),
        name: snapshot.name.clone(),
        volume: volume.to_owned(),
        size: snapshot.bytes(),
        taken_at: parse_utc(&snapshot.own.created_at),
        state: snapshot.status.clone(),
    }
}

#[derive(Serialize)]
struct DeletedJson {
    volume: String,
    name: Option<String>,
    deleted: bool,
}

#[derive(Serialize)]
pub struct SnapshotJson {
    id: String,
    name: Option<String>,
    volume: String,
    size: u64,
    taken_at: Option<u64>,
    state: String,
}
