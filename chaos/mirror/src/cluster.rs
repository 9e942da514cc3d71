//! What one cluster stores: the real metadata, and the model of its disks.

use crate::disks::{BLOCK, Disks, SOURCE};
use crate::history::Image;
use ashlar_mds_core::state::{ClusterState, Command};
use ashlar_types::control::{
    BaseLayer, ControlError, ControlReply, ControlRequest, SnapshotInfo, VolumeInfo, VolumeState,
};
use ashlar_types::job::JobInfo;
use ashlar_types::layout::PoolSpec;
use ashlar_types::mirror::Mirror;
use ashlar_types::view::ClusterView;
use ashlar_types::{BootId, ClusterId, LayerId, Name, OsdId, VolumeIdentity};
use std::collections::BTreeSet;

pub type Answer = Result<ControlReply, ControlError>;

pub const POOLS: [&str; 2] = ["default", "other"];

pub fn name(text: &str) -> Name {
    Name::new(text).expect("a valid name")
}

/// Volumes that one application writes and that are mirrored together.
pub struct Group {
    pub index: usize,
    pub name: Name,
    pub volumes: Vec<Name>,
}

#[derive(Clone)]
pub struct Cluster {
    pub state: ClusterState,
    pub disks: Disks,
}

impl Cluster {
    pub fn new(id: ClusterId, pgs: usize) -> Cluster {
        let mut cluster = Cluster { state: ClusterState::new(id), disks: Disks::new(POOLS.len() as u32, pgs as u32) };
        cluster.apply(&Command::Request(ControlRequest::OsdCreate { host: "host".into() })).expect("the first OSD");
        cluster.start_osd();
        for pool in POOLS {
            let (spec, members) = (Box::new(PoolSpec::new(name(pool), 1, None, None)), vec![vec![OsdId(1)]; pgs]);
            cluster.apply(&Command::PoolPlaced { spec, code: None, members }).expect("a new pool");
        }
        cluster
    }

    pub fn start_osd(&mut self) {
        let (boot, address, host) = (BootId(self.state.applied()), "host:1".into(), "host".into());
        let request = ControlRequest::OsdRegister { osd: OsdId(1), boot, address, host, capacity: 64 << 20 };
        self.apply(&Command::Request(request)).expect("the OSD exists");
    }

    pub fn apply(&mut self, command: &Command) -> Answer {
        let logged = Command::decode(&command.encode()).expect("a log entry is readable");
        assert_eq!(logged, *command);
        let answer = self.state.apply(self.state.applied() + 1, logged);
        self.state.assert_invariants();
        answer
    }

    pub fn reload(&mut self) {
        let loaded = ClusterState::decode(&self.state.encode()).expect("a state snapshot is readable");
        assert!(loaded == self.state, "a state snapshot loses nothing");
        self.state = loaded;
    }

    pub fn query(&self, request: &ControlRequest) -> Answer {
        self.state.query(request).expect("a read").map(|reply| reply.split_encrypted().0)
    }

    /// The pending barriers and merges.
    pub fn work(&self) -> ClusterView {
        self.state.view_since(self.state.view_revision())
    }

    pub fn is_quiet(&self) -> bool {
        let work = self.work();
        work.barriers.is_empty() && work.merges.is_empty()
    }

    pub fn jobs(&self) -> Vec<JobInfo> {
        let Ok(ControlReply::Jobs(jobs)) = self.query(&ControlRequest::JobList) else {
            panic!("lists are never refused")
        };
        jobs
    }

    /// The mirror that has the group's volumes.
    pub fn mirror(&self, group: &Group) -> Option<&Mirror> {
        self.state.mirrors().find(|mirror| mirror.name == group.name && mirror.has_volumes())
    }

    pub fn volume(&self, name: &Name) -> Option<VolumeInfo> {
        match self.query(&ControlRequest::VolumeShow { name: name.clone() }) {
            Ok(ControlReply::Volume(info)) if info.state != VolumeState::Deleting => Some(info),
            _ => None,
        }
    }

    /// The identities of all volumes, including those in the bin.
    pub fn identities(&self) -> BTreeSet<VolumeIdentity> {
        let (Ok(ControlReply::Volumes(listed)), Ok(ControlReply::Bin(bin))) =
            (self.query(&ControlRequest::VolumeList), self.query(&ControlRequest::BinList))
        else {
            panic!("lists are never refused")
        };
        listed
            .iter()
            .chain(bin.iter().filter_map(|entry| entry.volume.as_deref()))
            .filter_map(VolumeInfo::identity)
            .collect()
    }

    pub fn snapshots(&self, volume: &Name) -> Vec<SnapshotInfo> {
        match self.query(&ControlRequest::SnapshotList { volume: Some(volume.clone()) }) {
            Ok(ControlReply::Snapshots(list)) => list,
            _ => Vec::new(),
        }
    }

    pub fn snapshot(&self, volume: &Name, name: &Name) -> Option<SnapshotInfo> {
        match self.query(&ControlRequest::SnapshotShow { volume: volume.clone(), name: name.clone() }) {
            Ok(ControlReply::Snapshot(info)) => Some(info),
            _ => None,
        }
    }

    /// Extends a clone's stack by those of its ancestors, or by its source.
    pub fn with_parents(&self, mut stack: Vec<LayerId>, mut base: Option<BaseLayer>) -> Option<Vec<LayerId>> {
        while let Some(BaseLayer { volume, layer, .. }) = base {
            let (layers, next) = match self.query(&ControlRequest::BaseGrant { volume, layer }) {
                Ok(ControlReply::Opened(grant)) => (grant.layers, grant.base),
                Ok(ControlReply::Source(_)) => (vec![SOURCE], None),
                _ => return None,
            };
            stack.extend(layers);
            base = next;
        }
        Some(stack)
    }

    /// The contents and sizes of the volumes, or of their snapshots of this name.
    pub fn read(&self, volumes: &[Name], snapshot: Option<&Name>) -> Option<(Image, Vec<u64>)> {
        let (mut image, mut sizes) = (Image::new(), Vec::new());
        for (member, name) in volumes.iter().enumerate() {
            let volume = self.volume(name)?;
            let (stack, size) = match snapshot {
                Some(snapshot) => self.snapshot(name, snapshot).map(|info| (info.layers, info.size))?,
                None => (volume.layers, volume.size),
            };
            let base = self.state.base_of_stack(volume.id, stack[0]);
            let blocks = self.disks.read(volume.pool, &self.with_parents(stack, base)?)?;
            let values = blocks.range(..size / BLOCK).map(|(block, (_, value))| ((member, *block), *value));
            image.extend(values.filter(|(_, value)| *value != 0));
            sizes.push(size);
        }
        Some((image, sizes))
    }
}
