//! Makes backups: reads a snapshot of the volume, page by page. Of an incremental one it reads what has changed since an earlier backup, if the cluster
//! still has what that was read from. A new worker begins from the beginning and finds what is kept already, so it only reads again.

use super::{
    CopyError, REQUEST_BYTES, ask, find, must_be_held, read, release_source, take_back, verdict, wait_for_turn,
};
use crate::core::backup::changes::{Changes, Stack};
use crate::core::backup::manifest::{
    Hash, Manifest, PAGE_HASHES, PIECE_BYTES, encode_page, page_len, pages, piece_len,
};
use crate::core::backup::{self, Backup, Release, Status};
use crate::core::task::Task;
use crate::core::volume::{self, InCluster};
use crate::core::{Draft, Snapshot, Volume};
use crate::service::ChangeError;
use crate::service::repository::{Repository, Shelf};
use crate::service::tasks::{Held, StepError};
use crate::service::work::snapshot::{is_available, take};
use ashlar_client::Disk;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::{BlockError, DiskName, Name, SnapshotId};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// How often is told how far it is.
const TELL_EVERY: Duration = Duration::from_secs(5);

/// What a whole backup gets to know of itself.
struct Whole {
    root: Hash,
    /// Those with data.
    pieces: u64,
    base: SnapshotId,
}

pub(in crate::service::work) async fn create(
    held: &Held,
    id: &str,
    volume_was: volume::Status,
) -> Result<(), StepError> {
    wait_for_turn(held).await?;
    let Some(backup) = find(held, id).await? else { return held.end(|_| Ok(())).await };
    let copied = match backup.status {
        Status::Creating => tokio::select! {
            copied = copy_out(held, &backup) => copied,
            () = held.until_overdue() => Err(CopyError::Overdue),
        },
        _ => Err(CopyError::Cancelled),
    };
    let copied = verdict((id, "a backup failed"), copied)?;
    if copied.is_ok() {
        let release = Release::Unneeded { whole: Some(id) };
        if let Err(fault) = held.service.release_snapshots(&backup.volume_id, release).await {
            tracing::warn!(
                volume = backup.volume_id,
                reason = fault.message,
                "cannot delete an unneeded backup snapshot; the next backup will retry"
            );
        }
    } else if let Some((volume, snapshot)) = source(held, &backup).await? {
        // Whoever goes on with the task has it by the same name.
        must_be_held(held).await?;
        take_back(held, DiskName { volume, snapshot: Some(snapshot) }, gateway(&backup)).await?;
    }
    settle(held, &backup, volume_was, &copied).await
}

/// To which the cluster gives the snapshot: whoever goes on with the work takes it from whoever was at it.
fn gateway(backup: &Backup) -> String {
    format!("backup-{}", backup.id)
}

/// The cluster's volume and its snapshot that is read: a user's, or one for this backup alone. `None`: it is gone.
async fn source(held: &Held, backup: &Backup) -> Result<Option<(Name, Name)>, StepError> {
    let names = read(held, |state| {
        let volume = state.get::<Volume>(&backup.volume_id)?.cluster_name.clone();
        let snapshot = match &backup.snapshot_id {
            Some(id) => state.get::<Snapshot>(id)?.cluster_name.clone(),
            None => backup::snapshot_name(&backup.id),
        };
        Some((volume, snapshot))
    });
    names.await
}

async fn copy_out(held: &Held, backup: &Backup) -> Result<Whole, CopyError> {
    let (disks, repository) = held.service.backups().ok_or(CopyError::NoRepository)?;
    let (volume, snapshot) = source(held, backup).await?.ok_or(CopyError::Gone)?;
    if backup.snapshot_id.is_none() {
        take(held, &volume, &snapshot).await?.map_err(CopyError::Snapshot)?;
    }
    if !is_available(held, &volume, &snapshot).await? {
        return Err(CopyError::Gone);
    }
    let Compared { base, changes, earlier } = compare(held, repository, backup, (&volume, &snapshot)).await?;
    let disk = disks.open(&DiskName { volume, snapshot: Some(snapshot) }, &gateway(backup)).await?;
    let copied = Reader { held, backup, repository, disk: &disk, changes, earlier }.read_all().await;
    disk.detach().await.map_err(|error| StepError::Again(error.to_string()))?;
    let (root, pieces) = copied?;
    must_be_held(held).await?;
    let (status, named) = (Status::Available, Some(root.to_string()));
    let key = read(held, |state| backup.key(state).cloned()).await?;
    let whole = Backup { status, root: named, object_count: pieces, ..backup.clone() };
    repository.put_record(&whole, key.as_ref()).await?;
    Ok(Whole { root, pieces, base })
}

/// What is to be read.
struct Compared {
    /// Of the snapshot.
    base: SnapshotId,
    changes: Changes,
    /// Since this one. `None`: since there was nothing.
    earlier: Option<Manifest>,
}

async fn compare(
    held: &Held,
    repository: &Repository,
    backup: &Backup,
    (volume, snapshot): (&Name, &Name),
) -> Result<Compared, CopyError> {
    let question = ControlRequest::SnapshotList { volume: Some(volume.clone()) };
    let ControlReply::Snapshots(snapshots) = ask(held, question).await? else {
        unreachable!("the control client gives each request its own kind of answer")
    };
    let own = snapshots.iter().find(|found| found.name == *snapshot).ok_or(CopyError::Gone)?;
    let newer = Stack { size: own.size, layers: &own.layers };
    let others = match backup.parent_id {
        Some(_) => read(held, |state| backup::earlier(state, backup)).await?,
        None => Vec::new(),
    };
    for (base, root) in others {
        let base = snapshots.iter().find(|found| found.id == base);
        let older = base.map(|base| Stack { size: base.size, layers: &base.layers });
        let Some(changes) = older.and_then(|older| Changes::between(older, newer)) else { continue };
        match repository.manifest(&backup.volume_id, root.parse()?).await {
            Ok(earlier) => return Ok(Compared { base: own.id, changes, earlier: Some(earlier) }),
            Err(error) if error.is_damage() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Compared { base: own.id, changes: Changes::since_nothing(own.size), earlier: None })
}

struct Reader<'a> {
    held: &'a Held,
    backup: &'a Backup,
    repository: &'a Repository,
    disk: &'a Disk,
    changes: Changes,
    earlier: Option<Manifest>,
}

impl Reader<'_> {
    /// The root, and how many pieces have data.
    async fn read_all(mut self) -> Result<(Hash, u64), CopyError> {
        while let Some((offset, len)) = self.changes.unknown() {
            let extents = self.disk.layers(offset, len, self.changes.with_base()).await?;
            self.changes.add(&extents);
        }
        let mut manifest = Manifest { size: self.disk.size(), pages: Vec::new() };
        let (mut count, mut told_at) = (0, Instant::now());
        for at in 0..pages(manifest.size) {
            let (page, with_data) = self.page(at).await?;
            manifest.pages.push(page);
            count += with_data as u64;
            if told_at.elapsed() > TELL_EVERY {
                self.tell(count).await?;
                told_at = Instant::now();
            }
        }
        let content = manifest.encode();
        let root = Hash::of(&content);
        self.repository.put(&self.backup.volume_id, Shelf::Manifests, root, content).await?;
        Ok((root, count))
    }

    /// How far it is. Hears, too, whether somebody has deleted the backup meanwhile.
    async fn tell(&self, object_count: u64) -> Result<(), CopyError> {
        let told = self.held.change(|draft| {
            let backup = draft.state().get::<Backup>(&self.backup.id);
            let backup = backup.filter(|backup| backup.status == Status::Creating);
            if let Some(backup) = backup {
                draft.put(&Backup { object_count, ..(**backup).clone() });
            }
            Ok(backup.is_some())
        });
        match told.await?.map_err(|error| StepError::Again(error.to_string()))? {
            true => Ok(()),
            false => Err(CopyError::Cancelled),
        }
    }

    /// Keeps a page and its pieces. Its hash, and how many of them have data.
    async fn page(&self, at: usize) -> Result<(Hash, usize), CopyError> {
        let known = self.known(at).await?;
        let is_same = !known.contains(&None);
        let pieces: Vec<Hash> =
            if is_same { known.into_iter().flatten().collect() } else { self.read(at, known).await? };
        let with_data = pieces.iter().filter(|piece| **piece != Hash::ZEROES).count();
        if with_data == 0 {
            return Ok((Hash::ZEROES, 0));
        }
        let content = encode_page(&pieces);
        let hash = Hash::of(&content);
        let before = self.earlier.as_ref().and_then(|earlier| earlier.pages.get(at));
        if !is_same || before != Some(&hash) {
            self.repository.put(&self.backup.volume_id, Shelf::Page(at), hash, content).await?;
        }
        Ok((hash, with_data))
    }

    /// The pieces of a page, as far as they are what they were. `None`: to be read.
    async fn known(&self, at: usize) -> Result<Vec<Option<Hash>>, CopyError> {
        let count = page_len(self.disk.size(), at);
        let before = match &self.earlier {
            None => vec![Hash::ZEROES; count],
            Some(earlier) if at >= earlier.pages.len() => Vec::new(),
            Some(earlier) => match self.repository.page(&self.backup.volume_id, earlier, at).await {
                Ok(pieces) => pieces,
                Err(error) if error.is_damage() => Vec::new(),
                Err(error) => return Err(error.into()),
            },
        };
        let has_changed = |number: usize| self.changes.has_changed((at * PAGE_HASHES + number) as u64);
        Ok((0..count).map(|number| before.get(number).copied().filter(|_| !has_changed(number))).collect())
    }

    async fn read(&self, at: usize, mut known: Vec<Option<Hash>>) -> Result<Vec<Hash>, CopyError> {
        let there = self.repository.shelf(&self.backup.volume_id, Shelf::Page(at)).await?;
        let there = Arc::new(Mutex::new(there));
        let mut reads = JoinSet::new();
        for (number, known) in known.iter().enumerate() {
            let number_on_disk = at * PAGE_HASHES + number;
            let piece = Piece {
                disk: self.disk.clone(),
                repository: self.repository.clone(),
                volume_id: self.backup.volume_id.clone(),
                page: at,
                offset: (number_on_disk * PIECE_BYTES) as u64,
                len: piece_len(self.disk.size(), number_on_disk as u64),
                there: there.clone(),
            };
            // What was lost since the earlier backup is read again, too.
            if known.is_none_or(|known| known != Hash::ZEROES && !piece.is_there(known)) {
                reads.spawn(async move { piece.keep().await.map(|hash| (number, hash)) });
            }
        }
        while let Some(read) = reads.join_next().await {
            let (number, hash) = read.map_err(|_| BlockError::ShuttingDown)??;
            known[number] = Some(hash);
        }
        Ok(known.into_iter().flatten().collect())
    }
}

/// A piece of the disk on its way.
struct Piece {
    disk: Disk,
    repository: Repository,
    volume_id: String,
    page: usize,
    /// Bytes, as the next.
    offset: u64,
    len: usize,
    /// What is kept of this page, with its length in bytes.
    there: Arc<Mutex<BTreeMap<Hash, u64>>>,
}

impl Piece {
    fn is_there(&self, hash: Hash) -> bool {
        let there = self.there.lock().unwrap_or_else(PoisonError::into_inner);
        there.get(&hash) == Some(&(self.len as u64))
    }

    async fn keep(self) -> Result<Hash, CopyError> {
        let _room = self.repository.room().await;
        let Some(content) = self.read().await? else { return Ok(Hash::ZEROES) };
        let hash = Hash::of(&content);
        if !self.is_there(hash) {
            self.repository.put(&self.volume_id, Shelf::Page(self.page), hash, content).await?;
            self.there.lock().unwrap_or_else(PoisonError::into_inner).insert(hash, self.len as u64);
        }
        Ok(hash)
    }

    /// `None`: it has nothing but zeroes.
    async fn read(&self) -> Result<Option<Vec<u8>>, BlockError> {
        let (mut known, mut has_data) = (0, false);
        while known < self.len as u64 && !has_data {
            for extent in self.disk.extents(self.offset + known, self.len as u64 - known).await? {
                known += extent.len;
                has_data |= !extent.zero;
            }
        }
        if !has_data {
            return Ok(None);
        }
        let mut content = Vec::with_capacity(self.len);
        while content.len() < self.len {
            let len = u32::try_from(REQUEST_BYTES.min(self.len - content.len())).expect("a MiB at most");
            content.extend_from_slice(&self.disk.read(self.offset + content.len() as u64, len).await?);
        }
        Ok(content.iter().any(|byte| *byte != 0).then_some(content))
    }
}

/// Ends the task, with what has become of the backup and of its own snapshot.
async fn settle(
    held: &Held,
    backup: &Backup,
    volume_was: volume::Status,
    copied: &Result<Whole, String>,
) -> Result<(), StepError> {
    let mut there = InCluster::Yes;
    loop {
        let ended = held.change(|draft| {
            draft.delete::<Task>(&held.id);
            if !held.is_overdue(draft.state()) {
                release_source(draft, backup, volume_was);
            }
            put_ended(draft, &backup.id, copied, there);
            Ok(())
        });
        match ended.await? {
            Ok(()) => return Ok(()),
            Err(ChangeError::Refused(ControlError::NotFound { .. })) if there == InCluster::Yes => {
                there = InCluster::No;
            }
            Err(error) => return Err(StepError::Again(error.to_string())),
        }
    }
}

fn put_ended(draft: &mut Draft<'_>, id: &str, copied: &Result<Whole, String>, there: InCluster) {
    let state = draft.state();
    let Some(backup) = state.get::<Backup>(id) else { return };
    let mut ended = Backup { updated_at: Some(draft.now()), ..(**backup).clone() };
    match copied {
        Ok(whole) => {
            ended.root = Some(whole.root.to_string());
            ended.object_count = whole.pieces;
            ended.base = Some(whole.base);
        }
        // One that was too late has said so.
        Err(reason) => ended.fail_reason = ended.fail_reason.or_else(|| Some(reason.clone())),
    }
    // Otherwise somebody has deleted it, and that follows.
    if backup.status == Status::Creating {
        ended.status = if copied.is_ok() { Status::Available } else { Status::Error };
    }
    let is_kept = ended.status == Status::Available && backup::keeps(state, backup);
    if backup.snapshot_id.is_none() && !is_kept {
        backup::release(draft, &ended, there);
    } else {
        draft.put(&ended);
    }
}
