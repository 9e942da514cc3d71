//! The commands of I/O queues, from their arrival to the device and back.

use super::cluster::Check;
use super::{Action, QueueId, Subsystem};
use crate::protocol::command::{Reply, Request};
use crate::protocol::controller::Role;
use crate::protocol::link::RESERVE_BYTES;
use crate::protocol::nvm;
use crate::protocol::spec::Status;
use crate::protocol::spec::nvm::*;
use ashlar_types::{BlockError, BlockReply, BlockRequest};
use std::collections::{BTreeMap, VecDeque};

/// The device cannot take a request back, and during an outage a host reconnects and repeats its commands without end.
/// So no I/O command starts while the requests of closed queues, called orphans, hold this much memory.
pub(super) const ORPHAN_BYTES_MAX: usize = 128 << 20;
/// The least that an orphan counts for, because even a short write keeps its queue's input buffer allocated.
pub(super) const ORPHAN_COST_MIN: usize = 64 << 10;

/// The requests that the device has, also those of closed queues.
#[derive(Debug, Default)]
pub(super) struct Flights {
    by_tag: BTreeMap<u64, (QueueId, Request)>,
    next_tag: u64,
    /// The cost of the orphans in `by_tag`.
    orphan_bytes: usize,
    /// Lower tags went to the device of an earlier ownership.
    first_current_tag: u64,
    /// Replies that are sent once all requests below a tag have completed.
    draining: VecDeque<(u64, QueueId, Request, Reply)>,
}

impl Flights {
    pub fn is_empty(&self) -> bool {
        self.by_tag.is_empty()
    }

    pub fn on_new_device(&mut self) {
        self.first_current_tag = self.next_tag;
    }

    pub fn orphan_bytes(&self) -> usize {
        self.orphan_bytes
    }

    pub fn has_too_many_orphans(&self, is_short: bool) -> bool {
        self.orphan_bytes >= if is_short { RESERVE_BYTES } else { ORPHAN_BYTES_MAX }
    }

    pub fn on_queue_closed(&mut self, id: QueueId) {
        let orphans = self.by_tag.values().filter(|(queue, _)| *queue == id);
        self.orphan_bytes += orphans.map(|(_, request)| orphan_cost(request)).sum::<usize>();
        self.draining.retain(|(_, queue, ..)| *queue != id);
    }

    fn pop_drained(&mut self) -> Option<(u64, QueueId, Request, Reply)> {
        let (below, ..) = self.draining.front()?;
        if self.by_tag.range(..below).next().is_some() { None } else { self.draining.pop_front() }
    }
}

fn orphan_cost(request: &Request) -> usize {
    request.transfer_bytes().max(ORPHAN_COST_MIN)
}

impl Subsystem {
    pub(super) fn execute_io(&mut self, id: QueueId, number: u16, mut request: Request, is_checked: bool) {
        let controller = self.controller(number);
        if controller.role != Role::Active {
            controller.held.push((id, request));
            if controller.held.len() == 1 {
                self.update_roles();
            }
            return;
        }
        let (host, admin) = (controller.host_id, controller.queues[&0]);
        if let (RESERVATION_REGISTER | RESERVATION_REPORT | RESERVATION_ACQUIRE | RESERVATION_RELEASE, None) =
            (request.command.opcode(), &request.fused)
        {
            return match is_checked {
                true => self.execute_reservation(id, number, request),
                false => self.queries.push(Check::Command(id, request)),
            };
        }
        match nvm::operation(&mut request, host, &self.state) {
            Ok(Some(op)) => {
                let tag = self.flights.next_tag;
                self.flights.next_tag += 1;
                self.flights.by_tag.insert(tag, (id, request));
                self.actions.push_back(Action::Submit { admin, request: BlockRequest { tag, op } });
            }
            Ok(None) => self.complete(id, request, Status::SUCCESS),
            // Hosts do not retry these, and the host may have seen a newer state at another gateway.
            Err(Status::RESERVATION_CONFLICT | Status::LBA_OUT_OF_RANGE | Status::WRITE_PROTECTED) if !is_checked => {
                self.queries.push(Check::Command(id, request));
            }
            Err(status) => self.complete(id, request, status),
        }
    }

    pub fn on_completed(&mut self, tag: u64, result: Result<BlockReply, BlockError>) {
        let (id, mut request) = self.flights.by_tag.remove(&tag).expect("the device completes each request once");
        let was_paused = self.flights.has_too_many_orphans(self.is_short);
        if self.flights.orphan_bytes > 0 && !self.queues.contains_key(&id) {
            self.flights.orphan_bytes -= orphan_cost(&request);
        }
        match (result, request.command.opcode()) {
            (Err(BlockError::Fenced), _) => {
                if tag >= self.flights.first_current_tag {
                    self.is_fenced = true;
                    self.end_ownership();
                }
                self.execute(id, request, false);
                self.update_roles();
            }
            // An error would reach the application. Without a reply, the host repeats the command.
            (Err(BlockError::ShuttingDown), _) => self.close_all("the gateway is shutting down"),
            (Ok(_), DATASET_MANAGEMENT) => {
                request.step += 1;
                self.execute(id, request, false);
            }
            (result, opcode) => {
                self.usage.media_errors +=
                    u64::from(matches!(result, Err(BlockError::Medium { .. } | BlockError::OutcomeUnknown)));
                if result.is_ok() && matches!(opcode, READ | COMPARE | WRITE) {
                    self.usage.commands[usize::from(opcode == WRITE)] += 1;
                    self.usage.bytes[usize::from(opcode == WRITE)] += request.command.transfer_bytes() as u64;
                }
                let reply = nvm::reply(&request, result);
                self.complete(id, request, reply);
            }
        }
        self.complete_drained();
        if was_paused && !self.flights.has_too_many_orphans(self.is_short) {
            self.progress_all();
        }
    }

    /// Completes a reservation command once all earlier requests have ended. A host that learns from the reply that
    /// another one is excluded can then be sure that none of its writes will land.
    pub(super) fn complete_after_drain(&mut self, id: QueueId, request: Request, reply: impl Into<Reply>) {
        self.flights.draining.push_back((self.flights.next_tag, id, request, reply.into()));
        self.complete_drained();
    }

    fn complete_drained(&mut self) {
        while let Some((_, id, request, reply)) = self.flights.pop_drained() {
            self.complete(id, request, reply);
        }
    }
}
