//! Owners: which volumes belong to tenants of the volume API (docs/internals/ownership.md).
//! W1: a volume gets or loses its owner in the log entry that writes or deletes the API's record of it.
//! W2: any other entry that changes an owned volume also writes a report. The API's transactions require that no record has changed, so
//! none of them can act on an outdated name, size or quota.
//! W3: a records transaction writes no report. The API applies its own transactions to its cache without reading them back.

use super::volume::Volume;
use crate::state::{ClusterState, limit, wrong_state};
use ashlar_types::control::{ControlError, ControlRequest};
use ashlar_types::owner::{
    BINNED_VOLUMES, ClaimStatus, Event, INSTANCES, Owner, REPORTS, Report, SNAPSHOTS, SnapshotClaim, VOLUMES,
    VolumeClaim, VolumeFacts, gibibytes,
};
use ashlar_types::records::RecordKey;
use ashlar_types::{Level, Name, Revision, VolumeId};
use std::collections::BTreeMap;

/// The owned volumes that the current command has changed, by API id. Empty between commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::state) struct Touched(BTreeMap<String, VolumeId>);

/// The changes of ownership in one records transaction.
#[derive(Debug, Default)]
pub(in crate::state) struct Claims {
    volumes: Vec<VolumeClaim>,
    snapshots: Vec<SnapshotClaim>,
    released: Vec<VolumeId>,
}

impl ClusterState {
    /// Marks a volume for a report at the end of the command, if it has an owner.
    pub(in crate::state) fn touch_owned(&mut self, volume: VolumeId) {
        if let Some(id) = self.describe(self.backing(volume)).owner.as_ref().map(|owner| owner.id.clone()) {
            self.volumes.touched.0.insert(id, volume);
        }
    }

    /// Takes a volume from its tenant, to whom it counts as deleted. Its API id is then free for another volume.
    pub(in crate::state) fn disown(&mut self, volume: VolumeId) {
        if let Some(owner) = self.volume_mut(volume).owner.take() {
            self.volumes.touched.0.remove(&owner.id);
            self.report_to_api(owner.id, Event::VolumeDeleted);
        }
    }

    /// Writes the reports of the current command (W2).
    pub(in crate::state) fn report_touched(&mut self) {
        for (id, volume) in std::mem::take(&mut self.volumes.touched.0) {
            let event = match self.backings().get(&volume) {
                None => Event::VolumeDeleted,
                Some(backing) if !backing.has_volume() || backing.floor.closed => {
                    self.volumes.table.description_mut(volume).owner = None;
                    Event::VolumeDeleted
                }
                Some(_) => self.event_of(volume),
            };
            self.report_to_api(id, event);
        }
    }

    fn event_of(&self, volume: VolumeId) -> Event {
        if self.is_in_bin(volume) {
            return Event::VolumeInBin;
        }
        let volume = &self.volumes.table[&volume];
        let claimed = volume.snapshots.iter().filter_map(|(name, of)| Some((of.owner.clone()?, name.clone())));
        Event::VolumeChanged(VolumeFacts {
            name: volume.name.clone(),
            pool: self.placement.pool(self.backing_of(volume).pool).info.name.clone(),
            size: gibibytes(volume.size),
            snapshots: claimed.collect(),
        })
    }

    /// Writes one report for the whole pool, unless the cluster has no API that would ever delete it.
    pub(in crate::state) fn report_pool_rename(&mut self, from: &Name, to: &Name) {
        if from != to && self.records_below(INSTANCES).next().is_some() {
            let event = Event::PoolRenamed { from: from.clone(), to: to.clone() };
            self.report_to_api(format!("pool-{}", self.applied), event);
        }
    }

    fn report_to_api(&mut self, id: String, event: Event) {
        const { assert!(REPORTS.len() <= VOLUMES.len()) };
        let key = RecordKey::new(&format!("{REPORTS}{id}")).expect("the id is part of a valid key of this length");
        let report = Report { id, revision: Revision(self.applied), event };
        self.access.put_record(report.revision, key, serde_json::to_vec(&report).expect("a report has a JSON form"));
    }

    /// Collects the claims of a transaction, before its command takes any name away.
    ///
    /// A new record without a command manages an existing volume or snapshot. That had no owner, so W2 has not protected what the API read
    /// about it. The transaction is refused if the record is outdated.
    pub(in crate::state) fn check_claims(
        &self,
        has_command: bool,
        put: &[(RecordKey, Vec<u8>)],
        delete: &[RecordKey],
    ) -> Result<Claims, ControlError> {
        let mut claims = Claims::default();
        if !self.rules().has_owners() {
            return Ok(claims);
        }
        // While a volume has a report, the names in its records may belong to other volumes.
        let is_current = |id: &str| self.record(&format!("{REPORTS}{id}")).is_none();
        for (key, value) in put {
            let is_new = || self.record(key.as_str()).is_none();
            let is_managed = |status| !has_command && status == ClaimStatus::Exists && is_new();
            if let Some(claim) = volume_claim(key.as_str(), value).filter(|claim| is_current(&claim.id)) {
                let volume = self.claimable(&claim);
                if is_managed(claim.status) && !volume.is_some_and(|volume| self.matches_claim(volume, &claim)) {
                    return Err(outdated("volume", &claim.cluster_name));
                }
                claims.volumes.push(claim);
            } else if let Some(claim) = snapshot_claim(key.as_str(), value)
                && is_new()
                && is_current(&claim.volume_id)
            {
                let volume = self.owned_by(&claim.volume_id);
                if is_managed(claim.status) && volume.is_some_and(|of| !of.snapshots.contains_key(&claim.cluster_name))
                {
                    return Err(outdated("snapshot", &claim.cluster_name));
                }
                claims.snapshots.push(claim);
            }
        }
        let deleted = delete.iter().filter_map(|key| self.owned_by(key.as_str().strip_prefix(VOLUMES)?));
        for volume in deleted {
            let key = volume.owner.as_ref().map(|owner| format!("{BINNED_VOLUMES}{}", owner.id));
            // A volume whose record is set aside for the bin keeps its owner.
            if self.level() < Level::EIGHT || put.iter().all(|(it, _)| Some(it.as_str()) != key.as_deref()) {
                claims.released.push(volume.id());
            }
        }
        Ok(claims)
    }

    /// Refuses a tenant's deletion that would take other people's snapshots along, or whose records say that the volume is
    /// in the bin although the pool would not keep it. The API then chooses another way (`Removal::after`).
    pub(in crate::state) fn check_tenant_deletion(
        &self,
        command: &ControlRequest,
        claims: &Claims,
    ) -> Result<(), ControlError> {
        use ControlRequest as R;
        let (R::VolumeDelete { name, .. } | R::VolumeToBin { name, .. }) = command else { return Ok(()) };
        let Ok(volume) = self.volume(name) else { return Ok(()) };
        let is_released = claims.released.contains(&volume.id());
        // The records of a volume with many snapshots are set aside in later transactions.
        let is_set_aside = !is_released && volume.owner.is_some() && matches!(command, R::VolumeToBin { .. });
        if self.level() < Level::EIGHT || !is_set_aside && !is_released {
            return Ok(());
        }
        let has_own_retention = matches!(command, R::VolumeToBin { retention: Some(_), .. });
        let foreign = volume.snapshots.values().find(|it| it.owner.is_none() && self.undo_of(it).is_none());
        if let Some(snapshot) = foreign.filter(|_| !has_own_retention) {
            return Err(wrong_state(format!("snapshot {name}@{} is not the tenant's", snapshot.name)));
        }
        let is_kept = has_own_retention || self.retention_for(volume).is_some();
        if is_set_aside && (!is_kept || self.is_being_created(volume.id())) {
            return Err(limit(format!("the bin does not keep volume {name}")));
        }
        Ok(())
    }

    /// Sets and clears owners after the transaction's command and records have been applied (W1, W3).
    pub(in crate::state) fn apply_claims(&mut self, claims: Claims) {
        self.volumes.touched.0.clear();
        for volume in claims.released {
            if self.backings().contains_key(&volume) {
                self.volumes.table.description_mut(volume).owner = None;
            }
            if let Some(record) = self.volumes.table.get_mut(&volume) {
                record.snapshots.values_mut().for_each(|snapshot| snapshot.owner = None);
            }
        }
        for claim in claims.volumes {
            if let Some(volume) = self.claimable(&claim).map(|volume| volume.id()) {
                self.bind_volume(volume, claim);
            }
        }
        for claim in claims.snapshots {
            if let Some(volume) = self.owned_by(&claim.volume_id).map(|volume| volume.id()) {
                self.bind_snapshot(volume, &claim);
            }
        }
    }

    /// Binds the records of 0.1.0 by name, and reports the volumes that operators have changed since.
    pub(in crate::state) fn adopt_owners(&mut self) {
        let in_bin = self.volumes.table.values().filter(|volume| self.is_in_bin(volume.id()));
        let mut in_bin: BTreeMap<Name, VolumeId> = in_bin.map(|volume| (volume.name.clone(), volume.id())).collect();
        let mut adopted = BTreeMap::new();
        for claim in self.stored_claims(VOLUMES, volume_claim) {
            let listed = self.claimable(&claim);
            let is_unchanged = listed.is_some_and(|volume| self.matches_claim(volume, &claim));
            match listed.map(|volume| volume.id()).or_else(|| in_bin.remove(&claim.cluster_name)) {
                Some(volume) => {
                    adopted.insert(claim.id.clone(), volume);
                    self.bind_volume(volume, claim);
                    if !is_unchanged {
                        self.touch_owned(volume);
                    }
                }
                None if claim.status == ClaimStatus::Exists => self.report_to_api(claim.id, Event::VolumeMissing),
                None => {}
            }
        }
        for claim in self.stored_claims(SNAPSHOTS, snapshot_claim) {
            if let Some(&volume) = adopted.get(&claim.volume_id)
                && !self.bind_snapshot(volume, &claim)
            {
                self.touch_owned(volume);
            }
        }
    }

    fn stored_claims<T>(&self, prefix: &str, parse: fn(&str, &[u8]) -> Option<T>) -> Vec<T> {
        self.records_below(prefix).filter_map(|(_, record)| parse(record.key.as_str(), &record.value)).collect()
    }

    /// Returns the volume that a claim names, unless it is being deleted or has another owner.
    fn claimable(&self, claim: &VolumeClaim) -> Option<&Volume> {
        let volume = self.volumes.table.by_stable_id(*self.volumes.names.get(&claim.cluster_name)?);
        (!self.backing_of(volume).floor.closed && volume.owner.as_ref().is_none_or(|owner| owner.id == claim.id))
            .then_some(volume)
    }

    /// Returns the volume with this API id. One in the bin is not found, so it keeps its owner when the API sets its record aside.
    fn owned_by(&self, id: &str) -> Option<&Volume> {
        let record = self.record(&format!("{VOLUMES}{id}"))?;
        self.claimable(&volume_claim(record.key.as_str(), &record.value)?).filter(|volume| volume.owner.is_some())
    }

    fn matches_claim(&self, volume: &Volume, claim: &VolumeClaim) -> bool {
        gibibytes(volume.size) == claim.size
            && self.placement.pool(self.backing_of(volume).pool).info.name.as_str() == claim.pool
    }

    fn bind_volume(&mut self, volume: VolumeId, claim: VolumeClaim) {
        let owner = Owner { id: claim.id, project: claim.project_id, name: claim.name };
        self.volumes.table.get_mut(&volume).expect("the caller looked it up").owner = Some(Box::new(owner));
    }

    /// Returns whether the volume has the snapshot.
    fn bind_snapshot(&mut self, volume: VolumeId, claim: &SnapshotClaim) -> bool {
        let snapshots = &mut self.volumes.table.get_mut(&volume).expect("the caller looked it up").snapshots;
        let Some(snapshot) = snapshots.get_mut(&claim.cluster_name) else { return false };
        snapshot.owner = Some(claim.id.clone());
        true
    }
}

fn volume_claim(key: &str, value: &[u8]) -> Option<VolumeClaim> {
    let id = key.strip_prefix(VOLUMES)?;
    serde_json::from_slice(value).ok().filter(|claim: &VolumeClaim| claim.id == id && !claim.pool.is_empty())
}

fn snapshot_claim(key: &str, value: &[u8]) -> Option<SnapshotClaim> {
    let id = key.strip_prefix(SNAPSHOTS)?;
    serde_json::from_slice(value).ok().filter(|claim: &SnapshotClaim| claim.id == id)
}

fn outdated(kind: &str, name: &Name) -> ControlError {
    ControlError::Unavailable(format!("cannot manage {kind} {name}: it has just been changed; try again"))
}
