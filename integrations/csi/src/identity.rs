//! What the plugin is and what it can do.

use crate::controller::Controller;
use crate::proto::*;
use crate::{DRIVER_NAME, Node, Result};

#[derive(Debug)]
pub struct Identity {
    pub version: &'static str,
    pub has_topology: bool,
}

impl Identity {
    pub fn get_plugin_info(&self, _: Empty) -> Result<PluginInfo> {
        Ok(PluginInfo { name: DRIVER_NAME.to_owned(), vendor_version: self.version.to_owned() })
    }

    /// The specification wants the same answer from every instance, whichever services it runs.
    pub fn get_plugin_capabilities(&self, _: Empty) -> Result<PluginCapabilities> {
        let services = [PluginService::ControllerService, PluginService::GroupControllerService]
            .into_iter()
            .chain(self.has_topology.then_some(PluginService::VolumeAccessibilityConstraints))
            .map(|service| PluginCapability { service: feature(service), volume_expansion: None });
        let expansion = PluginCapability { service: None, volume_expansion: feature(Expansion::Online) };
        Ok(PluginCapabilities { capabilities: services.chain([expansion]).collect() })
    }

    /// Does not ask the volume API: a failed probe restarts the plugin, which would not end an outage there.
    pub fn probe(&self, _: Empty) -> Result<ProbeResponse> {
        Ok(ProbeResponse { ready: Some(BoolValue { value: true }) })
    }
}

impl Controller {
    pub(crate) fn controller_get_capabilities(&self, _: Empty) -> Result<Capabilities> {
        use ControllerRpc::*;
        Ok(capabilities([
            CreateDeleteVolume,
            PublishUnpublishVolume,
            ListVolumes,
            GetCapacity,
            CreateDeleteSnapshot,
            ListSnapshots,
            CloneVolume,
            PublishReadonly,
            ExpandVolume,
            ListVolumesPublishedNodes,
            VolumeCondition,
            GetVolume,
            SingleNodeMultiWriter,
        ]))
    }

    pub(crate) fn group_controller_get_capabilities(&self, _: Empty) -> Result<Capabilities> {
        Ok(capabilities([GroupRpc::CreateDeleteGetVolumeGroupSnapshot]))
    }
}

impl Node {
    pub(crate) fn node_get_capabilities(&self, _: Empty) -> Result<Capabilities> {
        use NodeRpc::*;
        Ok(capabilities([StageUnstageVolume, GetVolumeStats, ExpandVolume, VolumeCondition, SingleNodeMultiWriter]))
    }
}

fn feature(value: impl Into<i32>) -> Option<Feature> {
    Some(Feature { r#type: value.into() })
}

fn capabilities(rpcs: impl IntoIterator<Item: Into<i32>>) -> Capabilities {
    Capabilities { capabilities: rpcs.into_iter().map(|rpc| Capability { rpc: feature(rpc) }).collect() }
}
