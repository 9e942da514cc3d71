//! Layer queries that need only the layers above a snapshot (docs/decisions/030-differences.md).
//!
//! An OSD resolves a request through the whole stack of its session. These queries therefore use a second session, whose
//! stack ends above the snapshot. If that is not available, the volume's own session answers them, at a higher cost.

use super::cluster::Cluster;
use super::disk::Disk;
use super::observer::{DiskId, DiskState, open_changes};
use super::volume::GrantedBy;
use ashlar_types::control::AttachGrant;
use ashlar_types::{BlockError, DiskName, LayerExtent, LayerId, VolumeId};
use ashlar_wire_control::ControlClientError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// An attached volume must keep working while the metadata service is down.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a session, or the failure to open it, is kept.
const KEPT_FOR: Duration = Duration::from_secs(30);

pub(super) struct Changes {
    cluster: Cluster,
    name: DiskName,
    volume: VolumeId,
    /// `None` for an attachment, whose grant has no snapshot id.
    id: Option<DiskId>,
    /// The top layer of a snapshot.
    frozen_top: Option<LayerId>,
    sessions: Mutex<BTreeMap<LayerId, Option<Disk>>>,
}

impl Changes {
    pub(super) fn new(cluster: &Cluster, grant: &AttachGrant, granted_by: &GrantedBy) -> Changes {
        let id = match granted_by {
            GrantedBy::Observer(id) | GrantedBy::Changes(id, _) | GrantedBy::Snapshot(id) => Some(*id),
            GrantedBy::Attachment(_) | GrantedBy::Clones(_) | GrantedBy::Job(_) | GrantedBy::Copy(..) => None,
        };
        let frozen_top = grant.name.snapshot.as_ref().and(grant.layers.first().copied());
        let (cluster, name, sessions) = (cluster.clone(), grant.name.clone(), Mutex::default());
        Changes { cluster, name, volume: grant.volume, id, frozen_top, sessions }
    }

    /// `None`: the volume's own session has to answer, and reports the error if there is one.
    pub(super) async fn query(self: &Arc<Self>, above: LayerId, offset: u64, len: u64) -> Option<Vec<LayerExtent>> {
        // A lower id proves nothing: the snapshot may have migrated since, and then has newer layers.
        if self.frozen_top == Some(above) {
            return Some(vec![LayerExtent { len, layer: None, has_data: false }]);
        }
        let session = self.session(above).await?;
        let failed =
            |error: &BlockError| tracing::debug!(volume = %self.name, %error, "cannot query the changed layers");
        session.layers(offset, len, false).await.inspect_err(failed).ok()
    }

    async fn session(self: &Arc<Self>, above: LayerId) -> Option<Disk> {
        let mut sessions = self.sessions.lock().await;
        if let Some(known) = sessions.get(&above) {
            return known.clone();
        }
        let opened = tokio::time::timeout(OPEN_TIMEOUT, self.open(above)).await.ok().flatten();
        sessions.insert(above, opened.clone());
        let changes = Arc::downgrade(self);
        tokio::spawn(async move {
            tokio::time::sleep(KEPT_FOR).await;
            if let Some(changes) = changes.upgrade() {
                changes.sessions.lock().await.remove(&above);
            }
        });
        opened
    }

    async fn open(&self, above: LayerId) -> Option<Disk> {
        let id = match self.id {
            Some(id) => id,
            None => {
                DiskState::look(&self.cluster, &self.name).await.ok().filter(|now| now.id.volume == self.volume)?.id
            }
        };
        let opened = open_changes(&self.cluster, &self.name, id, above).await;
        let failed =
            |error: &ControlClientError| tracing::debug!(volume = %self.name, ?error, "cannot open the changed layers");
        Some(Disk::over(opened.inspect_err(failed).ok()?))
    }
}

impl std::fmt::Debug for Changes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Changes").field("name", &self.name).finish_non_exhaustive()
    }
}
