//! Runs the schedules that back up the metadata. The leader does this itself, because the state holds secrets that no
//! other daemon may read.

use crate::backup_file::{self, BackupFileError};
use crate::caller::Caller;
use crate::keys::rewraps::Rewraps;
use crate::node_thread::NodeHandle;
use ashlar_mds_core::state::{ClusterState, FormatError};
use ashlar_schedule_types::{METADATA_PREFIX, Outcome, Schedule, ScheduleId, Stored, Target, Zone};
use ashlar_seal::{EnvelopeError, Passphrase, PassphraseFile};
use ashlar_trust::{TrustError, unix_now};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::encryption::{EncryptionRequest, KeyStatus};
use ashlar_wire_control::FromReply;
use ashlar_wire_control::records::{self, Changed};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::task::{AbortHandle, JoinSet};

const PERIOD: Duration = Duration::from_secs(1);
/// Encoding the state is expensive, so an interrupted run is not repeated at once.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Copies of a cluster run a schedule in the same second. A run tries the file names of this many seconds.
const NAMES_MAX: u64 = 16;
const SHARED: &str = "the file of this run is unreadable, or a copy of this cluster has written it; check the storage, \
                      and give each cluster its own directory";

type Fallible<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// Runs until it is dropped.
pub(crate) async fn run(node: NodeHandle, passphrase_file: Option<PathBuf>) {
    let passphrase = passphrase_file.map(|path| Arc::new(PassphraseFile::new(path)));
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<ScheduleId, AbortHandle> = BTreeMap::new();
    loop {
        tokio::time::sleep(PERIOD).await;
        while tasks.try_join_next().is_some() {}
        running.retain(|_, task| !task.is_finished());
        let is_leader = node.published().borrow().is_leader;
        if !is_leader {
            continue;
        }
        // The read fails only while this node is overloaded or losing the leadership.
        for stored in schedules(&node).await.unwrap_or_default() {
            if stored.schedule.has_work(unix_now()) {
                let entry = running.entry(stored.schedule.id);
                entry.or_insert_with(|| tasks.spawn(attempt(node.clone(), stored, passphrase.clone())));
            }
        }
    }
}

async fn schedules(node: &NodeHandle) -> Fallible<Vec<Stored>> {
    let mut all = Vec::new();
    records::scan(|request| call(node, request), METADATA_PREFIX, |it| all.extend(Stored::from_record(&it))).await?;
    Ok(all)
}

async fn attempt(node: NodeHandle, stored: Stored, passphrase: Option<Arc<PassphraseFile>>) {
    let schedule = stored.schedule.name.clone();
    if let Err(error) = back_up(&node, stored, passphrase).await
        && !matches!(error.downcast_ref(), Some(ControlError::Conflict(_)))
    {
        tracing::warn!(%schedule, %error, "a scheduled metadata backup was interrupted; the leader will resume it");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn back_up(node: &NodeHandle, stored: Stored, passphrase: Option<Arc<PassphraseFile>>) -> Fallible<()> {
    let mut schedule = stored.schedule.clone();
    let Target::Metadata { directory } = &stored.schedule.target else { return Ok(()) };
    let Some(started_at) = schedule.begin(unix_now())? else { return Ok(()) };
    let Changed { revision, .. } = call(node, stored.replace(&schedule)).await?;
    let claimed = Stored { schedule: schedule.clone(), revision };
    let rewraps_before = rewraps(node).await;
    let state = call(node, ControlRequest::MdsBackup).await?;

    let host = ashlar_trust::hosts::host_name();
    let is_known = schedule.progress.saved_on.contains(&host);
    let files = Files {
        schedule: schedule.clone(),
        directory: directory.into(),
        is_known,
        started_at,
        state: Arc::new(state),
        passphrase,
    };
    let mut outcome = Outcome::default();
    let mut result = files.on_thread(Files::save).await;
    // Otherwise a lower retention could never make room.
    if result.as_ref().is_err_and(|error| is_out_of_space(&**error)) {
        outcome.expired = expire(node, &claimed, &files, None).await.unwrap_or(0);
        result = files.on_thread(Files::save).await;
    }
    let saved = result.as_ref().ok().copied();
    let mut result = result.map(drop);
    if let Some(at) = saved {
        schedule.progress.saved_on.insert(host.clone());
        schedule.progress.is_encrypted = files.passphrase.is_some();
        (outcome.created, outcome.file) = (1, Some(format!("{host}:{}", files.path(at).display())));
        if rewraps(node).await == rewraps_before {
            ask(node, ControlRequest::MdsBackupDone { at: unix_now() }).await?;
        }
        result = expire(node, &claimed, &files, saved).await.map(|count| outcome.expired += count);
    }
    if let Err(error) = result {
        tracing::warn!(schedule = %schedule.name, %error, "a scheduled metadata backup failed");
        outcome.fail(format!("directory {host}:{directory}"), &error.to_string());
    }
    schedule.finish(outcome, unix_now());
    ask(node, claimed.replace(&schedule)).await.map(drop)
}

/// `None` if this node is overloaded or losing the leadership.
async fn rewraps(node: &NodeHandle) -> Option<Rewraps> {
    call::<KeyStatus>(node, EncryptionRequest::Status.into()).await.ok().map(Rewraps::from)
}

async fn expire(node: &NodeHandle, claimed: &Stored, files: &Files, saved: Option<u64>) -> Fallible<u64> {
    let expired = files.on_thread(move |files| files.expired(saved)).await?;
    // Otherwise the retention may have changed, or the list may include the files of a later run.
    if !schedules(node).await?.contains(claimed) {
        return Ok(0);
    }
    files.on_thread(move |_| expired.iter().try_for_each(|path| remove(path)).map(|()| expired.len() as u64)).await
}

async fn call<T: FromReply>(node: &NodeHandle, request: ControlRequest) -> Fallible<T> {
    Ok(T::from_reply(ask(node, request).await?)?)
}

async fn ask(node: &NodeHandle, request: ControlRequest) -> Fallible<ControlReply> {
    Ok(node.request(Caller::Schedule, request).await??)
}

/// The backup directory, as one run sees it.
#[derive(Clone)]
struct Files {
    schedule: Schedule,
    directory: PathBuf,
    /// This host has saved a backup of the schedule there before.
    is_known: bool,
    started_at: u64,
    /// The encoded state that the run saves.
    state: Arc<Vec<u8>>,
    passphrase: Option<Arc<PassphraseFile>>,
}

impl Files {
    /// Uses a plain thread, because the runtime's shutdown would wait for a blocking task on a dead network mount.
    async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Files) -> Fallible<T> + Send + 'static,
    ) -> Fallible<T> {
        let (files, (sender, result)) = (self.clone(), tokio::sync::oneshot::channel());
        std::thread::Builder::new().name("mds-backup".into()).spawn(move || drop(sender.send(work(&files))))?;
        result.await?
    }

    fn path(&self, started_at: u64) -> PathBuf {
        self.directory.join(self.schedule.file_name(started_at))
    }

    /// The names of the files carry the schedule's random id, and the newest never expires. So a directory without any
    /// is not the one that this host has written to.
    fn check_directory(&self) -> Fallible<()> {
        if !self.is_known || (self.directory.try_exists()? && !self.runs()?.is_empty()) {
            return Ok(());
        }
        let (name, directory) = (&self.schedule.name, self.directory.display());
        Err(format!(
            "the earlier backups are gone; mount or restore the directory, or start again there with \
             `ashlar schedule set {name} --metadata {directory}`"
        )
        .into())
    }

    /// Any node can become the leader, so one that lacks the setting must not end the encryption unnoticed.
    fn passphrase(&self) -> Fallible<Option<Arc<Passphrase>>> {
        if self.passphrase.is_none() && self.schedule.progress.is_encrypted {
            let (name, directory) = (&self.schedule.name, self.directory.display());
            return Err(format!(
                "the earlier backups are encrypted, but this node has no passphrase; set backup_passphrase_file in \
                 its configuration, or end the encryption with `ashlar schedule set {name} --metadata {directory}`"
            )
            .into());
        }
        Ok(self.passphrase.as_deref().map(PassphraseFile::read).transpose()?)
    }

    /// Returns the time in the file's name. It replaces an older state there, which a resumed run or a clock that was set
    /// back finds, because the backup is recorded as one of this state.
    fn save(&self) -> Fallible<u64> {
        self.check_directory()?;
        let (current, passphrase) = (ClusterState::decode(&self.state)?, self.passphrase()?);
        let file = backup_file::encode(&self.state, passphrase.as_deref())?;
        for at in self.started_at..self.started_at + NAMES_MAX {
            let path = self.path(at);
            match path.symlink_metadata().ok().map(|_| classify(&path, &current, passphrase.as_deref())) {
                Some((Kind::Foreign, _)) => continue,
                Some((Kind::Own, revision)) if revision >= current.applied() => {}
                _ => ashlar_trust::write_private(&path, &file)?,
            }
            return Ok(at);
        }
        Err(SHARED.into())
    }

    /// The start times of the runs whose files exist.
    fn runs(&self) -> Fallible<Vec<u64>> {
        let entries = fs::read_dir(&self.directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(|error| format!("cannot list old backups: {error}"))?;
        let runs = entries.iter().filter_map(|entry| self.schedule.run_of_file(entry.file_name().to_str()?));
        Ok(runs.collect())
    }

    /// Only the intact files of this cluster's history count towards the retention. `saved` is this run's file.
    fn expired(&self, saved: Option<u64>) -> Fallible<Vec<PathBuf>> {
        let (current, passphrase) = (ClusterState::decode(&self.state)?, self.passphrase()?);
        let read = |at| {
            let (kind, revision) = classify(&self.path(at), &current, passphrase.as_deref());
            (at, kind, revision)
        };
        let mut runs: Vec<_> = self.runs()?.into_iter().map(read).collect();
        if saved.is_some_and(|saved| !runs.iter().any(|(at, kind, _)| (*at, *kind) == (saved, Kind::Own))) {
            return Err(SHARED.into());
        }
        let policy = &self.schedule.policy;
        let (zone, mut expired) = (Zone::named(&policy.zone)?, Vec::new());
        // A damaged file expires when it would if it were intact, but pushes no intact one out.
        for expiring in [Kind::Own, Kind::Damaged] {
            // A wrong clock may have dated old files later, so only damaged ones are ordered by their names.
            runs.sort_by_key(|(at, _, revision)| {
                Reverse((Some(*at) == saved, (expiring == Kind::Own).then_some(*revision), *at))
            });
            let counted = runs.iter().filter(|(_, kind, _)| [Kind::Own, expiring].contains(kind));
            let keeps = policy.keep.keeps(&zone, counted.clone().map(|(at, _, _)| *at));
            let surplus = counted.zip(keeps).filter(|((_, kind, _), is_kept)| *kind == expiring && !is_kept);
            expired.extend(surplus.map(|((at, _, _), _)| self.path(*at)));
        }
        Ok(expired)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Own,
    Damaged,
    /// Not shown to be of this cluster's history.
    Foreign,
}

/// A copy of the cluster, or the history that a rollback has lost, has the same schedule and so the same file names.
/// Also returns the revision of an own file, and otherwise 0.
fn classify(path: &Path, current: &ClusterState, passphrase: Option<&Passphrase>) -> (Kind, u64) {
    match fs::read(path).map(|bytes| backup_file::decode(&bytes, passphrase)) {
        Ok(Ok(state)) if current.has_passed(state.position()) => (Kind::Own, state.applied()),
        Ok(Err(
            BackupFileError::Format(
                FormatError::Short { .. } | FormatError::Magic { .. } | FormatError::Checksum { .. },
            )
            | BackupFileError::Envelope(EnvelopeError::Damaged),
        )) => (Kind::Damaged, 0),
        // It has another history or passphrase, or a newer version has written it.
        Ok(_) => (Kind::Foreign, 0),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read a metadata backup; keeping it");
            (Kind::Foreign, 0)
        }
    }
}

fn is_out_of_space(error: &(dyn Error + Send + Sync + 'static)) -> bool {
    let Some(TrustError::File { source, .. }) = error.downcast_ref::<TrustError>() else { return false };
    matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn remove(path: &Path) -> Fallible<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(format!("cannot delete the expired backup {}: {error}", path.display()).into())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_mds_core::state::Command;
    use ashlar_schedule_types::{Action, Policy, Retention, Timing};
    use ashlar_types::ClusterId;

    fn run_in(directory: &Path, is_known: bool, started_at: u64) -> Files {
        let keep = Retention { last: 1, ..Retention::default() };
        let policy = Policy {
            action: Action::Backup,
            timing: Timing::Every(60),
            zone: "UTC".into(),
            keep,
            paused: false,
            verify: None,
            tiering: None,
        };
        let target = Target::Metadata { directory: directory.display().to_string() };
        let schedule = Schedule::new(ScheduleId(1), "meta".parse().expect("a name"), target, policy, 0).expect("valid");
        let state = Arc::new(ClusterState::new(ClusterId(1)).encode());
        Files { schedule, directory: directory.to_owned(), is_known, started_at, state, passphrase: None }
    }

    #[test]
    fn a_directory_that_has_lost_its_backups_is_refused() {
        let (share, mount_point) = (tempfile::tempdir().expect("created"), tempfile::tempdir().expect("created"));
        run_in(share.path(), false, 60).save().expect("the first backup");
        run_in(share.path(), true, 120).save().expect("the first is there");
        for directory in [mount_point.path().to_owned(), mount_point.path().join("below")] {
            let error = run_in(&directory, true, 180).save().expect_err("nothing is mounted").to_string();
            assert!(error.contains("`ashlar schedule set meta --metadata /"), "{error}");
        }
        assert_eq!(fs::read_dir(mount_point.path()).expect("listed").count(), 0);
    }

    /// A run at second 600 that keeps two files, an earlier state of its history, and a state of another history.
    fn after_rollback(directory: &Path) -> (Files, Vec<u8>, Vec<u8>) {
        let in_era = |mut state: ClusterState, id| {
            state.apply(state.applied() + 1, Command::EraBegin { id }).expect("never refused");
            state
        };
        let image = in_era(ClusterState::new(ClusterId(1)), 1);
        let (lost, current) = (in_era(image.clone(), 2), in_era(image.clone(), 3));
        let mut files = Files { state: Arc::new(current.encode()), ..run_in(directory, false, 600) };
        files.schedule.policy.keep.last = 2;
        (files, image.encode(), lost.encode())
    }

    #[test]
    fn foreign_and_damaged_files_do_not_count_towards_the_retention() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let ((files, own, lost), torn) = (after_rollback(directory.path()), b"torn".to_vec());
        for (at, bytes) in [(60, &lost), (120, &torn), (180, &own), (240, &own), (300, &lost), (360, &torn)] {
            fs::write(files.path(at), bytes).expect("written");
        }
        assert_eq!(files.expired(None).expect("listed"), [files.path(120)], "the run has found no room");
        assert_eq!(files.save().expect("saved"), 600);
        assert_eq!(files.expired(Some(600)).expect("listed"), [files.path(180), files.path(120)]);
    }

    #[test]
    fn an_old_file_that_a_wrong_clock_has_dated_later_expires_first() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (files, older, _) = after_rollback(directory.path());
        fs::write(files.path(7200), older).expect("written");
        fs::write(files.path(540), files.state.as_slice()).expect("written");
        assert_eq!(files.save().expect("saved"), 600);
        assert_eq!(files.expired(Some(600)).expect("listed"), [files.path(7200)]);
    }

    #[test]
    fn an_older_state_of_the_same_second_is_not_taken_for_the_backup() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (files, older, _) = after_rollback(directory.path());
        fs::write(files.path(600), older).expect("written");
        assert_eq!(files.save().expect("saved"), 600);
        assert_eq!(fs::read(files.path(600)).expect("read"), *files.state);
    }

    #[test]
    fn encrypted_files_expire_unless_they_have_another_passphrase() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let ((plain, own, _), path) = (after_rollback(directory.path()), directory.path().join("passphrase"));
        let files = Files { passphrase: Some(Arc::new(PassphraseFile::new(path.clone()))), ..plain };
        assert!(files.save().expect_err("it is missing").to_string().contains("cannot read the passphrase file"));
        let [former, current] = ["the former passphrase", "the current passphrase"].map(|text| {
            fs::write(&path, text).expect("written");
            backup_file::encode(&own, files.passphrase().expect("read").as_deref()).expect("sealed").into_owned()
        });
        let torn = current[..current.len() - 1].to_vec();
        for (at, bytes) in [(60, &former), (120, &torn), (180, &own), (240, &current), (300, &current)] {
            fs::write(files.path(at), bytes).expect("written");
        }
        assert_eq!([files.save().expect("saved"), files.save().expect("resumed")], [600, 600]);
        assert!(backup_file::is_encrypted(&fs::read(files.path(600)).expect("read")));
        assert_eq!(files.expired(Some(600)).expect("listed"), [240, 180, 120].map(|at| files.path(at)));
    }

    #[test]
    fn a_foreign_file_of_the_same_second_is_not_taken_for_the_backup() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (files, _, foreign) = after_rollback(directory.path());
        fs::write(files.path(600), &foreign).expect("written");
        assert_eq!([files.save().expect("saved"), files.save().expect("resumed")], [601, 601]);
        assert_eq!([600, 601].map(|at| fs::read(files.path(at)).expect("read")), [foreign, files.state.to_vec()]);
        assert!(files.expired(Some(600)).is_err(), "as if the copy had replaced the file of this run");
    }
}
