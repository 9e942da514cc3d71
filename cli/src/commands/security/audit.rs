//! `ashlar audit list|verify|export`. An export is a line of JSON for each entry, and grows by being exported to again: kept elsewhere, it
//! is what shows that the cluster's own trail was not rewritten.

use crate::args::AuditCommand;
use crate::commands::time::local;
use crate::control::Control;
use crate::error::CliError;
use crate::names::logs;
use crate::output::{Output, Table, note, to_value};
use ashlar_display::log::{Filter, audit_mentions, audit_sentence, caller};
use ashlar_mds::AuditChange;
use ashlar_types::audit::{AuditEntry, AuditPage, ChainError};
use ashlar_types::control::ControlRequest;
use ashlar_wire_control::ControlClientError;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use serde::Serialize;
use serde_json::Value;
use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

/// Far more than an entry takes.
const LINE_BYTES_MAX: u64 = 64 << 10;
/// Far less than it takes to fill the cluster's trail.
const FOLLOW_PERIOD: Duration = Duration::from_millis(200);

pub async fn run(control: &Control, command: AuditCommand) -> Result<Output, CliError> {
    match command {
        AuditCommand::List { last, filter, by, refused } => {
            list(control, last, &Filter { by, refused: refused.then_some(true), ..filter.filter()? }).await
        }
        AuditCommand::Verify { file, .. } => {
            let mut chain = file.as_deref().map(read_export).transpose()?.unwrap_or_default();
            chain.follow(entries(control, 0).await?)?;
            Ok(chain.report())
        }
        AuditCommand::Export { file, follow } => export(control, &file, follow).await,
    }
}

pub fn verify_offline(file: &Path) -> Result<Output, CliError> {
    Ok(read_export(file)?.report())
}

async fn list(control: &Control, last: usize, filter: &Filter) -> Result<Output, CliError> {
    let mut names = logs::for_search(control, filter).await?;
    let entries = filter.audit_entries(control, &names, u64::MAX, last).await?;
    logs::fetch(control, &mut names, entries.iter().map(audit_mentions)).await;
    let (mut table, mut listed) = (Table::new(&["ENTRY", "TIME", "BY", "OUTCOME", "CHANGE"]), Vec::new());
    for entry in entries.iter().rev() {
        let (outcome, sentence) = (if entry.refused { "refused" } else { "done" }, audit_sentence(entry, &names));
        table.row([entry.number.to_string(), local(entry.at), caller(entry), outcome.into(), sentence.clone()]);
        listed.push(Listed { entry: Exported::of(entry), change: serde_json::from_str(&entry.what).ok(), sentence });
    }
    Ok(Output::new(table.render(), listed))
}

async fn export(control: &Control, path: &Path, follow: bool) -> Result<Output, CliError> {
    let mut export = Export::open(path)?;
    if follow {
        tokio::spawn(control.client().clone().keep_renewed());
        tokio::select! {
            failure = export.follow(control) => return Err(failure),
            // Caught, so that no line is left half written.
            asked = crate::daemon::asked_to_end() => asked?,
        }
    } else {
        export.catch_up(control).await?;
    }
    let (text, verified) = export.chain.summary();
    let text = format!("{} entries appended to {}; {text}", export.appended, path.display());
    Ok(Output::new(text, to_value(Verified { appended: Some(export.appended), ..verified })))
}

/// A file that is verified up to its end, and locked: two exports at once would both append the same.
struct Export<'a> {
    path: &'a Path,
    file: File,
    chain: Chain,
    appended: usize,
}

impl Export<'_> {
    fn open(path: &Path) -> Result<Export<'_>, CliError> {
        let failed = |source| CliError::File { action: "write", path: path.to_owned(), source };
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path).map_err(failed)?;
        match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Export { path, file, chain: read_export(path)?, appended: 0 }),
            Err(rustix::io::Errno::WOULDBLOCK) => {
                Err(CliError::Unavailable { what: format!("another export is writing to {}", path.display()) })
            }
            Err(errno) => Err(failed(errno.into())),
        }
    }

    async fn catch_up(&mut self, control: &Control) -> Result<(), CliError> {
        let failed = |source| CliError::File { action: "write", path: self.path.to_owned(), source };
        let after = self.chain.last.as_ref().map_or(0, |last| last.number.saturating_sub(1));
        let new = self.chain.follow(entries(control, after).await?)?;
        if new.is_empty() {
            return Ok(());
        }
        let lines: String = new
            .iter()
            .map(|(entry, dropped)| format!("{}\n", to_value(Exported { dropped: *dropped, ..Exported::of(entry) })))
            .collect();
        let length = self.file.metadata().map_err(failed)?.len();
        if let Err(error) = self.file.write_all(lines.as_bytes()).and_then(|()| self.file.sync_all()) {
            // Half a line would look like tampering. Where this fails too, the first error is the one to tell.
            let _ = self.file.set_len(length);
            return Err(failed(error));
        }
        self.appended += new.len();
        Ok(())
    }

    /// Outlasts outages of the metadata service, and ends at any other failure.
    async fn follow(&mut self, control: &Control) -> CliError {
        loop {
            match self.catch_up(control).await {
                Ok(()) => {}
                Err(CliError::Control(outage @ ControlClientError::Unreachable { .. })) => {
                    note(&format!("{outage}; trying again"));
                }
                Err(failure) => return failure,
            }
            tokio::time::sleep(FOLLOW_PERIOD).await;
        }
    }
}

/// The ends of what has been verified.
#[derive(Default)]
struct Chain {
    first: Option<u64>,
    last: Option<AuditEntry>,
    /// The entries between the two that the cluster has dropped.
    dropped: u64,
}

impl Chain {
    /// The number of entries that are missing before this one.
    fn gap_before(&self, entry: &AuditEntry) -> u64 {
        self.last.as_ref().map_or(0, |last| entry.number.saturating_sub(last.number).saturating_sub(1))
    }

    /// Accepts a gap only if it has exactly the size `dropped`.
    fn push(&mut self, entry: &AuditEntry, dropped: u64) -> Result<(), ChainError> {
        let gap = self.gap_before(entry);
        entry.verify(self.last.as_ref().filter(|_| gap == 0 || gap != dropped))?;
        self.dropped += gap;
        self.first.get_or_insert(entry.number);
        self.last = Some(entry.clone());
        Ok(())
    }

    /// Verifies the cluster's entries, and goes on with those behind its own end. Returns these, each with the
    /// size of the gap before it.
    fn follow(&mut self, mut entries: Vec<AuditEntry>) -> Result<Vec<(AuditEntry, u64)>, CliError> {
        let broken = |source| CliError::Chain { of: "of the cluster".into(), source };
        let mut theirs = Chain::default();
        entries.iter().try_for_each(|entry| theirs.push(entry, theirs.gap_before(entry))).map_err(broken)?;
        if let Some(last) = &self.last {
            let number = last.number;
            let is_continued = |entry: &AuditEntry| entry == last || entry.verify(Some(last)).is_ok();
            let later = entries.iter().filter(|entry| entry.number > number);
            let is_complete = later.zip(1..).all(|(entry, count)| entry.number - number == count);
            let why = match entries.iter().find(|entry| entry.number >= number) {
                Some(entry) if is_continued(entry) && is_complete => None,
                Some(entry) if is_continued(entry) || entry.number - number > 1 => {
                    Some("the cluster has already discarded the next entries; export to a new file with --follow")
                }
                _ => Some(
                    "the file is from another cluster, the cluster was restored from a backup, or one of the two \
                     trails was modified",
                ),
            };
            if let Some(why) = why {
                return Err(CliError::Precondition {
                    what: format!("the cluster's audit trail does not continue from entry {number} of the file: {why}"),
                });
            }
            entries.retain(|entry| entry.number > number);
        }
        let append = |entry: AuditEntry| {
            let dropped = self.gap_before(&entry);
            self.push(&entry, dropped).map(|()| (entry, dropped))
        };
        entries.into_iter().map(append).collect::<Result<_, _>>().map_err(broken)
    }

    fn report(&self) -> Output {
        let (text, verified) = self.summary();
        Output::new(text, to_value(verified))
    }

    fn summary(&self) -> (String, Verified) {
        let (Some(first), Some(last)) = (self.first, &self.last) else {
            return ("the audit trail is empty".into(), Verified::default());
        };
        let (last, hash) = (last.number, HEXLOWER.encode(&last.hash));
        let dropped = self.dropped;
        let mut text = match dropped {
            0 => format!("entries {first} to {last} form an unbroken chain that ends in {hash}"),
            _ => format!(
                "entries {first} to {last} end in {hash}; {dropped} between them were dropped from the full trail, so \
                 the chain was verified only between these gaps"
            ),
        };
        if first > 1 {
            text.push_str(&format!(
                "; entries before {first} are gone and were not verified: only an earlier export contains them"
            ));
        }
        (text, Verified { first: Some(first), last: Some(last), hash: Some(hash), dropped, appended: None })
    }
}

fn read_export(path: &Path) -> Result<Chain, CliError> {
    let failed = |source| CliError::File { action: "read", path: path.to_owned(), source };
    let mut reader = BufReader::new(File::open(path).map_err(failed)?);
    let mut chain = Chain::default();
    for number in 1_u64.. {
        let mut line = Vec::new();
        if (&mut reader).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).map_err(failed)? == 0 {
            break;
        }
        let unreadable = || CliError::Config {
            path: path.to_owned(),
            reason: format!("line {number} is not a complete audit trail entry"),
        };
        let (entry, dropped) = line.strip_suffix(b"\n").and_then(from_json).ok_or_else(unreadable)?;
        chain
            .push(&entry, dropped)
            .map_err(|source| CliError::Chain { of: format!("in {}", path.display()), source })?;
    }
    Ok(chain)
}

/// At least up to the one that is the newest now.
async fn entries(control: &Control, after: u64) -> Result<Vec<AuditEntry>, CliError> {
    let AuditPage { mut entries, newest } = page(control, after).await?;
    while let Some(after) = entries.last().map(|last| last.number).filter(|last| *last < newest) {
        let more = page(control, after).await?.entries;
        if more.is_empty() {
            break;
        }
        entries.extend(more);
    }
    Ok(entries)
}

async fn page(control: &Control, after: u64) -> Result<AuditPage, CliError> {
    control.call(ControlRequest::AuditList { after }).await
}

/// A line of an export. It has only what the hash covers or the numbers show, so that all of it can be verified.
#[derive(Serialize)]
struct Exported<'a> {
    number: u64,
    at: u64,
    by: &'a str,
    what: &'a str,
    refused: bool,
    previous: String,
    hash: String,
    /// The entries directly before this one that the cluster had dropped.
    #[serde(skip_serializing_if = "ashlar_types::tagged::is_default")]
    dropped: u64,
}

impl Exported<'_> {
    fn of(entry: &AuditEntry) -> Exported<'_> {
        let AuditEntry { number, at, ref by, ref what, refused, previous, hash } = *entry;
        Exported {
            number,
            at,
            by,
            what,
            refused,
            previous: HEXLOWER.encode(&previous),
            hash: HEXLOWER.encode(&hash),
            dropped: 0,
        }
    }
}

#[derive(Serialize)]
struct Listed<'a> {
    #[serde(flatten)]
    entry: Exported<'a>,
    /// `what`, parsed; `None` for the free text of older entries.
    change: Option<AuditChange>,
    sentence: String,
}

#[derive(Default, Serialize)]
struct Verified {
    first: Option<u64>,
    last: Option<u64>,
    hash: Option<String>,
    dropped: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    appended: Option<usize>,
}

fn from_json(line: &[u8]) -> Option<(AuditEntry, u64)> {
    let mut value: Value = serde_json::from_slice(line).ok()?;
    for field in ["previous", "hash"] {
        let digits = value.get(field)?.as_str()?;
        value[field] = HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?.into();
    }
    let dropped = value.get("dropped").map_or(Some(0), Value::as_u64)?;
    Some((serde_json::from_value(value).ok()?, dropped))
}

#[cfg(test)]
mod tests {
    use super::{AuditEntry, Chain};

    fn trail(length: u64) -> Vec<AuditEntry> {
        let mut trail: Vec<AuditEntry> = Vec::new();
        for at in 0..length {
            let entry = AuditEntry::after(trail.last(), at, "admin:h1".into(), "a change".into(), false);
            trail.push(entry);
        }
        trail
    }

    #[test]
    fn a_gap_is_reported_and_never_begins_after_the_end_of_an_export() {
        let trail = trail(6);
        let kept = [&trail[..2], &trail[4..]].concat();
        let mut new = Chain::default();
        let gaps = Vec::from_iter(new.follow(kept.clone()).expect("a new file").into_iter().map(|(_, gap)| gap));
        assert_eq!(gaps, [0, 0, 2, 0]);
        assert!(new.report().human.contains("2 between them were dropped"));
        for exported in 1..=6 {
            let mut chain = Chain::default();
            trail[..exported].iter().for_each(|entry| chain.push(entry, 0).expect("a chain"));
            match chain.follow(kept.clone()) {
                Ok(_) => assert!(exported >= 4 && chain.report().human.contains("unbroken")),
                Err(error) => assert!(exported < 4 && error.to_string().contains("already discarded"), "{error}"),
            }
        }
        // A line that was removed beside a gap.
        let mut forged = Chain::default();
        forged.push(&trail[0], 0).expect("the first");
        forged.push(&trail[4], 2).expect_err("three are missing");
    }

    #[test]
    fn entries_that_were_pushed_out_are_never_passed_over_in_silence() {
        let trail = trail(4);
        // The cluster keeps entries 3 and 4.
        let verify = |exported: usize| {
            let mut chain = Chain::default();
            trail[..exported].iter().for_each(|entry| chain.push(entry, 0).expect("a chain"));
            chain.follow(trail[2..].to_vec()).map(|_| chain.report().human).map_err(|error| error.to_string())
        };
        assert!(verify(0).expect("a chain").contains("entries before 3 are gone"));
        assert!(verify(1).expect_err("a gap").contains("already discarded the next entries"));
        assert!(!verify(2).expect("a chain").contains("gone"));
    }
}
