//! Arguments of `ashlar up` and `ashlar down`.

use super::{TIMEOUT_SECONDS_MAX, size};
use ashlar_deploy::cluster_file::GATEWAYS_MAX;
use ashlar_deploy::down::STOP_SECONDS;
use ashlar_deploy::up::MirrorListen;
use clap::Args;
use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct UpArgs {
    /// Cluster directory [default: --cluster, then ~/.ashlar]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Number of OSDs; a higher number adds OSDs [default: 3, or the current number]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64), allow_hyphen_values = true)]
    pub osds: Option<u32>,
    /// Erasure code of a new cluster's default pool, such as 4+2; implies at least K+M OSDs
    #[arg(long, value_name = "K+M", allow_hyphen_values = true)]
    pub ec: Option<ashlar_types::erasure::Code>,
    /// Size of each new OSD's backing file [default: 10GiB]
    #[arg(long, value_name = "SIZE", value_parser = size, allow_hyphen_values = true)]
    pub osd_size: Option<u64>,
    /// Allocate the backing files in full instead of leaving them sparse
    #[arg(long)]
    pub preallocate: bool,
    /// Block device or file for an OSD; may be repeated
    #[arg(long, value_name = "PATH", conflicts_with_all = ["osd_size", "preallocate"])]
    pub disk: Vec<PathBuf>,
    /// Number of OSDs on each disk [default: 1, or the current number]
    #[arg(long, value_name = "N", requires = "disk", conflicts_with_all = ["cache", "cache_size", "osd_size", "preallocate"])]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=16), allow_hyphen_values = true)]
    pub osds_per_disk: Option<u8>,
    /// SSD or file to divide among the new OSDs as their cache; losing it loses them all
    #[arg(long, value_name = "PATH")]
    pub cache: Option<PathBuf>,
    /// Size of each new OSD's cache; without --cache, each gets a file of its own
    #[arg(long, value_name = "SIZE", value_parser = size, allow_hyphen_values = true)]
    pub cache_size: Option<u64>,
    /// Destroy existing data on new disks; OSDs of this cluster are not touched
    #[arg(long, requires = "disk")]
    pub wipe: bool,
    /// Number of gateways; multipath needs two [default: 1, or the current number]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(GATEWAYS_MAX)), allow_hyphen_values = true)]
    pub gateways: Option<u8>,
    /// Stay in the foreground, restart failed daemons, and stop the cluster on Ctrl-C
    #[arg(long)]
    pub foreground: bool,
    /// Create the cluster without TLS, which gives every local user full access
    #[arg(long, conflicts_with = "tls")]
    pub plaintext: bool,
    /// Enable TLS on a stopped cluster that was created without it
    #[arg(long)]
    pub tls: bool,
    /// Require TLS for NBD over TCP from now on; creates a client certificate in nbd-tls/
    #[arg(long)]
    pub nbd_tls: bool,
    /// Address on which mirror peers connect from now on, or `off`; a change restarts the API
    ///
    /// The default port is the current one, or else the first free one from 7380.
    #[arg(long, value_name = "IP[:PORT]", value_parser = mirror_listen)]
    pub mirror_listen: Option<MirrorListen>,
}

fn mirror_listen(text: &str) -> Result<MirrorListen, &'static str> {
    match (text.parse::<SocketAddr>(), text.parse()) {
        (Ok(address), _) if address.port() > 0 => Ok(MirrorListen::On { ip: address.ip(), port: Some(address.port()) }),
        (_, Ok(ip)) => Ok(MirrorListen::On { ip, port: None }),
        _ if text == "off" => Ok(MirrorListen::Off),
        _ => Err("expected an IP address with an optional port, such as 127.0.0.1 or 10.0.0.1:7380, or `off`"),
    }
}

#[derive(Debug, Args)]
pub struct DownArgs {
    /// Cluster directory [default: --cluster, then ~/.ashlar]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Seconds to wait for each daemon to exit before killing it
    #[arg(long, value_name = "SECONDS", default_value_t = STOP_SECONDS, value_parser = super::seconds_in(0..=TIMEOUT_SECONDS_MAX))]
    pub timeout: u64,
}
