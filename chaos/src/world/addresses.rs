//! Where OSDs listen, and what their hosts are called. A connection to an address that an OSD has left times out.

use super::World;
use crate::net::ProcId;
use ashlar_types::OsdId;
use std::collections::BTreeMap;

/// What differs from the start. An OSD registers it when it starts.
#[derive(Debug, Default)]
pub(super) struct HostChanges {
    pub addresses: BTreeMap<OsdId, String>,
    pub names: BTreeMap<u32, String>,
}

impl World {
    pub(super) fn address_of(&self, osd: OsdId) -> String {
        self.host_changes.addresses.get(&osd).cloned().unwrap_or_else(|| format!("osd-{}", osd.0))
    }

    pub(super) fn host_name_of(&self, osd: OsdId) -> String {
        let host = self.host_of(osd);
        self.host_changes.names.get(&host).cloned().unwrap_or_else(|| format!("host-{host}"))
    }

    pub(super) fn dial(&mut self, from: ProcId, osd: OsdId, address: &str) {
        let has_left = self.host_changes.addresses.get(&osd).is_some_and(|current| current != address);
        self.net.dial(self.now, from, osd, has_left);
    }
}
