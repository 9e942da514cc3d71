//! `ashlar backup verify`: whether what is kept of backups is what was written.

use super::repository::{Opened, Unused};
use crate::error::{CliError, reasons};
use crate::output::Output;
use crate::transfer::Progress;
use ashlar_backup::{BackupInfo, Backups, Catalog, Checked, Unreadable, Wrong};
use ashlar_protect::backup::Reporter;
use ashlar_types::format_bytes;
use serde::Serialize;
use std::collections::BTreeSet;

/// Faults that are told one by one; where there are more, the whole place is gone.
const TOLD_MAX: usize = 1000;

pub async fn verify(
    opened: &Opened,
    cluster: Option<Backups>,
    reporter: Reporter,
    id: Option<&str>,
) -> Result<Output, CliError> {
    // A backup that is asked for by its id is found or not, so there is no need to wait for a cluster that is down.
    opened.confirm(cluster.as_ref().filter(|_| id.is_none()), Unused::Refuse).await?;
    let Catalog { backups, unreadable } = opened.catalog(id.unwrap_or_default()).await?;
    let mut report = Report { backups: backups.len() + unreadable.len(), ..Report::default() };
    for Unreadable { id, reason, .. } in unreadable {
        let Some(id) = id else { return Err(opened.failed(reason)) };
        if reason.is_newer() {
            report.backups -= 1;
            report.newer.push(reasons(&reason));
        } else {
            report.add(&Wrong { reason, backups: vec![id], offset: None });
        }
    }
    if let Some(id) = id.filter(|_| report.backups == 0 && report.newer.is_empty()) {
        return Err(CliError::NotFound { what: format!("{} has no backup {id}", opened.name) });
    }
    let total = backups.iter().map(BackupInfo::data_bytes).fold(0, u64::saturating_add);
    let mut progress = Progress::new("verifying backups".to_owned(), total);
    let watch = |checked| match checked {
        Checked::Right(bytes) => {
            report.bytes += bytes;
            progress.add(bytes);
        }
        Checked::Wrong(wrong) => report.add(&wrong),
    };
    ashlar_protect::backup::verify(&opened.repository, &reporter, backups, watch).await;
    progress.end();
    Ok(report.output())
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
    /// Why the backups of newer releases were left out.
    newer: Vec<String>,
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
        text.extend(self.newer.iter().map(|reason| format!("\nnot verified: {reason}")));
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
        let incomplete =
            (!self.newer.is_empty()).then(|| "some backups need a newer release to be verified".to_owned());
        Output::new(text.trim_start(), json).failed((self.faults > 0).then_some(failure).or(incomplete))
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
    use ashlar_backup::RepositoryError;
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
