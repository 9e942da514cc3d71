//! Arguments of `ashlar mirror peer`.

use super::host::lifetime;
use super::job::{Rate, rate};
use super::name;
use ashlar_mirror_link::pairing::PairOptions;
use ashlar_mirror_link::{PeerChange, Token};
use ashlar_types::Name;
use clap::{ArgGroup, Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum PeerCommand {
    /// Create a single-use token that lets another cluster pair with this one
    ///
    /// The token replaces any earlier token for the same name.
    Token {
        #[command(flatten)]
        pair: PairArgs,
        /// Lifetime of the token
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = lifetime)]
        expires: u64,
    },
    /// Pair with the cluster that created a token
    ///
    /// The command checks that both directions connect, and can be repeated if it is interrupted.
    Add {
        #[command(flatten)]
        pair: PairArgs,
        /// Token from `ashlar mirror peer token`; `-` reads it from stdin, hidden from other users
        #[arg(required = true)]
        token: Vec<String>,
        #[command(flatten)]
        settings: PeerSettings,
    },
    /// List peers and unused tokens, and test the connection to each peer
    List,
    /// Change a peer's address, bandwidth limit or pool
    #[command(group = ArgGroup::new("change").required(true).multiple(true).args(["address", "bandwidth", "pool", "any_pool"]))]
    Set {
        /// Name of the peer
        #[arg(value_parser = name)]
        peer: Name,
        #[command(flatten)]
        settings: PeerSettings,
    },
    /// Remove a peer and close its connections, or cancel a token
    Remove {
        /// Name of the peer
        #[arg(value_parser = name)]
        peer: Name,
        /// Remove the peer even if it has mirrors, which then stop and keep their data
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub struct PairArgs {
    /// Name by which this cluster will know the other one
    #[arg(value_parser = new_name)]
    pub peer: Name,
    /// Address at which the other cluster reaches this one [default: from the API's configuration]
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Give the name, settings and mirrors of an earlier peer to the other cluster, such as a rebuilt site
    #[arg(long)]
    replace: bool,
}

#[derive(Debug, Args)]
pub struct PeerSettings {
    /// Address at which this cluster reaches the peer, instead of the one from pairing
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<String>,
    /// Limit for each direction in bytes per second (at least 64KiB), or `none`
    #[arg(long, value_name = "RATE", value_parser = bandwidth, allow_hyphen_values = true)]
    bandwidth: Option<Rate>,
    /// Pool for the peer's new replicas in this cluster, whichever pool the peer asks for
    #[arg(long, value_parser = name)]
    pool: Option<Name>,
    /// Let the peer choose the pool of its replicas, which is the default
    #[arg(long, conflicts_with = "pool")]
    any_pool: bool,
}

impl PairArgs {
    pub fn options(&self) -> PairOptions {
        PairOptions { advertise: self.advertise.clone(), replace: self.replace }
    }
}

impl From<PeerSettings> for PeerChange {
    fn from(PeerSettings { address, bandwidth, pool, any_pool }: PeerSettings) -> PeerChange {
        PeerChange {
            address,
            bandwidth: bandwidth.map(|rate| rate.0),
            pool: (any_pool || pool.is_some()).then_some(pool),
        }
    }
}

fn new_name(text: &str) -> Result<Name, String> {
    if text == "-" || text.parse::<Token>().is_ok() {
        return Err("put a name for the other cluster before the token".into());
    }
    name(text).map_err(|error| error.to_string())
}

/// Also accepts the form that `peer list` prints.
fn bandwidth(text: &str) -> Result<Rate, String> {
    rate(text.strip_suffix("/s").unwrap_or(text))
}
