//! The configuration file of `ashlar csi`.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CsiConfig {
    pub socket: PathBuf,
    /// Whether to serve the controller and the group controller.
    #[serde(default)]
    pub controller: bool,
    /// Whether to release the volumes of unreachable nodes, through the Kubernetes API.
    #[serde(default)]
    pub failover: bool,
    /// Whether volumes are tied to their availability zones.
    #[serde(default)]
    pub topology: bool,
    pub node: Option<NodeConfig>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    pub state_directory: PathBuf,
    /// Entered at the start, so that all other paths and all programs are the host's.
    pub mount_namespace: Option<PathBuf>,
    pub initiator_file: PathBuf,
    pub multipath: bool,
    pub zone: Option<String>,
    /// The configuration of the host's gateway. If it exists, and the kernel has ublk, volumes become its devices.
    pub gateway_config: Option<PathBuf>,
}

impl Default for NodeConfig {
    fn default() -> NodeConfig {
        NodeConfig {
            state_directory: "/var/lib/kubelet/plugins/csi.ashlar.io/volumes".into(),
            mount_namespace: None,
            initiator_file: "/etc/iscsi/initiatorname.iscsi".into(),
            multipath: true,
            zone: None,
            gateway_config: None,
        }
    }
}

impl CsiConfig {
    pub fn check(&self) -> Result<(), &'static str> {
        match &self.node {
            _ if !self.socket.is_absolute() => Err("socket must be an absolute path, without unix://"),
            _ if self.failover && !self.controller => Err("failover needs controller = true"),
            None if !self.controller => Err("there is nothing to serve; set controller = true or add a [node] table"),
            Some(node) if !node.state_directory.is_absolute() => Err("node.state_directory must be an absolute path"),
            Some(NodeConfig { gateway_config: Some(path), .. }) if !path.is_absolute() => {
                Err("node.gateway_config must be an absolute path")
            }
            Some(node) if node.zone.as_deref() == Some("") => Err("node.zone must not be empty"),
            Some(node) if node.zone.is_some() != self.topology => Err("node.zone and topology = true need each other"),
            _ => Ok(()),
        }
    }
}
