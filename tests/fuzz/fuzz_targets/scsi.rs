//! SCSI commands with their parameter lists, from two initiators of one disk. Each is a byte that says whose it is, 16 of CDB, and its data-out behind their length.
#![no_main]

use ashlar_driver_iscsi::scsi::{
    Access, Cdb, Identity, InitiatorPort, KeepError, LogicalUnit, Naa, Nexus, PortGroup, Progress, Reservations,
    Response, Status, TRANSFER_BYTES_MAX, TargetPort, Task, Unreached,
};
use ashlar_memory_disk::{Completing, MemoryDevice};
use ashlar_types::{BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, Completions};
use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use std::sync::{Arc, Mutex};

const SIZE: u64 = 1 << 20;
/// More than any command of this size takes.
const STEPS_MAX: u32 = 100_000;

#[derive(Default)]
struct Reply(Mutex<Option<Result<BlockReply, BlockError>>>);

impl Completions for Reply {
    fn complete(&self, _: u64, result: Result<BlockReply, BlockError>) {
        *self.0.lock().expect("nobody panics with it") = Some(result);
    }
}

/// Nothing reaches a device that it doesn't have.
fn ask(disk: &Arc<MemoryDevice>, op: BlockOp) -> Result<BlockReply, BlockError> {
    let range = match &op {
        BlockOp::Read { offset, len } => Some((*offset, u64::from(*len))),
        BlockOp::Write { offset, data } | BlockOp::CompareAndWrite { offset, data, .. } => {
            Some((*offset, data.len() as u64))
        }
        BlockOp::Discard { offset, len } | BlockOp::WriteZeroes { offset, len, .. } => Some((*offset, *len)),
        _ => None,
    };
    if let Some((offset, len)) = range {
        assert!(len > 0 && (offset | len) % 512 == 0 && offset + len <= SIZE, "{op:?}");
    }
    let reply = Arc::new(Reply::default());
    let completions: Arc<dyn Completions> = reply.clone();
    disk.submit(BlockRequest { tag: 0, op }, &completions);
    let result = reply.0.lock().expect("nobody panics with it").take();
    result.expect("it completes at once")
}

fn finish(
    unit: &LogicalUnit,
    disk: &Arc<MemoryDevice>,
    kept: &mut Reservations,
    mut task: Task,
    sent: &[u8],
    has_neighbours: bool,
) -> Response {
    assert!(task.data_out_bytes() <= TRANSFER_BYTES_MAX);
    let length = sent.len().min(task.data_out_bytes() as usize);
    let mut progress = task.begin(Bytes::copy_from_slice(&sent[..length]));
    for _ in 0..STEPS_MAX {
        progress = match progress {
            Progress::Done(response) => {
                let length: usize = response.data.iter().map(Bytes::len).sum();
                assert!(length <= task.memory_bytes() as usize, "memory is accounted for");
                return response;
            }
            Progress::Device(op) => task.on_reply(ask(disk, op)),
            // The other disk is this one, reached through a session of the same initiator.
            Progress::Batch { disk: other, ops } => {
                let look = || disk.info();
                let reached = match other {
                    None => Ok(()),
                    Some(_) if !has_neighbours => Err(Unreached::NotHere),
                    Some(_) => unit.receive("iqn.a:i", unit.block_bytes(), &ops, &look).map(drop),
                };
                task.on_batch(reached.map(|()| ops.into_iter().map(|op| ask(disk, op)).collect()))
            }
            Progress::Keep(next) if next.revision == kept.revision + 1 => {
                *kept = *next;
                task.on_kept(Ok(()))
            }
            Progress::Keep(_) => task.on_kept(Err(KeepError::Stale(Box::new(kept.clone())))),
            Progress::Drain(..) => task.on_drained(),
        };
    }
    panic!("a command without end");
}

fuzz_target!(|data: &[u8]| {
    let disk = MemoryDevice::new(SIZE, false, Completing::AtOnce);
    let identity = Identity {
        naa: Naa([0x60; 16]),
        serial: "1".to_owned(),
        target_name: "iqn.a:t".to_owned(),
        groups: vec![PortGroup { id: 1, access: Access::ActiveOptimized, ports: vec![TargetPort(1)] }],
    };
    let unit = LogicalUnit::new(identity, Reservations::default(), &disk.info());
    let nexuses = ["iqn.a:i", "iqn.a:j"].map(|name| {
        let initiator = InitiatorPort { name: name.to_owned(), isid: [0x40; 6] };
        unit.join(Nexus { initiator, port: TargetPort(1) })
    });
    let (mut kept, mut rest) = (Reservations::default(), data);
    while let Some((head, behind)) = rest.split_first_chunk::<19>() {
        let length = usize::from(u16::from_be_bytes([head[17], head[18]])).min(behind.len());
        let (sent, next) = behind.split_at(length);
        rest = next;
        let cdb = Cdb(std::array::from_fn(|n| head[1 + n]));
        let admitted = unit.admit(nexuses[usize::from(head[0] & 1)], [0; 8], &cdb, length as u32, &|| disk.info());
        let response = match admitted {
            Ok(task) => finish(&unit, &disk, &mut kept, task, sent, head[0] & 2 == 0),
            Err(response) => response,
        };
        assert_eq!(response.status == Status::CheckCondition, response.sense.is_some());
        assert!(response.data.is_empty() || response.status == Status::Good);
        assert!(response.sense.is_none_or(|sense| sense.encode().len() <= 252));
    }
});
