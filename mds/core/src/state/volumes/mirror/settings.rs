//! The labels and settings of a mirror's volumes, which a source publishes in its record and a replica copies from there.

use super::{Checked, volumes_of};
use crate::state::{ClusterState, invalid, wrong_state};
use ashlar_types::VolumeId;
use ashlar_types::control::{PropertyChange, VolumeProperties};
use ashlar_types::mirror::{Member, Mirror, MirrorRole, VolumeSettings};
use std::collections::BTreeMap;
use std::slice::from_ref;

type Labels = BTreeMap<String, String>;

impl ClusterState {
    /// Call this after a volume's labels or settings have changed.
    pub(in crate::state) fn publish_mirror_settings(&mut self, volume: VolumeId) {
        let Some(stored) = self.mirror_of(volume) else { return };
        let mut mirror = stored.clone();
        self.read_member_settings(&mut mirror);
        if mirror.members != stored.members {
            self.store_mirror(mirror);
        }
    }

    /// For a cluster that has just reached a new level.
    pub(in crate::state) fn publish_all_mirror_settings(&mut self) {
        for volume in self.mirrors().filter_map(|mirror| volumes_of(mirror).next()).collect::<Vec<_>>() {
            self.publish_mirror_settings(volume);
        }
    }

    pub(super) fn read_member_settings(&self, mirror: &mut Mirror) {
        if !self.rules().mirrors_settings() {
            return;
        }
        if !mirror.role.is_source() {
            return self.forget_lost_protection(mirror);
        }
        for member in &mut mirror.members {
            let Some(volume) = member.volume.and_then(|id| self.volumes.table.get(&id)) else { continue };
            let (wipe_freed, sector_size) = (self.wipes_freed(volume.id()), volume.properties.sector_size);
            let (qos, encrypted) = (self.qos_of(volume.id()), self.demands_encryption(volume.id()));
            member.settings = VolumeSettings { wipe_freed, qos, sector_size, encrypted };
            member.labels.clone_from(&volume.properties.labels);
        }
    }

    /// A replica's record names a protection only while its volume has it, or is getting it. The driver then sees the
    /// difference from the source, and applies the setting again before the next transfer.
    fn forget_lost_protection(&self, mirror: &mut Mirror) {
        for member in mirror.members.iter_mut().filter(|_| self.rules().forgets_lost_protection()) {
            let Some(volume) = member.volume else { continue };
            member.settings.encrypted &= self.is_encrypted(self.target_of(volume).unwrap_or(volume));
            member.settings.wipe_freed &= self.wipes_freed(volume);
        }
    }

    /// Applies only what the source has changed since the last time, so what was set in this cluster otherwise stays.
    pub(super) fn configure_replica(
        &mut self,
        mirror: &mut Mirror,
        labels: Vec<Labels>,
        mut settings: Vec<VolumeSettings>,
    ) -> Checked {
        let (name, members) = (&mirror.name, mirror.members.len());
        if mirror.role != MirrorRole::Replica {
            return Err(wrong_state(format!("only the replica of mirror {name} copies its peer's settings")));
        }
        if labels.len() != members || settings.len() != members {
            return Err(invalid(format!("the peer's settings do not match the volumes of mirror {name}")));
        }
        for (labels, settings) in labels.iter().zip(&settings) {
            VolumeProperties::default().changed(label_changes(&Labels::new(), labels))?;
            settings.qos.check().map_err(|error| invalid(error.to_string()))?;
        }
        self.encrypt_replicas(mirror, &mut settings)?;
        for (member, (labels, settings)) in mirror.members.iter_mut().zip(labels.into_iter().zip(settings)) {
            let old = std::mem::replace(&mut member.settings, settings);
            // The first transfer creates the volume with these settings, and brings its labels.
            let Some(volume) = member.volume else { continue };
            if settings.wipe_freed != old.wipe_freed {
                self.volume_set_wipe_freed(from_ref(&member.name), settings.wipe_freed)
                    .expect("a member is not deleted");
            }
            if settings.encrypted {
                self.set_key_local(volume, false);
            }
            if settings.qos != old.qos {
                self.set_qos(volume, &settings.qos);
            }
            if labels != member.labels {
                for change in label_changes(&member.labels, &labels) {
                    // This cluster's own labels can leave no room for one, which must not stop the mirror.
                    let _ = self.volume_update(&member.name, vec![change]);
                }
                member.labels = labels;
            }
        }
        Ok(())
    }

    /// Starts to encrypt the replicas of volumes that the source has encrypted. A refusal stops the mirror, and must leave
    /// no trace (S3). So after a first success, a refused volume only keeps its old setting, which the driver asks again for.
    fn encrypt_replicas(&mut self, mirror: &mut Mirror, settings: &mut [VolumeSettings]) -> Checked {
        let (first_target, mut is_move_held_up) = (self.next.volume, false);
        for (member, settings) in mirror.members.iter().zip(settings) {
            let is_news = settings.encrypted && !member.settings.encrypted;
            let Some(volume) = member.volume.filter(|volume| is_news && !self.is_encrypted(*volume)) else { continue };
            let pool = self.last_pool_name(self.backing(volume).pool).clone();
            match self.volume_migrate(&member.name, &pool, None, None, true) {
                Ok(_) => {}
                // The refusal would stop the transfer whose end the volume's move waits for.
                Err(_)
                    if self.rules().aborts_transfers_for_moves()
                        && self.is_receiving(volume)
                        && self.target_of(volume).is_some() =>
                {
                    (settings.encrypted, is_move_held_up) = (false, true);
                }
                Err(refusal) if self.next.volume == first_target && !is_move_held_up => return Err(refusal),
                Err(_) => settings.encrypted = false,
            }
        }
        if is_move_held_up {
            self.abort_transfer(mirror);
        }
        Ok(())
    }

    /// For a replica's volume that has just been created.
    pub(super) fn apply_first_settings(&mut self, volume: VolumeId, member: &Member) {
        let VolumeSettings { wipe_freed, qos, sector_size, encrypted } = member.settings;
        if encrypted || self.pool_encrypts(self.backing(volume).pool) {
            self.give_key(volume);
            self.set_key_local(volume, !encrypted);
        }
        if wipe_freed {
            self.wipe_from_the_start(volume);
        }
        self.set_qos(volume, &qos);
        self.volume_mut(volume).properties.sector_size = sector_size;
    }

    /// Replaces the labels that came from the source before, and leaves those that were set in this cluster.
    pub(super) fn copy_labels(&mut self, mirror: &mut Mirror, labels: Vec<Labels>) {
        for (member, labels) in mirror.members.iter_mut().zip(labels).filter(|(member, new)| member.labels != *new) {
            // Too many labels must not keep the data from arriving.
            if self.volume_update(&member.name, label_changes(&member.labels, &labels)).is_ok() {
                member.labels = labels;
            }
        }
    }
}

fn label_changes(old: &Labels, new: &Labels) -> Vec<PropertyChange> {
    let removed = old.keys().cloned().map(|key| PropertyChange::RemoveLabel { key });
    removed.chain(new.clone().into_iter().map(|(key, value)| PropertyChange::SetLabel { key, value })).collect()
}
