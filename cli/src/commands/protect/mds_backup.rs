//! `ashlar mds backup|verify-backup|restore` and `ashlar osd survey`: the way back when the metadata service has lost its majority.

mod files;
pub mod takeover;
mod tasks;
mod volume_backups;

use crate::args::MdsRestoreArgs;
use crate::commands::security::key;
use crate::control::Control;
use crate::error::CliError;
use crate::output::{Output, note};
use ashlar_deploy::cluster_file::ClusterFile;
use ashlar_deploy::config::{self, MdsConfig};
use ashlar_deploy::disk::offline::Source;
use ashlar_deploy::layout::{Layout, Service};
use ashlar_deploy::place::Place;
use ashlar_deploy::up::site::Site;
use ashlar_deploy::up::{configs, inventory};
use ashlar_deploy::{DeployError, process};
use ashlar_mds::backup::{self, ClusterState, Command, Finding, Rewraps};
use ashlar_mds::backup_file;
use ashlar_seal::Passphrase;
use ashlar_system::account::as_owner_of;
use ashlar_types::Level;
use ashlar_types::control::ControlRequest;
use ashlar_types::survey::Survey;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// For the state of the largest cluster to arrive.
const PATIENCE: Duration = Duration::from_secs(120);

pub async fn backup(control: &Control, file: &Path, passphrase_file: Option<&Path>) -> Result<Output, CliError> {
    let passphrase = files::passphrase(passphrase_file)?;
    let rewraps = || async { key::status(control).await.ok().map(Rewraps::from) };
    let rewraps_before = rewraps().await;
    let bytes: Vec<u8> = control.clone().with_patience(PATIENCE).call(ControlRequest::MdsBackup).await?;
    let output = save(&bytes, file, passphrase.as_ref())?;
    if rewraps().await == rewraps_before {
        record_backup(control).await;
    } else {
        note("warning: the master key may have been rotated during this backup; take another one");
    }
    Ok(output)
}

/// The file is good even if this fails.
async fn record_backup(control: &Control) {
    if let Err(error) = control.client().request(ControlRequest::MdsBackupDone { at: 0 }).await {
        note(&format!("the backup is saved, but `ashlar health` may not know of it: {error}"));
    }
}

pub fn salvage(config: &Path, file: &Path, passphrase_file: Option<&Path>) -> Result<Output, CliError> {
    let config: MdsConfig = config::load(config)?;
    let passphrase = files::or_configured(files::passphrase(passphrase_file)?, &config)?;
    save(&as_owner_of(&config.data_dir, || backup::salvage(&config))??.encode(), file, passphrase.as_ref())
}

fn save(state: &[u8], file: &Path, passphrase: Option<&Passphrase>) -> Result<Output, CliError> {
    let json = BackupJson::of(file, &files::save_backup(file, state, passphrase)?);
    let advice = match json.encrypted {
        true => "the file is encrypted, so keep its passphrase outside this cluster: it cannot be restored without it",
        false => "the file contains secrets",
    };
    Ok(Output::new(format!("saved {} to {}; {advice}", json.describe(), file.display()), json))
}

pub fn verify(file: &Path, passphrase_file: Option<&Path>) -> Result<Output, CliError> {
    let (bytes, passphrase) = (files::read(file)?, files::passphrase(passphrase_file)?);
    let json = BackupJson::of(file, &files::open_backup(file, &bytes, passphrase.as_ref())?);
    let encryption = if json.encrypted { "the passphrase opens it" } else { "it is not encrypted" };
    Ok(Output::new(format!("{} holds {}; {encryption}", file.display(), json.describe()), json))
}

pub fn read_state(file: &Path, passphrase_file: Option<&Path>) -> Result<backup::ClusterState, CliError> {
    let (bytes, passphrase) = (files::read(file)?, files::passphrase(passphrase_file)?);
    Ok(files::open_backup(file, &bytes, passphrase.as_ref())?.state)
}

pub fn survey(disk: &Source, file: &Path) -> Result<Output, CliError> {
    let survey = survey_disk(disk)?;
    files::write(file, &backup::encode_survey(&survey))?;
    let Survey { osd, is_damaged, pgs, .. } = survey;
    let damage = if is_damaged { "; the disk is damaged, run `ashlar osd fsck` for details" } else { "" };
    let text = format!("saved the survey of {osd} to {}: {} placement groups{damage}", file.display(), pgs.len());
    Ok(Output::new(text, SurveyJson { file: file.to_owned(), osd: osd.0, pgs: pgs.len(), damaged: is_damaged }))
}

pub fn restore(place: Option<Place>, args: &MdsRestoreArgs) -> Result<Output, CliError> {
    let (bytes, passphrase) = (files::read(&args.file)?, files::passphrase(args.passphrase_file.as_deref())?);
    // A wrong file or passphrase is refused before the surveys, unless only the node's configuration can open it.
    let needs_config = passphrase.is_none() && backup_file::is_encrypted(&bytes);
    let opened = (!needs_config).then(|| files::open_backup(&args.file, &bytes, passphrase.as_ref())).transpose()?;
    let (config, mut surveys) = match &args.config {
        Some(config) => (config.clone(), Vec::new()),
        None => survey_folder(place)?,
    };
    let directory = Layout::around_config(&config);
    let config: MdsConfig = config::load(&config)?;
    let files::Backup { state, is_encrypted, .. } = match opened {
        Some(opened) => opened,
        None => files::open_backup(&args.file, &bytes, files::or_configured(None, &config)?.as_ref())?,
    };
    if config.backup_passphrase_file.is_some() && !is_encrypted {
        note("warning: this node encrypts its backups, but the file is not encrypted, so it cannot be authenticated");
    }
    for file in &args.survey {
        surveys.push(backup::decode_survey(&files::read(file)?).map_err(|error| files::refused(file, error))?);
    }
    let Restored { state, mut lines, has_loss } = restored(state, &surveys)?;
    let is_restored = args.accept_data_loss || !has_loss;
    let value = RestoreJson { restored: is_restored, findings: lines.clone() };
    if is_restored {
        as_owner_of(&config.data_dir, || backup::restore(&config, &state))??;
        // The nodes of the old group must not be asked any more.
        if let Some(credentials) = &config.credentials {
            ashlar_trust::known_nodes::update(credentials, &[]);
        }
        if let Some(layout) = &directory
            && let Ok(Some(mut cluster)) = ClusterFile::load(layout)
        {
            Site::record_nodes(layout, &mut cluster, &[])?;
        }
        lines.push(format!(
            "{} is restored; start this node, then the OSDs, then the other daemons",
            config.data_dir.display()
        ));
        if state.level() < Level::OLDEST {
            lines.push(format!(
                "the backup is at {}, so the cluster serves after `ashlar upgrade finish`",
                state.level()
            ));
        }
    }
    let refusal = "nothing was restored because data would be lost; use a newer backup and the surveys of all OSDs, or pass \
         --accept-data-loss";
    Ok(Output::new(lines.join("\n"), value).failed((!is_restored).then(|| refusal.to_owned())))
}

struct Restored {
    state: ClusterState,
    /// What the operator has to know.
    lines: Vec<String>,
    has_loss: bool,
}

fn restored(state: ClusterState, surveys: &[Survey]) -> Result<Restored, CliError> {
    let now = ashlar_trust::unix_now();
    let (mut state, findings) =
        state.restored(surveys, now).map_err(|error| CliError::Precondition { what: error.to_string() })?;
    let mut lines: Vec<String> = findings.iter().map(ToString::to_string).collect();
    lines.extend(tasks::cancel_overwrites(&mut state)?);
    lines.extend(volume_backups::pause_schedules(&mut state)?);
    volume_backups::invalidate_bases(&mut state, now)?;
    Ok(Restored { state, lines, has_loss: findings.iter().any(Finding::is_loss) })
}

fn apply(state: &mut ClusterState, request: ControlRequest) -> Result<(), CliError> {
    let applied = state.apply(state.applied() + 1, Command::Request(request));
    applied.map(drop).map_err(|error| CliError::Control(error.into()))
}

/// The configuration of its metadata node, and what its disks hold.
fn survey_folder(place: Option<Place>) -> Result<(PathBuf, Vec<Survey>), CliError> {
    let (layout, cluster) = Place::local(place, "mds restore without --config")?;
    for service in cluster.services() {
        if process::running(&layout.pid_file(service))?.is_some() {
            return Err(CliError::Precondition {
                what: format!("{service} is running; stop the cluster with `ashlar down` first"),
            });
        }
    }
    let node = cluster.mds.first().ok_or_else(|| DeployError::NoCluster { folder: layout.root().to_owned() })?;
    inventory::check_osds(&layout, &cluster)?;
    if !layout.config(Service::Mds(node.id)).exists() {
        configs::write(&layout, &cluster, Service::Mds(node.id))?;
    }
    // One that is gone is reported as not surveyed.
    let present = cluster.osd.iter().filter(|osd| osd.cache.iter().chain([&osd.disk]).all(|drive| drive.exists()));
    let surveys =
        present.map(|osd| survey_disk(&Source { disk: osd.disk.clone(), osd: Some(osd.id), cache: osd.cache.clone() }));
    Ok((layout.config(Service::Mds(node.id)), surveys.collect::<Result<_, _>>()?))
}

fn survey_disk(source: &Source) -> Result<Survey, CliError> {
    let survey = source.open_stopped()?.survey();
    survey.ok_or_else(|| CliError::Config { path: source.disk.clone(), reason: "is not an OSD disk".into() })
}

#[derive(Serialize)]
struct BackupJson {
    file: PathBuf,
    cluster: String,
    revision: u64,
    bytes: usize,
    encrypted: bool,
}

impl BackupJson {
    fn of(file: &Path, backup: &files::Backup) -> BackupJson {
        let (cluster, revision) = (backup.state.cluster().to_string(), backup.state.applied());
        BackupJson { file: file.to_owned(), cluster, revision, bytes: backup.bytes, encrypted: backup.is_encrypted }
    }

    fn describe(&self) -> String {
        format!("the metadata of cluster {} at revision {}", self.cluster, self.revision)
    }
}

#[derive(Serialize)]
struct SurveyJson {
    file: PathBuf,
    osd: u32,
    pgs: usize,
    damaged: bool,
}

#[derive(Serialize)]
struct RestoreJson {
    restored: bool,
    findings: Vec<String>,
}
