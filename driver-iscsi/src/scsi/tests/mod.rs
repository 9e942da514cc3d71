//! Commands run to their end on a disk in memory, as the server runs them. Every request to a device is checked here, whatever the test is about.

mod about;
mod blocks;
mod copies;
mod model;
mod random;
mod reservations;
mod space;

use super::*;
use ashlar_memory_disk::{Completing, MemoryDevice};
use ashlar_types::{
    BLOCK_BYTES, BlockDevice, BlockError, BlockReply, BlockRequest, Completions, DeviceInfo, SectorSize,
};
use std::sync::{Arc, Mutex};

const SIZE: u64 = 16 << 20;
const OWN: Naa = Naa([0x60; 16]);

struct Bench {
    naa: Naa,
    /// Another disk at the same gateway.
    neighbour: Option<Box<Bench>>,
    unit: LogicalUnit,
    disk: Arc<MemoryDevice>,
    kept: Mutex<Reservations>,
    /// Who was waited for, and whether their commands were aborted.
    drained: Mutex<Vec<(Vec<NexusId>, Abort)>>,
}

#[derive(Default)]
struct Reply(Mutex<Option<Result<BlockReply, BlockError>>>);

impl Completions for Reply {
    fn complete(&self, _: u64, result: Result<BlockReply, BlockError>) {
        *self.0.lock().expect("nobody panics with it") = Some(result);
    }
}

fn nexus(name: &str, port: u16) -> Nexus {
    Nexus {
        initiator: InitiatorPort { name: format!("iqn.2026-01.test:{name}"), isid: [0x40; 6] },
        port: TargetPort(port),
    }
}

impl Bench {
    fn new() -> Bench {
        Bench::of(OWN)
    }

    fn of(naa: Naa) -> Bench {
        Bench::with_sectors(naa, SectorSize::Bytes512)
    }

    fn with_sectors(naa: Naa, sector_size: SectorSize) -> Bench {
        let disk = MemoryDevice::new(SIZE, false, Completing::AtOnce);
        let identity = Identity {
            naa,
            serial: "4711".to_owned(),
            target_name: "iqn.2026-01.test:disk".to_owned(),
            groups: vec![PortGroup {
                id: 1,
                access: Access::ActiveOptimized,
                ports: vec![TargetPort(1), TargetPort(2)],
            }],
        };
        Bench {
            naa,
            neighbour: None,
            unit: LogicalUnit::new(identity, Reservations::default(), &DeviceInfo { sector_size, ..disk.info() }),
            disk,
            kept: Mutex::default(),
            drained: Mutex::default(),
        }
    }

    /// A session that has heard of its unit attention.
    fn join(&self, name: &str) -> NexusId {
        let id = self.unit.join(nexus(name, 1));
        assert_eq!(sense(&self.run(id, &[0; 6], &[])), (SenseKey::UnitAttention, 0x2900));
        id
    }

    fn admit(&self, nexus: NexusId, cdb: &[u8], sent: usize) -> Result<Task, Response> {
        let mut bytes = [0; 16];
        bytes[..cdb.len()].copy_from_slice(cdb);
        self.unit.admit(nexus, [0; 8], &Cdb(bytes), sent as u32, &|| self.disk.info())
    }

    fn run(&self, nexus: NexusId, cdb: &[u8], data: &[u8]) -> Response {
        match self.admit(nexus, cdb, data.len()) {
            Ok(task) => self.finish(task, data),
            Err(response) => response,
        }
    }

    fn finish(&self, mut task: Task, data: &[u8]) -> Response {
        let len = data.len().min(task.data_out_bytes() as usize);
        let mut progress = task.begin(Bytes::copy_from_slice(&data[..len]));
        loop {
            progress = match progress {
                Progress::Done(response) => return response,
                Progress::Device(op) => task.on_reply(ask(&self.disk, op)),
                Progress::Batch { disk, ops } => task.on_batch(self.together(task.nexus, disk, ops)),
                Progress::Keep(next) => task.on_kept(self.keep(*next)),
                Progress::Drain(who, abort) => {
                    self.drained.lock().expect("nobody panics with it").push((who, abort));
                    task.on_drained()
                }
            };
        }
    }

    fn together(&self, by: NexusId, disk: Option<Naa>, ops: Vec<BlockOp>) -> Answers {
        let all = |disk, ops: Vec<BlockOp>| Ok(ops.into_iter().map(|op| ask(disk, op)).collect());
        let Some(naa) = disk else { return all(&self.disk, ops) };
        let other = self.neighbour.as_ref().filter(|other| other.naa == naa).ok_or(Unreached::NotHere)?;
        let initiator = self.unit.initiator(by).expect("it is logged in");
        other.unit.receive(&initiator, self.unit.block_bytes(), &ops, &|| other.disk.info())?;
        all(&other.disk, ops)
    }

    /// As the metadata service does it.
    fn keep(&self, next: Reservations) -> Result<(), KeepError> {
        let mut kept = self.kept.lock().expect("nobody panics with it");
        if next.revision != kept.revision + 1 {
            return Err(KeepError::Stale(Box::new(kept.clone())));
        }
        *kept = next;
        Ok(())
    }

    /// The data-in of a command that succeeds.
    fn read(&self, nexus: NexusId, cdb: &[u8]) -> Vec<u8> {
        let response = self.run(nexus, cdb, &[]);
        assert_eq!(response.status, Status::Good, "{cdb:02x?}: {response:?}");
        response.data.concat()
    }

    fn ok(&self, nexus: NexusId, cdb: &[u8], data: &[u8]) {
        let response = self.run(nexus, cdb, data);
        assert_eq!(response.status, Status::Good, "{cdb:02x?}: {response:?}");
    }
}

/// S2, and what every device may rely on.
fn ask(disk: &Arc<MemoryDevice>, op: BlockOp) -> Result<BlockReply, BlockError> {
    let (offset, len) = match &op {
        BlockOp::Read { offset, len } => (*offset, u64::from(*len)),
        BlockOp::Write { offset, data } => (*offset, data.len() as u64),
        BlockOp::CompareAndWrite { offset, expected, data } => {
            assert_eq!(expected.len(), data.len());
            assert!(offset % u64::from(BLOCK_BYTES) + data.len() as u64 <= u64::from(BLOCK_BYTES), "{op:?}");
            (*offset, data.len() as u64)
        }
        BlockOp::Discard { offset, len }
        | BlockOp::WriteZeroes { offset, len, .. }
        | BlockOp::Extents { offset, len } => (*offset, *len),
        BlockOp::Flush => (0, 512),
        BlockOp::Fill { .. } | BlockOp::Layers { .. } => panic!("SCSI has no such thing: {op:?}"),
    };
    assert!(len > 0 && offset % 512 == 0 && len % 512 == 0, "{op:?}");
    assert!(offset.checked_add(len).is_some_and(|end| end <= disk.info().size), "{op:?}");
    let reply = Arc::new(Reply::default());
    let completions: Arc<dyn Completions> = reply.clone();
    disk.submit(BlockRequest { tag: 0, op }, &completions);
    let result = reply.0.lock().expect("nobody panics with it").take();
    result.expect("it completes at once")
}

fn sense(response: &Response) -> (SenseKey, u16) {
    let sense = response.sense.unwrap_or_else(|| panic!("no sense: {response:?}"));
    assert_eq!(response.status, Status::CheckCondition);
    (sense.key, sense.code)
}
