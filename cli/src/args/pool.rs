//! Pools: how often and how far apart data is kept.

use super::{FailureDomainArg, OverCommitArg, bin, name, provision};
use ashlar_types::Name;
use ashlar_types::erasure::Code;
use ashlar_types::layout::Scope;
use clap::{ArgGroup, Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum PoolCommand {
    /// Make a pool
    Create(PoolCreateArgs),
    /// List the pools
    List,
    /// What is used of a pool, and for what
    Show {
        #[arg(value_parser = name)]
        name: Name,
    },
    /// Change a pool
    Set(PoolSetArgs),
    /// Rename a pool; its volumes stay in use
    Rename {
        #[arg(value_parser = name)]
        name: Name,
        /// The new name
        #[arg(value_name = "NEW_NAME", value_parser = name)]
        to: Name,
    },
    /// Delete a pool; refused while it has volumes, including those in the bin
    Delete {
        #[arg(value_parser = name)]
        name: Name,
    },
}

#[derive(Debug, Args)]
pub struct PoolCreateArgs {
    #[arg(value_parser = name)]
    pub name: Name,
    /// How many copies of each block, each on another OSD
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=16), allow_hyphen_values = true)]
    #[arg(required_unless_present = "ec")]
    pub replicas: Option<u8>,
    /// Erasure-code it instead: K data and M parity shards, each on another OSD, as 4+2. It survives the loss of M
    #[arg(long, value_name = "K+M", conflicts_with_all = ["replicas", "min_size"], allow_hyphen_values = true)]
    pub ec: Option<Code>,
    /// Make an erasure-coded pool though there are fewer failure domains than shards
    #[arg(long, requires = "ec", conflicts_with = "replicas")]
    pub degraded_ok: bool,
    /// How many copies a write needs [default: 2 of 3, 1 of 1 and 2]
    #[arg(long, value_name = "M", value_parser = clap::value_parser!(u8).range(1..=16), allow_hyphen_values = true)]
    pub min_size: Option<u8>,
    /// What no two copies share, as soon as there is enough of it [default: host]
    #[arg(long, value_name = "DOMAIN")]
    pub failure_domain: Option<FailureDomainArg>,
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// How many times what its OSDs hold its volumes may have in all, as 20 or 1.5 [default: none, which is no limit]
    #[arg(long, value_name = "RATIO", value_parser = provision::over_commit, allow_hyphen_values = true)]
    pub over_commit: Option<OverCommitArg>,
    /// Keep deleted volumes in the bin for so long, like 12h or 7d [default: not at all]
    #[arg(long, value_name = "TIME", value_parser = bin::retention, allow_hyphen_values = true)]
    pub bin_retention: Option<u64>,
}

const CHANGES: [&str; 9] =
    ["ec", "pgs", "class", "zone", "replicas", "min_size", "failure_domain", "over_commit", "bin_retention"];

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true).args(CHANGES))]
pub struct PoolSetArgs {
    #[arg(value_parser = name)]
    pub name: Name,
    /// How many copies of each block. They are made, or given up, in the background
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=16), allow_hyphen_values = true)]
    pub replicas: Option<u8>,
    /// Always refused, with the way to do it: a pool's code stays
    #[arg(long, value_name = "K+M", hide = true)]
    pub ec: Option<Code>,
    /// How many copies a write needs [default: as before, but less than the copies there are]
    #[arg(long, value_name = "M", value_parser = clap::value_parser!(u8).range(1..=16), allow_hyphen_values = true)]
    pub min_size: Option<u8>,
    /// What no two copies share, as soon as there is enough of it
    #[arg(long, value_name = "DOMAIN")]
    pub failure_domain: Option<FailureDomainArg>,
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// How many placement groups: a power of two, or auto to follow the OSDs. They split in the background and never merge
    #[arg(long, value_name = "N|auto", value_parser = pgs, allow_hyphen_values = true)]
    pub pgs: Option<PgsArg>,
    /// How many times what its OSDs hold its volumes may have in all, as 20 or 1.5, or none. Volumes that are there stay
    #[arg(long, value_name = "RATIO", value_parser = provision::over_commit, allow_hyphen_values = true)]
    pub over_commit: Option<OverCommitArg>,
    /// Keep volumes that are deleted from now on in the bin for so long, like 12h or 7d; 0: not at all
    #[arg(long, value_name = "TIME", value_parser = bin::retention, allow_hyphen_values = true)]
    pub bin_retention: Option<u64>,
}

#[derive(Debug, Args)]
pub struct ScopeArgs {
    /// Keep its copies on OSDs of this class only; `any` lifts that
    #[arg(long, value_parser = name)]
    class: Option<Name>,
    /// Keep its copies in this zone only, which is then its availability zone; `any` lifts that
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

/// `None`: automatic.
#[derive(Clone, Copy, Debug)]
pub struct PgsArg(pub Option<u32>);

fn pgs(text: &str) -> Result<PgsArg, String> {
    match text {
        "auto" => Ok(PgsArg(None)),
        _ => text.parse().map(|count| PgsArg(Some(count))).map_err(|_| "give a power of two, or auto".to_owned()),
    }
}
