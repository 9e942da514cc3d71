//! The operations and events between the replication core and the store, as plain data. The store is in mod.rs.

use crate::DiskError;
use crate::format::hybrid::Medium;
use ashlar_types::history::Position;
use ashlar_types::split::Split;
use ashlar_types::view::Fences;
use ashlar_types::{
    AttachmentId, BlockIndex, BlockRange, ChunkId, ClusterId, Crc, Epoch, Generation, OpNumber, OsdId, PgId, SessionId,
    Version, VolumeId,
};
use ashlar_wire::{BlockState, Content, JoinMeta, PushedBlock, PushedStripes, RetryId, WriteMeta};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The caller's number for an operation; handed back when it is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    pub cluster: ClusterId,
    pub osd: OsdId,
    /// Bytes of the disk that the store uses; a multiple of 4096.
    pub capacity: u64,
    /// Bytes of the log ring, fixed when the store is made.
    pub log_bytes: u64,
    /// Bytes of index pages kept in memory.
    pub index_cache_bytes: u64,
    /// Whether the disk may lose writes that were not flushed. If not, no flush is sent.
    pub volatile_cache: bool,
    /// Whether a few writes are cheaper with FUA than with a flush after them (docs/decisions/010-store-log.md).
    pub write_through: bool,
    /// Whether the disk seeks.
    pub is_rotational: bool,
    /// The cache device of a hybrid OSD.
    pub flash: Option<FlashConfig>,
}

/// The fields mean the same as the disk's in [`StoreConfig`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlashConfig {
    pub capacity: u64,
    pub volatile_cache: bool,
    pub write_through: bool,
}

/// An operation that changes state. The store's queries see its effect immediately, in submission order.
/// [`StoreEvent::Stored`] follows when it is durable, in submission order within one PG.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreOp {
    /// Logs a write as prepared: its data goes to fresh blocks, and its record to the log. `write.prev` must be the
    /// chunk's newest version (asserted, R9).
    ///
    /// A merge may have to read index pages first, and takes effect only then. Its `Stored` may follow those of later
    /// operations, and it may be refused ([`StoreEvent::MergeRefused`]). Any change to the lower chunk rolls a prepared
    /// merge back.
    Prepare { pg: PgId, write: WriteMeta, payload: Bytes },
    /// Decides prepared writes. For each chunk in `commit`, the writes up to the given version become visible. For each
    /// chunk in `rollback`, the writes after the given version are undone. They are recorded in
    /// [`PgState::rolled_back`], together with the versions in `rolled_back`, which this store may never have had.
    Resolve {
        pg: PgId,
        commit: Vec<(ChunkId, Version)>,
        rollback: Vec<(ChunkId, Version)>,
        rolled_back: Vec<(ChunkId, Version)>,
    },
    /// Stores a promise (R3). The epoch must not decrease (asserted). Repeating an epoch acts as a barrier: it
    /// completes when all earlier operations of this PG are durable.
    Promise { pg: PgId, epoch: Epoch },
    /// Raises floors, drops the retry ids of fenced sessions and deleted volumes, and drops this PG's chunks of retired
    /// layers.
    RaiseFloor { pg: PgId, fences: Fences },
    /// R8, the start of a join: takes over `meta` (its fences as `RaiseFloor` does), rolls back every prepared write of
    /// the PG, and drops each chunk whose committed version is among `meta.rolled_back`, so that it is missing.
    Join { pg: PgId, meta: JoinMeta },
    /// R8: applies pushed blocks as one record; the chunk is at `from` with nothing prepared (asserted) and then
    /// committed at `to`.
    Push {
        pg: PgId,
        chunk: ChunkId,
        from: Version,
        to: Version,
        blocks: Vec<PushedBlock>,
        stripes: PushedStripes,
        ids: Vec<RetryId>,
        payload: Bytes,
    },
    /// Drops a chunk that the PG's primary does not have.
    DropChunk { pg: PgId, chunk: ChunkId },
    /// Writes a good copy of a damaged, committed block to a new location. This happens only if the block still has
    /// this stamp and CRC, if its state was lost with its index page (see [`ReadOutcome::bad`]), or if it is a shard
    /// with this stamp and an unknown CRC.
    ///
    /// A repair may have to read first, so its `Stored` may follow those of later operations.
    Repair { pg: PgId, chunk: ChunkId, block: BlockIndex, stamp: Version, crc: Crc, payload: Bytes },
    /// R11: clears the list of rolled-back versions, once all members are in sync.
    ForgetRolledBack { pg: PgId },
    /// Moves these chunks, which are sorted, to the child PG with their prepared writes and retry ids. The child must
    /// be new to this store (asserted), and also gets the rest of the parent's [`PgState`]. Both promise the split's
    /// epoch, which must exceed all earlier ones (asserted).
    Split { split: Split, chunks: Vec<ChunkId> },
    /// Clears the damage flag, once every PG of this store has rejoined or was otherwise cleared of doubt. Until then
    /// each mount reports [`MountReport::damaged`] again, so that a crash does not turn "unknown" into a veto (R4).
    ForgetDamage,
    /// R14: records a view. The log keeps its order, so nothing that follows from the view is durable without this.
    Seen(Position),
    /// Converts the disk to format 2, which binaries below level 6 cannot open. Checkpoints do that in bounded steps.
    Upgrade,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadKind {
    /// Stamps, CRCs and data.
    Data,
    /// Stamps and CRCs only.
    States,
    /// Reads and verifies the data without returning it, for scrubs.
    Verify,
    /// The data of one prepared, undecided write, which a primary forwards to a joining member (R12). The range must be
    /// the write's own. All blocks are `bad` if that version is not prepared, or no longer is.
    Prepared(Version),
}

/// What the store reports. Collected by `Store::take_events`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreEvent {
    Mounted(MountReport),
    /// The operation is durable.
    Stored(Token),
    Read(Token, ReadOutcome),
    /// A merge was not prepared, and will not be.
    MergeRefused(Token, MergeRefusal),
    /// See [`Store::scrub`](super::Store::scrub).
    Scrubbed {
        token: Token,
        repaired_pages: u16,
    },
    /// One of the store's pages has failed its check, whichever operation read it. The text is for the log.
    DamagedPage(String),
    /// See [`Store::begin_wipe`](super::Store::begin_wipe).
    Wiped(super::WipeReport),
    /// The store has latched and does nothing more: the process must stop.
    Failed(StoreError),
}

/// Why a merge was not prepared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeRefusal {
    /// One of the two chunks is not at the version that was named.
    Mismatch,
    /// An index page of one of the chunks is lost.
    Lost,
    /// A promise of a higher epoch, or a join, arrived before the index pages were read.
    Cancelled,
}

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct MountReport {
    /// Durable state is damaged: an index page is lost, or the log ends before a point known to be flushed, so that
    /// this OSD cannot report its later writes (R4). The log before that end is intact. Every mount reports this until
    /// [`StoreOp::ForgetDamage`].
    pub damaged: bool,
    /// Records replayed since the checkpoint.
    pub records: u64,
    /// Bytes of a torn, never acknowledged tail that were dropped.
    pub torn_bytes: u64,
    /// Prepared writes whose data failed its CRC.
    pub suspect: u64,
    /// The whole index was read, because the disk had no usable space map.
    pub has_scanned_index: bool,
    /// Messages for the daemon's log and the operator.
    pub findings: Vec<String>,
}

/// The committed state of a range of blocks, at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadOutcome {
    pub chunk: ChunkId,
    pub range: BlockRange,
    pub committed: Version,
    /// One per block of the range.
    pub states: Vec<BlockState>,
    /// For `ReadKind::Data`, one entry per block of the range: its 4096 bytes if it is present and good, and empty
    /// otherwise. The entries are slices of the read buffers, not copies.
    pub data: Vec<Bytes>,
    /// The longest multi-block run that was read in one piece, unverified. If `data` covers exactly this run, the
    /// caller need not concatenate it.
    pub run: Bytes,
    /// The damaged blocks, in order. `Data` and `Verify` list present blocks with a media or CRC error. Every kind
    /// lists blocks whose state was lost with an index page; their entry in `states` is a meaningless
    /// `BlockState::default()`. A `Repair` or a write restores such a block. A `Join` drops its chunk, so that the
    /// chunk is pushed in full.
    pub bad: Vec<BlockIndex>,
    /// Erasure-coded: the blocks that have a checksum in `states` and whose data is not here, in order.
    pub remote: Vec<ashlar_wire::Entry>,
    /// The runs passed to [`Store::read_runs`](super::Store::read_runs), between which blocks appear unwritten. Empty
    /// for other reads.
    pub runs: Box<[BlockRange]>,
}

impl ReadOutcome {
    pub(super) fn empty(chunk: ChunkId, range: BlockRange) -> ReadOutcome {
        let (states, data, run, bad, remote, runs) = Default::default();
        ReadOutcome { chunk, range, committed: Version::NONE, states, data, run, bad, remote, runs }
    }

    /// The parts of the range that were read, in ascending order.
    pub fn asked(&self) -> &[BlockRange] {
        if self.runs.is_empty() { std::slice::from_ref(&self.range) } else { &self.runs }
    }

    /// What the index says of a block of the range.
    pub fn state(&self, block: BlockIndex) -> BlockState {
        self.states[usize::from(block.0 - self.range.first().0)]
    }

    /// Each block of the range with its stamp and local content. Unwritten blocks are `Content::Zero` too.
    pub fn contents(&self) -> impl Iterator<Item = (BlockIndex, Version, Content)> {
        let mut remote = self.remote.iter().peekable();
        self.range.iter().zip(&self.states).map(move |(block, state)| {
            let local = state.crc.map_or(Content::Zero, Content::Here);
            (block, state.stamp, remote.next_if(|entry| entry.at == block).map_or(local, |entry| entry.content))
        })
    }
}

/// A prepared, undecided write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedWrite {
    pub write: WriteMeta,
    /// After a crash: whether its data passed its CRC.
    pub data_good: bool,
    /// Orders the writes of a PG as they were logged. A restart changes the numbers, but not their order.
    pub arrival: u64,
}

/// The versions of one chunk. `newest >= committed`; equal when nothing is prepared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ChunkVersions {
    pub committed: Version,
    pub newest: Version,
}

/// The durable state of a PG beside its chunks.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct PgState {
    pub promised: Epoch,
    pub fences: Fences,
    pub rolled_back: BTreeSet<(ChunkId, Version)>,
    pub sessions: BTreeMap<SessionId, SessionState>,
}

/// The retry ids of one session in one PG (R10). An id is kept from its prepare until the session confirms the reply
/// (`lowest_unanswered`), the write is rolled back, or the session is fenced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionState {
    pub volume: VolumeId,
    pub attachment: AttachmentId,
    pub generation: Generation,
    pub lowest_unanswered: OpNumber,
    pub writes: BTreeMap<OpNumber, (ChunkId, Version)>,
}

/// The disk's capacity and free space, in blocks of 4096 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Space {
    pub total: u64,
    /// Holding data, index or log.
    pub used: u64,
    /// What new writes may take now: free, less the reserve that keeps deletes, recovery and checkpoints working on a
    /// full disk.
    pub free: u64,
    /// What recovery may take: `free` and half of the reserve.
    pub recovery: u64,
    /// What volumes that have their size reserved may still take.
    pub unfilled: u64,
}

impl Space {
    /// The blocks now available to volumes without a reservation.
    pub fn open(&self) -> u64 {
        self.free.saturating_sub(self.unfilled)
    }
}

/// What the used blocks of the disk hold, in blocks of 4096 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Accounting {
    /// Superblocks and log.
    pub fixed: u64,
    /// Index, directory and checkpoint.
    pub index: u64,
    /// The data of layers. Overwritten and dropped blocks count until the next checkpoint.
    pub data: u64,
    /// The rest: undecided writes, and what is about to be free.
    pub garbage: u64,
}

impl Accounting {
    /// In use.
    pub fn used(&self) -> u64 {
        self.fixed + self.index + self.data + self.garbage
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("{op} of {len} bytes at {at} failed: {source}; the disk is taken out of service")]
    Device { op: &'static str, at: u64, len: u64, source: DiskError },
    #[error(
        "a checkpoint needs {need} blocks and {free} of {total} are free: the index has outgrown the reserve; this \
         OSD cannot continue until it is moved to a larger disk"
    )]
    Full { need: u64, free: u64, total: u64 },
    #[error("this disk is not an Ashlar OSD (no superblock): {detail}")]
    NotAnOsd { detail: String },
    #[error("this disk belongs to {found_osd} of cluster {found_cluster}, not to {osd} of {cluster}")]
    Foreign { cluster: ClusterId, osd: OsdId, found_cluster: ClusterId, found_osd: OsdId },
    #[error("the {structure} at {at} is damaged: {detail}")]
    Corrupt { structure: &'static str, at: u64, detail: String },
    #[error("format version {found} is not supported by this binary (supported: {known})")]
    UnknownVersion { found: u32, known: u32 },
    #[error("the disk has {have} bytes, the store needs {need}")]
    TooSmall { have: u64, need: u64 },
    #[error(transparent)]
    Pair(#[from] PairError),
}

/// Why a disk and a cache device cannot be used together.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PairError {
    #[error("the disk's cache device is missing; it holds the log and the newest writes")]
    Missing,
    #[error("the disk is not paired with a cache device: adding or draining one was interrupted, or the disk is older")]
    NotPaired,
    #[error("the {0} is blank: it has no Ashlar label")]
    Blank(Medium),
    #[error("the label of the {0} cannot be read")]
    Unreadable(Medium),
    #[error("the {medium} belongs to {osd} of cluster {cluster}")]
    Foreign { medium: Medium, cluster: ClusterId, osd: OsdId },
    #[error("the disk and the cache device are swapped")]
    Swapped,
    #[error("the disk and the cache device are from different pairings, so one of them is older")]
    OtherPairing,
    #[error("the {0} is older than the other device of its pair: it was restored from an image, or has lost writes")]
    Older(Medium),
    #[error("the cache device is too small: it has {} MiB, and this disk needs {} MiB", .have >> 20, .need.div_ceil(1 << 20))]
    TooSmall { have: u64, need: u64 },
}
