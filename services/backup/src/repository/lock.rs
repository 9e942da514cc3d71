//! Keeps sweeps and writers of one volume's directory apart, also across clusters.
//!
//! Each process creates its lock file and then lists the others, so of any two at least one sees the other. The files
//! are empty, so that backups can be deleted from a full file system. A heartbeat is a separate file, because rewriting
//! the lock would hide from its holder that it had been broken.
//!
//! No data is deleted without a lock. A sweep that has no room for a new file gets one from [`rename`] or [`spare`].
//! A sweep's lock is broken only when the sweep can delete nothing more: see [`Fence`], [`Lease`] and [`pin`].

mod pin;
mod rename;
mod spare;
#[cfg(test)]
mod tests;

use super::fence::Fence;
use super::lease::{FENCED_SECONDS, LEASE_SECONDS, Lease};
use super::{Repository, RepositoryError};
use crate::manifest::Hash;
use crate::{now, random};
use object_store::path::Path;
use pin::PinnedFile;
use rustix::process::{Pid, test_kill_process};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::task::JoinSet;

pub(super) const HEARTBEAT: Duration = Duration::from_secs(30);
/// Longer than a request to S3 with all its retries.
const EXPIRY_SECONDS: u64 = 300;
/// Takes the place of the owner in the name of a pinned lock, so that version 0.2.0 still sees a lock.
const PINNED: u64 = 0;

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
    /// A digest of the backup's id, or [`PINNED`].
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
    has_lock: bool,
    /// Seconds since 1970, by the repository's clock.
    touched_at: u64,
}

impl Files {
    fn is_silent(&self, now: u64) -> bool {
        now > self.touched_at + EXPIRY_SECONDS
    }
}

#[derive(Debug, Default)]
pub(super) struct Locks {
    holders: BTreeMap<Holder, Files>,
    /// Each says that the directory may hold data that no backup needs.
    pub marks: Vec<Path>,
    /// The tokens of a bucket's spare locks, and of those that no sweep has taken.
    spares: BTreeSet<u64>,
    idle: BTreeSet<u64>,
    /// When spares were revoked.
    revoked: BTreeMap<u64, u64>,
    /// A time that the repository's clock has reached, or 0.
    now: u64,
}

impl Locks {
    pub fn has_running_sweep(&self) -> bool {
        self.holders.iter().any(|(holder, files)| holder.kind == Kind::Sweep && !files.is_silent(self.now))
    }

    pub fn has(&self, kind: Kind) -> bool {
        self.holders.keys().any(|holder| holder.kind == kind)
    }
}

impl Repository {
    async fn locks(&self, volume_id: &str) -> Result<Locks, RepositoryError> {
        let listing = self.list(&self.volume_path(volume_id)).await?;
        let mut locks = Locks { now: listing.served_at.unwrap_or(0), ..Locks::default() };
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
                    locks.marks.push(self.volume_path(volume_id).join(name));
                }
                Some((prefix @ ("spare" | "idle" | "revoked"), text)) if self.folder.is_none() => {
                    let token = u64::from_str_radix(text, 16).ok().filter(|token| format!("{token:x}") == text);
                    match prefix {
                        "spare" => locks.spares.extend(token),
                        "idle" => locks.idle.extend(token),
                        _ => locks.revoked.extend(token.map(|token| (token, file.modified_at))),
                    }
                }
                Some((prefix @ ("lock" | "beat"), rest)) => {
                    let Some(holder) = Holder::parse(rest).filter(|holder| holder.file(prefix) == name) else {
                        continue;
                    };
                    let files = locks.holders.entry(holder).or_default();
                    files.has_lock |= prefix == "lock";
                    files.touched_at = files.touched_at.max(file.modified_at);
                }
                _ => {}
            }
        }
        Ok(locks)
    }

    fn is_stale(&self, holder: &Holder, files: &Files, now: u64) -> bool {
        if holder.kind == Kind::Sweep && self.folder.is_none() {
            // A bucket may still carry out the last deletion of a process that has exited.
            return now > files.touched_at + FENCED_SECONDS;
        }
        let is_pinned = holder.owner == PINNED && files.has_lock;
        holder.has_exited() || (files.is_silent(now) && !is_pinned)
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

    /// The time of the last heartbeat, or `None` if the lock has been broken.
    async fn held_at(&self, volume_id: &str, holder: &Holder) -> Result<Option<u64>, RepositoryError> {
        let locks = self.locks(volume_id).await?;
        Ok(locks.holders.get(holder).filter(|files| files.has_lock).map(|files| files.touched_at))
    }

    /// A broken lock gets no heartbeat, or a process that hangs would block the others again.
    async fn renew(&self, volume_id: &str, holder: &Holder) -> Result<(), RepositoryError> {
        if self.held_at(volume_id, holder).await?.is_none() {
            return Ok(());
        }
        let path = |prefix: &str| self.volume_path(volume_id).join(holder.file(prefix));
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
    /// The holder's owner from before the lock was pinned.
    owner: u64,
    pinned: Option<Arc<PinnedFile>>,
    /// Shared with this lock's leases.
    in_flight: Arc<AtomicUsize>,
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
        let locks = repository.locks(volume_id).await?;
        // A spare has no heartbeat, so its leases need a server that reports its time.
        let token = locks.any_spare().filter(|_| locks.now > 0).ok_or(RepositoryError::NoRoomForLock)?;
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
            owner: holder.owner,
            pinned: None,
            in_flight: Arc::default(),
            announced_at: now(),
            origin: Origin::Created,
            is_versioned: false,
            heartbeat: JoinSet::new(),
        };
        if repository.folder.is_none() {
            // A bucket that denies deletions must fail now, before it has a lock that no process can remove.
            repository.delete(vec![lock.path(&holder.file("lock"))]).await?;
        }
        lock.start_heartbeat();
        Ok(lock)
    }

    fn start_heartbeat(&mut self) {
        let (repository, volume_id, holder) = (self.repository.clone(), self.volume_id.clone(), self.holder);
        self.heartbeat.abort_all();
        self.heartbeat.spawn(async move {
            loop {
                tokio::time::sleep(HEARTBEAT).await;
                if let Err(error) = repository.renew(&volume_id, &holder).await {
                    tracing::warn!(%error, "cannot renew a lock in the backup repository");
                }
            }
        });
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
        self.repository.volume_path(&self.volume_id).join(file)
    }

    /// Renews the lock unless it is new, and fails with `LockLost` if it has been broken. Returns the time from
    /// which its expiry counts at the earliest, by the repository's clock.
    pub async fn confirm(&self) -> Result<u64, RepositoryError> {
        if let Origin::Spare(token) = self.origin {
            return self.confirm_spare(token).await;
        }
        if now().abs_diff(self.announced_at) >= HEARTBEAT.as_secs() {
            self.renew().await?;
        }
        self.repository.held_at(&self.volume_id, &self.holder).await?.ok_or(RepositoryError::LockLost)
    }

    fn fence(&self, holder: &Holder) -> Option<Fence> {
        Some(Fence(self.repository.folder.as_ref()?.join(self.path(&holder.file("fence")).as_ref())))
    }

    /// Creates the fence before it confirms the lock, so that whoever breaks the lock afterwards finds the fence.
    pub async fn confirm_fenced(&self) -> Result<Fence, RepositoryError> {
        let fence = self.fence(&self.holder).expect("the repository is a directory");
        let created = fence.create().await;
        self.confirm().await?;
        created.map(|()| fence)
    }

    /// Deletes files of the volume, unless the lock has been broken.
    pub async fn delete(&self, paths: Vec<Path>) -> Result<(), RepositoryError> {
        if self.repository.folder.is_none() {
            return self.delete_with_lease(paths).await;
        }
        let relative = |path: &Path| path.as_ref().split('/').skip(1).collect();
        let files = paths.iter().map(relative).collect();
        if let Some(pinned) = self.pinned.clone() {
            // An operator or version 0.2.0 may have removed it.
            self.confirm().await?;
            return pinned.delete(files).await;
        }
        self.confirm_fenced().await?.delete(files).await?;
        self.confirm().await.map(drop)
    }

    async fn delete_with_lease(&self, paths: Vec<Path>) -> Result<(), RepositoryError> {
        let checked_at = now();
        let ends_at = self.confirm().await? + LEASE_SECONDS;
        // Requests are dated by this host's clock. It was read before the renewal, so no stall explains this.
        if checked_at + HEARTBEAT.as_secs() > ends_at {
            return Err(RepositoryError::ClockAhead);
        }
        let lease = Lease { ends_at, in_flight: self.in_flight.clone() };
        let deleted = lease.cover(self.repository.delete(paths)).await;
        deleted.map_err(|error| if now() > ends_at { RepositoryError::LockLost } else { error })
    }

    pub async fn is_held(&self) -> Result<bool, RepositoryError> {
        Ok(self.repository.held_at(&self.volume_id, &self.holder).await?.is_some())
    }

    /// Breaks stale locks, and returns the rest. Ages are measured against this lock's own files, or for a spare
    /// against the server's clock, so that the clocks of hosts do not matter.
    pub async fn others(&self) -> Result<Locks, RepositoryError> {
        loop {
            let mut locks = self.repository.locks(&self.volume_id).await?;
            if !self.is_spare() {
                locks.now = locks.holders.remove(&self.holder).unwrap_or_default().touched_at;
            }
            let stale = locks.holders.iter().find(|(holder, files)| self.repository.is_stale(holder, files, locks.now));
            let Some((holder, files)) = stale else { return Ok(locks) };
            // The heartbeat goes only after another listing, which shows whether its holder has just woken up.
            self.remove(holder, if files.has_lock { &["lock"] } else { &["beat"] }, true).await?;
        }
    }

    /// Breaks the locks of earlier attempts to create or delete the same backup.
    pub async fn break_predecessors(&self, leave_garbage: bool) -> Result<(), RepositoryError> {
        for holder in self.repository.locks(&self.volume_id).await?.holders.keys() {
            // Only the volume API makes sure that a single process deletes a backup, and only a fence stops it at once.
            let is_replaced = holder.kind == Kind::Write
                || (crate::is_api_directory(&self.volume_id) && self.repository.folder.is_some());
            if *holder != self.holder && holder.owner == self.owner && is_replaced {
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
        if self.in_flight.load(Ordering::SeqCst) > 0 {
            tracing::warn!(
                "the bucket has not answered a deletion, so the volume's backups wait for its lock to expire"
            );
            return Ok(());
        }
        self.remove(&self.holder, &["beat"], false).await?;
        self.remove(&self.holder, &["lock"], leaves_garbage).await
    }
}
