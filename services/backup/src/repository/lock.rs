//! Keeps sweeps and writers of one volume's directory apart, also across clusters.
//!
//! Each process creates its lock file and then lists the others, so of any two at least one sees the other. The files
//! are empty, so that backups can be deleted from a full file system. A heartbeat is a separate file, because rewriting
//! the lock would hide from its holder that it had been broken.
//!
//! No data is deleted without a lock. A sweep that has no room for a new file gets one from [`rename`] or [`spare`].

mod rename;
mod spare;
#[cfg(test)]
mod tests;

use super::fence::Fence;
use super::{Repository, RepositoryError};
use crate::manifest::Hash;
use crate::{now, random};
use object_store::path::Path;
use rustix::process::{Pid, test_kill_process};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;
use tokio::task::JoinSet;

pub(super) const HEARTBEAT: Duration = Duration::from_secs(30);
/// Longer than a request to S3 with all its retries.
const EXPIRY_SECONDS: u64 = 300;

/// Equal for processes that see the same process ids.
static PID_SPACE: LazyLock<u64> = LazyLock::new(|| {
    match (std::fs::read_to_string("/proc/sys/kernel/random/boot_id"), std::fs::read_link("/proc/self/ns/pid")) {
        (Ok(boot), Ok(namespace)) => digest(&format!("{boot}{}", namespace.display())),
        _ => random(),
    }
});

fn digest(text: &str) -> u64 {
    Hash::of(text.as_bytes()).short() as u64
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Write,
    Sweep,
}

impl Kind {
    fn word(self) -> &'static str {
        match self {
            Kind::Write => "write",
            Kind::Sweep => "sweep",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Holder {
    kind: Kind,
    /// A digest of the backup's id.
    owner: u64,
    pid_space: u64,
    pid: u64,
    token: u64,
}

impl Holder {
    fn file(&self, prefix: &str) -> String {
        let Holder { kind, owner, pid_space, pid, token } = self;
        format!("{prefix}.{}.{owner:x}.{pid_space:x}.{pid:x}.{token:x}", kind.word())
    }

    fn parse(text: &str) -> Option<Holder> {
        let mut parts = text.split('.');
        let word = parts.next()?;
        let kind = [Kind::Write, Kind::Sweep].into_iter().find(|kind| kind.word() == word)?;
        let mut next = || u64::from_str_radix(parts.next()?, 16).ok();
        Some(Holder { kind, owner: next()?, pid_space: next()?, pid: next()?, token: next()? })
    }

    fn has_exited(&self) -> bool {
        let pid = i32::try_from(self.pid).ok().and_then(Pid::from_raw);
        self.pid_space == *PID_SPACE && pid.is_some_and(|pid| test_kill_process(pid) == Err(rustix::io::Errno::SRCH))
    }
}

#[derive(Debug, Default)]
struct Files {
    /// `None` without a lock file. Both times are seconds since 1970, by the repository's clock.
    locked_at: Option<u64>,
    touched_at: u64,
}

#[derive(Debug, Default)]
pub(super) struct Locks {
    holders: BTreeMap<Holder, Files>,
    /// Each says that the directory may hold data that no backup needs.
    pub marks: Vec<Path>,
    /// The tokens of a bucket's spare locks, and of those that no sweep has taken.
    spares: BTreeSet<u64>,
    idle: BTreeSet<u64>,
    /// For how many seconds the caller of [`Lock::others`] has held its lock, at least.
    own_age: u64,
}

impl Locks {
    pub fn has(&self, kind: Kind) -> bool {
        self.holders.keys().any(|holder| holder.kind == kind)
    }
}

impl Repository {
    async fn locks(&self, volume_id: &str) -> Result<Locks, RepositoryError> {
        let mut locks = Locks::default();
        let listing = self.list(&Path::from_iter([volume_id])).await?;
        // A fence without its lock counts as stale, so nobody goes on before it has been removed.
        for name in listing.directories.iter().map(String::as_str).filter(|_| self.folder.is_some()) {
            let holder =
                name.strip_prefix("fence.").and_then(Holder::parse).filter(|holder| holder.file("fence") == name);
            locks.holders.extend(holder.map(|holder| (holder, Files::default())));
        }
        for file in &listing.files {
            let name = file.name.as_str();
            match name.split_once('.') {
                Some(("garbage", token)) if u64::from_str_radix(token, 16).is_ok() => {
                    locks.marks.push(Path::from_iter([volume_id, name]));
                }
                Some((prefix @ ("spare" | "idle"), text)) if self.folder.is_none() => {
                    let tokens = if prefix == "spare" { &mut locks.spares } else { &mut locks.idle };
                    tokens.extend(u64::from_str_radix(text, 16).ok().filter(|token| format!("{token:x}") == text));
                }
                Some((prefix @ ("lock" | "beat"), rest)) => {
                    let Some(holder) = Holder::parse(rest).filter(|holder| holder.file(prefix) == name) else {
                        continue;
                    };
                    let files = locks.holders.entry(holder).or_default();
                    if prefix == "lock" {
                        files.locked_at = Some(file.modified_at);
                    }
                    files.touched_at = files.touched_at.max(file.modified_at);
                }
                _ => {}
            }
        }
        Ok(locks)
    }

    fn is_stale(&self, holder: &Holder, files: &Files, now: u64) -> bool {
        // A bucket may still carry out the last deletion of a process that has exited.
        let ends_with_process = holder.kind == Kind::Write || self.folder.is_some();
        now > files.touched_at + EXPIRY_SECONDS || (ends_with_process && holder.has_exited())
    }

    /// The tokens of the running writers. This uses the local clock, so no stored data may depend on it.
    pub(crate) async fn writers(&self, volume_id: &str) -> Result<Vec<u64>, RepositoryError> {
        let mut holders = self.locks(volume_id).await?.holders;
        holders.retain(|holder, files| holder.kind == Kind::Write && !self.is_stale(holder, files, now()));
        Ok(holders.keys().map(|holder| holder.token).collect())
    }

    pub(crate) async fn has_garbage(&self, volume_id: &str) -> Result<bool, RepositoryError> {
        Ok(!self.locks(volume_id).await?.marks.is_empty())
    }

    async fn is_held(&self, volume_id: &str, holder: &Holder) -> Result<bool, RepositoryError> {
        Ok(self.locks(volume_id).await?.holders.get(holder).is_some_and(|files| files.locked_at.is_some()))
    }

    /// A broken lock gets no heartbeat, or a process that hangs would block the others again.
    async fn renew(&self, volume_id: &str, holder: &Holder) -> Result<(), RepositoryError> {
        if !self.is_held(volume_id, holder).await? {
            return Ok(());
        }
        let path = |prefix: &str| Path::from_iter([volume_id, &holder.file(prefix)]);
        match self.touch(&path("beat")).await {
            Err(RepositoryError::Full) => self.refresh(&path("lock")).await?.map(drop).ok_or(RepositoryError::Full),
            written => written.map(drop),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Created,
    Renamed,
    /// With the spare's token.
    Spare(u64),
}

/// Dropping it stops the heartbeat, so that the lock expires.
#[derive(Debug)]
pub(super) struct Lock {
    pub repository: Repository,
    pub volume_id: String,
    holder: Holder,
    announced_at: u64,
    pub origin: Origin,
    /// Whether the store keeps the versions of deleted files.
    pub is_versioned: bool,
    heartbeat: JoinSet<()>,
}

impl Lock {
    /// Creates the lock file. The caller must then look at [`Lock::others`].
    pub async fn announce(
        repository: &Repository,
        volume_id: &str,
        kind: Kind,
        backup_id: &str,
    ) -> Result<Lock, RepositoryError> {
        let mut lock = Lock::prepare(repository, volume_id, kind, backup_id).await?;
        lock.announce_again().await?;
        Ok(lock)
    }

    /// Like [`Lock::announce`] for a sweep, also in a full repository. It may use up the `record` that is to be deleted.
    pub async fn for_sweep(
        repository: &Repository,
        volume_id: &str,
        backup_id: &str,
        record: Option<&Path>,
    ) -> Result<Lock, RepositoryError> {
        let mut lock = Lock::prepare(repository, volume_id, Kind::Sweep, backup_id).await?;
        if lock.announce_if_room().await? {
            return Ok(lock);
        }
        if lock.take_by_rename(record).await? {
            return Ok(Lock { origin: Origin::Renamed, ..lock });
        }
        if let Some(record) = record {
            repository.delete(vec![record.clone()]).await?;
            if lock.announce_if_room().await? {
                return Ok(lock);
            }
        }
        let token = repository.locks(volume_id).await?.any_spare().ok_or(RepositoryError::NoRoomForLock)?;
        Ok(Lock { origin: Origin::Spare(token), ..lock })
    }

    async fn prepare(
        repository: &Repository,
        volume_id: &str,
        kind: Kind,
        backup_id: &str,
    ) -> Result<Lock, RepositoryError> {
        let holder = Holder {
            kind,
            owner: digest(backup_id),
            pid_space: *PID_SPACE,
            pid: std::process::id().into(),
            token: random(),
        };
        let mut lock = Lock {
            repository: repository.clone(),
            volume_id: volume_id.to_owned(),
            holder,
            announced_at: now(),
            origin: Origin::Created,
            is_versioned: false,
            heartbeat: JoinSet::new(),
        };
        if repository.folder.is_none() {
            // A bucket that denies deletions must fail now, before it has a lock that no process can remove.
            repository.delete(vec![lock.path(&holder.file("lock"))]).await?;
        }
        let (repository, volume_id) = (repository.clone(), volume_id.to_owned());
        lock.heartbeat.spawn(async move {
            loop {
                tokio::time::sleep(HEARTBEAT).await;
                if let Err(error) = repository.renew(&volume_id, &holder).await {
                    tracing::warn!(%error, "cannot renew a lock in the backup repository");
                }
            }
        });
        Ok(lock)
    }

    async fn announce_if_room(&mut self) -> Result<bool, RepositoryError> {
        match self.announce_again().await {
            Err(RepositoryError::Full) => Ok(false),
            result => result.map(|()| true),
        }
    }

    pub async fn announce_again(&mut self) -> Result<(), RepositoryError> {
        let path = self.path(&self.holder.file("lock"));
        let written = match self.repository.touch(&path).await {
            // Another process may have removed the empty directory while this one was creating it.
            Err(_) if self.repository.folder.is_some() => self.repository.touch(&path).await,
            result => result,
        };
        self.is_versioned = written?;
        Ok(())
    }

    pub fn is_spare(&self) -> bool {
        matches!(self.origin, Origin::Spare(_))
    }

    pub async fn renew(&self) -> Result<(), RepositoryError> {
        self.repository.renew(&self.volume_id, &self.holder).await
    }

    pub fn token(&self) -> u64 {
        self.holder.token
    }

    fn path(&self, file: &str) -> Path {
        Path::from_iter([&self.volume_id, file])
    }

    /// Renews the lock unless it is new, and fails with `LockLost` if it has been broken.
    pub async fn confirm(&self) -> Result<(), RepositoryError> {
        if let Origin::Spare(token) = self.origin {
            return self.confirm_spare(token).await;
        }
        if now().abs_diff(self.announced_at) >= HEARTBEAT.as_secs() {
            self.renew().await?;
        }
        if self.is_held().await? { Ok(()) } else { Err(RepositoryError::LockLost) }
    }

    fn fence(&self, holder: &Holder) -> Option<Fence> {
        Some(Fence(self.repository.folder.as_ref()?.join(self.path(&holder.file("fence")).as_ref())))
    }

    /// Creates the fence before it confirms the lock, so that whoever breaks the lock afterwards finds the fence.
    pub async fn confirm_fenced(&self) -> Result<Option<Fence>, RepositoryError> {
        let Some(fence) = self.fence(&self.holder) else { return self.confirm().await.map(|()| None) };
        let created = fence.create().await;
        self.confirm().await?;
        match created {
            // Backups must be deletable from a full file system. The first deletions make room for a fence.
            Err(RepositoryError::Full) => Ok(None),
            created => created.map(|()| Some(fence)),
        }
    }

    /// Deletes files of the volume, unless the lock has been broken.
    pub async fn delete(&self, paths: Vec<Path>) -> Result<(), RepositoryError> {
        let asked_at = now();
        let Some(fence) = self.confirm_fenced().await? else {
            // After a stall, the listing that confirmed the lock is outdated.
            if now().abs_diff(asked_at) >= EXPIRY_SECONDS / 2 {
                return Err(RepositoryError::LockLost);
            }
            return self.repository.delete(paths).await;
        };
        let relative = |path: &Path| path.as_ref().split('/').skip(1).collect();
        fence.delete(paths.iter().map(relative).collect()).await?;
        self.confirm().await
    }

    pub async fn is_held(&self) -> Result<bool, RepositoryError> {
        self.repository.is_held(&self.volume_id, &self.holder).await
    }

    /// Breaks stale locks, and returns the rest. Ages are measured against this lock's own files, so that the clocks of
    /// hosts do not matter.
    pub async fn others(&self) -> Result<Locks, RepositoryError> {
        loop {
            let mut locks = self.repository.locks(&self.volume_id).await?;
            let Files { locked_at, touched_at: own_time } = locks.holders.remove(&self.holder).unwrap_or_default();
            locks.own_age = locked_at.map_or(0, |since| own_time - since);
            // With a spare there is only the local clock. A writer whose lock it breaks too early notices that.
            let writers_time = if self.is_spare() { now() } else { own_time };
            let stale = locks.holders.iter().find(|(holder, files)| {
                let time = if holder.kind == Kind::Write { writers_time } else { own_time };
                self.repository.is_stale(holder, files, time)
            });
            let Some((holder, files)) = stale else { return Ok(locks) };
            // The heartbeat goes only after another listing, which shows whether its holder has just woken up.
            self.remove(holder, if files.locked_at.is_some() { &["lock"] } else { &["beat"] }, true).await?;
        }
    }

    /// Breaks the locks of earlier attempts to create or delete the same backup.
    pub async fn break_predecessors(&self, leave_garbage: bool) -> Result<(), RepositoryError> {
        for holder in self.repository.locks(&self.volume_id).await?.holders.keys() {
            // Only the volume API makes sure that a single process deletes a backup.
            let is_replaced = holder.kind == Kind::Write || crate::is_api_directory(&self.volume_id);
            if *holder != self.holder && holder.owner == self.holder.owner && is_replaced {
                self.remove(holder, &["lock", "beat"], leave_garbage).await?;
            }
        }
        Ok(())
    }

    fn new_mark(&self) -> Path {
        self.path(&format!("garbage.{:x}", random()))
    }

    /// Notes that the directory may hold data that no backup needs, and returns whether that has succeeded.
    pub async fn mark_garbage(&self) -> bool {
        let marked = self.repository.touch(&self.new_mark()).await;
        marked.inspect_err(|error| tracing::warn!(%error, "cannot mark unused data in the backup repository")).is_ok()
    }

    async fn remove(&self, holder: &Holder, prefixes: &[&str], leaves_garbage: bool) -> Result<(), RepositoryError> {
        let lacks_mark = leaves_garbage && !self.mark_garbage().await;
        if let Some(fence) = self.fence(holder) {
            fence.remove().await?;
        }
        if lacks_mark && prefixes.contains(&"lock") {
            self.repository.rename(&self.path(&holder.file("lock")), &self.new_mark()).await?;
        }
        self.repository.delete(prefixes.iter().map(|prefix| self.path(&holder.file(prefix))).collect()).await
    }

    pub async fn release(mut self, leaves_garbage: bool) -> Result<(), RepositoryError> {
        self.heartbeat.shutdown().await;
        self.remove(&self.holder, &["beat"], false).await?;
        self.remove(&self.holder, &["lock"], leaves_garbage).await
    }
}
