//! A shell around the real core, in which every effect is delayed.

use super::{Plant, STEPS_PER_SECOND, World};
use crate::protocol::{Action, Connect, Link, Query, QueueId, Subsystem};
use crate::tests::NQN;
use crate::{HostList, Ownership, Refusal, SubsystemState};
use ashlar_memory_disk::nvme::Queue;
use ashlar_types::{BlockRequest, SessionId};
use bytes::Buf;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

/// The host's end of a connection. It is closed when one side has dropped its reference.
pub type Wire = Rc<RefCell<Queue>>;

struct Connection {
    wire: Wire,
    /// The link until its Connect has arrived, and then its queue.
    link: Box<Link>,
    queue: Option<QueueId>,
    stalled_until: u64,
}

enum Pending {
    Sent(Query),
    /// With the host list as it was before.
    Opening(HostList),
    Loaded(Result<SubsystemState, Refusal>),
    Stored(bool),
}

#[derive(Default)]
pub struct Gateway {
    index: usize,
    core: Subsystem,
    connections: Vec<Connection>,
    pending: Option<Pending>,
    session: Option<u64>,
    /// With their sessions. The first `orphans` are from before a crash.
    requests: VecDeque<(u64, BlockRequest)>,
    orphans: usize,
    paused_until: u64,
    osds_stalled_until: u64,
}

impl Gateway {
    pub fn new(index: usize) -> Gateway {
        Gateway { index, core: Subsystem::new(NQN.into(), index as u16 + 1), ..Gateway::default() }
    }

    pub fn accept(&mut self) -> Wire {
        let wire = Rc::new(RefCell::new(Queue::new(false)));
        self.connections.push(Connection { wire: wire.clone(), link: Box::default(), queue: None, stalled_until: 0 });
        wire
    }

    pub fn step(&mut self, world: &mut World) -> Result<(), String> {
        if world.fault(2000) {
            let requests = std::mem::take(&mut self.requests);
            *self = Gateway { orphans: requests.len(), requests, ..Gateway::new(self.index) };
            world.cluster.session += u64::from(world.cluster.owner == self.index);
        }
        if world.stalls(&mut self.paused_until, 1000) {
            return Ok(());
        }
        if world.now.is_multiple_of(STEPS_PER_SECOND) {
            self.core.on_second();
            self.core.refresh();
        }
        self.connections.retain_mut(|connection| connection.step(&mut self.core, world));
        if !world.stalls(&mut self.osds_stalled_until, 1000)
            && world.chance(2)
            && let Some((session, BlockRequest { tag, op })) = self.requests.pop_front()
        {
            let result = world.cluster.write(session, op)?;
            match self.orphans {
                0 => self.core.on_completed(tag, result),
                _ => self.orphans -= 1,
            }
        }
        while let Some(action) = self.core.next_action() {
            match action {
                Action::Submit { request, .. } => self.requests.push_back((self.session.expect("the owner"), request)),
                Action::Query(query) => assert!(self.pending.replace(Pending::Sent(query)).is_none()),
                Action::Close { queue, .. } => self.connections.retain(|it| it.queue != Some(queue)),
            }
        }
        if world.chance(2) {
            self.pending = self.pending.take().and_then(|pending| self.advance(pending, world));
        }
        Ok(())
    }

    fn advance(&mut self, pending: Pending, world: &mut World) -> Option<Pending> {
        let (fails, plant) = (world.fault(30), world.plant);
        let cluster = &mut world.cluster;
        let is_owner = cluster.owner == self.index;
        Some(match pending {
            Pending::Sent(Query::Load { take }) => {
                if take && !is_owner {
                    cluster.move_to(self.index);
                }
                Pending::Opening(cluster.hosts())
            }
            Pending::Opening(_) if fails => Pending::Loaded(Err(Refusal::Unavailable(String::new()))),
            Pending::Opening(_) if is_owner && cluster.barrier < cluster.session && plant != Some(Plant::NoBarrier) => {
                pending
            }
            Pending::Opening(before) => Pending::Loaded(Ok(SubsystemState {
                ownership: is_owner
                    .then_some(Ownership { generation: cluster.generation, session: SessionId(cluster.session) }),
                hosts: if plant == Some(Plant::HostsReadBeforeOpen) { before } else { cluster.hosts() },
                reservations: cluster.reservations.clone(),
                size: 1024,
                ..SubsystemState::default()
            })),
            Pending::Sent(Query::Store { generation, reservations }) => {
                let is_next =
                    generation == cluster.generation && reservations.revision == cluster.reservations.revision + 1;
                if is_next {
                    cluster.reservations = reservations;
                }
                Pending::Stored(is_next && !fails)
            }
            Pending::Loaded(state) => {
                self.session = state.as_ref().map_or(self.session, |state| state.ownership.map(|it| it.session.0));
                self.core.on_loaded(state);
                return None;
            }
            Pending::Stored(is_stored) => {
                self.core.on_stored(is_stored);
                return None;
            }
        })
    }
}

impl Connection {
    /// Returns whether the connection is still there.
    fn step(&mut self, core: &mut Subsystem, world: &mut World) -> bool {
        if world.stalls(&mut self.stalled_until, 1000) || world.chance(2) {
            return true;
        }
        let Some(link) = self.queue.map_or(Some(&mut *self.link), |id| core.link(id)) else { return true };
        let (mut host, output) = (self.wire.borrow_mut(), link.output());
        if output.has_remaining() {
            host.receive(&output.copy_to_bytes(output.remaining()));
        }
        // The gateway learns only much later that the host has closed its end.
        if host.output.is_empty() {
            let has_ended = Rc::strong_count(&self.wire) == 1 && world.chance(200);
            self.queue.filter(|_| has_ended).inspect(|id| core.close_queue(*id, "closed"));
            return !has_ended;
        }
        let len = host.output.len().min(1 + world.dice.below(4000) as usize);
        link.input().expect("all output was sent").extend_from_slice(host.output.drain(..len).as_slice());
        if let Some(id) = self.queue {
            core.on_progress(id);
        } else if let Some(connect) = Connect::receive(&mut self.link, [world.dice.roll() as u8; 32]) {
            self.queue = Some(core.on_connect(std::mem::take(&mut self.link), connect));
        }
        true
    }
}
