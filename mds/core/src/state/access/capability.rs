//! Who may use the data path: the keys that sign grants (docs/internals/replication.md#fencing), and whether it runs
//! over TLS.
//! Y1: keys leave in one answer only, that to `CapabilityKeys`. The view has the number of the current one.
//! Y2: a key is in the ring for one rotation before it signs, and for one after.
//! When keys are rotated: node/keys.rs.

use crate::state::{ClusterState, Outcome, not_found, unavailable};
use ashlar_types::capability::{DataPath, KeyRing};
use ashlar_types::control::{AttachGrant, ControlReply, SnapshotState};
use ashlar_types::{LayerId, Level, Revision, SnapshotId, VolumeId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct DataAccess {
    keys: Option<KeyRing>,
    tls: bool,
}

/// TLS between hosts is on wherever it can be, unless an operator has turned it off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct DefaultTls {
    has_certificates: bool,
    is_turned_off: bool,
}

impl ClusterState {
    pub(crate) fn has_certificates(&self) -> bool {
        self.access.default_tls.has_certificates
    }

    pub(crate) fn keys(&self) -> Option<&KeyRing> {
        self.access.data_access.keys.as_ref()
    }

    pub(in crate::state) fn data_path_since(&self, revision: Revision) -> DataPath {
        DataPath {
            key: self.keys().map(|keys| keys.number),
            tls: self.access.data_access.tls,
            eras: self.history.eras_since(revision),
            tls_between_hosts: self.access.default_tls.has_certificates && !self.access.default_tls.is_turned_off,
        }
    }

    /// Y2: of two rotations that were proposed from the same ring, the first counts.
    pub(in crate::state) fn keys_rotate(&mut self, keys: KeyRing) -> Outcome {
        if self.keys().is_some_and(|old| old.rotated(keys.next) != keys) {
            return self.unchanged();
        }
        self.access.data_access.keys = Some(keys);
        self.touch_view();
        self.done()
    }

    pub(in crate::state) fn data_tls_set(&mut self, on: bool) -> Outcome {
        self.change_tls(
            on,
            DefaultTls { is_turned_off: !on && self.level() >= Level::EIGHT, ..self.access.default_tls },
        )
    }

    pub(in crate::state) fn data_tls_reset(&mut self) -> Outcome {
        self.change_tls(false, DefaultTls { is_turned_off: false, ..self.access.default_tls })
    }

    pub(in crate::state) fn certificates_found(&mut self, has_certificates: bool) -> Outcome {
        self.change_tls(self.access.data_access.tls, DefaultTls { has_certificates, ..self.access.default_tls })
    }

    fn change_tls(&mut self, everywhere: bool, default: DefaultTls) -> Outcome {
        if (self.access.data_access.tls, self.access.default_tls) == (everywhere, default) {
            return self.unchanged();
        }
        (self.access.data_access.tls, self.access.default_tls) = (everywhere, default);
        self.touch_view();
        self.done()
    }

    pub(in crate::state) fn capability_keys(&self) -> Outcome {
        self.keys()
            .cloned()
            .map(ControlReply::CapabilityKeys)
            .ok_or_else(|| not_found("key ring of cluster", self.cluster))
    }

    /// The top layer of a volume changes, and no floor fences who has no attachment: so this grant gives no data.
    pub(in crate::state) fn layers_grant(
        &self,
        volume: VolumeId,
        snapshot: Option<SnapshotId>,
        above: LayerId,
    ) -> Outcome {
        let record = self.listed_volume(volume).ok_or_else(|| not_found("volume", volume))?;
        let backing = self.backing_of(record);
        let (top, size) = match snapshot {
            None => (backing.top, record.size),
            Some(id) => {
                let found = record.snapshots.values().find(|snapshot| snapshot.id == id);
                found.map(|snapshot| (snapshot.layer, snapshot.size)).ok_or_else(|| not_found("snapshot", id))?
            }
        };
        // A session of the old pool would miss the first writes to the new one.
        if self.ready_target_of(volume).is_some() || self.lacks_changes(backing, top, above) {
            return Err(unavailable(format!(
                "the changes of volume {} cannot be listed until its migration ends; see `ashlar job list`",
                record.name
            )));
        }
        let mut grant = AttachGrant { base: None, ..self.unattached_grant(backing, top, size) };
        grant.layers.retain(|layer| *layer > above);
        if grant.layers.is_empty() {
            return Err(not_found("layer above", above));
        }
        Ok(ControlReply::Opened(self.with_capability(grant, true)))
    }

    pub(in crate::state) fn snapshot_grant(&self, volume: VolumeId, id: SnapshotId) -> Outcome {
        let backing = self.backings().get(&volume).ok_or_else(|| not_found("volume", volume))?;
        let snapshot =
            self.volumes.table().get(&volume).and_then(|it| it.snapshots.values().find(|snapshot| snapshot.id == id));
        let snapshot = snapshot.ok_or_else(|| not_found("snapshot", id))?;
        if backing.snapshot_state(snapshot) == SnapshotState::Creating {
            let name = &self.describe(backing).name;
            return Err(unavailable(format!("snapshot {name}@{} is still being created", snapshot.name)));
        }
        let grant = self.signed(self.unattached_grant(backing, snapshot.layer, snapshot.size));
        Ok(self.granting(volume, ControlReply::Opened(grant)))
    }

    pub(in crate::state) fn signed(&self, grant: AttachGrant) -> AttachGrant {
        self.with_capability(grant, false)
    }

    fn with_capability(&self, grant: AttachGrant, layers_only: bool) -> AttachGrant {
        let capability = self.keys().map(|keys| ashlar_wire::capability_of(&grant, layers_only, self.cluster, keys));
        AttachGrant { capability: capability.map(Box::new), ..grant }
    }
}
