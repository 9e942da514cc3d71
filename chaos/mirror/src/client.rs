//! An application. It sends each write after the last was acknowledged, so only a prefix of them is crash-consistent.
//! It tries both sites all the time, whatever their roles.

use crate::cluster::{Group, name};
use crate::disks::{BLOCK, CHUNK_BLOCKS, Refusal, SOURCE_BLOCKS};
use crate::history::{Image, Place};
use crate::oracle::Line;
use crate::report::Check;
use crate::world::{Sender, Site};
use ashlar_types::control::{AttachGrant, AttachMode, ControlReply, ControlRequest, Provision};
use ashlar_types::mirror::MirrorRole;
use ashlar_types::{DiskName, Name};
use std::rc::Rc;

pub const CHUNK: u64 = CHUNK_BLOCKS * BLOCK;

pub fn attach(name: DiskName, gateway: &str) -> ControlRequest {
    ControlRequest::Attach {
        name,
        gateway: gateway.into(),
        mode: AttachMode::Force,
        read_only: false,
        policy: Box::default(),
    }
}

pub fn create(name: Name, size: u64) -> ControlRequest {
    ControlRequest::VolumeCreate { name, size, pool: None, provision: Provision::Thin, wipe_freed: false }
}

pub fn template() -> DiskName {
    DiskName { volume: name("template"), snapshot: Some(name("base")) }
}

pub const TEMPLATE_BLOCKS: [(u64, u64); 3] = [(0, 1), (7, 2), (CHUNK_BLOCKS - 1, 3)];

impl Site {
    pub fn create_template(&self) {
        let Ok(ControlReply::Volume(info)) = self.order(create(template().volume, CHUNK)) else {
            panic!("the pool is empty")
        };
        let answer = self.cluster().query(&ControlRequest::LayersGrant { volume: info.id, snapshot: None });
        let Ok(ControlReply::Opened(grant)) = answer else { panic!("the volume exists") };
        for (block, value) in TEMPLATE_BLOCKS {
            self.stored.borrow_mut().disks.put(&grant, block, value);
        }
        let snapshot =
            ControlRequest::SnapshotCreate { volume: info.name, name: name("base"), taken_at: 0, thin: false };
        self.order(snapshot).expect("the first snapshot");
    }

    pub fn create_volumes(&self, group: &Group) -> Option<()> {
        let (mut image, mut sizes) = (Image::new(), Vec::new());
        for (member, volume) in group.volumes.iter().cloned().enumerate() {
            if let Some(import) = self.draw_import(&volume) {
                self.order(import).ok()?;
                image.extend(SOURCE_BLOCKS.map(|(block, value)| ((member, block), value)));
                sizes.push(CHUNK);
            } else if self.one_in(5) {
                self.order(ControlRequest::VolumeClone { source: template(), names: vec![volume], pool: None }).ok()?;
                image.extend(TEMPLATE_BLOCKS.map(|(block, value)| ((member, block), value)));
                sizes.push(CHUNK);
            } else {
                sizes.push(self.between(1, 3) * CHUNK);
                self.order(create(volume, sizes[member])).ok()?;
            }
        }
        let root = self.truth(group).history.root(image, self.now());
        self.expect(group).branch(root, sizes);
        Some(())
    }

    pub async fn run_client(self, group: Rc<Group>) {
        loop {
            self.sleep(100, self.pick(&[1000, 3000, 8000])).await;
            if !self.conditions().is_busy {
                return;
            }
            if self.idle_until.get() <= self.now() {
                self.run_session(&group, self.between(1, 25)).await;
            }
        }
    }

    /// A session that fails leaves its attachments, and perhaps a write in flight.
    pub async fn run_session(&self, group: &Rc<Group>, writes: u64) -> Option<()> {
        self.expect(group).line?;
        let (gateway, mut grants) = (format!("client-{:x}", self.random()), Vec::new());
        let first_line = self.expect(group).line;
        for volume in &group.volumes {
            self.call(Sender::System, attach(volume.clone().into(), &gateway)).await.ok()?;
            grants.push(self.open(volume, &gateway).await.ok()?);
            let is_writable = self.mirror(group).is_none_or(|mirror| mirror.role == MirrorRole::Primary);
            self.report(Check::Guard.require(is_writable, || format!("a client has opened the replica {volume}")));
        }
        let line = self.expect(group).line.filter(|line| Some(*line) == first_line)?;
        let pause = self.pick(&[30, 300, 600]);
        for _ in 0..writes {
            let member = self.between(0, grants.len() as u64 - 1) as usize;
            let chunk = self.between(0, grants[member].size / CHUNK - 1);
            let place = (member, chunk * CHUNK_BLOCKS + self.pick(&[0, 1, CHUNK_BLOCKS - 1]));
            let value = if self.one_in(5) { 0 } else { self.between(10, u32::MAX.into()) };
            let group = group.clone();
            self.write(&mut grants[member], move |site, grant| site.store(&group, line, grant, place, value))
                .await
                .ok()?;
            if self.conditions().is_busy {
                self.sleep(0, if self.one_in(30) { 8000 } else { pause }).await;
            }
        }
        for grant in grants {
            self.call(Sender::System, ControlRequest::Detach { name: grant.name, gateway: Some(gateway.clone()) })
                .await
                .ok()?;
        }
        Some(())
    }

    /// A write counts as acknowledged as soon as it is on the disks.
    fn store(&self, group: &Group, line: Line, grant: &AttachGrant, place: Place, value: u64) -> Result<(), Refusal> {
        let admitted = self.cluster().disks.admit(grant, place.1);
        self.count_if(admitted == Err(Refusal::Fenced), "race: fenced client");
        admitted?;
        self.stored.borrow_mut().disks.put(grant, place.1, value);
        let mut expected = self.expect(group);
        let version = self.truth(group).history.write(expected.tips[line], place, value, self.now());
        (expected.tips[line], expected.last_write) = (version, Some(version));
        self.log(format_args!("write {} block {} = {value} in {}: {version:?}", grant.name, place.1, grant.layers[0]));
        Ok(())
    }
}
