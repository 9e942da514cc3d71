//! `ashlar backup verify`: whether what is kept of backups is what was written.

use crate::args::VerifyArgs;
use crate::config::{self, ApiConfig};
use crate::error::{CliError, reasons};
use crate::layout::Service;
use crate::output::Output;
use crate::place::Place;
use crate::transfer::Progress;
use ashlar_types::format_bytes;
use ashlar_volume_api::core::backup::Backup;
use ashlar_volume_api::core::backup::manifest::{Hash, PIECE_BYTES};
use ashlar_volume_api::service::{Checked, Repository, RepositoryError, S3Options, Wrong};
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::Path;

/// Faults that are told one by one; where there are more, the whole place is gone.
const TOLD_MAX: usize = 1000;

pub async fn verify(place: Option<Place>, args: &VerifyArgs) -> Result<Output, CliError> {
    let (name, repository) = open(place, args)?;
    let failed = |source: RepositoryError| CliError::Repository { place: name.clone(), source: source.into() };
    let mut report = Report::default();
    let mut volumes = Vec::new();
    for volume_id in repository.volumes().await.map_err(failed)? {
        let mut ids = repository.backups(&volume_id).await.map_err(failed)?;
        ids.retain(|id| args.backup.as_ref().is_none_or(|wanted| wanted == id));
        volumes.push((records(&repository, &volume_id, ids, &mut report).await, volume_id));
    }
    if let Some(id) = args.backup.as_ref().filter(|_| report.backups == 0) {
        return Err(CliError::Conflict { what: format!("{name} has no backup {id}") });
    }
    let pieces: u64 = volumes.iter().flat_map(|(backups, _)| backups).map(|(backup, _)| backup.object_count).sum();
    let mut progress = Progress::new("verifying backups".to_owned(), pieces.saturating_mul(PIECE_BYTES as u64));
    for (backups, volume_id) in &volumes {
        let tell = |checked| match checked {
            Checked::Right(bytes) => {
                report.bytes += bytes;
                progress.add(bytes);
            }
            Checked::Wrong(wrong) => report.add(&wrong),
        };
        repository.verify(volume_id, backups, tell).await;
    }
    progress.end();
    Ok(report.output())
}

/// Its name, too.
fn open(place: Option<Place>, args: &VerifyArgs) -> Result<(String, Repository), CliError> {
    if let Some(name) = &args.repository {
        let opened = match name.starts_with("s3://") {
            true => Repository::s3(&S3Options { url: name.clone(), ..S3Options::default() }).map_err(Into::into),
            false => Repository::folder(Path::new(name)).map_err(Into::into),
        };
        return match opened {
            Ok(repository) => Ok((name.clone(), repository)),
            Err(source) => Err(CliError::Repository { place: name.clone(), source }),
        };
    }
    let path = match &args.config {
        Some(path) => path.clone(),
        None => Place::local(place, "backup verify")?.0.config(Service::Api),
    };
    let config: ApiConfig = config::load(&path)?;
    match config.repository()? {
        Some(repository) => Ok((format!("the repository configured in {}", path.display()), repository)),
        None => Err(CliError::Config {
            path,
            reason: "no backup repository is configured; set backup_folder or \
                                                      backup_s3"
                .to_owned(),
        }),
    }
}

async fn records(
    repository: &Repository,
    volume_id: &str,
    ids: Vec<String>,
    report: &mut Report,
) -> Vec<(Backup, Hash)> {
    let mut backups = Vec::with_capacity(ids.len());
    for id in ids {
        report.backups += 1;
        match repository.record(volume_id, &id).await {
            Ok(backup) => backups.push(backup),
            Err(reason) => report.add(&Wrong { reason, backups: vec![id], offset: None }),
        }
    }
    backups
}

#[derive(Debug, Default)]
struct Report {
    backups: usize,
    /// Of good pieces, once for each backup that has them.
    bytes: u64,
    faults: usize,
    /// The first of them, for people and for programs.
    told: Vec<(String, FaultJson)>,
    damaged: BTreeSet<String>,
}

impl Report {
    fn add(&mut self, wrong: &Wrong) {
        self.faults += 1;
        self.damaged.extend(wrong.backups.iter().cloned());
        if self.told.len() < TOLD_MAX {
            let reason = reasons(&wrong.reason);
            let at = wrong.offset.map(|offset| format!(", at volume offset {offset}")).unwrap_or_default();
            let line = format!("backup {}{at}: {reason}", wrong.backups.join(", "));
            let value = FaultJson { backups: wrong.backups.clone(), offset: wrong.offset, reason };
            self.told.push((line, value));
        }
    }

    fn output(self) -> Output {
        let (lines, faults): (Vec<String>, Vec<FaultJson>) = self.told.into_iter().unzip();
        let mut text = lines.join("\n");
        if self.faults > faults.len() {
            text.push_str(&format!("\nand {} more errors", self.faults - faults.len()));
        }
        let backups = format!("{} backup{}", self.backups, if self.backups == 1 { "" } else { "s" });
        text.push_str(&format!("\n{backups} verified, {} of data intact", format_bytes(self.bytes)));
        let json = VerificationJson {
            backups: self.backups,
            bytes: self.bytes,
            damaged: self.damaged.clone(),
            fault_count: self.faults,
            faults,
        };
        let failure = format!("{} of {backups} cannot be restored intact", self.damaged.len());
        Output::new(text.trim_start(), json).failed((self.faults > 0).then_some(failure))
    }
}

#[derive(Debug, Serialize)]
struct FaultJson {
    backups: Vec<String>,
    offset: Option<u64>,
    reason: String,
}

#[derive(Serialize)]
struct VerificationJson {
    backups: usize,
    bytes: u64,
    damaged: BTreeSet<String>,
    fault_count: usize,
    faults: Vec<FaultJson>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn faults_are_told_with_their_place_and_make_the_command_fail() {
        let mut report = Report { backups: 3, bytes: 4 << 20, ..Report::default() };
        report.add(&Wrong {
            reason: RepositoryError::Missing { path: "v/0/a".to_owned() },
            backups: vec!["x".to_owned(), "y".to_owned()],
            offset: Some(8 << 20),
        });
        let output = report.output();
        let expected =
            "backup x, y, at volume offset 8388608: v/0/a is missing\n3 backups verified, 4MiB of data intact";
        assert_eq!(output.human, expected);
        assert_eq!(output.failure.as_deref(), Some("2 of 3 backups cannot be restored intact"));
        assert_eq!(output.json["damaged"], json!(["x", "y"]));
        let good = Report { backups: 1, ..Report::default() }.output();
        assert_eq!((good.human.lines().count(), good.failure), (1, None));
    }
}
