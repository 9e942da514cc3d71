//! One subsystem at one gateway: its queues and controllers, and the routing of their commands.

mod admin;
mod association;
mod cluster;
mod fence;
mod io;
#[cfg(test)]
mod tests;

use super::auth::Authentication;
use super::command::{Reply, Request};
use super::controller::Controller;
use super::link::{BUDGET_BYTES_MAX, Link, RESERVE_BYTES};
use super::logs::Usage;
use super::reservations::Reservations;
use super::spec::{CONTROLLERS_MAX, Status, TRANSFER_BYTES_MAX, fabrics};
use super::state::SubsystemState;
use ashlar_types::BlockRequest;
use ashlar_types::nvme::DISCOVERY_NQN;
use std::collections::{BTreeMap, VecDeque};

/// The memory for data that the queues of a subsystem share equally.
const BUDGET_BYTES: usize = 128 << 20;
/// Controller ids must differ between gateways, so each port has its own range. So many ranges fit below 0xfff0.
const PORTS_MAX: u16 = 1023;

/// Identifies a connection, and is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueId(u64);

/// The shell runs all actions in their order before it delivers the result of a query, which may replace the device.
#[derive(Debug)]
pub enum Action {
    /// Submit to the device of the latest state, and call [`Subsystem::on_completed`]. `admin` is the controller's
    /// admin queue.
    Submit { admin: QueueId, request: BlockRequest },
    /// At most one query is outstanding.
    Query(Query),
    /// Send the rest of the link's output, and close the connection.
    Close { queue: QueueId, link: Box<Link>, reason: &'static str },
}

#[derive(Debug)]
pub enum Query {
    /// Read the state, and call [`Subsystem::on_loaded`]. The host list and the reservations must be read after the
    /// device was opened. With `take`, first move the volume to this gateway and wait until the other one is fenced.
    Load { take: bool },
    /// Store the next revision if this ownership generation still lasts, and call [`Subsystem::on_stored`].
    Store { generation: u64, reservations: Reservations },
}

#[derive(Debug)]
struct Queue {
    link: Box<Link>,
    qid: u16,
    /// `None` until Connect has completed.
    controller: Option<u16>,
    authentication: Option<Box<Authentication>>,
    seconds: u32,
}

impl Queue {
    fn is_authenticated(&self) -> bool {
        self.authentication.as_ref().is_none_or(|it| it.is_authenticated())
    }

    /// The queue has completed its Connect command.
    fn update_trust(&mut self) {
        if self.is_authenticated() {
            self.link.trust();
        }
    }
}

#[derive(Debug, Default)]
pub struct Subsystem {
    nqn: String,
    first_controller: u16,
    state: SubsystemState,
    /// The device has reported that `state.ownership` has ended.
    is_fenced: bool,
    /// The subsystems of the gateway have used up the memory that they share.
    is_short: bool,
    queues: BTreeMap<QueueId, Queue>,
    queue_count: u64,
    controllers: BTreeMap<u16, Controller>,
    flights: io::Flights,
    queries: cluster::Queries,
    usage: Usage,
    actions: VecDeque<Action>,
}

impl Subsystem {
    pub fn new(nqn: String, port_id: u16) -> Subsystem {
        let first_controller = port_id.saturating_sub(1) % PORTS_MAX * CONTROLLERS_MAX + 1;
        Subsystem { nqn, first_controller, ..Subsystem::default() }
    }

    pub fn link(&mut self, queue: QueueId) -> Option<&mut Link> {
        self.queues.get_mut(&queue).map(|queue| &mut *queue.link)
    }

    /// Whether the queue is open, has connected, and has authenticated if it must.
    pub fn is_trusted(&self, queue: QueueId) -> bool {
        self.queues.get(&queue).is_some_and(|queue| queue.link.is_trusted())
    }

    pub fn next_action(&mut self) -> Option<Action> {
        self.actions.pop_front().or_else(|| self.queries.start_load().map(Action::Query))
    }

    /// A subsystem must be kept until then, so that a successor's commands cannot overtake its own.
    pub fn is_idle(&self) -> bool {
        self.queues.is_empty() && self.flights.is_empty() && self.queries.is_idle()
    }

    /// The memory for the data of I/O commands, including those of closed queues.
    pub fn buffered_bytes(&self) -> usize {
        self.flights.orphan_bytes() + self.queues.values().map(|queue| queue.link.buffered_bytes()).sum::<usize>()
    }

    /// While the gateway is short of memory, each queue has only a small reserve. Returns whether this is a change.
    pub fn set_short(&mut self, is_short: bool) -> bool {
        let has_changed = std::mem::replace(&mut self.is_short, is_short) != is_short;
        if has_changed {
            self.progress_all();
        }
        has_changed
    }

    fn progress_all(&mut self) {
        let queues: Vec<QueueId> = self.queues.keys().copied().collect();
        queues.into_iter().for_each(|queue| self.on_progress(queue));
    }

    /// Processes a queue's commands. Call it when its link has new input, and when some of its output was sent.
    pub fn on_progress(&mut self, id: QueueId) {
        let budget = match self.is_short {
            true => RESERVE_BYTES,
            false => (BUDGET_BYTES / self.queues.len().max(1)).clamp(TRANSFER_BYTES_MAX, BUDGET_BYTES_MAX),
        };
        while let Some(queue) = self.queues.get_mut(&id) {
            queue.link.set_short(self.is_short);
            match queue.link.next_request(budget, self.flights.has_too_many_orphans(self.is_short)) {
                Some(request) => self.execute(id, request, false),
                None if queue.link.is_closed() => self.close_queue(id, "the connection was terminated"),
                None => break,
            }
        }
    }

    /// `is_checked`: the state was loaded after the command had arrived.
    fn execute(&mut self, id: QueueId, request: Request, is_checked: bool) {
        let Some(queue) = self.queues.get(&id) else { return };
        let Some(number) = queue.controller else { return self.complete(id, request, Status::COMMAND_SEQUENCE_ERROR) };
        let (is_admin, is_authenticated) = (queue.qid == 0, queue.is_authenticated());
        let controller = self.controller(number);
        controller.silent_seconds = 0;
        match request.command.fabrics_type() {
            Some(fabrics::AUTHENTICATION_SEND | fabrics::AUTHENTICATION_RECEIVE) => self.authenticate(id, request),
            _ if !is_authenticated => self.complete(id, request, Status::AUTHENTICATION_REQUIRED),
            None if !is_admin => self.execute_io(id, number, request, is_checked),
            None if controller.is_enabled() => self.execute_admin(id, number, request, is_checked),
            Some(fabrics::PROPERTY_GET) if is_admin => {
                let reply = controller.get_property(&request.command);
                self.complete(id, request, reply);
            }
            Some(fabrics::PROPERTY_SET) if is_admin => self.set_property(id, number, request),
            None | Some(fabrics::CONNECT) => self.complete(id, request, Status::COMMAND_SEQUENCE_ERROR),
            Some(_) => self.complete(id, request, Status::INVALID_OPCODE),
        }
    }

    fn complete(&mut self, queue: QueueId, request: Request, reply: impl Into<Reply>) {
        if let Some(link) = self.link(queue) {
            link.complete(request, reply);
        }
    }

    fn controller(&mut self, number: u16) -> &mut Controller {
        self.controllers.get_mut(&number).expect("a controller outlives its queues")
    }

    fn is_discovery(&self) -> bool {
        self.nqn == DISCOVERY_NQN
    }
}
