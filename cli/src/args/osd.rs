//! What `ashlar osd` takes: as a daemon, and for its disks.

use super::placement::weight_range;
use super::{DaemonArgs, name, size};
use ashlar_types::layout::OsdPlace;
use ashlar_types::{ChunkId, ChunkIndex, LayerId, Name, OsdId};
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use std::path::PathBuf;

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
    /// Have an OSD hold nothing: its copies move to others in the background
    Out {
        #[arg(value_parser = osd)]
        id: OsdId,
    },
    /// Have an OSD take copies again
    In {
        #[arg(value_parser = osd)]
        id: OsdId,
    },
    /// Empty an OSD, if there is room for its copies elsewhere
    Drain {
        #[arg(value_parser = osd)]
        id: OsdId,
        /// Return when it is empty; Ctrl-C leaves it going on
        #[arg(long)]
        wait: bool,
    },
    /// Move all copies of an OSD, working or dead, to a new one in the same host, and nothing else
    Replace {
        #[arg(value_parser = osd)]
        id: OsdId,
        /// The new OSD; made with `--weight 0` it takes nothing before this, and gets the old one's weight
        #[arg(long, value_name = "ID", value_parser = osd)]
        with: OsdId,
        /// Return when all copies have moved; Ctrl-C leaves it going on
        #[arg(long)]
        wait: bool,
    },
    /// How much of what its size calls for an OSD takes
    Reweight {
        #[arg(value_parser = osd)]
        id: OsdId,
        /// 100 is as much as its size calls for, 0 nothing
        #[arg(value_parser = weight_range(), allow_hyphen_values = true)]
        percent: u32,
    },
    /// Say where an OSD stands, and of which class its disk is
    Place(OsdPlaceArgs),
    /// Take an OSD that was emptied out of the cluster, for good
    Remove {
        #[arg(value_parser = osd)]
        id: OsdId,
        /// Also one that is down and was not emptied, as long as others have all its data
        #[arg(long)]
        force: bool,
        /// Also if it has the only good copy of some data, or shards that are needed to decode it; without this the refusal says what would be lost
        #[arg(long, requires = "force")]
        accept_data_loss: bool,
    },
    /// Drop an OSD's copies and rebuild them from the other members, when a scrub has shown that they are wrong
    Resync {
        #[arg(value_parser = osd)]
        id: OsdId,
        /// Only its copy of this placement group, as pg.1.0
        #[arg(long, value_parser = super::pg)]
        pg: Option<ashlar_types::PgId>,
    },
    /// Kill an OSD of this machine with SIGKILL, to try what happens; `start` brings it back
    Kill {
        #[arg(value_parser = osd)]
        id: OsdId,
    },
    /// Start an OSD of this machine that was killed or died
    Start {
        #[arg(value_parser = osd)]
        id: OsdId,
    },
    /// Prepare a disk: take the next OSD id from the cluster and write an empty store
    Create(OsdCreateArgs),
    /// Show the structures on a disk; only reads
    Inspect(InspectArgs),
    /// Check everything on the disk of a stopped OSD; only reads
    Fsck(FsckArgs),
    /// Write down what the disk of a stopped OSD holds, for `mds restore`; only reads the disk
    Survey { disk: PathBuf, file: PathBuf },
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("where").required(true).multiple(true).args(["rack", "zone", "class"]))]
pub struct OsdPlaceArgs {
    #[arg(value_parser = osd)]
    pub id: OsdId,
    /// [default: as before]
    #[arg(long, value_parser = name)]
    pub rack: Option<Name>,
    /// [default: as before]
    #[arg(long, value_parser = name)]
    pub zone: Option<Name>,
    /// The kind of disk, like ssd or hdd; `none` takes it away [default: as before]
    #[arg(long, value_parser = name)]
    pub class: Option<Name>,
}

#[derive(Debug, Args)]
pub struct OsdCreateArgs {
    /// A block device, or a file (made if --size is given)
    #[arg(long, value_name = "PATH")]
    pub disk: PathBuf,
    /// Make a sparse file of this size first
    #[arg(long, value_parser = size, allow_hyphen_values = true)]
    pub size: Option<u64>,
    /// Reserve the whole file at once
    #[arg(long, requires = "size")]
    pub preallocate: bool,
    /// The machine's name, a failure domain [default: this machine's]
    #[arg(long)]
    pub host: Option<String>,
    /// Where the machine stands [default: all without one count as one]
    #[arg(long, value_parser = name)]
    pub rack: Option<Name>,
    /// Likewise
    #[arg(long, value_parser = name)]
    pub zone: Option<Name>,
    /// The kind of disk, like ssd or hdd, for pools that keep to one
    #[arg(long, value_parser = name)]
    pub class: Option<Name>,
    /// How much of what its size calls for it takes, in percent
    #[arg(long, value_name = "PERCENT", default_value_t = OsdPlace::WEIGHT, value_parser = weight_range(), allow_hyphen_values = true)]
    pub weight: u32,
    /// Also if the disk holds something else, which is lost
    #[arg(long, alias = "force")]
    pub wipe: bool,
}

#[derive(Debug, Args)]
pub struct InspectArgs {
    /// A block device or file
    pub path: PathBuf,
    /// What to show
    #[arg(default_value = "superblock")]
    pub what: InspectKind,
    /// Which chunk, as LAYER/INDEX, for `chunk`
    #[arg(required_if_eq("what", "chunk"), value_parser = chunk)]
    pub chunk: Option<ChunkId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum InspectKind {
    /// Whose disk it is, and where everything lies
    Superblock,
    /// The good batches of the log, and their records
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
    /// Leave out the data blocks' checksums, which need the whole disk to be read
    #[arg(long)]
    pub no_data: bool,
}

pub fn osd(text: &str) -> Result<OsdId, &'static str> {
    let number = text.strip_prefix("osd.").unwrap_or(text);
    number.parse().map(OsdId).map_err(|_| "an OSD is named like osd.3, or 3; `ashlar osd list` lists them")
}

#[derive(Debug, thiserror::Error)]
#[error("a chunk is named LAYER/INDEX, as 1/0")]
struct ChunkError;

fn chunk(text: &str) -> Result<ChunkId, ChunkError> {
    let (layer, index) = text.split_once('/').ok_or(ChunkError)?;
    let number = |text: &str, prefix: &str| text.strip_prefix(prefix).unwrap_or(text).parse::<u64>().ok();
    let layer = number(layer, "layer.").ok_or(ChunkError)?;
    let index = number(index, "chunk.").and_then(|index| u32::try_from(index).ok()).ok_or(ChunkError)?;
    Ok(ChunkId { layer: LayerId(layer), index: ChunkIndex(index) })
}
