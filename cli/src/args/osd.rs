//! What `ashlar osd` takes: as a daemon, and for its disks.

use super::placement::weight_range;
use super::{DaemonArgs, name, size};
use ashlar_deploy::disk::offline::Source;
use ashlar_types::layout::OsdPlace;
use ashlar_types::{ChunkId, ChunkIndex, LayerId, Name, OsdId};
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, arg_required_else_help = true)]
pub struct OsdCommand {
    #[command(subcommand)]
    pub command: Option<OsdAction>,
    #[command(flatten)]
    pub daemon: Option<DaemonArgs>,
    /// Wait until the disk appears and can be opened, instead of failing
    #[arg(long, requires = "config")]
    pub wait_for_disk: bool,
}

#[derive(Debug, Subcommand)]
pub enum OsdAction {
    /// List the OSDs
    List,
    /// Mark an OSD out, so that its data moves to other OSDs in the background
    Out {
        /// OSD id, such as 3 or osd.3
        #[arg(value_parser = osd)]
        id: OsdId,
    },
    /// Mark an OSD in, so that it receives data again
    In {
        /// OSD id, such as 3 or osd.3
        #[arg(value_parser = osd)]
        id: OsdId,
    },
    /// Move all data off an OSD, if the other OSDs have room for it
    Drain {
        /// OSD id, such as 3 or osd.3
        #[arg(value_parser = osd)]
        id: OsdId,
        /// Wait until the OSD is empty; Ctrl-C stops only the waiting
        #[arg(long)]
        wait: bool,
    },
    /// Move a working or failed OSD's data to a new OSD on the same host
    ///
    /// No other data moves.
    Replace {
        /// OSD id, such as 3 or osd.3
        #[arg(value_parser = osd)]
        id: OsdId,
        /// New OSD; if created with `--weight 0`, it stays empty until now and inherits the old OSD's weight
        #[arg(long, value_name = "ID", value_parser = osd)]
        with: OsdId,
        /// Wait until all data has moved; Ctrl-C stops only the waiting
        #[arg(long)]
        wait: bool,
    },
    /// Set an OSD's placement weight
    Reweight {
        /// OSD id, such as 3 or osd.3
        #[arg(value_parser = osd)]
        id: OsdId,
        /// Weight, in percent of the OSD's capacity-based share; 0 stores no data
        #[arg(value_parser = weight_range(), allow_hyphen_values = true)]
        percent: u32,
    },
    /// Set an OSD's rack, zone or device class
    Place(OsdPlaceArgs),
    /// Remove a drained OSD from the cluster permanently
    Remove {
        /// OSD id, such as 3 or osd.3
        #[arg(value_parser = osd)]
        id: OsdId,
        /// Remove an OSD that is down and not drained, if other OSDs have all its data
        #[arg(long)]
        force: bool,
        /// Remove the OSD even if it has the only good replica or an essential shard; without this, the error lists what would be lost
        #[arg(long, requires = "force")]
        accept_data_loss: bool,
    },
    /// Discard an OSD's replicas and rebuild them from the other OSDs
    ///
    /// Use this when a scrub has shown that they are wrong.
    Resync {
        /// OSD id, such as 3 or osd.3
        #[arg(value_parser = osd)]
        id: OsdId,
        /// Rebuild only this placement group, such as pg.1.0
        #[arg(long, value_parser = super::pg)]
        pg: Option<ashlar_types::PgId>,
    },
    /// Kill an OSD of `ashlar up` with SIGKILL, to test a failure
    Kill {
        /// OSD id, such as 3 or osd.3
        #[arg(value_parser = osd)]
        id: OsdId,
    },
    /// Start an OSD of `ashlar up` that was killed or has crashed
    Start {
        /// OSD id, such as 3 or osd.3
        #[arg(value_parser = osd)]
        id: OsdId,
    },
    /// Format disks as new OSDs
    ///
    /// All disks are checked before any is formatted. If the command is interrupted, run it again: this host's existing OSDs are left unchanged.
    Create(OsdCreateArgs),
    /// Set up existing OSDs on this host, after a reinstallation or after their disks were moved here
    ///
    /// Each disk is identified by its superblock, and nothing is written to it. A disk from another host needs the admin role, or `ashlar host assign` first.
    Adopt(OsdAdoptArgs),
    /// Add, drain or replace the flash cache of an OSD on this host
    ///
    /// The OSD is stopped meanwhile, and keeps its data. If a command is interrupted, run it again.
    #[command(subcommand)]
    Cache(OsdCacheCommand),
    /// Show the on-disk structures of an OSD (read-only)
    Inspect(InspectArgs),
    /// Check the disk of a stopped OSD for errors (read-only)
    Fsck(FsckArgs),
    /// Write an inventory of a stopped OSD's disk, for `mds restore`
    Survey {
        /// Block device or file of the OSD
        disk: PathBuf,
        /// Survey file to write
        file: PathBuf,
        #[command(flatten)]
        store: StoreArgs,
    },
    /// Give the user ashlar the block device of an OSD; systemd and udev run this
    #[command(hide = true)]
    GrantDisk {
        /// Configuration file of the OSD
        #[arg(long, value_name = "FILE", required_unless_present = "check")]
        config: Option<PathBuf>,
        /// Change nothing, and succeed only if this device holds an OSD of this host
        #[arg(long, value_name = "DEVICE", conflicts_with = "config")]
        check: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("where").required(true).multiple(true).args(["rack", "zone", "class"]))]
pub struct OsdPlaceArgs {
    /// OSD id, such as 3 or osd.3
    #[arg(value_parser = osd)]
    pub id: OsdId,
    /// Rack [default: unchanged]
    #[arg(long, value_parser = name)]
    pub rack: Option<Name>,
    /// Zone [default: unchanged]
    #[arg(long, value_parser = name)]
    pub zone: Option<Name>,
    /// Device class, such as ssd or hdd; `none` removes it [default: unchanged]
    #[arg(long, value_parser = name)]
    pub class: Option<Name>,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("disks").required(true).args(["disk", "all_available"]))]
#[command(group = ArgGroup::new("caches").args(["cache", "auto_cache"]))]
pub struct OsdCreateArgs {
    /// Block device or file to format; repeat for several disks
    #[arg(long, value_name = "PATH")]
    pub disk: Vec<PathBuf>,
    /// Use every whole disk that is blank, unused and writable, as `ashlar disk list` shows
    #[arg(long, conflicts_with_all = ["wipe", "size", "preallocate"])]
    pub all_available: bool,
    /// SSD to divide among the disks as their cache; a missing file is created if --cache-size is given
    #[arg(long, value_name = "PATH", conflicts_with_all = ["all_available", "osds_per_disk"])]
    pub cache: Option<PathBuf>,
    /// With --all-available, use the SSDs as caches of the rotating disks
    #[arg(long, conflicts_with = "disk")]
    pub auto_cache: bool,
    /// Size of each OSD's cache [default: an equal share of the free space, up to a tenth of the disk]
    #[arg(long, value_name = "SIZE", value_parser = size, allow_hyphen_values = true, requires = "caches")]
    pub cache_size: Option<u64>,
    /// Number of OSDs on each disk, or on each SSD of --all-available [default: 1; with --all-available, up to 4 on a large NVMe drive]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=16), allow_hyphen_values = true)]
    pub osds_per_disk: Option<u8>,
    /// Check the drives and show the OSDs that would be created, without changing anything
    #[arg(long, conflicts_with = "start")]
    pub dry_run: bool,
    /// Enable and start the OSDs with systemd, and wait until they are up
    #[arg(long)]
    pub start: bool,
    /// Create each disk as a sparse file of this size, such as 100GiB
    #[arg(long, value_parser = size, allow_hyphen_values = true)]
    pub size: Option<u64>,
    /// Allocate the whole file now
    #[arg(long, requires = "size")]
    pub preallocate: bool,
    /// Host name, used as a failure domain [default: this host's]
    #[arg(long)]
    pub host: Option<String>,
    /// Rack [default: this host's; OSDs without a rack count as one rack]
    #[arg(long, value_parser = name)]
    pub rack: Option<Name>,
    /// Zone [default: this host's; OSDs without a zone count as one zone]
    #[arg(long, value_parser = name)]
    pub zone: Option<Name>,
    /// Device class, such as ssd or hdd, for pools that are restricted to one [default: detected]
    #[arg(long, value_parser = name)]
    pub class: Option<Name>,
    /// Placement weight, in percent of the OSD's capacity-based share
    #[arg(long, value_name = "PERCENT", default_value_t = OsdPlace::WEIGHT, value_parser = weight_range(), allow_hyphen_values = true)]
    pub weight: u32,
    /// Format the disk even if it holds other data, which is destroyed; refused for an OSD that this cluster still needs
    #[arg(long, alias = "force")]
    pub wipe: bool,
}

#[derive(Debug, Args)]
pub struct OsdAdoptArgs {
    /// Block device or file of an OSD; repeat for several disks [default: all whole disks with an OSD of this cluster]
    #[arg(long, value_name = "PATH")]
    pub disk: Vec<PathBuf>,
    /// Drive with the caches of these OSDs; may be repeated [default: searched for among the block devices]
    #[arg(long, value_name = "PATH")]
    pub cache: Vec<PathBuf>,
    /// Enable and start the OSDs with systemd, and wait until they are up
    #[arg(long)]
    pub start: bool,
}

#[derive(Debug, Subcommand)]
pub enum OsdCacheCommand {
    /// Give an OSD a cache on an SSD
    Add(NewCacheArgs),
    /// Write an OSD's cache back to its disk, and free its part of the SSD
    Drain(RestartArgs),
    /// Drain an OSD's cache, and give it one on another SSD or of another size
    Replace(NewCacheArgs),
}

#[derive(Debug, Args)]
pub struct RestartArgs {
    /// OSD id, such as 3 or osd.3
    #[arg(value_parser = osd)]
    pub id: OsdId,
    /// Stop the OSD even if I/O to some placement groups pauses until it is back
    #[arg(long)]
    pub force: bool,
}

#[derive(Debug, Args)]
pub struct NewCacheArgs {
    /// SSD, which may hold other caches; a missing file is created if --cache-size is given
    #[arg(long, value_name = "PATH")]
    pub cache: PathBuf,
    /// Size of the cache [default: the free space, up to a tenth of the disk]
    #[arg(long, value_name = "SIZE", value_parser = size, allow_hyphen_values = true)]
    pub cache_size: Option<u64>,
    /// Use the SSD even if it holds other data, which is destroyed; this cluster's OSDs and caches are not touched
    #[arg(long)]
    pub wipe: bool,
    #[command(flatten)]
    pub restart: RestartArgs,
}

#[derive(Debug, Args)]
pub struct StoreArgs {
    /// OSD to read, if the disk holds several
    #[arg(long, value_name = "ID", value_parser = osd)]
    osd: Option<OsdId>,
    /// Drive with the OSD's cache, if it has one [default: searched for among the block devices]
    #[arg(long, value_name = "PATH")]
    cache: Option<PathBuf>,
}

impl StoreArgs {
    pub fn on(&self, disk: &Path) -> Source {
        Source { disk: disk.into(), osd: self.osd, cache: self.cache.clone() }
    }
}

#[derive(Debug, Args)]
pub struct InspectArgs {
    /// A block device or file
    pub path: PathBuf,
    /// Structure to show
    #[arg(default_value = "superblock")]
    pub what: InspectKind,
    /// Chunk to show, as LAYER/INDEX
    #[arg(required_if_eq("what", "chunk"), value_parser = chunk)]
    pub chunk: Option<ChunkId>,
    #[command(flatten)]
    pub store: StoreArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum InspectKind {
    /// The OSD's identity and the disk layout
    Superblock,
    /// The valid log batches and their records
    Log,
    /// The last checkpoint's pages and prepared writes
    Checkpoint,
    /// All chunks, by placement group
    Directory,
    /// The state of every placement group
    Pgs,
    /// One chunk, block by block
    Chunk,
}

#[derive(Debug, Args)]
pub struct FsckArgs {
    /// A block device or file
    pub path: PathBuf,
    /// Skip the data checksums, which require reading the whole disk
    #[arg(long)]
    pub no_data: bool,
    #[command(flatten)]
    pub store: StoreArgs,
}

pub fn osd(text: &str) -> Result<OsdId, &'static str> {
    let number = text.strip_prefix("osd.").unwrap_or(text);
    number.parse().map(OsdId).map_err(|_| "expected an OSD id such as osd.3 or 3; see `ashlar osd list`")
}

#[derive(Debug, thiserror::Error)]
#[error("expected LAYER/INDEX, such as 1/0")]
struct ChunkError;

fn chunk(text: &str) -> Result<ChunkId, ChunkError> {
    let (layer, index) = text.split_once('/').ok_or(ChunkError)?;
    let number = |text: &str, prefix: &str| text.strip_prefix(prefix).unwrap_or(text).parse::<u64>().ok();
    let layer = number(layer, "layer.").ok_or(ChunkError)?;
    let index = number(index, "chunk.").and_then(|index| u32::try_from(index).ok()).ok_or(ChunkError)?;
    Ok(ChunkId { layer: LayerId(layer), index: ChunkIndex(index) })
}
