//! What the operator asks of `up`.

use ashlar_types::erasure::Code;
use std::net::IpAddr;
use std::path::PathBuf;

/// The default creates the usual cluster, or starts an existing one unchanged.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub gateways: Option<u8>,
    pub osds: Option<u32>,
    /// The erasure code of the first pool.
    pub code: Option<Code>,
    /// The size of each new OSD's backing file.
    pub osd_bytes: Option<u64>,
    pub preallocate: bool,
    pub disks: Vec<PathBuf>,
    pub osds_per_disk: Option<u8>,
    /// The drive that the new OSDs share as their cache.
    pub cache: Option<PathBuf>,
    /// The size of each new OSD's cache. Without `cache`, each gets a file of its own.
    pub cache_bytes: Option<u64>,
    /// Allows new disks that hold data to be formatted.
    pub wipe: bool,
    /// Supervises the daemons until SIGINT or SIGTERM, and then stops them.
    pub foreground: bool,
    /// Creates the cluster without TLS.
    pub plaintext: bool,
    /// Enables TLS on a cluster that has run without it.
    pub tls: bool,
    pub nbd_tls: bool,
    pub mirror_listen: Option<MirrorListen>,
}

#[derive(Clone, Copy, Debug)]
pub enum MirrorListen {
    Off,
    On { ip: IpAddr, port: Option<u16> },
}
