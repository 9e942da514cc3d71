//! Which host or gateway has what: the facts by which the daemon decides whether a caller may ask something. Nothing here changes state.

use crate::state::ClusterState;
use ashlar_types::view::OsdInfo;
use ashlar_types::{JobId, LayerId, Name, OsdId, PgId, PoolId, SessionId, VolumeId};

impl ClusterState {
    pub fn osd_info(&self, osd: OsdId) -> Option<&OsdInfo> {
        self.placement.osds().get(&osd).map(|record| &record.value.info)
    }

    pub fn has_member_on(&self, pg: PgId, host: &str) -> bool {
        let is_there = |osd: &OsdId| self.osd_info(*osd).is_some_and(|info| info.host == host);
        self.placement.pgs().get(&pg).is_some_and(|config| config.value.members.iter().any(is_there))
    }

    pub fn id_of_pool(&self, name: &str) -> Option<PoolId> {
        self.placement.pools().iter().find(|(_, pool)| pool.value.info.name.as_str() == name).map(|(id, _)| *id)
    }

    pub fn volume_id(&self, name: &Name) -> Option<VolumeId> {
        self.volumes.named(name).map(|volume| volume.id())
    }

    pub fn is_being_deleted(&self, name: &Name) -> bool {
        self.volume(name).is_ok_and(|volume| self.backing_of(volume).floor.closed)
    }

    /// The pool and name of a volume, unless it belongs to a tenant.
    pub fn unowned_volume(&self, volume: VolumeId) -> Option<(PoolId, &Name)> {
        let backing = self.backings().get(&volume)?;
        let description = self.describe(backing);
        description.owner.is_none().then_some((backing.pool, &description.name))
    }

    pub fn has_session(&self, gateway: &str, volume: &Name, session: SessionId) -> bool {
        let Ok(volume) = self.volume(volume) else { return false };
        volume.attachments.values().any(|a| a.gateway == gateway && a.session == session)
    }

    /// Whether the gateway has the volume, or one of its snapshots, attached.
    pub fn has_attached(&self, gateway: &str, volume: VolumeId) -> bool {
        self.volumes
            .table()
            .get(&volume)
            .is_some_and(|volume| volume.attachments.values().any(|a| a.gateway == gateway))
    }

    /// Whether the gateway has the volume by an attachment whose clients may make it larger.
    pub fn may_extend(&self, gateway: &str, volume: &Name) -> bool {
        let Ok(volume) = self.volume(volume) else { return false };
        volume.own_attachments().any(|a| a.gateway == gateway && !a.read_only && a.policy().resizable)
    }

    pub fn is_worker(&self, gateway: &str, job: JobId, session: SessionId) -> bool {
        let worker = self.volumes.jobs().get(job).and_then(|job| job.worker.as_ref());
        worker.is_some_and(|worker| worker.gateway == gateway && worker.session == session)
    }

    pub fn has_volume_of(&self, gateway: &str, job: JobId) -> bool {
        self.volumes.jobs().get(job).is_some_and(|job| self.uses(gateway, job.volume))
    }

    /// Whether the gateway uses a clone that stands on this layer, directly or through other clones.
    pub fn stands_on(&self, gateway: &str, volume: VolumeId, layer: LayerId) -> bool {
        let first = self.backings().get(&volume).and_then(|it| it.clones.get(&layer));
        let mut left: Vec<_> = first.into_iter().collect();
        // O1: clones are younger than their origins, so this ends.
        while let Some(clones) = left.pop() {
            if clones.iter().any(|clone| self.uses(gateway, *clone)) {
                return true;
            }
            left.extend(clones.iter().filter_map(|clone| self.backings().get(clone)).flat_map(|c| c.clones.values()));
        }
        false
    }

    /// Whether the gateway reads or writes the volume, also as the ancestor of a clone.
    pub fn needs_key(&self, gateway: &str, volume: VolumeId) -> bool {
        let Some(backing) = self.backings().get(&volume) else { return false };
        self.uses(gateway, volume) || backing.clones.keys().any(|layer| self.stands_on(gateway, volume, *layer))
    }

    /// By an attachment, or for a job.
    fn uses(&self, gateway: &str, volume: VolumeId) -> bool {
        let jobs = self.volumes.jobs().of(volume).into_iter().chain(self.copy_job_of(volume));
        jobs.filter_map(|job| job.worker.as_ref()).any(|worker| worker.gateway == gateway)
            || self.volumes.table().get(&volume).is_some_and(|v| v.attachments.values().any(|a| a.gateway == gateway))
    }
}
