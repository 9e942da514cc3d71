//! Disks in memory, of the layers that the cluster gives them: so a snapshot holds what its volume held, and a clone what it stands on.

use super::TestCluster;
use ashlar_client::{AttachError, Disk};
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::{
    BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, Completions, DeviceInfo, DiskName, Extent, LayerExtent,
    LayerId, LayerPlace, SectorSize,
};
use ashlar_volume_api::service::{DiskFuture, Disks};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

const BLOCK: u64 = 1 << 20;

/// What each layer has, by MiB. `None`: zeroes, which hide what lies below.
type Blocks = BTreeMap<(LayerId, u64), Option<Bytes>>;

#[derive(Default)]
struct Store {
    blocks: Mutex<Blocks>,
    reads: AtomicUsize,
}

struct MemoryDisk {
    size: u64,
    sector_size: SectorSize,
    /// Top first.
    layers: Vec<LayerId>,
    /// What it stands on as a clone.
    base: Vec<LayerId>,
    store: Arc<Store>,
}

impl MemoryDisk {
    /// Who has a MiB, and what.
    fn find(&self, blocks: &Blocks, at: u64, with_base: bool) -> Option<(LayerPlace, Option<Bytes>)> {
        let base = if with_base { &*self.base } else { &[] };
        (0..).zip(self.layers.iter().chain(base)).find_map(|(depth, layer)| {
            let block = blocks.get(&(*layer, at))?;
            Some((LayerPlace { id: *layer, depth }, block.clone()))
        })
    }

    fn read(&self, blocks: &Blocks, at: u64) -> Option<Bytes> {
        self.find(blocks, at, true)?.1
    }

    /// Whole blocks of 1 MiB: all that is asked of it here.
    fn run(&self, op: BlockOp) -> Result<BlockReply, BlockError> {
        let mut blocks = self.store.blocks.lock().expect("nobody panicked");
        Ok(match op {
            BlockOp::Read { offset, len } => {
                assert_eq!((offset % BLOCK, u64::from(len)), (0, BLOCK));
                self.store.reads.fetch_add(1, Ordering::Relaxed);
                let content = self.read(&blocks, offset / BLOCK);
                BlockReply::Data(vec![content.unwrap_or_else(|| vec![0; BLOCK as usize].into())])
            }
            BlockOp::Write { offset, data } => {
                assert_eq!((offset % BLOCK, data.len() as u64), (0, BLOCK));
                blocks.insert((self.layers[0], offset / BLOCK), Some(data));
                BlockReply::Done
            }
            BlockOp::Discard { offset, len } => {
                for at in offset / BLOCK..(offset + len) / BLOCK {
                    if self.find(&blocks, at, true).is_some() {
                        blocks.insert((self.layers[0], at), None);
                    }
                }
                BlockReply::Done
            }
            BlockOp::Extents { offset, len } => {
                let extent = |at| {
                    let has_data = self.read(&blocks, at).is_some();
                    Extent { len: BLOCK, allocated: has_data, zero: !has_data }
                };
                BlockReply::Extents((offset / BLOCK..(offset + len) / BLOCK).map(extent).collect())
            }
            BlockOp::Layers { offset, len, with_base, .. } => {
                let extent = |at| {
                    let found = self.find(&blocks, at, with_base);
                    let has_data = found.as_ref().is_some_and(|(_, block)| block.is_some());
                    LayerExtent { len: BLOCK, layer: found.map(|(layer, _)| layer), has_data }
                };
                BlockReply::Layers((offset / BLOCK..(offset + len) / BLOCK).map(extent).collect())
            }
            BlockOp::Flush => BlockReply::Done,
            other => panic!("nobody asks for {other:?}"),
        })
    }
}

impl BlockDevice for MemoryDisk {
    fn info(&self) -> DeviceInfo {
        DeviceInfo { size: self.size, sector_size: self.sector_size, read_only: false, description: String::new() }
    }

    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        completions.complete(request.tag, self.run(request.op));
    }
}

pub struct MemoryDisks {
    cluster: Arc<TestCluster>,
    store: Arc<Store>,
}

impl MemoryDisks {
    pub fn new(cluster: Arc<TestCluster>) -> MemoryDisks {
        MemoryDisks { cluster, store: Arc::default() }
    }

    fn disk(&self, name: &DiskName) -> MemoryDisk {
        let volume = name.volume.clone();
        let Ok(ControlReply::Volume(info)) = self.cluster.ask(ControlRequest::VolumeShow { name: volume.clone() })
        else {
            panic!("{volume} is there")
        };
        let (mut size, mut layers, mut base) = (info.size, info.layers, Vec::new());
        if let Some(snapshot) = &name.snapshot {
            let show = ControlRequest::SnapshotShow { volume, name: snapshot.clone() };
            let Ok(ControlReply::Snapshot(info)) = self.cluster.ask(show) else { panic!("{name} is there") };
            (size, layers) = (info.size, info.layers);
        }
        let mut next = info.origin.map(|origin| origin.base);
        while let Some(below) = next {
            let question = ControlRequest::BaseGrant { volume: below.volume, layer: below.layer };
            let Ok(ControlReply::Opened(grant)) = self.cluster.ask(question) else { panic!("{name} stands on it") };
            base.extend(grant.layers);
            next = grant.base;
        }
        MemoryDisk { size, sector_size: info.properties.sector_size, layers, base, store: self.store.clone() }
    }

    fn of_volume(&self, volume_id: &str) -> MemoryDisk {
        let name: ashlar_types::Name = format!("volume-{volume_id}").parse().expect("a name");
        self.disk(&name.into())
    }

    /// Of the API's volume. Each byte of a MiB is the same.
    pub fn write(&self, volume_id: &str, mib: u64, byte: u8) {
        let data = vec![byte; BLOCK as usize].into();
        self.of_volume(volume_id).run(BlockOp::Write { offset: mib * BLOCK, data }).expect("never refused");
    }

    /// The MiBs that aren't zero, with their first bytes.
    pub fn content(&self, volume_id: &str) -> Vec<(u64, u8)> {
        let disk = self.of_volume(volume_id);
        let blocks = self.store.blocks.lock().expect("nobody panicked");
        let first = |at| disk.read(&blocks, at).map(|content| (at, content[0]));
        (0..disk.size / BLOCK).filter_map(first).filter(|(_, byte)| *byte != 0).collect()
    }

    /// MiBs that were read since this was asked last.
    pub fn reads(&self) -> usize {
        self.store.reads.swap(0, Ordering::Relaxed)
    }
}

impl Disks for MemoryDisks {
    fn open<'a>(&'a self, name: &'a DiskName, _worker: &'a str) -> DiskFuture<'a> {
        let disk = Arc::new(self.disk(name));
        Box::pin(async move { Ok::<_, AttachError>(Disk::over(disk)) })
    }
}
