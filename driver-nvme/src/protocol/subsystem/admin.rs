//! The commands of admin queues, and the delivery of events.

use super::cluster::Check;
use super::{QueueId, Subsystem};
use crate::protocol::command::{Reply, Request};
use crate::protocol::controller::Role;
use crate::protocol::events::{Event, Events};
use crate::protocol::spec::{Status, admin};
use crate::protocol::{identify, logs};

/// The result of an Abort. The device cannot take a request back.
const NOT_ABORTED: u64 = 1;

impl Subsystem {
    pub(super) fn execute_admin(&mut self, id: QueueId, number: u16, request: Request, is_checked: bool) {
        let (command, is_discovery) = (&request.command, self.is_discovery());
        let needs_state = match command.opcode() {
            // A host that asks after `volume extend` has returned must see the new size.
            admin::IDENTIFY => command.entry[40] == identify::NAMESPACE,
            // Hosts read a discovery log in many pieces, and its header before and after them.
            admin::GET_LOG_PAGE => is_discovery && command.dword(12) == 0,
            _ => false,
        };
        if needs_state && !is_checked {
            return self.queries.push(Check::Command(id, request));
        }
        let controller = self.controllers.get_mut(&number).expect("a controller outlives its queues");
        let reply = match command.opcode() {
            admin::IDENTIFY => identify::identify(command, &self.nqn, number, &self.state),
            admin::GET_LOG_PAGE => {
                logs::get(command, controller, &self.usage, is_discovery.then_some(&self.state.discovery))
            }
            admin::GET_FEATURES => controller.get_feature(command),
            admin::SET_FEATURES => controller.set_feature(command),
            admin::KEEP_ALIVE => Ok(Status::SUCCESS.into()),
            admin::ABORT => Ok(Reply::result(NOT_ABORTED)),
            admin::ASYNC_EVENT_REQUEST if controller.event_request.is_some() => {
                controller.ignores_event_limit = true;
                Err(Status::EVENT_LIMIT_EXCEEDED)
            }
            admin::ASYNC_EVENT_REQUEST => {
                controller.event_request = Some(request);
                return self.on_event_request(number);
            }
            _ => Err(Status::INVALID_OPCODE),
        };
        self.complete(id, request, reply);
        self.send_events();
    }

    pub(super) fn set_property(&mut self, id: QueueId, number: u16, request: Request) {
        let controller = self.controller(number);
        let was_enabled = controller.is_enabled();
        let status = controller.set_property(&request.command);
        match (was_enabled, controller.is_enabled()) {
            (false, true) => self.on_enabled(number),
            (true, false) => {
                (controller.role, controller.events) = (Role::Standby, Events::default());
                controller.challenge_seconds = None;
                if let (Some(request), Some(link)) = (controller.event_request.take(), self.link(id)) {
                    link.discard(request);
                }
                self.remove_io_queues(number, "the host reset the controller");
            }
            _ => {}
        }
        self.complete(id, request, status);
        self.update_roles();
    }

    pub(super) fn send_events(&mut self) {
        for controller in self.controllers.values_mut().filter(|it| it.event_request.is_some()) {
            let mut event = controller.events.take();
            if let Role::Challenged { is_sent } = &mut controller.role {
                // Any event serves as the challenge. It ignores the mask, which a host without multipath never clears.
                event = event.or(Some(Event::AnaChanged).filter(|event| controller.events.is_enabled(*event)));
                *is_sent = event.is_some();
            }
            if let Some(event) = event
                && let Some(request) = controller.event_request.take()
                && let Some(queue) = self.queues.get_mut(&controller.queues[&0])
            {
                queue.link.complete(request, Reply::result(event.result()));
            }
        }
    }

    /// Notifies the hosts if the volume's size has changed.
    pub fn on_size(&mut self, size: u64) {
        if std::mem::replace(&mut self.state.size, size) != size {
            for controller in self.controllers.values_mut() {
                controller.has_namespace_changed = true;
                controller.events.raise(Event::NamespaceChanged);
            }
            self.send_events();
        }
    }
}
