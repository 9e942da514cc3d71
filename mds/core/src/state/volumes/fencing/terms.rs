//! The policies of attachments and the QoS of volumes (docs/internals/control-plane.md#export-policies-and-qos). Only what differs from the default is kept.
//! Y1: a policy belongs to an attachment that exists, and QoS to a volume that exists.
//! Y2: whatever changes the [`Terms`] of an attachment raises `terms_revision` in the view, so that gateways ask again.

use super::attachment::AttachmentRecord;
use crate::state::format::compact::CompactQos;
use crate::state::volumes::volume::Volume;
use crate::state::{ClusterState, Outcome, invalid, not_found, wrong_state};
use ashlar_types::control::ControlError;
use ashlar_types::export::{ExportPolicy, Principal, Terms};
use ashlar_types::iscsi::{TARGETS, target_name};
use ashlar_types::qos::{Qos, Shares};
use ashlar_types::tagged::is_default;
use ashlar_types::{AttachmentId, DiskName, Name, Revision, VolumeId};
use serde::{Deserialize, Serialize};

const VOLUMES_PER_REQUEST_MAX: usize = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct TermsRevisions {
    terms_modified: Revision,
    shares_modified: Revision,
}

impl ClusterState {
    pub(in crate::state) fn volume_set_qos(&mut self, names: &[Name], qos: &Qos) -> Outcome {
        if names.is_empty() || names.len() > VOLUMES_PER_REQUEST_MAX {
            let most = format!("a request can set the QoS of 1 to {VOLUMES_PER_REQUEST_MAX} volumes");
            return Err(invalid(format!("{most}, not {}", names.len())));
        }
        qos.check().map_err(|error| invalid(error.to_string()))?;
        let volumes = names.iter().map(|name| Ok(self.volume(name)?.id())).collect::<Result<Vec<_>, _>>()?;
        for volume in volumes {
            self.set_qos(volume, qos);
            self.publish_mirror_settings(volume);
        }
        self.done()
    }

    pub(in crate::state) fn set_qos(&mut self, volume: VolumeId, qos: &Qos) {
        let (before, Qos { limits, share }) = (self.qos_of(volume), *qos);
        self.volumes.table.description_mut(volume).qos =
            (!is_default(qos)).then(|| Box::new(CompactQos { limits, share }));
        self.announce_qos(volume, &before);
    }

    /// Tells gateways and OSDs of the difference to the QoS that they know for this backing.
    pub(in crate::state) fn announce_qos(&mut self, volume: VolumeId, before: &Qos) {
        let Qos { limits, share } = self.qos_of(volume);
        if limits != before.limits && self.volumes.census.attached.contains(&volume) {
            self.touch_terms();
        }
        if share != before.share {
            match is_default(&share) {
                true => self.volumes.census.with_share.remove(&volume),
                false => self.volumes.census.with_share.insert(volume),
            };
            self.volumes.terms.shares_modified = self.touch_view();
        }
    }

    pub(in crate::state) fn qos_of(&self, volume: VolumeId) -> Qos {
        let qos = self.describe(self.backing(volume)).qos.as_ref();
        qos.map_or_else(Qos::default, |qos| Qos { limits: qos.limits, share: qos.share })
    }

    pub(in crate::state) fn attachment_set_policy(
        &mut self,
        name: &DiskName,
        id: AttachmentId,
        policy: ExportPolicy,
    ) -> Outcome {
        policy.check().map_err(|error| invalid(error.to_string()))?;
        let volume = self.open_volume(&name.volume)?;
        let found = volume.attachments.get(&id).filter(|attachment| volume.disk_name(attachment) == *name);
        found.ok_or_else(|| not_found("attachment", format!("{id} of {name}")))?;
        let volume = volume.id();
        // Initiators that are logged in would go on. Gateways refuse new ones by themselves.
        let target = format!("{TARGETS}{}", target_name(self.cluster, self.volumes.table[&volume].stable_id));
        if policy.is_exclusive() && name.snapshot.is_none() && self.record(&target).is_some() {
            return Err(wrong_state(format!(
                "volume {name} is an iSCSI target or an NVMe subsystem, and access lists apply only to NBD; use \
                 --initiator and --chap, or --host-nqn and --dhchap, of `volume attach` instead"
            )));
        }
        self.set_policy(volume, id, policy);
        self.attachment_reply(volume, id)
    }

    pub(in crate::state) fn set_policy(
        &mut self,
        volume: VolumeId,
        attachment: AttachmentId,
        mut policy: ExportPolicy,
    ) {
        let users = local_users(&policy);
        if !users.is_empty() {
            policy.allow.clear();
        }
        let policy = (!is_default(&policy)).then(|| Box::new(policy));
        let record = self.volume_mut(volume).attachments.get_mut(&attachment).expect("the caller looked it up");
        if record.policy != policy || record.local_users != users {
            (record.policy, record.local_users) = (policy, users);
            self.touch_terms();
        }
    }

    /// Adds the user who attaches a disk once more to its default access list. An open attachment stays open.
    pub(super) fn admit_local_users(
        &mut self,
        volume: VolumeId,
        attachment: AttachmentId,
        asked: &ExportPolicy,
    ) -> Result<(), ControlError> {
        let mut policy = self.volumes.table[&volume].attachments[&attachment].policy();
        if policy.admits_local() {
            let is_new = |user: &u32| !policy.admits_user(*user, |user| user == 0);
            let new: Vec<_> = local_users(asked).into_iter().filter(is_new).map(Principal::Local).collect();
            policy.allow.extend(new);
            policy.check().map_err(|error| invalid(error.to_string()))?;
            self.set_policy(volume, attachment, policy);
        }
        Ok(())
    }

    /// Whether an attachment that is there already is what somebody asks for. Who names no policy takes it as it is, unless it has an access
    /// list, which he would count on not being there.
    pub(super) fn check_same_policy(
        &self,
        name: &DiskName,
        present: &AttachmentRecord,
        asked: &ExportPolicy,
    ) -> Result<(), ControlError> {
        let has = present.policy();
        let options = |policy: &ExportPolicy| ExportPolicy { allow: Vec::new(), ..policy.clone() };
        let has_options = options(asked) == options(&has) || is_default(&options(asked));
        if has == *asked || (has_options && !asked.names_clients() && !has.is_exclusive()) {
            return Ok(());
        }
        Err(wrong_state(format!(
            "{name} is attached to this gateway with another access list or other options; change them with `volume \
             access` and `qos set`, or detach it there first"
        )))
    }

    /// Y2: an attachment of the volume has begun or ended, so each of the others has another part of its limits.
    pub(super) fn redivide_limits(&mut self, volume: VolumeId, others: usize) {
        if others > 0 && !is_default(&self.qos_of(volume).limits) {
            self.touch_terms();
        }
    }

    /// Y2: another gateway or another guest has it now, and the gateway may have to offer it by itself.
    pub(super) fn policy_moved(&mut self, volume: VolumeId, attachment: AttachmentId) {
        if self.volumes.table[&volume].attachments[&attachment].policy.is_some() {
            self.touch_terms();
        }
    }

    pub(super) fn touch_terms(&mut self) {
        self.volumes.terms.terms_modified = self.touch_view();
    }

    pub(super) fn terms_of(&self, volume: &Volume, attachment: &AttachmentRecord) -> Box<Terms> {
        let limits = volume
            .qos
            .as_ref()
            .map(|qos| &qos.limits)
            .filter(|limits| !is_default(*limits) && attachment.snapshot.is_none());
        let others = limits.map_or(0, |_| volume.own_attachments().filter(|other| other.id != attachment.id).count());
        Box::new(Terms {
            revision: self.terms_revision(),
            policy: attachment.policy(),
            volume_limits: limits.copied().unwrap_or_default(),
            other_attachments: u32::try_from(others).expect("a volume has few attachments"),
            tenure: attachment.tenure,
        })
    }

    pub(in crate::state) fn terms_revision(&self) -> Revision {
        self.volumes.terms.terms_modified
    }

    pub(in crate::state) fn shares_since(&self, revision: Revision) -> Option<Shares> {
        let entry = |volume: &VolumeId| (*volume, (self.backing(*volume).pool, self.qos_of(*volume).share));
        (self.volumes.terms.shares_modified > revision)
            .then(|| self.volumes.census.with_share.iter().map(entry).collect())
    }
}

/// Returns the users of an access list that has only [`Principal::Local`], and none for any other.
pub(in crate::state) fn local_users(policy: &ExportPolicy) -> Vec<u32> {
    let user = |entry: &Principal| if let Principal::Local(user) = entry { Some(*user) } else { None };
    policy.allow.iter().map(user).collect::<Option<_>>().unwrap_or_default()
}
