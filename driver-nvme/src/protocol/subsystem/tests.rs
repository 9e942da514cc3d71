//! The timers and limits of a subsystem, without sockets or a clock.

use super::io::{ORPHAN_BYTES_MAX, ORPHAN_COST_MIN};
use super::{Action, Query, QueueId, Subsystem};
use crate::protocol::link::RESERVE_BYTES;
use crate::protocol::spec::{ANA_TRANSITION_SECONDS, CONTROLLERS_MAX, TRANSFER_BYTES_MAX};
use crate::protocol::{Connect, HostList, Link, Ownership, SubsystemState};
use ashlar_memory_disk::nvme::{Command, Completion, Queue};
use ashlar_types::nvme::{HostKeys, Key, KeyKind};
use ashlar_types::{BlockOp, BlockReply, BlockRequest, SessionId};
use bytes::Buf;
use std::collections::BTreeMap;

const NQN: &str = "nqn.disk";
/// All other hosts need a secret.
const TRUSTED: &str = "nqn.trusted";
const OWNERSHIP: Option<Ownership> = Some(Ownership { generation: 0, session: SessionId(1) });

struct Rig {
    core: Subsystem,
    state: SubsystemState,
    /// The hosts' ends of the connections.
    ends: BTreeMap<QueueId, Queue>,
    /// What the device was given, in order.
    submitted: Vec<BlockRequest>,
}

impl Rig {
    fn new() -> Rig {
        let secret = HostKeys { host: Some(Key::new(KeyKind::DhChap, [1; 32])), ..HostKeys::default() };
        let hosts = HostList([(None, secret), (Some(TRUSTED.into()), HostKeys::default())].into());
        let state = SubsystemState { ownership: OWNERSHIP, hosts, size: 4096, ..SubsystemState::default() };
        Rig { core: Subsystem::new(NQN.into(), 1), state, ends: BTreeMap::new(), submitted: Vec::new() }
    }

    /// Returns the queue and its controller's id.
    fn connect(&mut self, host: &str, qid: u16, controller: u16) -> (QueueId, u16) {
        let (mut end, mut link) = (Queue::new(false), Box::<Link>::default());
        end.send(Command::connect(NQN, host, qid, controller));
        link.input().unwrap().extend(end.output.drain(..));
        let connect = Connect::receive(&mut link, [0; 32]).unwrap();
        let id = self.core.on_connect(link, connect);
        self.ends.insert(id, end);
        (id, self.completion(id).unwrap().succeeded().unwrap().result as u16)
    }

    fn enabled_controller(&mut self) -> (QueueId, u16) {
        let (admin, number) = self.connect(TRUSTED, 0, u16::MAX);
        assert_eq!(self.status(admin, Command::enable()), Some(0));
        (admin, number)
    }

    fn send(&mut self, id: QueueId, command: Command, times: usize) {
        let end = self.ends.get_mut(&id).unwrap();
        for _ in 0..times {
            end.send(command.clone());
        }
        self.core.link(id).unwrap().input().unwrap().extend(end.output.drain(..));
        self.core.on_progress(id);
    }

    fn answer_queries(&mut self) {
        while let Some(action) = self.core.next_action() {
            match action {
                Action::Query(Query::Load { take }) => {
                    self.state.ownership = if take { OWNERSHIP } else { self.state.ownership };
                    self.core.on_loaded(Ok(self.state.clone()));
                }
                Action::Submit { request, .. } => self.submitted.push(request),
                _ => {}
            }
        }
    }

    fn lose_volume(&mut self) {
        self.state.ownership = None;
        self.core.refresh();
        self.answer_queries();
    }

    fn completion(&mut self, id: QueueId) -> Option<Completion> {
        self.answer_queries();
        let (end, output) = (self.ends.get_mut(&id)?, self.core.link(id)?.output());
        end.receive(&output.copy_to_bytes(output.remaining()));
        self.core.on_progress(id);
        end.completions.pop_front()
    }

    /// Lets the host answer the R2Ts that it has been sent. No command may have completed.
    fn send_requested_data(&mut self, id: QueueId) {
        assert!(self.completion(id).is_none());
        self.send(id, Command::new(0), 0);
        self.answer_queries();
    }

    /// Connects, sends commands that the device does not complete, and disconnects.
    fn abandon(&mut self, command: &Command, times: usize) {
        let (admin, number) = self.enabled_controller();
        let (io, _) = self.connect(TRUSTED, 1, number);
        self.send(io, command.clone(), times);
        self.send_requested_data(io);
        self.core.close_queue(admin, "the host gave up");
        self.ends.clear();
    }

    fn status(&mut self, id: QueueId, command: Command) -> Option<u16> {
        self.send(id, command, 1);
        self.completion(id).map(|completion| completion.status)
    }
}

#[test]
fn an_ana_transition_ends_even_if_the_host_never_reads_the_log_again() {
    let mut rig = Rig::new();
    let (admin, number) = rig.enabled_controller();
    let (io, _) = rig.connect(TRUSTED, 1, number);
    assert_eq!(rig.status(admin, Command::ana_log()), Some(0));
    rig.lose_volume();
    for _ in 0..ANA_TRANSITION_SECONDS {
        assert_eq!((rig.status(io, Command::read(0, 512)), rig.state.ownership), (Some(0x303), None));
        rig.core.on_second();
    }
    assert_eq!((rig.status(io, Command::read(0, 512)), rig.state.ownership), (None, OWNERSHIP));
}

#[test]
fn an_abandoned_controller_stops_taking_the_volume_from_a_busy_gateway() {
    let mut rig = Rig::new();
    let (_, number) = rig.enabled_controller();
    let (io, _) = rig.connect(TRUSTED, 1, number);
    rig.lose_volume();
    assert_eq!((rig.status(io, Command::read(0, 512)), rig.state.ownership), (None, OWNERSHIP));
    for _ in 0..4 {
        rig.core.on_second();
        rig.lose_volume();
    }
    assert!(rig.core.is_idle() && rig.state.ownership.is_none());
}

#[test]
fn a_controller_ends_after_two_silent_keep_alive_timeouts() {
    let mut rig = Rig::new();
    let (admin, _) = rig.enabled_controller();
    assert_eq!(rig.status(admin, Command::new(0x09).with(10, 0x0f).with(11, 5000)), Some(0));
    for second in 1..=11 {
        rig.core.on_second();
        assert_eq!(rig.core.link(admin).is_some(), second <= 10);
    }
}

#[test]
fn a_new_controller_evicts_the_oldest_that_has_not_authenticated() {
    let mut rig = Rig::new();
    let mut queues = vec![rig.enabled_controller().0];
    queues.extend((1..CONTROLLERS_MAX).map(|_| rig.connect("nqn.other", 0, u16::MAX).0));
    rig.enabled_controller();
    let oldest = queues[1];
    queues.retain(|id| rig.core.link(*id).is_none());
    assert_eq!(queues, [oldest]);
}

#[test]
fn an_admin_queue_holds_one_large_reply_at_a_time() {
    let mut rig = Rig::new();
    let (admin, _) = rig.enabled_controller();
    let bytes = TRANSFER_BYTES_MAX / 4;
    rig.send(admin, Command::log(0x01, bytes), 8);
    for _ in 0..8 {
        let link = rig.core.link(admin).unwrap();
        assert!(link.output().remaining() < 2 * bytes && link.input().is_none());
        assert_eq!(rig.completion(admin).unwrap().data.len(), bytes);
    }
}

#[test]
fn repeated_writes_wait_while_those_of_closed_queues_fill_the_budget() {
    let mut rig = Rig::new();
    rig.state.size = TRANSFER_BYTES_MAX as u64;
    let (write, fitting) = (Command::write(0, &vec![1; TRANSFER_BYTES_MAX]), ORPHAN_BYTES_MAX / TRANSFER_BYTES_MAX);
    for _ in 0..fitting / 4 + 3 {
        rig.abandon(&write, 4);
    }
    assert_eq!(rig.submitted.len(), fitting);
    let orphans = std::mem::take(&mut rig.submitted);

    let (admin, number) = rig.enabled_controller();
    let (io, _) = rig.connect(TRUSTED, 1, number);
    rig.send(io, Command::write(0, &[2; 512]), 1);
    rig.send(io, Command::write(0, &[3; 512]), 1);
    assert_eq!(rig.status(admin, Command::new(0x18)), Some(0), "Keep Alive is answered");
    assert!(rig.completion(io).is_none() && rig.submitted.is_empty());

    // The first completion makes room. None of them acknowledges a new write.
    for orphan in orphans {
        rig.core.on_completed(orphan.tag, Ok(BlockReply::Done));
        assert!(rig.completion(io).is_none());
        assert_eq!(rig.submitted.len(), 2);
    }
    for (request, byte) in std::mem::take(&mut rig.submitted).into_iter().zip([2_u8, 3]) {
        assert!(matches!(&request.op, BlockOp::Write { data, .. } if data[0] == byte));
        rig.core.on_completed(request.tag, Ok(BlockReply::Done));
        assert_eq!(rig.completion(io).unwrap().status, 0);
    }
}

#[test]
fn repeated_commands_without_data_are_bounded_too() {
    let (mut rig, fitting) = (Rig::new(), ORPHAN_BYTES_MAX / ORPHAN_COST_MIN);
    for _ in 0..fitting / 64 + 3 {
        rig.abandon(&Command::new(0x00), 64);
    }
    assert_eq!(rig.submitted.len(), fitting);
}

#[test]
fn a_queue_keeps_working_within_its_reserve_while_the_gateway_is_short_of_memory() {
    let (mut rig, bytes) = (Rig::new(), 16 << 10);
    rig.state.size = bytes as u64;
    let (admin, number) = rig.enabled_controller();
    let (io, _) = rig.connect(TRUSTED, 1, number);
    rig.core.set_short(true);
    rig.send(io, Command::write(0, &vec![1; bytes]), 100);
    assert_eq!(rig.status(admin, Command::new(0x18)), Some(0), "Keep Alive is answered");
    assert_eq!((rig.submitted.len(), rig.core.buffered_bytes()), (RESERVE_BYTES / bytes, 100 * bytes));
    assert!(rig.core.link(io).unwrap().input().is_none(), "further commands wait in the socket");

    rig.core.on_completed(rig.submitted[0].tag, Ok(BlockReply::Done));
    assert_eq!(rig.completion(io).unwrap().status, 0);
    rig.answer_queries();
    assert_eq!(rig.submitted.len(), RESERVE_BYTES / bytes + 1);

    assert!(rig.core.set_short(false));
    rig.answer_queries();
    assert_eq!(rig.submitted.len(), 100);
    assert!(rig.core.link(io).unwrap().input().is_some());
}

#[test]
fn a_host_that_reconnects_gets_no_new_reserve() {
    let mut rig = Rig::new();
    rig.state.size = TRANSFER_BYTES_MAX as u64;
    rig.core.set_short(true);
    let write = Command::write(0, &vec![1; TRANSFER_BYTES_MAX]);
    // The data of the first write is read although the others wait.
    rig.abandon(&write, 4);
    let (_, number) = rig.enabled_controller();
    let (io, _) = rig.connect(TRUSTED, 1, number);
    rig.send(io, Command::write(0, &[2; 512]), 1);
    rig.answer_queries();
    assert_eq!((rig.submitted.len(), rig.core.buffered_bytes()), (1, TRANSFER_BYTES_MAX + 512));

    rig.core.on_completed(rig.submitted[0].tag, Ok(BlockReply::Done));
    rig.answer_queries();
    assert_eq!((rig.submitted.len(), rig.core.buffered_bytes()), (2, 512));
}

#[test]
fn completions_count_as_traffic_for_the_keep_alive_timer() {
    let mut rig = Rig::new();
    let (admin, number) = rig.enabled_controller();
    let (io, _) = rig.connect(TRUSTED, 1, number);
    assert_eq!(rig.status(admin, Command::new(0x09).with(10, 0x0f).with(11, 5000)), Some(0));
    rig.send(io, Command::write(0, &[1; 512]), 8);
    rig.answer_queries();
    assert_eq!(rig.submitted.len(), 8);
    for request in std::mem::take(&mut rig.submitted) {
        (0..4).for_each(|_| rig.core.on_second());
        rig.core.on_completed(request.tag, Ok(BlockReply::Done));
    }
    for second in 1..=11 {
        rig.core.on_second();
        assert_eq!(rig.core.link(admin).is_some(), second <= 10);
    }
}

#[test]
fn a_connect_command_is_not_asked_for_a_megabyte() {
    let (mut end, mut link) = (Queue::new(false), Link::default());
    end.send(Command::connect(NQN, TRUSTED, 0, u16::MAX).sending(&vec![0; TRANSFER_BYTES_MAX]));
    link.input().unwrap().extend(end.output.drain(..));
    assert!(Connect::receive(&mut link, [0; 32]).is_none());
    let output = link.output();
    end.receive(&output.copy_to_bytes(output.remaining()));
    assert_eq!((end.completions[0].status, end.output.len()), (0x02, 0));
}

#[test]
fn a_queue_that_has_not_authenticated_keeps_one_capsule_of_data_waiting() {
    let mut rig = Rig::new();
    let (admin, _) = rig.connect("nqn.other", 0, u16::MAX);
    assert!(!rig.core.is_trusted(admin));
    let command = Command::new(0x09).sending(&[0; 16 << 10]);
    // Two commands whose data never comes use up the budget.
    rig.ends.get_mut(&admin).unwrap().capsule_bytes = 0;
    rig.send(admin, command.clone(), 2);
    rig.ends.get_mut(&admin).unwrap().capsule_bytes = 16 << 10;
    rig.send(admin, command, 100);
    let refused = std::iter::from_fn(|| rig.completion(admin)).filter(|it| it.status == 0x02);
    assert_eq!(refused.count(), 99);
    assert_eq!(rig.core.buffered_bytes(), 0, "it takes nothing from the budget of other hosts");
}

#[test]
fn the_padding_of_a_reply_takes_no_memory() {
    let entry = Command::log(0x70, 4096).receiving(TRANSFER_BYTES_MAX).entry;
    let command = crate::protocol::command::Command { entry, data: bytes::Bytes::new() };
    let pieces = crate::protocol::command::Reply::page(&command, vec![1; 100]).data;
    assert_eq!((pieces[0].len(), pieces.iter().map(|it| it.len()).sum::<usize>()), (100, TRANSFER_BYTES_MAX));
    assert!(pieces[1..].iter().all(|it| it.as_ptr() == pieces[1].as_ptr() && it.iter().all(|byte| *byte == 0)));
}
