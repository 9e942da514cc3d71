//! Commands of a session: from the initiator through the unit to the device, and back.
//! W1: a command begins in its turn, with all its data and with memory for its answer.
//! W2: a command that was aborted asks nothing more of a device, and has no response. What it is having kept is seen through.

use super::mailbox::{Guard, Letter};
use super::memory::Charge;
use super::service::{Receiving, Service};
use super::tenure::Request;
use crate::protocol::{Next, TaskId, spec};
use crate::scsi::{Answers, Cdb, KeepError, Progress, Response, SenseKey, Status, TRANSFER_BYTES_MAX, Task, code};
use ashlar_types::{BlockError, BlockReply, BlockRequest};
use bytes::{Bytes, BytesMut};
use std::task::{Context, Poll};

#[derive(Default)]
pub(super) struct Work {
    pub stage: Stage,
    /// The place among all commands of the session; 0: its turn has not come.
    pub number: u64,
    /// The disk's when it was admitted ([`super::tenure`]).
    tenure: u64,
    /// To begin again with where another gateway may take the disk: what was asked, and its data.
    again: Option<(Request, Bytes)>,
    /// How often it has asked the device.
    asked: u32,
    is_ordered: bool,
    data: BytesMut,
    /// Of how many bytes of data-out the memory is accounted for.
    paid: usize,
    charge: Charge,
    /// It has the memory that it needs.
    is_started: bool,
    has_begun: bool,
    pub is_at_device: bool,
    pub is_aborted: bool,
    /// Of those who wait until the device has answered.
    guards: Vec<Guard>,
}

#[derive(Default)]
pub(super) enum Stage {
    #[default]
    Arriving,
    /// Until the session may speak for the disk.
    Held(Request),
    /// Until it is known what the host has to be told.
    Listening(Request),
    Admitted(Task),
    Refused(Response),
}

impl Stage {
    pub fn held(&self) -> Option<Request> {
        if let Stage::Held(request) = self { Some(*request) } else { None }
    }

    pub fn listening(&self) -> Option<Request> {
        if let Stage::Listening(request) = self { Some(*request) } else { None }
    }

    /// Whether it is decided later what becomes of the command.
    fn is_open(&self) -> bool {
        matches!(self, Stage::Held(_) | Stage::Listening(_))
    }
}

impl Service {
    pub(super) fn work(&mut self, task: TaskId) -> &mut Work {
        self.works[task as usize].get_or_insert_default()
    }

    /// A buffer for data that come now. `None`: there is no memory for them.
    pub(super) fn receive(&mut self, task: TaskId, length: usize, room: u32) -> Option<Receiving> {
        let work = self.works[task as usize].get_or_insert_default();
        let start = work.data.len();
        let end = start + length;
        if end > work.paid {
            work.charge.add(self.account.take_unasked(end - work.paid)?);
            work.paid = end;
        }
        let room = room.min(spec::FIRST_BURST_BYTES_MAX) as usize;
        make_room(&mut work.data, end.max(room));
        Some(Receiving { task, data: std::mem::take(&mut work.data), start, missing: length })
    }

    pub fn on_received(&mut self, receiving: Receiving) {
        self.session.on_payload(&receiving.data[receiving.start..]);
        // It may have been aborted meanwhile.
        if let Some(work) = &mut self.works[receiving.task as usize] {
            work.data = receiving.data;
        }
    }

    pub(super) fn on_command(&mut self, task: TaskId, lun: [u8; 8], cdb: [u8; 16], sent: u32, is_ordered: bool) {
        self.commands += 1;
        self.ordered += usize::from(is_ordered);
        let number = self.commands;
        let work = self.work(task);
        (work.number, work.is_ordered) = (number, is_ordered);
        let resets = self.resets();
        self.consider(task, Request { lun, cdb: Cdb(cdb), sent, resets });
    }

    /// `is_sure`: the reservations are those that hold.
    pub(super) fn admit(&mut self, task: TaskId, request: Request, is_sure: bool) {
        let Some(seat) = &self.seat else { unreachable!("there are no commands in a discovery session") };
        let device = &seat.disk.device;
        let unit = &seat.target.unit;
        let Request { lun, cdb, sent, resets } = request;
        let (stage, says) = match unit.admit(seat.nexus, lun, &cdb, sent, &|| device.info()) {
            // M4. The first one has the unit attention that all sessions get.
            Ok(_) if resets != unit.resets() => {
                (Stage::Refused(unit.refuse(SenseKey::UnitAttention, code::BUS_DEVICE_RESET_FUNCTION_OCCURRED)), 0)
            }
            Ok(admitted) if admitted.data_out_bytes() <= TRANSFER_BYTES_MAX => {
                let says = admitted.data_out_bytes();
                if seat.disk.tenure.is_some() {
                    let data = self.works[task as usize].as_mut().and_then(|work| work.again.take());
                    let data = data.map(|(_, data)| data).unwrap_or_default();
                    self.work(task).again = Some((request, data));
                }
                (Stage::Admitted(admitted), says)
            }
            // A list of parameters may say that it is longer than any memory.
            Ok(_) => (Stage::Refused(unit.refuse(SenseKey::IllegalRequest, code::INVALID_FIELD_IN_CDB)), 0),
            Err(response) if response.status == Status::ReservationConflict && !is_sure => {
                return self.hold_for_word(task, request);
            }
            Err(response) => (Stage::Refused(response), 0),
        };
        self.settle(task, stage, says);
    }

    /// Of a command that was held back.
    pub(super) fn refuse(&mut self, task: TaskId, response: Response) {
        self.settle(task, Stage::Refused(response), 0);
    }

    fn settle(&mut self, task: TaskId, stage: Stage, says: u32) {
        let tenure = self.tenure();
        self.session.on_admitted(task, says);
        let work = self.work(task);
        (work.stage, work.tenure) = (stage, tenure);
        self.advance(task);
    }

    /// Its turn has come, or more of its data.
    pub(super) fn advance(&mut self, task: TaskId) {
        if self.work(task).stage.is_open() || self.session.next(task) == Next::Data {
            return;
        }
        if let Some(fault) = self.session.fault(task) {
            let refuse = |code| match &self.seat {
                Some(seat) => seat.target.unit.refuse(SenseKey::AbortedCommand, code),
                None => unreachable!("there are no commands in a discovery session"),
            };
            let response = fault.sense().map_or_else(|| Response::bare(Status::TaskSetFull), refuse);
            return self.respond(task, response);
        }
        let work = self.work(task);
        if let Stage::Refused(response) = &mut work.stage {
            let response = std::mem::replace(response, Response::bare(Status::Good));
            return self.respond(task, response);
        }
        if work.is_started {
            self.go_on(task);
        } else if !self.queue.is_empty() || !self.start(task) {
            self.enqueue(task);
        }
    }

    /// In the order of the commands, not of their data: one that waits may wait for one whose data come later.
    fn enqueue(&mut self, task: TaskId) {
        let number = |task: TaskId| self.works[task as usize].as_ref().map_or(0, |work| work.number);
        let at = self.queue.partition_point(|waiting| number(*waiting) < number(task));
        if at == 0 {
            self.granting = None; // that is for another one
        }
        self.queue.insert(at, task);
    }

    /// Starts commands that wait, as far as there is memory, in their order.
    pub fn start_waiting(&mut self, context: &mut Context<'_>) {
        while let Some(task) = self.queue.front().copied() {
            if !self.may_start(task) {
                return;
            }
            if !self.start(task) {
                let bytes = self.needs(task);
                if self.granting.is_none() {
                    self.granting = self.account.wait(bytes);
                }
                let Some(granting) = &mut self.granting else { return };
                let Poll::Ready(charge) = granting.as_mut().poll(context) else { return };
                self.account.on_granted(&charge);
                self.start_with(task, charge);
            }
            self.granting = None;
            self.queue.pop_front();
        }
    }

    pub fn has_waiting(&self) -> bool {
        !self.queue.is_empty()
    }

    /// ORDERED commands wait for all before them, and all after them wait for these (SAM-5, 8.9).
    fn may_start(&self, task: TaskId) -> bool {
        let Some(work) = self.works[task as usize].as_ref().filter(|_| self.ordered > 0) else { return true };
        let mut before = self.works.iter().flatten().filter(|other| (1..work.number).contains(&other.number));
        !before.any(|other| work.is_ordered || other.is_ordered)
    }

    fn start(&mut self, task: TaskId) -> bool {
        if !self.may_start(task) {
            return false;
        }
        let bytes = self.needs(task);
        let Some(charge) = self.account.take(bytes) else { return false };
        self.start_with(task, charge);
        true
    }

    /// Memory for the rest of its data-out, and for what it works with and answers.
    fn needs(&mut self, task: TaskId) -> usize {
        let left = if let Next::Solicit(left) = self.session.next(task) { left as usize } else { 0 };
        match &self.work(task).stage {
            Stage::Admitted(task) => left + task.memory_bytes() as usize,
            _ => left,
        }
    }

    fn start_with(&mut self, task: TaskId, charge: Charge) {
        let wanted = self.session.wanted(task);
        let work = self.work(task);
        work.charge.add(charge);
        work.paid = work.paid.max(wanted);
        work.is_started = true;
        self.go_on(task);
    }

    fn go_on(&mut self, task: TaskId) {
        let wanted = self.session.wanted(task);
        if let Next::Solicit(_) = self.session.next(task) {
            make_room(&mut self.work(task).data, wanted);
            return self.session.solicit(task, &mut self.out);
        }
        let work = self.work(task);
        work.has_begun = true;
        let mut data = std::mem::take(&mut work.data);
        data.truncate(wanted);
        let mut data = data.freeze();
        if let Some((_, kept)) = &mut work.again {
            match data.is_empty() {
                true => data = kept.clone(), // if it begins again
                false => *kept = data.clone(),
            }
        }
        self.step(task, |task| task.begin(data));
    }

    pub(super) fn on_reply(&mut self, task: TaskId, result: Result<BlockReply, BlockError>) {
        if self.has_returned(task, self.is_lost(task, &result)) {
            self.step(task, |task| task.on_reply(result));
        }
    }

    /// Another disk that is gone has no answers.
    pub(super) fn on_answers(&mut self, task: TaskId, answers: Answers) {
        let is_lost = answers.as_ref().is_ok_and(|answers| answers.iter().any(|answer| self.is_lost(task, answer)));
        if self.has_returned(task, is_lost) {
            self.step(task, |task| task.on_batch(answers));
        }
    }

    /// Whether the disk was no longer ours. A device of an earlier tenure may also have been closed before it could say so.
    fn is_lost(&self, task: TaskId, result: &Result<BlockReply, BlockError>) -> bool {
        let is_over = || self.works[task as usize].as_ref().is_some_and(|work| work.tenure != self.tenure());
        match result {
            Err(BlockError::Fenced) => true,
            Err(BlockError::ShuttingDown) => is_over(),
            _ => false,
        }
    }

    /// The device has answered. False: the command ends with that.
    fn has_returned(&mut self, task: TaskId, is_lost: bool) -> bool {
        let work = self.work(task);
        work.is_at_device = false;
        work.guards.clear();
        let (is_aborted, tenure) = (work.is_aborted, work.tenure);
        if let (true, Some(seat)) = (is_lost, &self.seat) {
            if seat.disk.tenure.is_none() {
                // An error would reach whoever uses the disk. Without an answer the initiator logs in anew, and finds the volume if it is here again.
                seat.target.lose();
                self.end(task);
                return false;
            }
            self.on_disk_gone(tenure);
        }
        if is_aborted {
            self.end(task);
        } else if is_lost {
            self.begin_again(task);
        }
        !is_aborted && !is_lost
    }

    /// The disk has gone to another gateway. What a command has done to it may not be done twice; one that has asked for nothing but what was refused has done nothing.
    fn begin_again(&mut self, task: TaskId) {
        let work = self.work(task);
        match work.again {
            Some((request, _)) if work.asked <= 1 => {
                (work.asked, work.has_begun) = (0, false);
                self.consider(task, request);
            }
            _ => self.respond(task, self.moved_away()),
        }
    }

    pub(super) fn on_kept(&mut self, task: TaskId, result: Result<(), KeepError>) {
        self.step(task, |task| task.on_kept(result));
    }

    pub(super) fn on_drained(&mut self, task: TaskId) {
        self.step(task, Task::on_drained);
    }

    fn step(&mut self, id: TaskId, event: impl FnOnce(&mut Task) -> Progress) {
        let Some(Work { stage: Stage::Admitted(task), is_aborted, tenure, .. }) = &mut self.works[id as usize] else {
            unreachable!("W1: a command that goes on was admitted");
        };
        let (is_aborted, tenure) = (*is_aborted, *tenure);
        match event(task) {
            Progress::Done(response) if !is_aborted => self.respond(id, response),
            Progress::Device(_) | Progress::Batch { .. } | Progress::Done(_) if is_aborted => self.end(id),
            // What it has found out so far may no longer be so.
            Progress::Device(_) | Progress::Batch { .. } if tenure != self.tenure() => self.begin_again(id),
            Progress::Batch { disk, ops } => {
                self.work(id).asked += 2;
                self.ask_together(id, disk, ops);
            }
            Progress::Device(op) => {
                let work = self.work(id);
                (work.is_at_device, work.asked) = (true, work.asked + 1);
                if let Some(seat) = &self.seat {
                    let (device, request) = (&seat.disk.device, BlockRequest { tag: u64::from(id), op });
                    match &self.tap {
                        Some(tap) => tap.submit(device, request, &self.completions),
                        None => device.submit(request, &self.completions),
                    }
                }
            }
            Progress::Keep(reservations) => {
                let Some(seat) = &self.seat else { return };
                let (target, mailbox) = (seat.target.clone(), self.mailbox.clone());
                let tenure = seat.disk.tenure.map(|_| tenure);
                tokio::spawn(async move {
                    let kept = target.keep(tenure, *reservations).await;
                    mailbox.post(Letter::Kept(id, kept));
                });
            }
            Progress::Drain(of, abort) => {
                let Some(seat) = &self.seat else { return };
                let (target, nexus, mailbox) = (seat.target.clone(), seat.nexus, self.mailbox.clone());
                tokio::spawn(async move {
                    target.drain(&of, abort, Some((nexus, id))).await;
                    mailbox.post(Letter::Drained(id));
                });
            }
            Progress::Done(_) => unreachable!("both cases are above"),
        }
    }

    fn respond(&mut self, task: TaskId, response: Response) {
        let sense = response.sense.map(|sense| sense.encode()).unwrap_or_default();
        self.session.respond(task, response.status as u8, &sense, response.data, &mut self.out);
        if let Some(work) = self.take(task) {
            self.spent.add(work.charge); // until the answer has left
        }
    }

    fn end(&mut self, task: TaskId) {
        self.session.remove(task);
        if let Some(work) = self.take(task) {
            self.account.give_back(work.charge);
        }
    }

    fn take(&mut self, task: TaskId) -> Option<Work> {
        let work = self.works[task as usize].take()?;
        self.ordered -= usize::from(work.is_ordered);
        Some(work)
    }

    pub(super) fn abort(&mut self, task: TaskId, guard: Option<&Guard>) {
        match &mut self.works[task as usize] {
            Some(work) if work.has_begun => {
                work.is_aborted = true; // W2
                if work.is_at_device {
                    work.guards.extend(guard.cloned());
                }
            }
            _ => {
                if self.queue.front() == Some(&task) {
                    self.granting = None;
                }
                self.queue.retain(|waiting| *waiting != task);
                self.end(task);
            }
        }
    }

    /// The session ends.
    pub(super) fn abort_all(&mut self) {
        for task in self.session.tasks() {
            self.abort(task, None);
        }
    }

    /// Aborts what there is now, but not what is still on its way.
    pub(super) fn clear(&mut self, except: Option<TaskId>, guard: &Guard) {
        let mut tasks = self.session.task_set();
        tasks.retain(|task| Some(*task) != except);
        for task in &tasks {
            self.abort(*task, Some(guard));
        }
        if let (false, Some(seat)) = (tasks.is_empty(), &self.seat) {
            // Whoever asked may have gone.
            let _ = guard.send(seat.nexus);
        }
    }

    /// Has `guard` held until the device has answered what it was asked until now.
    pub(super) fn guard(&mut self, except: Option<TaskId>, guard: &Guard) {
        for (task, work) in (0..).zip(&mut self.works) {
            if let Some(work) = work
                && work.is_at_device
                && Some(task) != except
            {
                work.guards.push(guard.clone());
            }
        }
    }

    /// Whether memory that others may wait for is held by commands whose data are on their way.
    pub fn waits_for_data(&self) -> bool {
        let waits = |work: &Work| !work.has_begun && !work.stage.is_open();
        self.works.iter().flatten().any(|work| waits(work) && work.charge.is_shared())
    }
}

/// Moves data into a larger buffer, if need be.
fn make_room(data: &mut BytesMut, bytes: usize) {
    if data.capacity() < bytes {
        let mut larger = BytesMut::with_capacity(bytes);
        larger.extend_from_slice(data);
        *data = larger;
    }
}
