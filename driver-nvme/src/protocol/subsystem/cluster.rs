//! Keeps a subsystem's state in step with the cluster. Queries run one at a time, so their results never overtake each
//! other.

use super::{Action, Query, QueueId, Subsystem};
use crate::protocol::command::Request;
use crate::protocol::connect::{Connect, HostId};
use crate::protocol::events::Event;
use crate::protocol::reservations::Reservations;
use crate::protocol::spec::{NSID, Status, nvm};
use crate::protocol::state::{Refusal, SubsystemState};
use std::collections::VecDeque;

/// A command that needs a state which was loaded after its arrival.
#[derive(Debug)]
pub(super) enum Check {
    Connect(QueueId, Box<Connect>),
    Command(QueueId, Request),
}

#[derive(Debug)]
enum Running {
    Load,
    Store { queue: QueueId, request: Box<Request>, host: HostId, next: Reservations },
}

#[derive(Debug, Default)]
pub(super) struct Queries {
    running: Option<Running>,
    /// Those that arrived before the last load began, and those that arrived since.
    covered: VecDeque<Check>,
    waiting: VecDeque<Check>,
    wants_load: bool,
    wants_volume: bool,
}

impl Queries {
    pub fn is_idle(&self) -> bool {
        self.running.is_none()
    }

    pub fn push(&mut self, check: Check) {
        self.waiting.push_back(check);
    }

    pub fn refresh(&mut self) {
        self.wants_load = true;
    }

    pub fn refresh_if_idle(&mut self) {
        self.wants_load |= self.is_idle();
    }

    pub fn forget(&mut self, queue: QueueId) {
        for checks in [&mut self.covered, &mut self.waiting] {
            checks.retain(|(Check::Connect(id, _) | Check::Command(id, _))| *id != queue);
        }
    }

    pub fn start_load(&mut self) -> Option<Query> {
        if !self.is_idle() || (!self.wants_load && self.waiting.is_empty() && self.covered.is_empty()) {
            return None;
        }
        self.covered.append(&mut self.waiting);
        let take = std::mem::take(&mut self.wants_volume);
        (self.running, self.wants_load) = (Some(Running::Load), false);
        Some(Query::Load { take })
    }
}

impl Subsystem {
    /// Loads the state again, because it may have changed.
    pub fn refresh(&mut self) {
        self.queries.refresh();
    }

    pub fn on_loaded(&mut self, loaded: Result<SubsystemState, Refusal>) {
        assert!(matches!(self.queries.running.take(), Some(Running::Load)), "no load is outstanding");
        let is_current = loaded.is_ok();
        match loaded {
            Ok(state) => self.adopt(state),
            Err(Refusal::NotFound | Refusal::NotAuthorized) => self.close_all("the volume was detached"),
            Err(Refusal::Unavailable(_)) if !self.owns_volume() => {
                // Their hosts then try another path.
                self.remove_controllers("the volume cannot be moved to this gateway", |it| !it.held.is_empty());
            }
            Err(Refusal::Unavailable(_)) => {}
        }
        // A command that starts a store leaves the rest to the next load.
        while self.queries.is_idle()
            && let Some(check) = self.queries.covered.pop_front()
        {
            match check {
                Check::Connect(id, connect) => {
                    let created = match is_current {
                        true => self.create_controller(&connect),
                        false => Err(Status::CONTROLLER_BUSY.into()),
                    };
                    self.finish_connect(id, *connect, created);
                }
                Check::Command(id, request) if is_current || self.queues[&id].qid == 0 => {
                    self.execute(id, request, true)
                }
                Check::Command(id, request) => self.complete(id, request, Status::NAMESPACE_NOT_READY),
            }
        }
        self.update_roles();
        // Only now is it known that the waiting hosts may still use the volume.
        self.queries.wants_volume =
            self.state.ownership.is_none() && self.controllers.values().any(|it| !it.held.is_empty());
    }

    fn adopt(&mut self, state: SubsystemState) {
        if std::mem::take(&mut self.is_fenced) || state.ownership != self.state.ownership {
            self.end_ownership();
            self.flights.on_new_device();
        }
        // The name is not enough: a fenced host that gets the volume back has the same name and new keys.
        self.remove_controllers("the host has lost its access", |it| state.hosts.keys(&it.host) != Some(&it.keys));
        if state.is_read_only != self.state.is_read_only {
            self.remove_controllers("the volume was attached in another mode", |_| true);
        }
        if state.discovery != self.state.discovery {
            for controller in self.controllers.values_mut() {
                controller.log_changes += 1;
                controller.events.raise(Event::DiscoveryChanged);
            }
        }
        self.on_size(state.size);
        self.state = state;
    }

    /// The controller is active, and the state has just been loaded.
    pub(super) fn execute_reservation(&mut self, queue: QueueId, number: u16, request: Request) {
        let (command, controller, present) = (&request.command, &self.controllers[&number], &self.state.reservations);
        if command.nsid() != NSID {
            return self.complete(queue, request, Status::INVALID_NAMESPACE);
        }
        if command.opcode() == nvm::RESERVATION_REPORT {
            let controller_of = |host| self.controllers.iter().find(|(_, it)| it.host_id == host).map(|(id, _)| *id);
            let reply = present.report(command, controller_of);
            return self.complete_after_drain(queue, request, reply);
        }
        let host = controller.host_id;
        match present.after(command, host, &controller.host) {
            Ok(next) => {
                let generation = self.state.ownership.expect("an active controller's gateway is the owner").generation;
                self.actions.push_back(Action::Query(Query::Store { generation, reservations: next.clone() }));
                self.queries.running = Some(Running::Store { queue, request: request.into(), host, next });
            }
            Err(status) => self.complete_after_drain(queue, request, status),
        }
    }

    /// After a failure, the change may or may not have been stored.
    pub fn on_stored(&mut self, is_stored: bool) {
        let Some(Running::Store { queue, request, host, next }) = self.queries.running.take() else {
            unreachable!("no store is outstanding")
        };
        if is_stored {
            for other in self.controllers.values_mut().filter(|it| it.host_id != host) {
                if let Some(notice) = self.state.reservations.notice(&next, request.command.opcode(), other.host_id) {
                    other.notify(notice);
                }
            }
            self.state.reservations = next;
            self.complete_after_drain(queue, *request, Status::SUCCESS);
        } else {
            self.complete(queue, *request, Status::NAMESPACE_NOT_READY);
            self.refresh();
        }
        self.update_roles();
    }
}
