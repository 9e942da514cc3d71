//! Words that every part of Ashlar shares: ids, epochs and versions, geometry, checksums, payload buffers, the cluster
//! view that the metadata service publishes, the control requests it takes, and the [`BlockDevice`] trait that
//! front ends serve. Nothing here does I/O, and nothing here knows another Ashlar package.

mod address;
mod block_device;
mod busy_poll;
mod checksum;
mod disk_name;
mod duration_text;
mod flat_map;
mod geometry;
mod histogram;
mod id_set;
mod identity;
mod ids;
mod label;
mod level;
mod longest_turn;
mod name;
mod payload;
mod sector;
mod size;
mod time;
mod version;
mod wake_gate;
mod window;

pub mod audit;
pub mod capability;
pub mod control;
pub mod daemon;
pub mod dropped;
pub mod encryption;
pub mod erasure;
pub mod error_text;
pub mod export;
pub mod hardware;
pub mod history;
pub mod iscsi;
pub mod job;
pub mod layout;
pub mod lineage;
pub mod locality;
pub mod lock;
pub mod mirror;
pub mod monitoring;
pub mod nvme;
pub mod operations;
pub mod owner;
pub mod perf;
pub mod qos;
pub mod records;
pub mod recovery;
pub mod rng;
pub mod scrub;
pub mod sites;
pub mod source;
pub mod split;
pub mod survey;
pub mod tagged;
pub mod tenure;
pub mod view;
pub mod wipe;

pub use address::check_address;
pub use block_device::{
    BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, Completions, DeviceInfo, Extent, LayerExtent,
    LayerPlace, Wait,
};
pub use busy_poll::BusyPoll;
pub use checksum::Crc;
pub use disk_name::DiskName;
pub use duration_text::{
    DurationError, deserialize_seconds, format_duration, parse_duration, parse_seconds, rounded_duration,
};
pub use flat_map::FlatMap;
pub use geometry::{
    BLOCK_BYTES, BLOCKS_PER_CHUNK, BlockIndex, BlockRange, CHUNK_BYTES, SECTOR_BYTES, STACK_LAYERS_MAX,
};
pub use histogram::Histogram;
pub use id_set::{IdSet, Numbered};
pub use identity::VolumeIdentity;
pub use ids::{
    AttachmentId, BootId, ChunkId, ChunkIndex, ClusterId, ClusterIdError, Generation, JobId, KeyNumber, LayerId, MdsId,
    OpId, OpNumber, OsdId, PgId, PoolId, Revision, SessionId, SnapshotId, StableId, StackRevision, VolumeId, WipeId,
};
pub use label::{Label, parse_labels};
pub use level::Level;
pub use longest_turn::LongestTurn;
pub use name::{Name, NameError};
pub use payload::aligned_payload;
pub use sector::{SectorSize, SectorSizeError};
pub use size::{SizeError, format_bytes, parse_bytes, parse_size, size_text};
pub use time::{Duration, Tick};
pub use version::{Epoch, Seq, Version};
pub use wake_gate::WakeGate;
pub use window::{DailyWindow, WindowError};

/// The version of the product, as `ashlar --version` prints it.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The result of a large asynchronous function that other crates call.
///
/// An `async fn` is compiled again, with all that it awaits, in each crate that awaits it. A function that returns this
/// is compiled once, in its own crate and with that crate's optimisation.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;
