//! Opens the repository that a command names, and finds backups in it.

use crate::args::backup::RepositoryArgs;
use crate::config::{self, ApiConfig};
use crate::error::CliError;
use crate::layout::Service;
use crate::place::Place;
use ashlar_backup::{BackupId, BackupInfo, Catalog, Repository, RepositoryError, S3Options, Unreadable};
use std::error::Error;
use std::path::{Path, PathBuf};

pub struct Opened {
    /// For messages.
    pub name: String,
    pub repository: Repository,
}

impl Opened {
    pub fn new(place: Option<Place>, args: &RepositoryArgs) -> Result<Opened, CliError> {
        if let Some(name) = &args.repository {
            let repository = open(name).map_err(|source| CliError::Repository { place: name.clone(), source })?;
            return Ok(Opened { name: name.clone(), repository });
        }
        let path = args.config.clone().map_or_else(|| default_config(place), Ok)?;
        match config::load::<ApiConfig>(&path)?.repository()? {
            Some(repository) => {
                Ok(Opened { name: format!("the repository configured in {}", path.display()), repository })
            }
            None => {
                let reason = "no backup repository is configured; set backup_folder or backup_s3, or use --repository";
                Err(CliError::Config { path, reason: reason.to_owned() })
            }
        }
    }

    pub fn failed(&self, source: RepositoryError) -> CliError {
        CliError::Repository { place: self.name.clone(), source: source.into() }
    }

    pub async fn catalog(&self, prefix: &str) -> Result<Catalog, CliError> {
        self.repository.catalog(prefix).await.map_err(|error| self.failed(error))
    }

    /// The only record whose id starts with `prefix`. An unreadable one has an id.
    pub async fn entry(&self, prefix: &str) -> Result<Result<BackupInfo, Unreadable>, CliError> {
        let Catalog { backups, unreadable } = self.catalog(prefix).await?;
        let (mut records, mut directories): (Vec<_>, Vec<_>) =
            unreadable.into_iter().partition(|entry| entry.id.is_some());
        // A stray file such as ID.bak must not make the full id ambiguous.
        records.retain(|entry| entry.id.as_ref().is_some_and(|id| id.parse::<BackupId>().is_ok()));
        let mut found: Vec<_> = backups.into_iter().map(Ok).chain(records.into_iter().map(Err)).collect();
        let what = match (found.len(), directories.pop()) {
            (1, _) => return Ok(found.remove(0)),
            (0, Some(unlisted)) => return Err(self.failed(unlisted.reason)),
            (0, None) => format!("{} has no backup {prefix}", self.name),
            (count, _) => format!("{count} backups have ids that start with {prefix}; give more of the id"),
        };
        Err(CliError::Conflict { what })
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
            Err(CliError::NoCluster { .. }) => None,
            local => Some(local?.0.config(Service::Api)),
        },
    };
    let what = "no volume API is configured here; name the backup repository with --repository or --config";
    path.ok_or_else(|| CliError::Conflict { what: what.to_owned() })
}
