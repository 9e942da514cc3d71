//! `ashlar backup list` and `show`, which need no cluster.

use super::repository::{Opened, Unused};
use crate::commands::snapshot::lock::describe;
use crate::commands::time::utc;
use crate::commands::volume::qos;
use crate::error::{CliError, reasons};
use crate::names;
use crate::output::{Output, Table, columns};
use ashlar_backup::{BackupId, BackupInfo, Backups, Catalog, is_api_directory, is_base_snapshot};
use ashlar_display::names::{Object, Presence, parse};
use ashlar_display::text::printable;
use ashlar_trust::unix_now;
use ashlar_types::lock::Lock;
use ashlar_types::{Name, VolumeIdentity, format_bytes};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

pub async fn list(opened: &Opened, cluster: Option<Backups>, volume: Option<&str>) -> Result<Output, CliError> {
    opened.confirm(cluster.as_ref(), Unused::Accept).await?;
    let Catalog { mut backups, unreadable } = opened.catalog("").await?;
    let shown = volume_names(&backups);
    let id_length = id_length(&backups);
    if let Some(name) = volume {
        // By directory and identity, to include the backups from before a rename.
        let named = backups.iter().filter(|backup| {
            let shown = shown[&backup.volume].as_str();
            let without_id = shown.split('~').next();
            [Some(backup.volume.as_str()), backup.display_name.as_deref(), Some(shown), without_id]
                .contains(&Some(name))
        });
        let volumes: BTreeSet<_> = named.map(|backup| (backup.directory.clone(), backup.volume_identity())).collect();
        backups.retain(|backup| {
            volumes.iter().any(|(directory, identity)| {
                *directory == backup.directory && identity.zip(backup.volume_identity()).is_none_or(|(a, b)| a == b)
            })
        });
    }
    let has_locks = backups.iter().any(|backup| active_lock(backup).is_some());
    let mut header = vec!["ID", "VOLUME", "TAKEN", "SIZE", "DATA", "ORIGIN", "GROUP", "DESCRIPTION"];
    header.extend(has_locks.then_some("LOCKED"));
    let mut table = Table::new(&header);
    for backup in &backups {
        let cells = [
            backup.id.to_string().chars().take(id_length).collect(),
            backup.volume.clone(),
            utc(backup.data_at),
            format_bytes(backup.size),
            format_bytes(backup.data_bytes()),
            backup.schedule.as_ref().map_or_else(|| origin(backup).to_owned(), |name| format!("schedule {name}")),
            backup.group.clone().unwrap_or_else(|| "-".to_owned()),
            backup.description.clone().unwrap_or_else(|| "-".to_owned()),
        ];
        let lock = has_locks.then(|| active_lock(backup).map_or_else(|| "-".to_owned(), describe));
        table.row(cells.into_iter().chain(lock).map(|cell| printable(&cell)));
    }
    let mut lines = vec![if backups.is_empty() { "no backups".to_owned() } else { table.render() }];
    let unreadable: Vec<_> = unreadable
        .into_iter()
        .map(|entry| UnreadableJson { reason: reasons(&entry.reason), directory: entry.directory, id: entry.id })
        .collect();
    lines.extend(unreadable.iter().map(|entry| format!("unreadable: {}", printable(&entry.reason))));
    let failure = (!unreadable.is_empty()).then(|| "some backup records cannot be read".to_owned());
    let json = ListJson { backups: backups.iter().map(BackupJson::of).collect(), unreadable };
    Ok(Output::new(lines.join("\n"), json).failed(failure))
}

/// Returns the display name of each volume. Backups supply the names that the cluster no longer has.
fn volume_names(backups: &[BackupInfo]) -> BTreeMap<String, String> {
    let volumes: BTreeMap<&str, &BackupInfo> = backups.iter().map(|backup| (backup.volume.as_str(), backup)).collect();
    let mentions = volumes.values().filter_map(|it| Some(format!("{} project-{}\n", it.volume, it.project.as_ref()?)));
    names::with_names_for(&mentions.collect::<String>(), |names| {
        for backup in volumes.values().filter(|backup| backup.project.is_some()) {
            let Some((kind, id)) = parse(&backup.volume) else { continue };
            let named = Object::new(kind, id, backup.display_name.as_deref());
            names.insert(Object { presence: Presence::Deleted, project_id: backup.project.clone(), ..named });
        }
        volumes.keys().map(|volume| ((*volume).to_owned(), names.replace(volume))).collect()
    })
}

/// Returns a length at which all ids differ. Commands accept the start of an id.
fn id_length(backups: &[BackupInfo]) -> usize {
    let ids: Vec<String> = backups.iter().map(|backup| backup.id.to_string()).collect();
    let is_enough = |length: &usize| BTreeSet::from_iter(ids.iter().map(|id| &id[..*length])).len() == ids.len();
    [8, 13].into_iter().find(is_enough).filter(|_| columns() < usize::MAX).unwrap_or(usize::MAX)
}

pub async fn show(opened: &Opened, id: &str) -> Result<Output, CliError> {
    let backup = opened.backup(id).await?;
    let json = BackupJson::of(&backup);
    let labels = backup.labels.iter().map(|(key, value)| format!("{key}={value}"));
    let fields = [
        ("id", Some(backup.id.to_string())),
        ("volume", Some(backup.volume.clone())),
        ("identity", backup.volume_identity().map(String::from)),
        ("snapshot", json.snapshot.map(Name::to_string)),
        ("taken", Some(utc(backup.data_at))),
        ("created", Some(utc(backup.created_at))),
        ("size", Some(format_bytes(backup.size))),
        ("data", Some(format_bytes(backup.data_bytes()))),
        ("origin", Some(json.origin.to_owned())),
        ("locked", json.lock.map(describe)),
        ("schedule", backup.schedule.clone()),
        ("group", backup.group.clone()),
        ("description", backup.description.clone()),
        ("cluster", json.cluster.clone()),
        ("pool", json.pool.map(Name::to_string)),
        ("labels", labels.reduce(|all, label| format!("{all}, {label}"))),
        ("wipe freed", backup.wipe_freed.then(|| "on".to_owned())),
        ("qos", Some(qos::describe(&backup.qos.settings())).filter(|settings| !settings.is_empty())),
        ("sector size", Some(backup.sector_size.to_string())),
        ("restored as", backup.volume_encrypted.then(|| "an encrypted volume".to_owned())),
        ("project", backup.project.as_deref().map(names::project)),
        ("display name", backup.display_name.clone()),
        ("encrypted", encryption(&backup)),
        ("directory", Some(backup.directory.clone())),
    ];
    let lines = fields.into_iter().filter_map(|(name, value)| Some(format!("{name:14}{}", printable(&value?))));
    Ok(Output::new(Vec::from_iter(lines).join("\n"), json))
}

/// Says what it takes to read an encrypted backup.
pub fn encryption(backup: &BackupInfo) -> Option<String> {
    let key = backup.encryption_key_id.as_ref()?;
    Some(match is_api_directory(&backup.directory) {
        true => "its key is sealed in its record; to get it, run `cinder backup-import` on a cluster with the original master key".to_owned(),
        false => format!("its key is not in the repository; it is secret {key} of the original cluster, and is deleted with the volume"),
    })
}

pub fn active_lock(backup: &BackupInfo) -> Option<Lock> {
    backup.lock.filter(|_| backup.is_locked(unix_now()))
}

fn origin(backup: &BackupInfo) -> &'static str {
    match backup.schedule {
        _ if is_api_directory(&backup.directory) => "api",
        Some(_) => "schedule",
        None => "manual",
    }
}

#[derive(Serialize)]
pub struct BackupJson<'a> {
    id: BackupId,
    volume: &'a str,
    volume_identity: Option<VolumeIdentity>,
    snapshot: Option<&'a Name>,
    taken_at: u64,
    created_at: u64,
    size: u64,
    data_bytes: u64,
    origin: &'static str,
    lock: Option<Lock>,
    schedule: Option<&'a str>,
    group: Option<&'a str>,
    description: Option<&'a str>,
    cluster: Option<String>,
    pool: Option<&'a Name>,
    labels: &'a BTreeMap<String, String>,
    wipe_freed: bool,
    qos: serde_json::Value,
    sector_size: u32,
    volume_encrypted: bool,
    project: Option<&'a str>,
    display_name: Option<&'a str>,
    encryption_key_id: Option<&'a str>,
    directory: &'a str,
}

impl BackupJson<'_> {
    pub fn of(backup: &BackupInfo) -> BackupJson<'_> {
        BackupJson {
            id: backup.id,
            volume: &backup.volume,
            volume_identity: backup.volume_identity(),
            snapshot: backup.snapshot.as_ref().map(|source| &source.name).filter(|name| !is_base_snapshot(name)),
            taken_at: backup.data_at,
            created_at: backup.created_at,
            size: backup.size,
            data_bytes: backup.data_bytes(),
            origin: origin(backup),
            lock: active_lock(backup),
            schedule: backup.schedule.as_deref(),
            group: backup.group.as_deref(),
            description: backup.description.as_deref(),
            cluster: backup.cluster().map(|id| id.to_string()),
            pool: backup.pool.as_ref(),
            labels: &backup.labels,
            wipe_freed: backup.wipe_freed,
            qos: qos::settings_json(&backup.qos.settings()),
            sector_size: backup.sector_size.bytes(),
            volume_encrypted: backup.volume_encrypted,
            project: backup.project.as_deref(),
            display_name: backup.display_name.as_deref(),
            encryption_key_id: backup.encryption_key_id.as_deref(),
            directory: &backup.directory,
        }
    }
}

#[derive(Serialize)]
struct UnreadableJson {
    directory: String,
    id: Option<String>,
    reason: String,
}

#[derive(Serialize)]
struct ListJson<'a> {
    backups: Vec<BackupJson<'a>>,
    unreadable: Vec<UnreadableJson>,
}
