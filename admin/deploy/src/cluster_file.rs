//! `cluster.toml`: what a one-machine cluster's folder consists of. `up` writes it, every command reads it.
//! It is replaced as a whole, by a rename, so that a crash leaves the old or the new one.

use crate::config::parse_cluster;
use crate::error::DeployError;
use crate::keyring::Keyring;
use crate::layout::{Layout, Service};
use crate::up::site::Site;
use ashlar_system::atomic_file::{self, Options};
use ashlar_system::private_file::create_directories;
use ashlar_types::nvme::Fabric;
use ashlar_types::{ClusterId, MdsId, OsdId};
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::{Path, PathBuf};

const VERSION: u32 = 1;
/// The first OSD's, and the next free ones for the others.
const OSD_PORT: u16 = 7410;
/// More on one machine serve nobody better.
pub const GATEWAYS_MAX: u8 = 8;

fn usual_osd_port() -> u16 {
    OSD_PORT
}

// serde hands fields over by reference.
#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_usual_osd_port(port: &u16) -> bool {
    *port == OSD_PORT
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterFile {
    /// Of this file's form.
    pub version: u32,
    /// The cluster's identity, 32 hexadecimal digits.
    pub cluster: String,
    /// Whether its daemons have credentials.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tls: bool,
    /// Where `up` begins to look for OSDs' ports, for who keeps a range for this cluster.
    #[serde(default = "usual_osd_port", skip_serializing_if = "is_usual_osd_port")]
    pub osd_port_first: u16,
    /// Given out by the metadata service for disks that were refused in the end; the next OSDs get them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub osd_ids_unused: Vec<OsdId>,
    pub gateway: GatewayEntry,
    /// From the second on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more_gateways: Vec<GatewayEntry>,
    /// A cluster that was made before there was one gets it from the next `up`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<ApiEntry>,
    pub mds: Vec<MdsEntry>,
    /// The addresses of metadata nodes that run outside the directory, from `site.toml`.
    #[serde(skip)]
    pub other_mds: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub osd: Vec<OsdEntry>,
    /// OSDs that `up` has begun to add; after a crash the next `up` finishes them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<PendingOsd>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MdsEntry {
    pub id: MdsId,
    /// `HOST:PORT` of the control protocol.
    pub address: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OsdEntry {
    pub id: OsdId,
    /// `HOST:PORT` of the data protocol.
    pub address: String,
    /// A block device or a file.
    pub disk: PathBuf,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<PathBuf>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PendingOsd {
    /// Set as soon as the metadata service has given one out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<OsdId>,
    /// As given with `--disk`; otherwise a file in the OSD's folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<PathBuf>,
    /// Of that file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    #[serde(default)]
    pub preallocate: bool,
    /// The size of its part, if it shares the disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part_bytes: Option<u64>,
    /// The size of its cache, if it gets one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache_bytes: Option<u64>,
    /// As given with `--cache`; otherwise the cache is a file in the OSD's directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<PathBuf>,
    /// Not kept for the next `up`: by then the path may name another device.
    #[serde(skip)]
    pub wipe: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GatewayEntry {
    pub name: String,
    /// `HOST:PORT` of NBD.
    pub nbd: String,
    pub nbd_socket: PathBuf,
    /// `HOST:PORT` of iSCSI. A cluster that was made before there was one gets it from the next `up`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iscsi: Option<String>,
    /// `HOST:PORT` of NVMe/TCP. Like `iscsi`, it is added if it is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nvme: Option<String>,
}

impl GatewayEntry {
    pub(crate) fn portal_mut(&mut self, fabric: Fabric) -> &mut Option<String> {
        match fabric {
            Fabric::Iscsi => &mut self.iscsi,
            Fabric::Nvme => &mut self.nvme,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApiEntry {
    /// `HOST:PORT` of HTTP.
    pub address: String,
}

impl ClusterFile {
    pub fn new(cluster: ClusterId, mds: MdsEntry, gateway: GatewayEntry) -> ClusterFile {
        ClusterFile {
            version: VERSION,
            cluster: cluster.to_string(),
            tls: false,
            osd_port_first: OSD_PORT,
            osd_ids_unused: Vec::new(),
            gateway,
            more_gateways: Vec::new(),
            api: None,
            mds: vec![mds],
            other_mds: Vec::new(),
            osd: Vec::new(),
            pending: Vec::new(),
        }
    }

    /// `None` where there is no cluster.
    pub fn load(layout: &Layout) -> Result<Option<ClusterFile>, DeployError> {
        let path = layout.cluster_file();
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(DeployError::File { action: "read", path, source }),
        };
        let mut cluster: ClusterFile = from_toml(&path, &text)?;
        if cluster.version != VERSION {
            let reason = format!(
                "unsupported file version {}; this version of ashlar supports version {VERSION}",
                cluster.version
            );
            return Err(DeployError::Config { path, reason });
        }
        if cluster.more_gateways.len() >= usize::from(GATEWAYS_MAX) {
            return Err(DeployError::Config { path, reason: format!("lists more than {GATEWAYS_MAX} gateways") });
        }
        cluster.other_mds = Site::load(layout, &cluster).other_mds;
        Ok(Some(cluster))
    }

    pub fn save(&self, layout: &Layout) -> Result<(), DeployError> {
        let text = format!("# The daemons and disks of this cluster. Written by `ashlar up`.\n{}", to_toml(self));
        replace_file(&layout.cluster_file(), &text)
    }

    pub fn id(&self, layout: &Layout) -> Result<ClusterId, DeployError> {
        parse_cluster(&self.cluster).map_err(|reason| DeployError::Config { path: layout.cluster_file(), reason })
    }

    pub fn keyring(&self, layout: &Layout) -> Option<Keyring> {
        self.tls.then(|| Keyring::below(layout.root()))
    }

    pub fn mds_addresses(&self) -> Vec<String> {
        self.mds.iter().map(|mds| mds.address.clone()).chain(self.other_mds.iter().cloned()).collect()
    }

    /// In the order in which they start: who is needed first, first.
    pub fn services(&self) -> Vec<Service> {
        let mds = self.mds.iter().map(|mds| Service::Mds(mds.id));
        let osds = self.osd.iter().map(|osd| Service::Osd(osd.id));
        let api = self.api.iter().map(|_| Service::Api);
        mds.chain(osds).chain(self.gateways().map(|(service, _)| service)).chain(api).collect()
    }

    pub fn gateways(&self) -> impl Iterator<Item = (Service, &GatewayEntry)> {
        let numbers = (1..=GATEWAYS_MAX).map(Service::Gateway);
        numbers.zip([&self.gateway].into_iter().chain(&self.more_gateways))
    }

    pub fn gateway_count(&self) -> u8 {
        u8::try_from(self.gateways().count()).expect("at most 8")
    }

    /// By its number, which is at most their count.
    pub fn gateway(&self, number: u8) -> &GatewayEntry {
        if number == 1 { &self.gateway } else { &self.more_gateways[usize::from(number) - 2] }
    }

    pub fn gateway_mut(&mut self, number: u8) -> &mut GatewayEntry {
        if number == 1 { &mut self.gateway } else { &mut self.more_gateways[usize::from(number) - 2] }
    }

    /// Refuses an OSD that is not of this folder.
    pub fn osd_service(&self, id: OsdId) -> Result<Service, DeployError> {
        let service = Service::Osd(id);
        if self.osd.iter().any(|osd| osd.id == id) {
            return Ok(service);
        }
        let ids: Vec<String> = self.osd.iter().map(|osd| osd.id.to_string()).collect();
        let have = if ids.is_empty() { "none yet".to_owned() } else { ids.join(", ") };
        Err(DeployError::UnknownService { service, have })
    }
}

/// Reads TOML; an error names the file, the line and what is wrong there, in one line.
pub fn from_toml<T: serde::de::DeserializeOwned>(path: &Path, text: &str) -> Result<T, DeployError> {
    toml::from_str(text).map_err(|error| {
        let line = error.span().map_or(1, |span| text[..span.start.min(text.len())].matches('\n').count() + 1);
        DeployError::Config { path: path.to_owned(), reason: format!("line {line}: {}", error.message()) }
    })
}

pub fn to_toml<T: Serialize>(value: &T) -> String {
    toml::to_string(value).expect("our own structures have a TOML form")
}

/// Puts `text` in the place of `path`, durably.
pub fn replace_file(path: &Path, text: &str) -> Result<(), DeployError> {
    create_directories(atomic_file::directory_of(path))
        .and_then(|()| atomic_file::replace(path, text.as_bytes(), Options { mode: 0o644, ..Options::PRIVATE }))
        .map_err(|source| DeployError::File { action: "write", path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> ClusterFile {
        let gateway = GatewayEntry {
            name: "gw".into(),
            nbd: "127.0.0.1:10809".into(),
            nbd_socket: "/c/nbd.sock".into(),
            iscsi: None,
            nvme: None,
        };
        ClusterFile::new(ClusterId(7), MdsEntry { id: MdsId(1), address: "127.0.0.1:7400".into() }, gateway)
    }

    #[test]
    fn what_is_saved_is_loaded() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let layout = Layout::new(folder.path()).expect("absolute");
        assert!(ClusterFile::load(&layout).expect("readable").is_none());
        let mut cluster = example();
        cluster.osd.push(OsdEntry {
            id: OsdId(1),
            address: "127.0.0.1:7410".into(),
            disk: "/c/osd.1/disk".into(),
            cache: None,
        });
        cluster.osd_ids_unused.push(OsdId(2));
        cluster.more_gateways.push(GatewayEntry { name: "gateway.2".into(), ..cluster.gateway.clone() });
        cluster.save(&layout).expect("writable");
        assert_eq!(ClusterFile::load(&layout).expect("readable"), Some(cluster));
    }

    #[test]
    fn a_damaged_file_is_named_with_its_line() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let layout = Layout::new(folder.path()).expect("absolute");
        std::fs::write(layout.cluster_file(), "version = 1\nmds = 3\n").expect("writable");
        let error = ClusterFile::load(&layout).expect_err("damaged").one_line();
        assert!(error.contains("cluster.toml: line 2"), "{error}");
    }

    #[test]
    fn an_unknown_osd_is_refused_by_name() {
        let error = example().osd_service(OsdId(9)).expect_err("unknown").one_line();
        assert_eq!(error, "osd.9 is not in this cluster directory, which has none yet");
    }
}
