//! `ashlar key erasures`.

use crate::args::backup::RepositoryArgs;
use crate::commands::protect::backup::{Opened, Unused};
use crate::commands::time::utc;
use crate::control::Control;
use crate::error::{CliError, reasons};
use crate::output::{Output, Table, note};
use ashlar_backup::{BackupId, BackupInfo, Backups};
use ashlar_deploy::place::Place;
use ashlar_types::encryption::{EncryptionRequest, Erasure, ErasureState};
use ashlar_types::{Name, StableId};
use serde::Serialize;
use std::collections::BTreeSet;

#[derive(Serialize)]
struct ErasureJson<'a> {
    volume: &'a Name,
    first_id: StableId,
    at: u64,
    /// False if the volume lives on under a newer key.
    deleted: bool,
    state: &'static str,
    /// The version of the master key whose destruction completes the erasure.
    until_version: Option<u32>,
    clones: u64,
    peers: &'a BTreeSet<Name>,
    /// `None` if no repository could be searched.
    backups: Option<Vec<BackupId>>,
}

async fn search(control: &Control, place: &Place, args: &RepositoryArgs) -> Result<Vec<BackupInfo>, CliError> {
    let opened = Opened::new(Some(place.clone()), args)?;
    opened.repository.unlock().await.map_err(|error| opened.failed(error))?;
    opened.confirm(Some(&Backups::new(control.client().clone(), opened.repository.clone())), Unused::Accept).await?;
    let catalog = opened.catalog("").await?;
    if !catalog.unreadable.is_empty() {
        note("warning: some backup records cannot be read, and may hold more copies; see `ashlar backup list`");
    }
    Ok(catalog.backups)
}

pub async fn list(control: &Control, place: &Place, repository: &RepositoryArgs) -> Result<Output, CliError> {
    let erasures: Vec<Erasure> = control.call(EncryptionRequest::Erasures.into()).await?;
    let cluster = ashlar_ops::cluster_id(control).await?;
    let all = match search(control, place, repository).await {
        Err(error) if repository.repository.is_none() && repository.config.is_none() => {
            note(&format!("warning: no backup repository was searched: {}", reasons(&error)));
            None
        }
        found => Some(found?),
    };
    let mut table = Table::new(&["VOLUME", "KEY", "SINCE", "STATE", "DATA ALSO IN"]);
    let mut json = Vec::new();
    for erasure in &erasures {
        let (state, until_version, clones, detail) = match erasure.state {
            ErasureState::KeptForClones(clones) => ("kept", None, clones, format!(" for clones: {clones}")),
            ErasureState::Pending(version) => {
                ("pending", Some(version), 0, format!(" until version {version} is destroyed"))
            }
            ErasureState::Complete => ("complete", None, 0, String::new()),
        };
        let Erasure { name: volume, at, is_deleted: deleted, peers, .. } = erasure;
        // A volume that lives on is meant to have its backups.
        let holds = |backup: &&BackupInfo| *deleted && backup.is_of(cluster, erasure);
        let backups = all.as_ref().map(|all| Vec::from_iter(all.iter().filter(holds).map(|backup| backup.id)));
        let replicas = peers.iter().map(|peer| format!("the replica at {peer}"));
        let copies = Vec::from_iter(replicas.chain(backups.iter().flatten().map(|id| format!("backup {id}"))));
        let key = if *deleted { "deleted" } else { "replaced" };
        table.row([volume.to_string(), key.to_owned(), utc(*at), format!("{state}{detail}"), copies.join(", ")]);
        let (first_id, at, deleted) = (erasure.stable_id(), *at, *deleted);
        json.push(ErasureJson { volume, first_id, at, deleted, state, until_version, clones, peers, backups });
    }
    Ok(Output::new(table.render(), json))
}
