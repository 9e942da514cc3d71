//! An operator's commands that change what a mirror copies: reverts, overwrites and new members.

use crate::client::{CHUNK, TEMPLATE_BLOCKS, attach, create, template};
use crate::cluster::{Group, name};
use crate::disks::{CHUNK_BLOCKS, SOURCE_BLOCKS};
use crate::history::Image;
use crate::report::{Check, Checked};
use crate::world::Site;
use ashlar_types::control::{ControlReply, ControlRequest as R};
use ashlar_types::mirror::{Mirror, MirrorAction, MirrorRole, PointId};
use std::slice::from_ref;

const RESTORER: &str = "restorer";
/// The most blocks that a new member has.
pub const NEW_MEMBER_BLOCKS: u64 = 4;
const MEMBERS_MAX: usize = 5;

impl Site {
    /// Reverts a detached member to a point or another snapshot. For the history, that writes each of its blocks.
    pub fn revert(&self, group: &Group, mirror: &Mirror) {
        let is_detached = |name| self.cluster().volume(name).is_some_and(|volume| volume.attachments.is_empty());
        let is_still = self.cluster().is_quiet() && group.volumes.iter().all(is_detached);
        let member = self.between(0, group.volumes.len() as u64 - 1) as usize;
        let volume = &group.volumes[member];
        let Some(snapshot) = self.choose(&self.cluster().snapshots(volume)).cloned() else { return };
        let Some((image, _)) = self.cluster().read(from_ref(volume), Some(&snapshot.name)) else { return };
        let Some(line) = self.expect(group).line.filter(|_| is_still && mirror.role == MirrorRole::Primary) else {
            return;
        };
        if self.order(R::VolumeRevert { volume: volume.clone(), snapshot: snapshot.name, force: false }).is_err() {
            return;
        }
        self.count("operator: revert");
        self.count_if(self.is_importing(volume), "import: reverted meanwhile");
        self.count_if(self.cluster().jobs().iter().any(|job| job.volume_name == *volume), "move: reverted meanwhile");
        let mut expected = self.expect(group);
        expected.sizes[member] = expected.sizes[member].max(snapshot.size);
        let chunks = 0..expected.sizes[member] / CHUNK;
        for block in chunks.flat_map(|chunk| [0, 1, 7, CHUNK_BLOCKS - 1].map(|block| chunk * CHUNK_BLOCKS + block)) {
            let value = image.get(&(0, block)).copied().unwrap_or(0);
            let version = self.truth(group).history.write(expected.tips[line], (member, block), value, self.now());
            (expected.tips[line], expected.last_write) = (version, Some(version));
        }
    }

    /// Holds a member as a restore does.
    pub async fn overwrite(&self, group: &Group) {
        let volume = self.pick(&group.volumes);
        if self.order(attach(volume.clone().into(), RESTORER)).is_ok() {
            self.order(R::OverwriteBegin { name: volume.clone(), gateway: RESTORER.into() }).expect("it is attached");
            self.count("operator: overwrite");
            self.sleep(0, 6000).await;
            let _ = self.order(R::Detach { name: volume.into(), gateway: Some(RESTORER.into()) });
        }
    }

    /// Call this with the mirror as it was before a step that may have taken a point.
    pub fn check_no_partial_point(&self, group: &Group, before: &Mirror) -> Checked {
        let has_new_point = self.mirror(group).is_some_and(|mirror| mirror.newest() != before.newest());
        let mut attachments =
            group.volumes.iter().filter_map(|name| self.cluster().volume(name)).flat_map(|it| it.attachments);
        let is_partial = has_new_point && attachments.any(|attachment| attachment.gateway == RESTORER);
        Check::Guard.require(!is_partial, || format!("{} has taken a point during a restore", group.name))
    }

    /// The application does not write to a new member, so its contents never change.
    pub fn add_member(&self, group: &Group, mirror: &Mirror) {
        if mirror.role != MirrorRole::Primary || mirror.members.len() >= MEMBERS_MAX {
            return;
        }
        let (volume, mut image) = (name(&format!("new-{:x}", self.random())), Image::new());
        let mut request = create(volume.clone(), CHUNK);
        if let Some(import) = self.draw_import(&volume) {
            request = import;
            image.extend(SOURCE_BLOCKS.map(|(block, value)| ((0, block), value)));
        } else if self.one_in(3) {
            request = R::VolumeClone { source: template(), names: vec![volume.clone()], pool: None };
            image.extend(TEMPLATE_BLOCKS.map(|(block, value)| ((0, block), value)));
        }
        let Some(info) = self.order(request).ok().and_then(|_| self.cluster().volume(&volume)) else { return };
        let answer = self.cluster().query(&R::LayersGrant { volume: info.id, snapshot: None });
        let Ok(ControlReply::Opened(grant)) = answer else { panic!("the volume exists") };
        let value = self.between(10, u32::MAX.into());
        self.stored.borrow_mut().disks.put(&grant, 2, value);
        image.insert((0, 2), value);
        self.truth(group).new_members.insert(volume.clone(), image);
        let add = MirrorAction::Add { volume, point: PointId(self.random()) };
        self.count_if(self.order(mirror.change(self.clock(), add)).is_ok(), "operator: add a volume");
    }

    /// A point has the whole of each new member that it covers. One that has left the mirror is whole too, or in the bin.
    pub fn check_new_members(&self, group: &Group, before: &Mirror) -> Checked {
        let (mirror, truth) = (self.mirror(group), self.truth(group));
        let members = mirror.as_ref().map_or(&[][..], |mirror| &mirror.members);
        let newest = mirror.as_ref().and_then(Mirror::newest);
        let in_point = members.iter().take(newest.map_or(0, |point| point.sizes.len()));
        let in_point = in_point.map(|member| (&member.name, newest.map(|point| point.id.snapshot())));
        // A restore of the metadata can leave a replica's volumes in any state, and reports that.
        let left =
            before.members.iter().filter(|old| !truth.was_restored && members.iter().all(|it| it.name != old.name));
        let left = left.filter(|old| self.cluster().volume(&old.name).is_some()).map(|old| (&old.name, None));
        for (name, snapshot) in in_point.chain(left) {
            let Some(image) = truth.new_members.get(name) else { continue };
            self.count_if(snapshot.is_none(), "members: one has left with its data");
            let found = self.cluster().read(from_ref(name), snapshot.as_ref()).map(|found| found.0);
            Check::Contents
                .require(found.as_ref() == Some(image), || format!("{name} at {snapshot:?} has {found:?}"))?;
        }
        Ok(())
    }

    /// Frees the names of former members, which the source may still have.
    pub fn delete_former_members(&self, group: &Group) {
        let names: Vec<_> = self.truth(group).new_members.keys().cloned().collect();
        for name in names {
            let _ = self.order(R::VolumeDelete { name, with_snapshots: true });
        }
    }
}
