//! Attachments: which gateway has which volume or snapshot, and the generations that fence
//! (docs/internals/replication.md#fencing).
//! A1: an attachment id or session id is never used twice. A2: a generation that a process was given is given to no other
//! process: a new process of the gateway, or another gateway, gets the next one, behind a barrier. A3: nobody becomes the holder of a grant while the
//! volume's floor is still on its way to the PGs. Who holds one already asks again for the present stack and is answered at once: what is
//! on its way then doesn't fence it, for whoever is fenced has lost its process here (`active`) before the barrier began. Not so where a volume is
//! shared: its holders get a new stack when nobody can use the old one any more (docs/decisions/026-stacks-are-named-by-clients.md).
//! Nor while it is frozen together with others (U2, group.rs), leaves its pool (T1, migrate.rs), or gains PGs (N2, span.rs).
//! A4: snapshots are attached read-only, by as many as like, beside the attachments of the volume.
//! What is written to a non-persistent volume ends with the attachment (mode.rs).

use super::terms::local_users;
use crate::state::volumes::admit::{Condition, Operation};
use crate::state::volumes::volume::Volume;
use crate::state::{ClusterState, Outcome, check_text, invalid, limit, not_found, wrong_state};
use ashlar_types::control::{AttachGrant, AttachMode, AttachmentInfo, ControlError, ControlReply};
use ashlar_types::daemon::GatewayInfo;
use ashlar_types::export::{ExportPolicy, Principal};
use ashlar_types::tagged::is_default;
use ashlar_types::{AttachmentId, BootId, DiskName, Generation, Level, Name, SessionId, SnapshotId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const GATEWAYS_MAX: usize = 10_000;
/// And as many of all its snapshots.
const ATTACHMENTS_PER_VOLUME_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct AttachmentRecord {
    #[serde(rename = "i")]
    pub(in crate::state) id: AttachmentId,
    #[serde(rename = "g")]
    pub(in crate::state) gateway: String,
    /// `None`: of the volume itself.
    #[serde(rename = "sn", default, skip_serializing_if = "is_default")]
    pub(in crate::state) snapshot: Option<SnapshotId>,
    #[serde(rename = "n")]
    pub(in crate::state) generation: Generation,
    #[serde(rename = "sh", default, skip_serializing_if = "is_default")]
    pub(in crate::state) shared: bool,
    #[serde(rename = "ro", default, skip_serializing_if = "is_default")]
    pub(in crate::state) read_only: bool,
    /// The gateway process that holds this generation; `BootId(0)` while none does.
    #[serde(rename = "b")]
    pub(in crate::state) boot: BootId,
    #[serde(rename = "s")]
    pub(in crate::state) session: SessionId,
    /// Whether a process was ever given a generation of this attachment: only then there is something to fence.
    #[serde(rename = "o")]
    pub(in crate::state) opened: bool,
    /// A process holds it and the floor holds (A3).
    #[serde(rename = "a")]
    pub(in crate::state) active: bool,
    /// Processes that were replaced; they don't take the attachment back when they wake up.
    #[serde(rename = "re", default, skip_serializing_if = "is_default")]
    pub(in crate::state) replaced: BTreeSet<BootId>,
    /// `None` for the default.
    #[serde(rename = "po", default, skip_serializing_if = "is_default")]
    pub(in crate::state) policy: Option<Box<ExportPolicy>>,
    /// Its holder replaces the volume's contents, which are incomplete until the attachment ends.
    #[serde(rename = "ov", default, skip_serializing_if = "is_default")]
    pub(in crate::state) overwrites: bool,
    /// An access list of only `Principal::Local`. Nearly every attachment has one, so it is kept apart from `policy`,
    /// which is large and which all gateways are told about. From level 8.
    #[serde(rename = "lu", default, skip_serializing_if = "is_default")]
    pub(in crate::state) local_users: Vec<u32>,
    /// See `Terms::tenure`. From level 8.
    #[serde(rename = "t", default, skip_serializing_if = "is_default")]
    pub(in crate::state) tenure: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct GatewayRecord {
    pub(in crate::state) boot: BootId,
    pub(in crate::state) nbd_address: String,
    pub(in crate::state) nbd_socket: String,
}

impl ClusterState {
    pub(in crate::state) fn attach(
        &mut self,
        name: &DiskName,
        gateway: String,
        mode: AttachMode,
        read_only: bool,
        mut policy: ExportPolicy,
    ) -> Outcome {
        check_text("the gateway's name", &gateway, false)?;
        policy.check().map_err(|error| invalid(error.to_string()))?;
        if policy.allow.is_empty() && self.level() >= Level::EIGHT {
            policy.allow.push(Principal::Local(0));
        }
        let volume = self.usable_volume(&name.volume)?;
        let id = volume.id();
        let snapshot = volume.snapshot_id(name)?;
        let present = volume.attachments.values().find(|a| a.is_at(&gateway, snapshot)).map(|a| a.id);
        if snapshot.is_some() {
            return match present {
                Some(present) => {
                    self.check_same_policy(name, &volume.attachments[&present], &policy)?;
                    self.admit_local_users(id, present, &policy)?;
                    self.attachment_reply(id, present)
                }
                None => self.add_attachment(id, snapshot, gateway, true, true, policy),
            };
        }
        self.check_stacks_for_attachment(volume)?;
        match mode {
            AttachMode::Exclusive => {
                if let Some(holder) = volume.own_attachments().next() {
                    return Err(attached(name, &holder.gateway));
                }
            }
            AttachMode::Shared => {
                self.admit_by(volume, Operation::Share, |condition| condition == Condition::Nonpersistent)?;
                if let Some(holder) = volume.own_attachments().find(|a| !a.shared) {
                    return Err(attached(name, &holder.gateway));
                }
                if let Some(present) = present {
                    self.check_same_policy(name, &volume.attachments[&present], &policy)?;
                    self.check_same_mode(id, present, read_only)?;
                    self.admit_local_users(id, present, &policy)?;
                    return self.attachment_reply(id, present);
                }
                self.admit(volume, Operation::Share)?;
            }
            AttachMode::Force => self.take_over(id, present, read_only),
        }
        match present {
            Some(present) => {
                self.set_policy(id, present, policy);
                self.attachment_reply(id, present)
            }
            None => self.add_attachment(id, None, gateway, mode == AttachMode::Shared, read_only, policy),
        }
    }

    /// The same once more is the same answer; a gateway has one attachment of a volume, which is not changed under its users.
    fn check_same_mode(&self, volume: VolumeId, present: AttachmentId, read_only: bool) -> Result<(), ControlError> {
        let record = &self.volumes.table[&volume];
        let attachment = &record.attachments[&present];
        if attachment.read_only == read_only {
            return Ok(());
        }
        let text = |read_only| if read_only { "read-only" } else { "for reading and writing" };
        let (name, gateway) = (record.name.as_str(), &attachment.gateway);
        let (has, asked) = (text(attachment.read_only), text(read_only));
        Err(wrong_state(format!("volume {name:?} is attached to {gateway} {has}, not {asked}; detach it there first")))
    }

    /// Ends every attachment of the volume itself but `kept`, whose generation rises: its process, if it lives, has to ask again.
    fn take_over(&mut self, volume: VolumeId, kept: Option<AttachmentId>, read_only: bool) {
        let ended = self.attachment_ids(volume, |a| a.snapshot.is_none() && Some(a.id) != kept);
        self.end_attachments(volume, &ended);
        if !read_only {
            self.mark_mirror_writable(volume);
        }
        let Some(kept) = kept else { return };
        let counts_tenures = self.level() >= Level::EIGHT;
        let record = self.volumes.table.get_mut(&volume).expect("the caller looked it up");
        let attachment = record.attachments.get_mut(&kept).expect("the caller looked it up");
        attachment.shared = false;
        attachment.read_only = read_only;
        if counts_tenures {
            // A device takes the numbers 0 and 1 for the same tenure.
            attachment.tenure = attachment.tenure.max(1).saturating_add(1);
        }
        if attachment.opened {
            self.next_generation(volume, kept);
        }
        if counts_tenures {
            self.policy_moved(volume, kept);
        }
    }

    pub(in crate::state) fn add_attachment(
        &mut self,
        volume: VolumeId,
        snapshot: Option<SnapshotId>,
        gateway: String,
        shared: bool,
        read_only: bool,
        policy: ExportPolicy,
    ) -> Outcome {
        let tenure = u32::from(self.level() >= Level::EIGHT);
        let record = self.volumes.table.get_mut(&volume).expect("the caller looked it up");
        let alike = record.attachments.values().filter(|a| a.snapshot.is_some() == snapshot.is_some()).count();
        if alike >= ATTACHMENTS_PER_VOLUME_MAX {
            let of = if snapshot.is_some() { "the snapshots of a volume can have" } else { "a volume can have" };
            return Err(limit(format!("{of} at most {ATTACHMENTS_PER_VOLUME_MAX} attachments")));
        }
        let id = AttachmentId(self.next.attachment);
        self.next.attachment += 1;
        let attachment = AttachmentRecord {
            id,
            gateway,
            snapshot,
            generation: Generation(1),
            shared,
            read_only,
            boot: BootId(0),
            session: SessionId(0),
            opened: false,
            active: false,
            replaced: BTreeSet::new(),
            policy: None,
            overwrites: false,
            local_users: local_users(&policy),
            tenure,
        };
        self.volumes.census.attachments.add(volume, &attachment);
        record.attachments.insert(id, attachment);
        self.volumes.census.attached.insert(volume);
        if !read_only {
            self.mark_mirror_writable(volume);
        }
        self.set_policy(volume, id, policy);
        if snapshot.is_none() {
            self.redivide_limits(volume, alike);
        }
        self.attachment_reply(volume, id)
    }

    pub(in crate::state) fn overwrite_begin(&mut self, name: &Name, gateway: &str) -> Outcome {
        let volume = self.open_volume(name)?;
        let attachment = find_attachment(volume, &name.clone().into(), gateway)?;
        if attachment.shared || attachment.read_only {
            return Err(wrong_state(format!("volume {name} is not attached to {gateway} exclusively for writing")));
        }
        let (volume, id) = (volume.id(), attachment.id);
        self.volume_mut(volume).attachments.get_mut(&id).expect("looked up above").overwrites = true;
        self.volumes.census.overwritten.insert(volume);
        self.done()
    }

    pub(in crate::state) fn detach(&mut self, name: &DiskName, gateway: Option<&str>) -> Outcome {
        let volume = self.volume(&name.volume)?;
        let (id, snapshot) = (volume.id(), volume.snapshot_id(name)?);
        let ended = self.attachment_ids(id, |a| a.snapshot == snapshot && gateway.is_none_or(|g| a.gateway == g));
        if ended.is_empty() {
            return match gateway {
                Some(gateway) => Err(not_found("attachment", format!("{name} at {gateway}"))),
                None => Err(not_found("attachment", name)),
            };
        }
        self.end_attachments(id, &ended);
        self.done()
    }

    /// Where two gateways take a volume from each other again and again, a barrier that neither of them has seen the end of goes on: whoever has the
    /// volume when it has passed gets it. Moved to where it is, it has to be opened anew: then its gateway asks who may use it.
    pub(in crate::state) fn move_attachment(&mut self, name: &DiskName, from: &str, to: String) -> Outcome {
        check_text("the gateway's name", &to, false)?;
        if name.snapshot.is_some() {
            return Err(invalid(format!(
                "{name} is a snapshot: attach it separately to each gateway that needs to read it"
            )));
        }
        let volume = self.open_volume(&name.volume)?;
        let at = |gateway: &str| volume.own_attachments().find(|a| a.gateway == gateway);
        let (volume, moved) = match (at(from), at(&to)) {
            (Some(other), Some(there)) if other.id != there.id => return Err(attached(name, &to)),
            (Some(moved), _) => (volume.id(), moved),
            (None, Some(there)) => return self.attachment_reply(volume.id(), there.id),
            (None, None) => return Err(not_found("attachment", format!("{name} at {from}"))),
        };
        let (id, was_granted) = (moved.id, moved.active);
        self.end_shrink_at_gateway(volume);
        if was_granted {
            self.next_generation(volume, id);
        }
        let record = self.volumes.table.get_mut(&volume).expect("looked up above");
        let attachment = record.attachments.get_mut(&id).expect("looked up above");
        attachment.boot = BootId(0);
        if to != from {
            // Whom another gateway has replaced may have it again.
            attachment.replaced.clear();
            self.volumes.census.attachments.remove(volume, attachment);
            attachment.gateway = to;
            self.volumes.census.attachments.add(volume, attachment);
            self.policy_moved(volume, id);
        }
        self.attachment_reply(volume, id)
    }

    pub(in crate::state) fn open_attachment(&mut self, name: &DiskName, gateway: &str, boot: BootId) -> Outcome {
        if let Some(answer) = self.opened_before(name, gateway, boot) {
            return answer;
        }
        let volume = self.open_volume(&name.volume)?;
        let attachment = find_attachment(volume, name, gateway)?;
        let (volume, id, opened) = (volume.id(), attachment.id, attachment.opened);
        // After a takeover for the same gateway the generation has risen already and nobody holds it.
        let holder = attachment.boot;
        let held = holder != BootId(0);
        if opened && held {
            self.next_generation(volume, id);
        }
        let session = SessionId(self.next.session);
        self.next.session += 1;
        let has_floor = self.backing(volume).barrier.is_none();
        let record = self.volumes.table.get_mut(&volume).expect("looked up above");
        let attachment = record.attachments.get_mut(&id).expect("looked up above");
        if held {
            attachment.replaced.insert(holder);
        }
        attachment.boot = boot;
        attachment.session = session;
        attachment.opened = true;
        attachment.active = has_floor;
        self.opened_before(name, gateway, boot).expect("this process holds it now")
    }

    /// The answer where the same process asks again, or may not have it; `None` where state has to change.
    pub(in crate::state) fn opened_before(&self, name: &DiskName, gateway: &str, boot: BootId) -> Option<Outcome> {
        let found = self.open_volume(&name.volume).and_then(|v| Ok((v, find_attachment(v, name, gateway)?)));
        let (volume, attachment) = match found {
            Ok(found) => found,
            Err(refusal) => return Some(Err(refusal)),
        };
        if boot == BootId(0) {
            return Some(Err(invalid(format!("{boot} is not a valid boot id for gateway {gateway:?}"))));
        }
        if attachment.replaced.contains(&boot) {
            return Some(Err(attached(name, &format!("a newer process of {gateway}"))));
        }
        if attachment.boot != boot {
            return None;
        }
        let opened = self.grant_if_it_holds(volume, attachment).map(ControlReply::Opened);
        Some(opened.map(|reply| self.granting(volume.id(), reply)))
    }

    /// A3, U2.
    fn grant_if_it_holds(&self, volume: &Volume, attachment: &AttachmentRecord) -> Result<AttachGrant, ControlError> {
        let backing = self.backing_of(volume);
        if attachment.snapshot.is_none()
            && let Some(waiting_for) = self.cut_waits_for(volume.id())
        {
            return Err(ControlError::Fencing { waiting_for });
        }
        let is_shared = attachment.shared && attachment.snapshot.is_none();
        let is_widening = backing.is_widening(volume.size) && attachment.snapshot.is_none();
        match backing.barrier {
            Some(barrier) if !attachment.active || is_shared || is_widening || self.is_leaving(volume.id()) => {
                Err(ControlError::Fencing { waiting_for: self.waiting_for(barrier) })
            }
            _ => Ok(self.signed(self.grant(volume, attachment))),
        }
    }

    /// A question, not a claim: a process that was replaced, and doesn't know it yet, must not take the attachment back by asking.
    pub(in crate::state) fn session_grant(&self, name: &DiskName, session: SessionId) -> Outcome {
        let volume = self.open_volume(&name.volume)?;
        let is_it = |a: &&AttachmentRecord| a.session == session && a.boot != BootId(0);
        let found = volume.attachments.values().find(is_it);
        let attachment = found.ok_or_else(|| not_found("session", format!("{session} of {name}")))?;
        self.grant_if_it_holds(volume, attachment).map(|grant| self.granting(volume.id(), ControlReply::Opened(grant)))
    }

    pub(in crate::state) fn register_gateway(
        &mut self,
        gateway: String,
        boot: BootId,
        nbd_address: String,
        nbd_socket: String,
    ) -> Outcome {
        check_text("the gateway's name", &gateway, false)?;
        check_text("the NBD address", &nbd_address, true)?;
        check_text("the NBD socket's path", &nbd_socket, true)?;
        if self.volumes.gateways.len() >= GATEWAYS_MAX && !self.volumes.gateways.contains_key(&gateway) {
            return Err(limit(format!("the cluster has reached the limit of {GATEWAYS_MAX} gateways")));
        }
        self.volumes.gateways.insert(gateway, GatewayRecord { boot, nbd_address, nbd_socket });
        self.done()
    }

    pub(in crate::state) fn gateway_remove(&mut self, gateway: &str) -> Outcome {
        if let Some(attachment) = self.attachment_list(Some(gateway)).first() {
            return Err(attached(&attachment.name, gateway));
        }
        if self.volumes.gateways.remove(gateway).is_some() { self.done() } else { self.unchanged() }
    }

    pub(in crate::state) fn attachment_list(&self, gateway: Option<&str>) -> Vec<AttachmentInfo> {
        let Some(gateway) = gateway else {
            return self
                .volumes
                .census
                .attached
                .iter()
                .flat_map(|id| self.attachment_infos(&self.volumes.table[id]))
                .collect();
        };
        let own =
            self.volumes.census.attachments.of(gateway).iter().map(|(volume, id)| (&self.volumes.table[volume], id));
        own.map(|(volume, id)| self.attachment_info(volume, &volume.attachments[id])).collect()
    }

    pub(in crate::state) fn attachment_infos(&self, volume: &Volume) -> Vec<AttachmentInfo> {
        volume.attachments.values().map(|attachment| self.attachment_info(volume, attachment)).collect()
    }

    pub(crate) fn attachment_count(&self) -> u64 {
        self.volumes.census.attachments.total() as u64
    }

    pub(crate) fn has_gateway(&self, name: &str) -> bool {
        self.volumes.gateways.contains_key(name)
    }

    /// Those that have registered. Whether they are up, and where, only the leader knows.
    pub(crate) fn gateway_list(&self) -> Vec<GatewayInfo> {
        let info = |(name, record): (&String, &GatewayRecord)| GatewayInfo {
            name: name.clone(),
            host: String::new(),
            up: false,
            nbd_address: record.nbd_address.clone(),
            attachments: self.volumes.census.attachments.of(name).len() as u64,
        };
        self.volumes.gateways.iter().map(info).collect()
    }

    pub(super) fn attachment_info(&self, volume: &Volume, attachment: &AttachmentRecord) -> AttachmentInfo {
        let gateway = self.volumes.gateways.get(&attachment.gateway);
        AttachmentInfo {
            id: attachment.id,
            volume: volume.id(),
            first_id: volume.stable_id.first_backing(),
            name: volume.disk_name(attachment),
            gateway: attachment.gateway.clone(),
            generation: attachment.generation,
            shared: attachment.shared,
            read_only: attachment.read_only,
            active: attachment.active,
            nbd_address: gateway.map(|g| g.nbd_address.clone()).unwrap_or_default(),
            nbd_socket: gateway.map(|g| g.nbd_socket.clone()).unwrap_or_default(),
            terms: self.terms_of(volume, attachment),
        }
    }

    pub(in crate::state) fn grant(&self, volume: &Volume, attachment: &AttachmentRecord) -> AttachGrant {
        let backing = self.backing_of(volume);
        let (top, size) = match attachment.snapshot {
            Some(id) => {
                let snapshot = volume.snapshot_by_id(id);
                (snapshot.layer, snapshot.size)
            }
            None => (backing.top, volume.size),
        };
        AttachGrant {
            volume: volume.id(),
            first_id: volume.stable_id.first_backing(),
            name: volume.disk_name(attachment),
            attachment: attachment.id,
            generation: attachment.generation,
            session: attachment.session,
            pool: backing.pool,
            placement_key: backing.placement_key,
            stack_revision: backing.stack_revision,
            layers: self.stack(top),
            size,
            sector_size: volume.properties.sector_size,
            read_only: attachment.read_only,
            shared: attachment.shared,
            // Of a snapshot of a clone too: it is read through what the clone stands on.
            base: self.base_below(backing, top),
            capability: None,
            terms: self.terms_of(volume, attachment),
        }
    }

    pub(super) fn attachment_reply(&self, volume: VolumeId, attachment: AttachmentId) -> Outcome {
        let volume = &self.volumes.table[&volume];
        Ok(ControlReply::Attachment(self.attachment_info(volume, &volume.attachments[&attachment])))
    }

    fn attachment_ids(&self, volume: VolumeId, wanted: impl Fn(&AttachmentRecord) -> bool) -> Vec<AttachmentId> {
        self.volumes.table[&volume].attachments.values().filter(|a| wanted(a)).map(|a| a.id).collect()
    }

    /// Ends attachments and fences what their processes may still have on its way.
    pub(in crate::state) fn end_attachments(&mut self, volume: VolumeId, ended: &[AttachmentId]) {
        let record = self.volumes.table.get_mut(&volume).expect("the caller looked it up");
        let gone: Vec<AttachmentRecord> = ended.iter().filter_map(|id| record.attachments.remove(id)).collect();
        gone.iter().for_each(|attachment| self.volumes.census.attachments.remove(volume, attachment));
        if record.attachments.is_empty() {
            self.volumes.census.attached.remove(&volume);
        }
        if record.overwriter().is_none() {
            self.volumes.census.overwritten.remove(&volume);
        }
        if gone.iter().any(|attachment| attachment.policy.is_some()) {
            self.touch_terms();
        }
        if gone.iter().any(|attachment| attachment.snapshot.is_none()) {
            self.note_release(volume);
            self.redivide_limits(volume, self.volumes.table[&volume].own_attachments().count());
        }
        self.end_shrink_with_attachments(volume);
        if !gone.iter().any(|a| a.opened) {
            return;
        }
        let is_renewed = gone.iter().any(|a| a.opened && a.snapshot.is_none()) && self.drop_written(volume);
        let living = self.volumes.table[&volume].attachments.keys().next().copied();
        let next = AttachmentId(self.next.attachment);
        let oldest = living.into_iter().chain(self.worker_attachment(volume)).min().unwrap_or(next);
        self.raise_floor(volume, |floor| {
            floor.oldest_attachment = floor.oldest_attachment.max(oldest);
            for attachment in gone.iter().filter(|a| a.opened) {
                // Named where the age alone doesn't fence it: a PG may know it by name from an earlier floor.
                if attachment.id >= oldest || attachment.generation > Generation(1) {
                    floor.generations.insert(attachment.id, Generation(attachment.generation.0.saturating_add(1)));
                }
            }
        });
        if is_renewed {
            self.revise_merges(volume);
        }
    }

    /// Fences the process that holds an attachment, so that another can have it.
    fn next_generation(&mut self, volume: VolumeId, id: AttachmentId) {
        self.end_shrink_with_process(volume, id);
        let record = self.volumes.table.get_mut(&volume).expect("the caller looked it up");
        let attachment = record.attachments.get_mut(&id).expect("the caller looked it up");
        attachment.generation = Generation(attachment.generation.0.saturating_add(1));
        attachment.boot = BootId(0);
        attachment.active = false;
        let generation = attachment.generation;
        if attachment.snapshot.is_none() {
            self.note_release(volume);
        }
        self.raise_floor(volume, |floor| {
            floor.generations.insert(id, generation);
        });
    }
}

fn attached(name: &DiskName, holder: &str) -> ControlError {
    ControlError::Attached { name: name.to_string(), holder: holder.to_owned() }
}

fn find_attachment<'a>(
    volume: &'a Volume,
    name: &DiskName,
    gateway: &str,
) -> Result<&'a AttachmentRecord, ControlError> {
    let snapshot = volume.snapshot_id(name)?;
    let found = volume.attachments.values().find(|a| a.is_at(gateway, snapshot));
    found.ok_or_else(|| not_found("attachment", format!("{name} at {gateway}")))
}

impl Volume {
    /// Which snapshot is named, if one is; this volume is.
    fn snapshot_id(&self, name: &DiskName) -> Result<Option<SnapshotId>, ControlError> {
        name.snapshot.as_ref().map(|snapshot| Ok(self.snapshot(snapshot)?.id)).transpose()
    }
}

impl AttachmentRecord {
    pub(in crate::state) fn policy(&self) -> ExportPolicy {
        let mut policy = self.policy.as_deref().cloned().unwrap_or_default();
        policy.allow.extend(self.local_users.iter().copied().map(Principal::Local));
        policy
    }

    fn is_at(&self, gateway: &str, snapshot: Option<SnapshotId>) -> bool {
        self.gateway == gateway && self.snapshot == snapshot
    }
}
