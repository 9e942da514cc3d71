//! Keeps the store working on a full file system (docs/internals/osd.md#a-full-host).
//! A reserve file in the data directory gives way when space runs out, so that volumes can still be deleted. If a write fails all the same,
//! the database is reopened and the same batch is written again, for as long as it takes. Nothing is acknowledged before that.

use super::snapshot_files::index_of;
use super::{Opened, Store, StoreError, open_db};
use crate::config::Settings;
use ashlar_host_space::{RESERVE_NAME, Reserve, measure_at};
use ashlar_mds_core::node::Persist;
use ashlar_types::control::HostSpace;
use rocksdb::DB;
use rustix::io::Errno;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

const MIB: u64 = 1 << 20;
/// Room to flush a memtable and to start a new write-ahead log, twice. The reserve also covers a compaction of all tables.
const RESERVE_BYTES: u64 = 32 * MIB;
/// The reserve takes at most this part of a small file system.
const RESERVE_PART: u64 = 16;
/// Before a write, the reserve gives way so that this much is available.
const WORKING_BYTES: u64 = MIB;
const CHECK_PERIOD: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// What the node's thread and the daemon's other threads tell each other about space.
#[derive(Debug, Default)]
pub(crate) struct SpaceStatus {
    host: Mutex<Option<HostSpace>>,
    is_waiting: AtomicBool,
    is_stopping: AtomicBool,
}

impl SpaceStatus {
    pub(crate) fn host(&self) -> Option<HostSpace> {
        *self.host.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the node's thread is waiting for space, and so answers nothing.
    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting.load(Ordering::Relaxed)
    }

    /// Ends a wait for space with the error that began it.
    pub(crate) fn stop_waiting(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}

/// A store with its reserve file.
pub(crate) struct Guarded {
    /// `None` after an error.
    store: Option<Store>,
    path: PathBuf,
    reserve: Reserve,
    status: Arc<SpaceStatus>,
    checked: Option<Instant>,
}

impl Guarded {
    /// Opens the data directory. RocksDB writes when it opens, so on a full file system this takes the reserve.
    pub(crate) fn open(settings: &Settings) -> Result<Opened, StoreError> {
        match super::open(settings) {
            Err(error) if is_out_of_space(&error) && reserve_in(&settings.data_dir).release(u64::MAX) => {
                super::open(settings)
            }
            opened => opened,
        }
    }

    pub(crate) fn new(store: Store, status: Arc<SpaceStatus>) -> Guarded {
        let path = store.path.clone();
        Guarded { store: Some(store), reserve: reserve_in(&path), path, status, checked: None }
    }

    /// Measures the file system and refills the reserve, at most once in [`CHECK_PERIOD`].
    pub(crate) fn check_space(&mut self) {
        if self.checked.is_some_and(|checked| checked.elapsed() < CHECK_PERIOD) {
            return;
        }
        self.checked = Some(Instant::now());
        let Some(host) = measure_at(&self.path) else { return };
        let wanted = (RESERVE_BYTES + table_bytes(&self.path)).min(host.total / RESERVE_PART);
        let missing = wanted.saturating_sub(self.reserve.bytes());
        let mut is_full = host.available < missing + 2 * WORKING_BYTES;
        if missing > 0 && !is_full {
            // A file system without fallocate has no reserve.
            is_full = self.reserve.grow_to(wanted).is_err_and(|error| ashlar_host_space::is_full(&error));
        }
        *self.status.host.lock().unwrap_or_else(PoisonError::into_inner) = Some(HostSpace { is_full, ..host });
    }

    /// Does what [`Store::persist`] does, but waits when there is no space. Calls `on_wait` before each pause.
    pub(crate) fn persist(&mut self, persists: &[Persist], on_wait: impl Fn()) -> Result<(), StoreError> {
        self.make_room(persists);
        let mut store = self.store.take().expect("the node ends at the first error");
        let stored = store.stored.clone();
        loop {
            let error = match store.persist(persists.to_vec()) {
                Ok(()) => break,
                Err(error) if is_out_of_space(&error) => error,
                Err(error) => return Err(error),
            };
            // M2. The batch only puts and deletes keys, so it does no harm if the failed attempt turns out to be on the disk.
            drop(store.db);
            store.db = self.reopen(error, &on_wait)?;
            store.stored = stored.clone();
        }
        if self.status.is_waiting.swap(false, Ordering::Relaxed) {
            tracing::info!(path = %self.path.display(), "the file system has space again");
        }
        self.store = Some(store);
        Ok(())
    }

    fn make_room(&self, persists: &[Persist]) {
        let snapshots = persists.iter().flat_map(|persist| &persist.snapshot).map(|snapshot| snapshot.data.len());
        let entries = persists.iter().flat_map(|persist| &persist.entries).map(|entry| entry.data.len());
        let needed = snapshots.chain(entries).sum::<usize>() as u64 + WORKING_BYTES;
        if measure_at(&self.path).is_some_and(|host| host.available < needed) {
            self.reserve.release(needed);
        }
    }

    fn reopen(&mut self, mut error: StoreError, on_wait: &impl Fn()) -> Result<DB, StoreError> {
        loop {
            if !self.reserve.release(u64::MAX) {
                if !self.status.is_waiting.swap(true, Ordering::Relaxed) {
                    tracing::error!(%error, "the file system is full; this metadata node waits until space is freed");
                }
                on_wait();
                std::thread::sleep(RETRY_PAUSE);
            }
            if self.status.is_stopping.load(Ordering::Relaxed) {
                return Err(error);
            }
            match open_db(&self.path) {
                Err(again) if is_out_of_space(&again) => error = again,
                opened => return opened,
            }
        }
    }
}

fn reserve_in(directory: &Path) -> Reserve {
    Reserve::at(directory.join(RESERVE_NAME))
}

/// A snapshot's file counts too, because the next snapshot needs as much room.
fn table_bytes(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let is_table =
        |path: &Path| path.extension().is_some_and(|extension| extension == "sst") || index_of(path).is_some();
    let tables = entries.filter(|entry| is_table(&entry.path()));
    tables.filter_map(|table| table.metadata().ok()).map(|table| table.len()).sum()
}

fn is_out_of_space(error: &StoreError) -> bool {
    match error {
        StoreError::Folder { source, .. } => ashlar_host_space::is_full(source),
        // RocksDB's C interface gives only the text of an error, which ends with that of `strerror`.
        StoreError::Open { source, .. } | StoreError::Write { source, .. } => {
            [Errno::NOSPC, Errno::DQUOT].into_iter().any(|errno| {
                let text = io::Error::from(errno).to_string();
                text.split(" (").next().is_some_and(|text| source.as_ref().contains(text))
            })
        }
        _ => false,
    }
}
