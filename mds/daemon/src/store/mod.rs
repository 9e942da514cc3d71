//! The node's disk: one RocksDB. Each [`Persist`] is one synced write batch, so it happens whole or not at all.
//! M1: nothing is read that its checksum does not vouch for; damage is reported, never skipped. M2: after a failed write, what the
//! disk holds is known again only after it was read anew: the process ends, or for lack of space the database is reopened (full.rs).
//! Bytes: format.rs.

mod format;
mod full;
mod snapshot_files;
mod torn;

use crate::config::Settings;
use ashlar_mds_core::node::{DurableState, LogEntry, NodeConfig, Persist};
use ashlar_mds_core::state::ClusterState;
use ashlar_types::{ClusterId, MdsId};
use format::{Damage, Identity, Key, Value};
use rocksdb::{
    BlockBasedOptions, DB, DBCompressionType, DBRecoveryMode, Direction, ErrorKind, IteratorMode, LogLevel, Options,
    WriteBatch, WriteOptions,
};
use rustix::fs::{FlockOperation, flock};
use rustix::rand::{GetRandomFlags, getrandom};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use torn::Tail;

pub(crate) use full::{Guarded, SpaceStatus};
pub(crate) use snapshot_files::SnapshotFiles;

const IF_LOST: &str = "replace this node with `ashlar mds add` and `ashlar mds remove` if a majority of the nodes runs, and \
                       otherwise use `ashlar mds restore` (docs/guide/recover.md)";

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{path}: {source}")]
    Folder { path: PathBuf, source: io::Error },
    #[error("cannot generate a cluster id")]
    Random(#[source] io::Error),
    #[error("{path} holds other files and no metadata node; choose an empty directory")]
    NotOurs { path: PathBuf },
    #[error("{path} holds no metadata node; mount it or put it back. If it is lost, {IF_LOST}")]
    NoNode { path: PathBuf },
    #[error("{path} lacks {what}; put that back. If it is lost, {IF_LOST}")]
    Incomplete { path: PathBuf, what: &'static str },
    #[error("{path} holds a metadata node; move that directory aside, because a restore overwrites nothing")]
    Occupied { path: PathBuf },
    #[error("RocksDB in {path} cannot be opened: {source}")]
    Open { path: PathBuf, source: rocksdb::Error },
    #[error("cannot read {path}: {source}")]
    Read { path: PathBuf, source: rocksdb::Error },
    #[error("cannot write {path}: {source}")]
    Write { path: PathBuf, source: rocksdb::Error },
    #[error("{path} belongs to {found_id} of cluster {found_cluster}, the configuration says {expected_id}{}",
            .expected_cluster.map_or(String::new(), |c| format!(" of cluster {c}")))]
    Foreign {
        path: PathBuf,
        found_id: MdsId,
        found_cluster: ClusterId,
        expected_id: MdsId,
        expected_cluster: Option<ClusterId>,
    },
    #[error("{path} is damaged: {source}; {IF_LOST}")]
    Damaged { path: PathBuf, source: Damage },
}

pub(crate) struct Opened {
    pub(crate) store: Store,
    pub(crate) durable: DurableState,
    pub(crate) node_config: NodeConfig,
}

/// Opens the node's folder, or begins it.
pub(crate) fn open(settings: &Settings) -> Result<Opened, StoreError> {
    let path = settings.data_dir.clone();
    let mut store = Store::at(path)?;
    let identity = store.read(Key::Identity, Identity::decode)?;
    match identity {
        Some(identity) => store.check_identity(&identity, settings)?,
        None if settings.may_create && store.is_empty()? => return store.bootstrap(settings),
        None => return Err(store.damaged(Damage::Missing { key: Key::Identity })),
    }
    let cluster = identity.map_or(ClusterId(0), |i| i.cluster);
    let node_config = node_config(settings, cluster);
    let durable = store.load()?;
    Ok(Opened { store, durable, node_config })
}

/// Opens a folder that has a node.
pub(crate) fn open_existing(settings: &Settings) -> Result<Opened, StoreError> {
    if !settings.data_dir.join("CURRENT").exists() {
        return Err(StoreError::NoNode { path: settings.data_dir.clone() });
    }
    open(&Settings { may_create: false, ..settings.clone() })
}

/// Refuses a directory that has no database, or only a part of one. Changes nothing.
pub(crate) fn check_present(path: &Path) -> Result<(), StoreError> {
    let path = path.to_owned();
    let files: Vec<PathBuf> = match std::fs::read_dir(&path) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(source) => return Err(StoreError::Folder { path, source }),
    };
    let has_log = files.iter().any(|file| file.extension().is_some_and(|extension| extension == "log"));
    match (path.join("CURRENT").exists(), has_log) {
        (true, true) => Ok(()),
        // RocksDB would open it without complaint, in the state of its last flush.
        (true, false) => Err(StoreError::Incomplete { path, what: "its write-ahead log (NUMBER.log)" }),
        (false, true) => Err(StoreError::Incomplete { path, what: "the file CURRENT" }),
        (false, false) => Err(StoreError::NoNode { path }),
    }
}

/// Begins a folder that has no node with this state.
pub(crate) fn restore(settings: &Settings, state: &ClusterState) -> Result<(), StoreError> {
    let store = Store::at(settings.data_dir.clone())?;
    if !store.is_empty()? {
        return Err(StoreError::Occupied { path: store.path });
    }
    let config = node_config(settings, state.cluster());
    let durable = DurableState::restored(&config, state);
    store.begin(config, durable).map(drop)
}

fn node_config(settings: &Settings, cluster: ClusterId) -> NodeConfig {
    // Nodes differ in their ids; that is all that election timeouts need to differ by.
    let seed = cluster.0 as u64;
    let config = NodeConfig::new(settings.id, settings.peers.clone(), cluster, seed);
    NodeConfig {
        bin_window: settings.bin_window,
        osd_out_after: settings.osd_out_after,
        is_witness: settings.is_witness,
        has_certificates: settings.has_certificates,
        ..config
    }
}

fn open_db(path: &Path) -> Result<DB, StoreError> {
    let folder = |source| StoreError::Folder { path: path.to_owned(), source };
    // It holds the keys of capabilities, and RocksDB makes its files readable for all.
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(folder)?;
    let has_db = path.join("CURRENT").exists();
    let mut names = std::fs::read_dir(path).map_err(folder)?.flatten().map(|e| e.file_name());
    // A first start that was interrupted leaves these two behind.
    let of_rocksdb = |n: &std::ffi::OsString| {
        let name = n.to_string_lossy();
        ["LOG", "LOCK", "MANIFEST", "IDENTITY", "OPTIONS"].iter().any(|p| name.starts_with(p))
            || name.ends_with(".log")
            || name.ends_with(".dbtmp")
    };
    // The root of a new ext4 file system has `lost+found`.
    let is_expected = |n: &std::ffi::OsString| {
        n == "lost+found" || n == ashlar_host_space::RESERVE_NAME || n == crate::run_marker::NAME
    };
    if !has_db && names.any(|n| !of_rocksdb(&n) && !is_expected(&n)) {
        return Err(StoreError::NotOurs { path: path.to_owned() });
    }
    // An existing directory, such as a mount point, is usually readable for all.
    if let Err(error) = ashlar_trust::make_private(path) {
        tracing::warn!(path = %path.display(), %error, "other users have access to the metadata; give it mode 700");
    }
    let mut options = Options::default();
    options.create_if_missing(!has_db);
    options.set_paranoid_checks(true);
    // M1: the more lenient modes drop whatever follows damage.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    // RocksDB refuses a manifest whose last record is torn. With this each change makes a new one, which is synced before it is used.
    options.set_max_manifest_file_size(1);
    options.set_write_buffer_size(8 << 20);
    options.set_max_open_files(64);
    // Binaries link different versions of RocksDB, whose defaults differ, and each has to read what the others wrote.
    let mut tables = BlockBasedOptions::default();
    tables.set_format_version(5);
    options.set_block_based_table_factory(&tables);
    options.set_compression_type(DBCompressionType::Snappy);
    // RocksDB's own log file stays empty: Debian's build of it asserts when it cannot be written, so a full disk would end
    // the process before anybody is told why. What goes wrong is in the errors that it returns.
    options.set_log_level(LogLevel::Fatal);
    options.set_keep_log_file_num(2);
    recover(&options, path)
}

/// Opens the database, without a last write that a power loss has torn: that was never acknowledged.
fn recover(options: &Options, path: &Path) -> Result<DB, StoreError> {
    let folder = |source| StoreError::Folder { path: path.to_owned(), source };
    // No other process opens it between the look at its logs and the cut.
    let turn = std::fs::File::open(path).map_err(folder)?;
    flock(&turn, FlockOperation::LockExclusive).map_err(|errno| folder(errno.into()))?;
    let logs = torn::logs_in(path).map_err(folder)?;
    if let Some(log) = logs.iter().find(|log| log.tail == Tail::Damaged) {
        return Err(StoreError::Damaged { path: log.path.clone(), source: Damage::Log { at: log.whole_bytes } });
    }
    let mut opened = DB::open(options, path);
    // Only now is it known that no other process has it open.
    if opened.as_ref().is_err_and(|error| error.kind() == ErrorKind::Corruption)
        && let Some(log) = logs.last().filter(|log| log.tail == Tail::Torn)
    {
        log.cut_tail().map_err(|source| StoreError::Folder { path: log.path.clone(), source })?;
        tracing::warn!("dropped a torn write at byte {} of {}", log.whole_bytes, log.path.display());
        opened = DB::open(options, path);
    }
    opened.map_err(|source| StoreError::Open { path: path.to_owned(), source })
}

pub(crate) struct Store {
    db: DB,
    path: PathBuf,
    /// The indexes of the log entries in the database.
    stored: std::ops::Range<u64>,
    files: SnapshotFiles,
}

impl Store {
    fn at(path: PathBuf) -> Result<Store, StoreError> {
        Ok(Store { db: open_db(&path)?, files: SnapshotFiles::new(&path), path, stored: 0..0 })
    }

    pub(crate) fn snapshot_files(&self) -> SnapshotFiles {
        self.files.clone()
    }

    /// Makes all of them durable with one flush.
    pub(crate) fn persist(&mut self, persists: Vec<Persist>) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        let snapshot = persists.iter().flat_map(|persist| &persist.snapshot).map(|snapshot| snapshot.index).next_back();
        for persist in persists {
            self.add(&mut batch, persist);
        }
        self.write(batch)?;
        if let Some(newest) = snapshot {
            self.files.remove(|index| index < newest);
        }
        Ok(())
    }

    fn add(&mut self, batch: &mut WriteBatch, persist: Persist) {
        put(batch, Key::HardState, format::encode_hard_state(&persist.hard_state));
        if let Some(mut snapshot) = persist.snapshot {
            snapshot.data = self.files.reference(snapshot.index).map_or(snapshot.data, Into::into);
            put(batch, Key::Snapshot, format::encode_snapshot(&snapshot));
        }
        let kept = persist.keep.start.max(self.stored.start)..persist.keep.end.min(self.stored.end);
        for index in self.stored.clone().filter(|i| !kept.contains(i)) {
            batch.delete(Key::Entry(index).bytes());
        }
        let first = if kept.is_empty() { persist.entries.first().map_or(0, |e| e.index) } else { kept.start };
        let mut end = if kept.is_empty() { first } else { kept.end };
        for entry in &persist.entries {
            assert!(entry.index == end, "D1: the log has no gaps");
            put(batch, Key::Entry(entry.index), format::encode_entry(entry));
            end += 1;
        }
        self.stored = first..end;
    }

    fn bootstrap(self, settings: &Settings) -> Result<Opened, StoreError> {
        let cluster = match settings.cluster {
            Some(cluster) => cluster,
            None => draw_cluster()?,
        };
        let node_config = node_config(settings, cluster);
        let durable =
            if settings.join { DurableState::joining(cluster) } else { DurableState::bootstrap(&node_config) };
        self.begin(node_config, durable)
    }

    fn begin(self, node_config: NodeConfig, durable: DurableState) -> Result<Opened, StoreError> {
        let mut batch = WriteBatch::default();
        put(&mut batch, Key::Identity, Identity { cluster: node_config.cluster, id: node_config.id }.encode());
        put(&mut batch, Key::HardState, format::encode_hard_state(&durable.hard_state));
        put(&mut batch, Key::Snapshot, format::encode_snapshot(&durable.snapshot));
        self.write(batch)?;
        Ok(Opened { store: self, durable, node_config })
    }

    fn load(&mut self) -> Result<DurableState, StoreError> {
        let hard_state = self.required(Key::HardState, format::decode_hard_state)?;
        let mut snapshot = self.required(Key::Snapshot, format::decode_snapshot)?;
        let in_file = self.files.read(snapshot.index, &snapshot.data)?;
        // A crash may have left files that the database never referred to.
        self.files.remove(|index| index != snapshot.index || in_file.is_none());
        snapshot.data = in_file.map_or(snapshot.data, Into::into);
        let mut entries: Vec<LogEntry> = Vec::new();
        let start = Key::Entry(0).bytes();
        for item in self.db.iterator(IteratorMode::From(&start, Direction::Forward)) {
            let (key, value) = item.map_err(|source| self.unreadable(source))?;
            let entry = Key::parse(&key).and_then(|key| match key {
                Key::Entry(index) => format::decode_entry(index, format::open(key, &value)?),
                other => Err(Damage::Contents { key: other }),
            });
            entries.push(entry.map_err(|source| self.damaged(source))?);
        }
        if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
            self.stored = first.index..last.index + 1;
        }
        Ok(DurableState { hard_state, snapshot, entries })
    }

    fn check_identity(&self, found: &Identity, settings: &Settings) -> Result<(), StoreError> {
        if found.id == settings.id && settings.cluster.is_none_or(|c| c == found.cluster) {
            return Ok(());
        }
        Err(StoreError::Foreign {
            path: self.path.clone(),
            found_id: found.id,
            found_cluster: found.cluster,
            expected_id: settings.id,
            expected_cluster: settings.cluster,
        })
    }

    fn write(&self, batch: WriteBatch) -> Result<(), StoreError> {
        let mut options = WriteOptions::default();
        options.set_sync(true);
        self.db.write_opt(batch, &options).map_err(|source| StoreError::Write { path: self.path.clone(), source })
    }

    fn required<T>(&self, key: Key, decode: impl Fn(Value<'_>) -> Result<T, Damage>) -> Result<T, StoreError> {
        self.read(key, decode)?.ok_or_else(|| self.damaged(Damage::Missing { key }))
    }

    fn read<T>(&self, key: Key, decode: impl Fn(Value<'_>) -> Result<T, Damage>) -> Result<Option<T>, StoreError> {
        let value = self.db.get(key.bytes()).map_err(|source| self.unreadable(source))?;
        let read = |bytes: Vec<u8>| format::open(key, &bytes).and_then(&decode);
        value.map(read).transpose().map_err(|source| self.damaged(source))
    }

    fn is_empty(&self) -> Result<bool, StoreError> {
        match self.db.iterator(IteratorMode::Start).next() {
            None => Ok(true),
            Some(Ok(_)) => Ok(false),
            Some(Err(source)) => Err(self.unreadable(source)),
        }
    }

    fn unreadable(&self, source: rocksdb::Error) -> StoreError {
        StoreError::Read { path: self.path.clone(), source }
    }

    fn damaged(&self, source: Damage) -> StoreError {
        StoreError::Damaged { path: self.path.clone(), source }
    }
}

fn put(batch: &mut WriteBatch, key: Key, payload: Vec<u8>) {
    batch.put(key.bytes(), format::seal(key, &payload));
}

fn draw_cluster() -> Result<ClusterId, StoreError> {
    let mut bytes = [0_u8; 16];
    getrandom(&mut bytes, GetRandomFlags::empty()).map_err(|errno| StoreError::Random(errno.into()))?;
    // All zeroes stands for no cluster.
    Ok(ClusterId(u128::from_be_bytes(bytes).max(1)))
}

#[cfg(test)]
mod tests;
