//! `ashlar volume` through the API. The options that are not read here are refused by `way::check`.

use super::{TenantError, attach, snapshot};
use crate::args::{CloneArgs, NewSize, VolumeCommand, VolumeSetArgs};
use crate::commands::volume::clone::stopped;
use crate::error::CliError;
use crate::output::{Output, Table, to_value};
use ashlar_tenant::{GIB, Session, SessionError, Volume, WAIT_TIMEOUT, belonging_to};
use ashlar_types::{Name, format_bytes};
use serde::Serialize;
use serde_json::{Value, json};
use std::fmt::Write as _;
use std::time::Duration;

pub async fn run(session: &Session, command: VolumeCommand) -> Result<Output, CliError> {
    match command {
        VolumeCommand::Create { name, size, volume_type, reserve, .. } => {
            let fields = json!({ "size": whole_gib(size)?, "volume_type": volume_type });
            let volume = create(session, &name, fields, reserve.timeout).await?;
            let text =
                format!("volume {name} created: {} of type {}", format_bytes(volume.bytes()), type_name(&volume));
            Ok(Output::new(text, volume_json(&volume)))
        }
        VolumeCommand::Clone(args) => clone(session, &args).await,
        VolumeCommand::List { .. } => list(session).await,
        VolumeCommand::Show { name, .. } => show(session, &name).await,
        VolumeCommand::Extend { name, size } => extend(session, &name, size, WAIT_TIMEOUT).await,
        VolumeCommand::Set(VolumeSetArgs { name, size: Some(size), reserve, .. }) => {
            extend(session, &name, size, Duration::from_secs(reserve.timeout)).await
        }
        VolumeCommand::Delete(args) => {
            let volume = find(session, &args.name).await?;
            volume.delete(session, &format!("?cascade={}&permanent={}", args.snapshots, args.now)).await?;
            let value = DeletedJson { name: volume.name.clone(), deleted: true };
            Ok(Output::new(format!("volume {} deleted", volume.label()), value))
        }
        VolumeCommand::Attach(args) => Ok(attach::attach(session, &args).await?),
        VolumeCommand::Detach { name, .. } => Ok(attach::detach(session, &name).await?),
        _ => unreachable!("way::check refuses other commands"),
    }
}

pub async fn find(session: &Session, name: &Name) -> Result<Volume, SessionError> {
    Volume::find(session, name, "").await
}

async fn create(session: &Session, name: &Name, fields: Value, timeout: u64) -> Result<Volume, SessionError> {
    Volume::create(session, name, "", fields).await?.settled(session, Duration::from_secs(timeout)).await
}

async fn clone(session: &Session, args: &CloneArgs) -> Result<Output, CliError> {
    let names = args.names()?;
    let source = find(session, &args.source.volume).await?;
    let (fields, bytes) = match &args.source.snapshot {
        Some(name) => {
            let snapshot = snapshot::find(session, &source, name).await?;
            (json!({ "snapshot_id": snapshot.id, "size": snapshot.size_gib }), snapshot.bytes())
        }
        None => (json!({ "source_volid": source.id, "size": source.size_gib }), source.bytes()),
    };
    let mut clones = Vec::with_capacity(names.len());
    for name in &names {
        match create(session, name, fields.clone(), args.reserve.timeout).await {
            Ok(volume) => clones.push(volume_json(&volume)),
            Err(error) => return Err(stopped(args, &names, clones.len(), error.into())),
        }
    }
    let (from, size) = (&args.source, format_bytes(bytes));
    let text = match &names[..] {
        [name] => format!("volume {name} cloned from {from}: {size}"),
        all => format!("{} volumes cloned from {from}: {size} each", all.len()),
    };
    Ok(Output::new(text, if args.name.is_some() { to_value(&clones[0]) } else { to_value(clones) }))
}

async fn list(session: &Session) -> Result<Output, CliError> {
    let mut volumes = Volume::list(session, "").await?;
    volumes.sort_by_cached_key(Volume::label);
    let mut table = Table::new(&["NAME", "SIZE", "TYPE", "STATE", "ID"]);
    for volume in &volumes {
        let (size, state) = (format_bytes(volume.bytes()), state_word(volume).to_owned());
        table.row([volume.label(), size, type_name(volume).to_owned(), state, volume.id.clone()]);
    }
    Ok(Output::new(table.render(), volumes.iter().map(volume_json).collect::<Vec<_>>()))
}

async fn show(session: &Session, name: &Name) -> Result<Output, CliError> {
    let volume = find(session, name).await?;
    let snapshots = snapshot::Snapshot::list(session, &belonging_to(&volume)).await?;
    let mut text = String::new();
    let _ = writeln!(text, "name        {}", volume.label());
    let _ = writeln!(text, "id          {}", volume.id);
    let _ = writeln!(text, "size        {} ({} bytes)", format_bytes(volume.bytes()), volume.bytes());
    let _ = writeln!(text, "type        {}", type_name(&volume));
    let _ = writeln!(text, "state       {}", state_word(&volume));
    for (kind, id) in [("snapshot", &volume.own.snapshot_id), ("volume", &volume.own.source_volid)] {
        if let Some(id) = id {
            let _ = writeln!(text, "clone of    {kind} {id}");
        }
    }
    for one in &snapshots {
        let _ = writeln!(
            text,
            "snapshot    {}, {}, taken {}",
            one.label(),
            format_bytes(one.bytes()),
            snapshot::taken(one)
        );
    }
    let value = VolumeDetailsJson {
        volume: volume_json(&volume),
        snapshots: snapshots.iter().map(|one| snapshot::snapshot_json(one, &volume.label())).collect(),
    };
    Ok(Output::new(text, value))
}

async fn extend(session: &Session, name: &Name, size: NewSize, timeout: Duration) -> Result<Output, CliError> {
    let volume = find(session, name).await?;
    let action = json!({ "os-extend": { "new_size": whole_gib(size.given(volume.bytes()))? } });
    let volume = volume.act(session, &action, timeout).await?;
    let text = format!("volume {} extended to {}", volume.label(), format_bytes(volume.bytes()));
    Ok(Output::new(text, volume_json(&volume)))
}

/// Rounding would take quota that nobody has asked for.
fn whole_gib(bytes: u64) -> Result<u64, TenantError> {
    match (bytes / GIB, bytes % GIB) {
        (gib, 0) => Ok(gib),
        (gib, _) => Err(TenantError::Size { bytes, next_gib: gib + 1 }),
    }
}

fn type_name(volume: &Volume) -> &str {
    volume.own.volume_type.as_deref().unwrap_or("none")
}

/// The word of the direct way, where that has one.
fn state_word(volume: &Volume) -> &str {
    if volume.status == "in-use" { "attached" } else { &volume.status }
}

pub fn volume_json(volume: &Volume) -> VolumeJson {
    VolumeJson {
        id: volume.id.clone(),
        name: volume.name.clone(),
        size: volume.bytes(),
        state: state_word(volume).to_owned(),
        r#type: volume.own.volume_type.clone(),
        source_snapshot_id: volume.own.snapshot_id.clone(),
        source_volume_id: volume.own.source_volid.clone(),
    }
}

#[derive(Serialize)]
struct DeletedJson {
    name: Option<String>,
    deleted: bool,
}

#[derive(Serialize)]
struct VolumeDetailsJson {
    #[serde(flatten)]
    volume: VolumeJson,
    snapshots: Vec<snapshot::SnapshotJson>,
}

#[derive(Serialize)]
pub struct VolumeJson {
    id: String,
    name: Option<String>,
    size: u64,
    state: String,
    r#type: Option<String>,
    source_snapshot_id: Option<String>,
    source_volume_id: Option<String>,
}
