//! The arguments of `ashlar site`, and those that stretch a pool.

use super::name;
use ashlar_types::Name;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum SiteCommand {
    /// Show both sites and the witness, and what the loss of each site would cost now
    Status,
    /// Choose the site that continues when the two lose each other
    ///
    /// A site that lacks data never wins over one that has all of it.
    Prefer {
        /// Zone of the site
        #[arg(value_parser = name)]
        zone: Name,
    },
    /// Set the zone of a host without OSDs, for its gateway and its metadata node
    Place {
        /// Name of the host
        #[arg(value_parser = name)]
        host: Name,
        /// Zone of the host
        #[arg(value_parser = name, required_unless_present = "clear")]
        zone: Option<Name>,
        /// Remove the host's zone
        #[arg(long, conflicts_with = "zone")]
        clear: bool,
    },
    /// Continue in this site alone, after the metadata service has lost its majority
    ///
    /// Run it on a metadata host whose daemons are stopped. All hosts that do not take part are revoked, and keep their disks as they are. See docs/guide/sites.md.
    Takeover {
        /// Files from `ashlar site prepare-takeover`, one for each other host of this site
        #[arg(long, value_name = "FILE", num_args = 1..)]
        with: Vec<PathBuf>,
        /// Take over, without the writes that only the other site has [default: only list the risks]
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Prepare this host for a takeover by another host of its site
    ///
    /// Stop this host's daemons first. The command surveys its disks, disables its metadata node, and points its daemons at the node that takes over.
    PrepareTakeover {
        /// File to write, for `ashlar site takeover --with`
        file: PathBuf,
        /// Address of the metadata node that takes over
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        mds: String,
    },
}

#[derive(Debug, Args)]
pub struct StretchArgs {
    /// The two sites; the first stretched pool makes the first one the preferred site [default: the only two zones, or else the only two hosts]
    #[arg(long, value_name = "ZONE,ZONE", value_parser = zones)]
    pub zones: Option<[String; 2]>,
    /// Copies in each site: 1 or 2 [default: 2 if each site has two hosts, otherwise 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=2))]
    pub copies: Option<u8>,
}

fn zones(text: &str) -> Result<[String; 2], &'static str> {
    let zones: Option<Vec<String>> = text.split(',').map(|zone| name(zone).ok().map(|it| it.to_string())).collect();
    zones.and_then(|zones| zones.try_into().ok()).ok_or("expected two zones, such as east,west")
}

fn address(text: &str) -> Result<String, &'static str> {
    let is_valid = text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    is_valid.then(|| text.to_owned()).ok_or("expected HOST:PORT, such as 10.0.0.2:7400")
}
