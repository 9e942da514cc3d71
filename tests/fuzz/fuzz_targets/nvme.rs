//! What an NVMe/TCP host sends on a new connection, on an admin queue and on an I/O queue. The input is either the bytes
//! of PDUs, or commands that are put into valid PDUs.
#![no_main]

use ashlar_driver_nvme::protocol::{Action, Connect, Link, Query, QueueId, Subsystem};
use ashlar_driver_nvme::{HostList, Ownership, SubsystemState};
use ashlar_memory_disk::nvme::{Command, Queue};
use ashlar_types::nvme::{HostKeys, Key, KeyKind};
use ashlar_types::{BlockOp, BlockReply, SessionId};
use bytes::Buf;
use libfuzzer_sys::fuzz_target;

const SIZE: u64 = 1 << 20;

struct Target {
    core: Subsystem,
    state: SubsystemState,
}

impl Target {
    fn accept(&mut self, bytes: &[u8]) -> Option<QueueId> {
        let mut link = Box::<Link>::default();
        link.input()?.extend_from_slice(bytes);
        let connect = Connect::receive(&mut link, [0; 32])?;
        let id = self.core.on_connect(link, connect);
        self.feed(id, &[]);
        Some(id)
    }

    fn feed(&mut self, id: QueueId, bytes: &[u8]) {
        if let Some(link) = self.core.link(id) {
            let unsent = link.output().remaining();
            link.output().advance(unsent);
            link.input().expect("all output was sent").extend_from_slice(bytes);
        }
        self.core.on_progress(id);
        while let Some(action) = self.core.next_action() {
            match action {
                Action::Query(Query::Load { .. }) => self.core.on_loaded(Ok(self.state.clone())),
                Action::Query(Query::Store { reservations, .. }) => {
                    self.state.reservations = reservations;
                    self.core.on_stored(true);
                }
                Action::Submit { request, .. } => self.core.on_completed(request.tag, Ok(execute(request.op))),
                Action::Close { .. } => {}
            }
        }
    }
}

fn execute(op: BlockOp) -> BlockReply {
    let (end, reply) = match op {
        BlockOp::Read { offset, len } => {
            (offset + u64::from(len), BlockReply::Data(vec![vec![0; len as usize].into()]))
        }
        BlockOp::Write { offset, data } | BlockOp::CompareAndWrite { offset, data, .. } => {
            (offset + data.len() as u64, BlockReply::Done)
        }
        BlockOp::Discard { offset, len } | BlockOp::WriteZeroes { offset, len, .. } => (offset + len, BlockReply::Done),
        _ => (0, BlockReply::Done),
    };
    assert!(end <= SIZE);
    reply
}

fuzz_target!(|data: &[u8]| {
    let [how, piece, data @ ..] = data else { return };
    let (has, mut data) = (|bit: u8| how & 1 << bit != 0, data);
    let host = (has(0) && has(1)).then(|| Key::new(KeyKind::DhChap, [1; 32]));
    let state = SubsystemState {
        ownership: Some(Ownership { generation: 0, session: SessionId(1) }),
        hosts: HostList::any(HostKeys { host, ..HostKeys::default() }),
        size: SIZE,
        ..SubsystemState::default()
    };
    let mut target = Target { core: Subsystem::new("nqn.s".into(), 1), state };
    let mut queues = [(0, u16::MAX), (1, 1)].map(|(qid, controller)| {
        let mut queue = Queue::new(has(2));
        queue.send(Command::connect("nqn.s", "nqn.h", qid, controller));
        let id = target.accept(&std::mem::take(&mut queue.output)).expect("a valid Connect");
        queue.send(Command::enable());
        target.feed(id, &std::mem::take(&mut queue.output));
        (id, queue)
    });
    target.accept(data);
    let (id, queue) = &mut queues[usize::from(has(3))];
    while has(4)
        && let Some((entry, rest)) = data.split_first_chunk::<64>()
    {
        let mut command = Command { entry: *entry, data: Vec::new() };
        // The command's id is replaced, so its first byte is free to give the length of the data.
        let payload;
        (payload, data) = rest.split_at(rest.len().min(4 * usize::from(entry[2])));
        if !payload.is_empty() {
            command = command.sending(payload).with(6, 0).with(7, 0);
        }
        queue.send(command);
    }
    queue.output.extend_from_slice(data);
    queue.output.chunks(usize::from(*piece) * 5 + 1).for_each(|bytes| target.feed(*id, bytes));
    target.core.on_second();
    target.core.close_all("the input has ended");
    assert!(target.core.is_idle());
});
