//! Opens the repository that a command names, and finds backups in it.

use crate::args::backup::RepositoryArgs;
use crate::error::CliError;
use ashlar_backup::{
    BackupError, BackupInfo, Backups, Catalog, Repository, RepositoryError, S3Options, TransferError, Unreadable,
};
use ashlar_deploy::DeployError;
use ashlar_deploy::config::{self, ApiConfig};
use ashlar_deploy::layout::Service;
use ashlar_deploy::place::Place;
use ashlar_seal::Passphrase;
use ashlar_system::account::Account;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Backups are often listed because the cluster is lost, so its answer is not awaited for long.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(3);
const PASSPHRASE_VARIABLE: &str = "ASHLAR_BACKUP_PASSPHRASE";
const NO_REPOSITORY: &str =
    "it holds no backups and no repository identity; check the path, and that its share is mounted";

/// What a command makes of the configured repository before the cluster's first backup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Unused {
    Accept,
    Refuse,
}

pub struct Opened {
    /// For messages.
    pub name: String,
    pub repository: Repository,
    pub is_configured: bool,
    /// The configuration's `backup_passphrase_file`.
    pub configured_passphrase: Option<PathBuf>,
    /// The owner of the API's configuration, if root runs this command for another user's API.
    pub api_user: Option<Account>,
}

impl Opened {
    /// Reads the passphrase at once, because the threads that use the repository may run as another user.
    pub fn new(place: Option<Place>, args: &RepositoryArgs) -> Result<Opened, CliError> {
        let opened = Opened::locate(place, args)?;
        let given = Passphrase::from_file_or_variable(args.passphrase_file.as_deref(), PASSPHRASE_VARIABLE)?;
        let passphrase = given.map(Ok).or_else(|| opened.configured_passphrase.as_deref().map(Passphrase::read));
        Ok(match passphrase.transpose()? {
            Some(passphrase) => Opened { repository: opened.repository.with_passphrase(passphrase), ..opened },
            None => opened,
        })
    }

    fn locate(place: Option<Place>, args: &RepositoryArgs) -> Result<Opened, CliError> {
        if let Some(name) = &args.repository {
            let repository = open(name).map_err(|source| CliError::Repository { place: name.clone(), source })?;
            return Ok(Opened {
                name: name.clone(),
                repository,
                is_configured: false,
                configured_passphrase: None,
                api_user: None,
            });
        }
        let path = args.config.clone().map_or_else(|| default_config(place), Ok)?;
        let config: ApiConfig = config::load(&path)?;
        match config.existing_repository()? {
            Some(repository) => Ok(Opened {
                name: format!("the repository configured in {}", path.display()),
                repository,
                is_configured: true,
                configured_passphrase: config.backup_passphrase_file,
                api_user: Account::inherited_from(&path),
            }),
            None => {
                let reason = "no backup repository is configured; set backup_folder or backup_s3, or use --repository";
                Err(CliError::Config { path, reason: reason.to_owned() })
            }
        }
    }

    pub fn failed(&self, source: RepositoryError) -> CliError {
        CliError::Repository { place: self.name.clone(), source: source.into() }
    }

    /// Fails if there is no passphrase. `command` is what needs one.
    pub fn require_passphrase(&self, command: &str) -> Result<(), CliError> {
        let what = format!(
            "{command} needs a passphrase; use --passphrase-file, or set {PASSPHRASE_VARIABLE} or the configuration's \
             backup_passphrase_file"
        );
        if self.repository.is_encrypted() { Ok(()) } else { Err(CliError::Usage { what }) }
    }

    /// Fails unless this place holds a repository. A configured one must also be the one that the cluster remembers,
    /// if the cluster answers.
    pub async fn confirm(&self, cluster: Option<&Backups>, unused: Unused) -> Result<(), CliError> {
        let exists = self.repository.exists().await.map_err(|error| self.failed(error))?;
        let checked = match cluster.filter(|_| self.is_configured) {
            Some(cluster) if exists => tokio::time::timeout(CLUSTER_TIMEOUT, cluster.check_repository()).await.ok(),
            Some(cluster) => Some(cluster.check_repository().await),
            None => None,
        };
        match checked {
            Some(Err(BackupError::Transfer(TransferError::Repository(error)))) => Err(self.failed(error)),
            Some(Ok(is_remembered)) if is_remembered || unused == Unused::Accept => Ok(()),
            _ if exists => Ok(()),
            _ => Err(CliError::Repository { place: self.name.clone(), source: NO_REPOSITORY.into() }),
        }
    }

    pub async fn catalog(&self, prefix: &str) -> Result<Catalog, CliError> {
        self.repository.catalog(prefix).await.map_err(|error| self.failed(error))
    }

    /// The only record whose id starts with `prefix`. An unreadable one has an id.
    pub async fn entry(&self, prefix: &str) -> Result<Result<BackupInfo, Unreadable>, CliError> {
        let Catalog { backups, unreadable } = self.catalog(prefix).await?;
        let (records, mut directories): (Vec<_>, Vec<_>) = unreadable.into_iter().partition(|entry| entry.id.is_some());
        let mut found: Vec<_> = backups.into_iter().map(Ok).chain(records.into_iter().map(Err)).collect();
        let what = match (found.len(), directories.pop()) {
            (1, _) => return Ok(found.remove(0)),
            (0, Some(unlisted)) => return Err(self.failed(unlisted.reason)),
            (0, None) => match self.repository.exists().await {
                Ok(false) => format!("{} has no backup {prefix}: {NO_REPOSITORY}", self.name),
                Ok(true) | Err(_) => format!("{} has no backup {prefix}", self.name),
            },
            (count, _) => format!("{count} backups have ids that start with {prefix}; give more of the id"),
        };
        Err(CliError::NotFound { what })
    }

    pub async fn backup(&self, prefix: &str) -> Result<BackupInfo, CliError> {
        self.entry(prefix).await?.map_err(|entry| super::failed(format!("read backup {prefix}"), entry.reason.into()))
    }
}

fn open(name: &str) -> Result<Repository, Box<dyn Error + Send + Sync>> {
    if name.contains("://") {
        return Ok(Repository::s3(&S3Options { url: name.to_owned(), ..S3Options::default() })?);
    }
    if !std::fs::metadata(name)?.is_dir() {
        return Err("it is not a directory".into());
    }
    Ok(Repository::folder(Path::new(name))?)
}

fn default_config(place: Option<Place>) -> Result<PathBuf, CliError> {
    let path = match Place::or_default(place)? {
        Place::Host(host) => Some(host.config("api")).filter(|path| path.exists()),
        Place::Addresses(_) => None,
        directory => match Place::local(Some(directory), "backup") {
            Err(DeployError::NoCluster { .. }) => None,
            local => Some(local?.0.config(Service::Api)),
        },
    };
    let what = "no volume API is configured here; name the backup repository with --repository or --config";
    path.ok_or_else(|| CliError::Usage { what: what.to_owned() })
}
