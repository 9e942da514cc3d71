//! Pools: how often and how far apart data is kept.

use super::{FailureDomainArg, OverCommitArg, PoolMigrateArgs, StretchArgs, bin, name, provision};
use ashlar_types::Name;
use ashlar_types::control::PgCount;
use ashlar_types::erasure::Code;
use ashlar_types::layout::Scope;
use clap::{ArgGroup, Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum PoolCommand {
    /// Create a pool
    Create(PoolCreateArgs),
    /// List the pools
    List,
    /// Show a pool's settings and space usage
    Show {
        /// Pool name
        #[arg(value_parser = name)]
        name: Name,
    },
    /// Change a pool's settings
    Set(PoolSetArgs),
    /// Keep a pool's copies in two sites, so that it survives the loss of either; its volumes stay in use
    Stretch {
        /// Pool name
        #[arg(value_parser = name)]
        name: Name,
        #[command(flatten)]
        rule: StretchArgs,
        /// New host to invite as the witness; when it has joined, a site with more metadata nodes loses the extra ones
        #[arg(long, value_name = "HOST", value_parser = name)]
        witness: Option<Name>,
    },
    /// Turn a stretched pool into an ordinary one; its volumes stay in use
    Unstretch {
        /// Pool name
        #[arg(value_parser = name)]
        name: Name,
        /// Zone to move all copies to [default: any]
        #[arg(long, value_parser = name)]
        zone: Option<Name>,
        /// Number of replicas [default: 2 after 1+1, 3 after 2+2]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=16))]
        replicas: Option<u8>,
    },
    /// Rename a pool; its volumes stay in use
    Rename {
        /// Pool name
        #[arg(value_parser = name)]
        name: Name,
        /// New name
        #[arg(value_name = "NEW_NAME", value_parser = name)]
        to: Name,
    },
    /// Move all volumes of a pool, with their snapshots, to another pool
    ///
    /// The volumes can stay in use. They move one at a time, or all at once with --no-wait. Clones are flattened.
    /// Repeat the command to resume it.
    Migrate(PoolMigrateArgs),
    /// Delete a pool; refused while it has volumes, including those in the bin
    Delete {
        /// Pool name
        #[arg(value_parser = name)]
        name: Name,
    },
}

#[derive(Debug, Args)]
pub struct PoolCreateArgs {
    /// Pool name
    #[arg(value_parser = name)]
    pub name: Name,
    /// Number of replicas, each on a different OSD
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=16), allow_hyphen_values = true)]
    #[arg(required_unless_present_any = ["ec", "stretch"])]
    pub replicas: Option<u8>,
    /// Erasure code with K data and M parity shards, such as 4+2; survives the loss of M OSDs
    #[arg(long, value_name = "K+M", conflicts_with = "replicas", allow_hyphen_values = true)]
    pub ec: Option<Code>,
    /// Allow an erasure-coded pool with fewer failure domains than shards
    #[arg(long, requires = "ec", conflicts_with = "replicas")]
    pub degraded_ok: bool,
    /// Minimum number of replicas or shards for a write [default: all replicas but one; K+1 shards, or K with one parity shard]
    #[arg(long, value_name = "M", value_parser = clap::value_parser!(u8).range(1..=20), allow_hyphen_values = true)]
    pub min_size: Option<u8>,
    /// Failure domain that separates replicas, once there are enough domains [default: host]
    #[arg(long, value_name = "DOMAIN")]
    pub failure_domain: Option<FailureDomainArg>,
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// Limit on provisioned size divided by capacity, such as 1.5 [default: none]
    #[arg(long, value_name = "RATIO", value_parser = provision::over_commit, allow_hyphen_values = true)]
    pub over_commit: Option<OverCommitArg>,
    /// Time to keep deleted volumes in the bin, such as 12h or 7d; 0 disables the bin [default: 1d, while there is room]
    #[arg(long, value_name = "TIME", value_parser = bin::retention, allow_hyphen_values = true)]
    pub bin_retention: Option<u64>,
    /// Encrypt every volume that is created in the pool or migrates to it
    #[arg(long)]
    pub encrypt: bool,
    /// Keep each volume's data on the host where it is attached
    #[arg(long, conflicts_with_all = ["ec", "stretch"])]
    pub local: bool,
    /// Time that a volume must stay on a host before a replica moves there, at most 1d [default: 5m]
    #[arg(long, value_name = "TIME", requires = "local", conflicts_with_all = ["ec", "stretch"], value_parser = local_after)]
    pub local_after: Option<u64>,
    /// Keep the copies in two sites, as `ashlar pool stretch` does
    #[arg(long, conflicts_with_all = ["replicas", "ec", "min_size", "zone", "degraded_ok"])]
    pub stretch: bool,
    #[command(flatten)]
    pub rule: StretchArgs,
}

const CHANGES: [&str; 12] = [
    "ec",
    "pgs",
    "class",
    "zone",
    "replicas",
    "min_size",
    "failure_domain",
    "over_commit",
    "bin_retention",
    "encrypt",
    "local",
    "local_after",
];

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true).args(CHANGES))]
pub struct PoolSetArgs {
    /// Pool name
    #[arg(value_parser = name)]
    pub name: Name,
    /// Number of replicas, or `auto` for one on each drive up to 3; they are added or removed in the background
    #[arg(long, value_name = "N|auto", value_parser = copies, allow_hyphen_values = true)]
    pub replicas: Option<u8>,
    /// Always refused, because a pool's erasure code cannot change
    #[arg(long, value_name = "K+M", hide = true)]
    pub ec: Option<Code>,
    /// Minimum number of replicas or shards for a write, or `auto` to follow the replicas again
    #[arg(long, value_name = "M|auto", value_parser = copies, allow_hyphen_values = true)]
    pub min_size: Option<u8>,
    /// Failure domain that separates replicas, once there are enough domains
    #[arg(long, value_name = "DOMAIN")]
    pub failure_domain: Option<FailureDomainArg>,
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// Number of placement groups: a power of two, or `auto` to follow the OSD count
    ///
    /// Placement groups split in the background and never merge.
    #[arg(long, value_name = "N|auto", value_parser = pgs, allow_hyphen_values = true)]
    pub pgs: Option<PgCount>,
    /// Limit on provisioned size divided by capacity, or `none`; existing volumes are kept
    #[arg(long, value_name = "RATIO", value_parser = provision::over_commit, allow_hyphen_values = true)]
    pub over_commit: Option<OverCommitArg>,
    /// Time to keep volumes in the bin after future deletions, such as 7d; 0 disables the bin
    #[arg(long, value_name = "TIME", value_parser = bin::retention, allow_hyphen_values = true)]
    pub bin_retention: Option<u64>,
    /// Encrypt every volume that is created in the pool or migrates to it; existing volumes stay as they are
    #[arg(long, value_name = "on|off")]
    pub encrypt: Option<super::SwitchArg>,
    /// Keep data on the host where it is attached, for volumes that are created in the pool or migrate to it from now on
    #[arg(long, value_name = "on|off")]
    pub local: Option<super::SwitchArg>,
    /// Time that a volume must stay on a host before a replica moves there, at most 1d; implies --local on [default: 5m]
    #[arg(long, value_name = "TIME", value_parser = local_after)]
    pub local_after: Option<u64>,
}

#[derive(Debug, Args)]
pub struct ScopeArgs {
    /// Device class to restrict the pool to, or `any`
    #[arg(long, value_parser = name)]
    class: Option<Name>,
    /// Availability zone to restrict the pool to, or `any`
    #[arg(long, value_parser = name)]
    zone: Option<Name>,
}

impl ScopeArgs {
    pub fn is_given(&self) -> bool {
        self.class.is_some() || self.zone.is_some()
    }

    /// What isn't given stays as before.
    pub fn over(self, before: Scope) -> Scope {
        let is_limit = |name: &Name| name.as_str() != "any";
        Scope { class: self.class.or(before.class).filter(is_limit), zone: self.zone.or(before.zone).filter(is_limit) }
    }
}

fn copies(text: &str) -> Result<u8, String> {
    match (text, text.parse()) {
        ("auto", _) => Ok(ashlar_types::control::AUTOMATIC),
        (_, Ok(count @ 1..=20)) => Ok(count),
        _ => Err("give a number from 1 to 20, or auto".to_owned()),
    }
}

fn pgs(text: &str) -> Result<PgCount, String> {
    match text {
        "auto" => Ok(PgCount::Automatic),
        _ => text.parse().map(PgCount::Fixed).map_err(|_| "give a power of two, or auto".to_owned()),
    }
}

fn local_after(text: &str) -> Result<u64, String> {
    let seconds = ashlar_types::parse_duration(text).map_err(|error| error.to_string())?;
    if seconds <= ashlar_types::locality::DELAY_MAX { Ok(seconds) } else { Err("it can be at most 1d".to_owned()) }
}
