//! The command line.

use crate::compare::CompareArgs;
use crate::disks::Medium;
use ashlar_types::erasure::Code;
use ashlar_types::parse_size;
use clap::{Args, Parser, Subcommand};
use std::path::PathBuf;

/// Measures Ashlar beside the raw disk. Starts clusters of its own and takes everything away at the end.
#[derive(Debug, Parser)]
#[command(name = "ashlar-bench", version)]
pub struct CommandLine {
    #[command(flatten)]
    pub common: Common,
    #[command(subcommand)]
    pub command: Option<Command>,
}

#[derive(Clone, Debug, Args)]
pub struct Common {
    /// A short run that checks data and no figures: for CI
    #[arg(long)]
    pub smoke: bool,
    /// The `ashlar` binary [default: the one beside this program]
    #[arg(long, global = true, value_name = "PATH")]
    pub ashlar: Option<PathBuf>,
    /// Under the OSDs
    #[arg(long, global = true, value_enum, default_value = "ram")]
    pub medium: Medium,
    /// Where files on the disk come [default: the folder for temporary files]
    #[arg(long, global = true, value_name = "DIR")]
    pub file_parent: Option<PathBuf>,
    /// Also write all figures into this file, as JSON
    #[arg(long, global = true, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Exit with an error if a bar is missed
    #[arg(long, global = true)]
    pub assert: bool,
    /// Size of each OSD's disk
    #[arg(long, global = true, value_name = "SIZE", value_parser = size, default_value = "5GiB")]
    pub osd_size: u64,
    /// In `jobs`, `coded` and `compare` leave disks in RAM empty, as the others do, so that the kernel's getting memory for them is measured too
    #[arg(long, global = true)]
    pub sparse: bool,
    /// Size of the volume
    #[arg(long, global = true, value_name = "SIZE", value_parser = size, default_value = "2GiB")]
    pub volume_size: u64,
    /// How long each job runs
    #[arg(long, global = true, value_name = "S", default_value_t = 6, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub seconds: u64,
}

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// The jobs: raw, through the library, through NBD
    Jobs {
        /// Leave out NBD
        #[arg(long)]
        no_nbd: bool,
        /// Leave out the raw device
        #[arg(long)]
        no_raw: bool,
        /// Verified contents in the library's jobs; costs the client some time
        #[arg(long)]
        verify: bool,
    },
    /// Compare with Vitastor or with other builds, in turns on the same disks; needs root
    Compare(CompareArgs),
    /// Measure network traffic and rates of reads on a host that holds a copy; needs root
    LocalReads {
        /// Number of turns that each read policy gets
        #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
        rounds: u32,
    },
    /// The jobs through the library without and with TLS on the data path, on one cluster
    Tls {
        /// Each job is measured so often, in turns
        #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
        rounds: u32,
    },
    /// The jobs through the library on a plain and an encrypted volume of one cluster
    Encryption {
        /// How often each job is measured, in turns
        #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
        rounds: u32,
    },
    /// An erasure-coded pool beside one of three copies: the jobs, reads without a shard, destaging and space
    Coded {
        #[arg(long, value_name = "K+M", default_value = "2+1")]
        ec: Code,
    },
    /// Device reads per sequential MiB and 4 KiB rates after random overwrites, beside a fresh cluster; needs root
    Age(crate::age::AgeArgs),
    /// A full backup of an aged volume beside that of a fresh one, on a modelled rotating disk; needs root
    AgedBackup(crate::aged_backup::AgedBackupArgs),
    /// A catch-up and a deep scrub of an aged volume beside a client, on modelled rotating disks; needs root
    Hdd(crate::hdd::HddArgs),
    /// A hybrid OSD on a modelled rotating disk, beside each device alone and beside Vitastor; needs root
    Hybrid(crate::hybrid::HybridArgs),
    /// Mirroring between two clusters: link bytes, cycles, the first copy, a writer, an outage and idle volumes
    Mirror(crate::mirror::MirrorArgs),
    /// Real metadata nodes with hollow OSDs and gateways: idle cost, stalls, commands and snapshots
    Hollow(crate::overload::large::LargeArgs),
    /// Many volumes do the same at once: a restart in place, an evacuation, a boot storm and a schedule
    Herds {
        #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(11..=2000))]
        volumes: u32,
    },
    /// Three hosts under verified writes while each daemon has a small share of a core: elections and false alarms; needs root
    Starved {
        /// Each daemon's share of a core
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=100))]
        percent: u8,
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=1440))]
        minutes: u64,
    },
    /// The metadata service's core with a simulated cluster: state, placement, heartbeats, a host's death
    Scale {
        /// With 20 OSDs each
        #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(4..=500))]
        hosts: u32,
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
        volumes: u32,
    },
    /// One job on a volume of a running cluster, through the library
    Load(LoadArgs),
}

#[derive(Clone, Debug, Args)]
pub struct LoadArgs {
    /// A metadata node, HOST:PORT
    #[arg(long)]
    pub mds: String,
    /// A volume that nobody has attached. Its data is overwritten. Several of one size, by repeating this, share the load
    #[arg(long, required = true)]
    pub volume: Vec<String>,
    #[arg(long, value_parser = request_size, default_value = "4KiB")]
    pub request_size: u64,
    /// Requests under way, of each client
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub depth: u32,
    /// Of a hundred requests; the others read
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(0..=100))]
    pub write_percent: u32,
    #[arg(long)]
    pub sequential: bool,
    /// Requests a second, of all clients together [default: the next is sent when one is answered]. Latency counts from when a
    /// request is due, also if it has to wait for a place among those under way
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub rate: Option<u64>,
    /// Connections of their own, each with its part of the volumes
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub clients: u32,
    /// Only the first so many bytes of the volumes
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub size: Option<u64>,
    /// Writes contents that can be recognised, block by block, and compares all that is read with what was written; at the end,
    /// everything that was written is read
    #[arg(long)]
    pub verify: bool,
}

/// What the measurements share.
#[derive(Clone, Debug)]
pub struct Settings {
    pub ashlar: PathBuf,
    pub medium: Medium,
    pub file_parent: PathBuf,
    pub osd_bytes: u64,
    /// Disks in RAM are not written before rates are measured on them.
    pub is_sparse: bool,
    pub volume_bytes: u64,
    pub seconds: u64,
}

impl Settings {
    /// See [`crate::disks::Disks::prefill`].
    pub fn prefills(&self) -> bool {
        self.medium == Medium::Ram && !self.is_sparse
    }
}

pub fn size(text: &str) -> Result<u64, String> {
    let bytes = parse_size(text).map_err(|error| error.to_string())?;
    if bytes % (1 << 20) == 0 { Ok(bytes) } else { Err(format!("{text} is not a multiple of 1MiB")) }
}

fn request_size(text: &str) -> Result<u64, String> {
    let bytes = parse_size(text).map_err(|error| error.to_string())?;
    let is_good = bytes % u64::from(ashlar_types::BLOCK_BYTES) == 0 && bytes <= 4 << 20;
    if is_good { Ok(bytes) } else { Err(format!("{text} is not a multiple of 4KiB up to 4MiB")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        CommandLine::command().debug_assert();
        for line in [
            "b --smoke",
            "b jobs --no-nbd",
            "b tls --rounds 5 --medium file --json f",
            "b compare --vitastor v --baseline a --baseline b --only vhost-user,ec --jobs read-qd1,write-1m",
            "b local-reads --rounds 1 --seconds 1",
            "b age --overwrite 10 --fill 50 --settle 0",
            "b hdd --bytes 32MiB --rate 5",
            "b hybrid --vitastor v --flash 128MiB --overwrite 10",
            "b load --mds a:1 --volume v --depth 32",
            "b load --mds a:1 --volume v --volume w --clients 4 --rate 5000 --size 1GiB --verify",
        ] {
            CommandLine::try_parse_from(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
        for line in [
            "b --volume-size 4097",
            "b load --mds a:1",
            "b load --mds a:1 --volume v --request-size 1000",
            "b load --mds a:1 --volume v --rate 0",
            "b age --fill 100",
            "b hdd --rate 0",
            "b hybrid --flash 1MiB",
            "b compare --rounds 0",
            "b compare --jobs read",
        ] {
            assert!(CommandLine::try_parse_from(line.split(' ')).is_err(), "{line}");
        }
    }
}
