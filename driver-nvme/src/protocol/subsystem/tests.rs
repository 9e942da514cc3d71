//! The timers and limits of a subsystem, without sockets or a clock.

use super::{Action, Query, QueueId, Subsystem};
use crate::protocol::spec::{ANA_TRANSITION_SECONDS, CONTROLLERS_MAX, TRANSFER_BYTES_MAX};
use crate::protocol::{Connect, HostList, Link, Ownership, SubsystemState};
use ashlar_memory_disk::nvme::{Command, Completion, Queue};
use ashlar_types::SessionId;
use ashlar_types::nvme::{HostKeys, Key, KeyKind};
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
}

impl Rig {
    fn new() -> Rig {
        let secret = HostKeys { host: Some(Key::new(KeyKind::DhChap, [1; 32])), ..HostKeys::default() };
        let hosts = HostList([(None, secret), (Some(TRUSTED.into()), HostKeys::default())].into());
        let state = SubsystemState { ownership: OWNERSHIP, hosts, size: 4096, ..SubsystemState::default() };
        Rig { core: Subsystem::new(NQN.into(), 1), state, ends: BTreeMap::new() }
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
            if let Action::Query(Query::Load { take }) = action {
                self.state.ownership = if take { OWNERSHIP } else { self.state.ownership };
                self.core.on_loaded(Ok(self.state.clone()));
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
