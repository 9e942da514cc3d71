//! The job of shrinking a volume, in the gateway that has it: the library's state machine for it, as client/src/shell/shrink.rs has it.
//!
//! What it does with the disk stands in the history like requests of clients; who is told that nothing is in a place has read zeroes there.

use super::client::volume_name;
use super::{Input, Purpose, World};
use crate::clock::{Instant, MS};
use crate::net::ProcId;
use crate::plant::Plant;
use ashlar_client::core::{ClientEvent, ShrinkAction, ShrinkJob, ShrinkJobAction};
use ashlar_history::{OpKind, OpRef};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::job::{JobInfo, JobKind, JobState, Shrink};
use ashlar_types::{BlockError, BlockOp, BlockReply, BlockRequest, JobId, SECTOR_BYTES, SessionId};

/// Of what the job asks of the disk; operations of the history are numbered from 1.
pub(super) const TAG: u64 = 0;
/// How often it tells that it is still at work, or asks again what was not answered.
const PAUSE: Instant = 200 * MS;

#[derive(Debug)]
pub(super) struct Work {
    job: ShrinkJob,
    session: SessionId,
    /// What it asks again after a while.
    again: Option<ControlRequest>,
    /// Of the history: when it asked the metadata service last.
    asked: u64,
    at_disk: AtDisk,
}

/// What the disk does for it.
#[derive(Debug)]
enum AtDisk {
    Nothing,
    Operation(OpRef),
    Look { offset: u64, since: u64 },
}

impl World {
    /// Gateways ask for jobs all the time; here they ask when there is one for them.
    pub(super) fn offer_shrinks(&mut self, jobs: &[JobInfo]) {
        let is_offered = |job: &&JobInfo| matches!(job.kind, JobKind::Shrink(_)) && job.state == JobState::Waiting;
        for job in jobs.iter().filter(is_offered) {
            let is_free = |c: &super::ClientProcess| c.is_running() && c.snapshot.is_none() && c.sizing.work.is_none();
            let have_it = self.clients.iter().filter(|(_, c)| volume_name(c.volume) == job.volume_name && is_free(c));
            let ids: Vec<u32> = have_it.map(|(id, _)| *id).collect();
            for id in ids {
                let (gateway, boot) = (self.clients[&id].gateway.clone(), self.clients[&id].boot);
                let request = ControlRequest::JobTake { gateway, boot, shrinks_only: true };
                self.call(ProcId::Client(id), Purpose::Work, request);
            }
        }
    }

    pub(super) fn on_client_work(
        &mut self,
        id: u32,
        request: &ControlRequest,
        result: Result<ControlReply, ControlError>,
    ) {
        match (request, result) {
            (ControlRequest::JobTake { .. }, Ok(ControlReply::JobTaken(Some((job, session))))) => {
                self.call(ProcId::Client(id), Purpose::Work, ControlRequest::JobGrant { job, session });
            }
            (ControlRequest::JobGrant { .. }, Ok(ControlReply::JobWork(work))) => {
                if let JobKind::Shrink(shrink) = work.job.kind {
                    self.begin_shrink(id, work.job.id, shrink);
                }
            }
            (ControlRequest::JobTake { .. } | ControlRequest::JobGrant { .. }, _) => {}
            (_, result) => self.step_shrink(id, |job, actions| job.on_answer(Some(result), actions)),
        }
    }

    fn begin_shrink(&mut self, id: u32, job: JobId, shrink: Shrink) {
        let client = self.clients.get_mut(&id).expect("inputs are for processes that exist");
        // Who doesn't go on with it is taken for gone.
        if !client.is_running() || client.sizing.work.is_some() {
            return;
        }
        let mut actions = Vec::new();
        let shrinking = ShrinkJob::new(job, shrink, client.disk_name(), client.session, &mut actions);
        client.sizing.work =
            Some(Work { job: shrinking, session: shrink.session, again: None, asked: 0, at_disk: AtDisk::Nothing });
        self.trace(|| format!("client {id} works on {job}: {shrink:?}"));
        self.perform_shrink(id, actions);
        self.put(self.now + PAUSE, ProcId::Client(id), Input::Work);
    }

    /// The time has come to ask again, or to tell.
    pub(super) fn on_work_time(&mut self, id: u32) {
        let Some(work) = self.clients.get_mut(&id).and_then(|c| c.sizing.work.as_mut()) else { return };
        match work.again.take() {
            Some(request) => self.ask_for_shrink(id, request),
            None => self.step_shrink(id, ShrinkJob::tell),
        }
        self.put(self.now + PAUSE, ProcId::Client(id), Input::Work);
    }

    pub(super) fn step_shrink(&mut self, id: u32, step: impl FnOnce(&mut ShrinkJob, &mut Vec<ShrinkJobAction>)) {
        let Some(work) = self.clients.get_mut(&id).and_then(|c| c.sizing.work.as_mut()) else { return };
        let mut actions = Vec::new();
        step(&mut work.job, &mut actions);
        let is_over = work.job.is_over();
        self.perform_shrink(id, actions);
        if is_over {
            self.trace(|| format!("client {id} has ended its shrink"));
            self.clients.get_mut(&id).expect("just seen").sizing.work = None;
        }
    }

    fn perform_shrink(&mut self, id: u32, actions: Vec<ShrinkJobAction>) {
        for action in actions {
            let client = self.clients.get_mut(&id).expect("the caller looked it up");
            let asked = client.sizing.work.as_ref().map_or(0, |work| work.asked);
            let sizing = &mut client.sizing;
            match action {
                ShrinkJobAction::Ask { request, is_again: false } => self.ask_for_shrink(id, request),
                ShrinkJobAction::Ask { request, is_again: true } => {
                    sizing.work.as_mut().expect("it has just acted").again = Some(request);
                }
                ShrinkJobAction::Resize(size) => {
                    self.fence_all_others(id);
                    let known = &mut self.clients.get_mut(&id).expect("just seen").sizing.known;
                    if known.learn(size, known.mark()) {
                        self.serve_more(id, size);
                    }
                    self.see_nothing_behind(id, size, asked);
                }
                ShrinkJobAction::Disk(ShrinkAction::Hold(end)) => {
                    sizing.known.hold();
                    sizing.held_from = Some(end);
                    self.step_client(id, ClientEvent::Hold(end));
                }
                ShrinkJobAction::Disk(ShrinkAction::Submit(op)) => self.submit_behind(id, op),
                ShrinkJobAction::Release(size) => {
                    sizing.known.release(size);
                    (sizing.served, sizing.held_from) = (size, None);
                    self.trace(|| format!("client {id} serves {size} bytes from now on"));
                    self.step_client(id, ClientEvent::Release(size));
                    self.see_nothing_behind(id, size, asked);
                }
            }
        }
    }

    fn ask_for_shrink(&mut self, id: u32, request: ControlRequest) {
        let asked = self.history.moment();
        if let Some(work) = self.clients.get_mut(&id).and_then(|c| c.sizing.work.as_mut()) {
            work.asked = asked;
        }
        self.call(ProcId::Client(id), Purpose::Work, request);
    }

    /// Who shrinks a volume has it alone: nothing of anybody else may take effect any more.
    fn fence_all_others(&mut self, id: u32) {
        let (own, volume) = (self.clients[&id].number, self.clients[&id].volume);
        let others = self.operator.sessions.iter().filter(|(number, of, ..)| *of == volume && *number != own);
        // A gateway that was paused may learn this only after a later session has taken the volume over.
        let job = self.clients[&id].sizing.work.as_ref().expect("it has just acted").session;
        let fenced: Vec<_> = others.filter(|(.., session)| *session < job).map(|(number, ..)| *number).collect();
        fenced.into_iter().for_each(|number| self.history.fence(number));
    }

    fn submit_behind(&mut self, id: u32, op: BlockOp) {
        let client = &self.clients[&id];
        let (number, register, sector) = (client.number, client.register, u64::from(SECTOR_BYTES));
        let mut operation = |kind, offset: u64, len: u64| {
            AtDisk::Operation(self.history.invoke(number, kind, register, offset / sector, len / sector))
        };
        let at_disk = match &op {
            BlockOp::Read { offset, len } => operation(OpKind::Read, *offset, u64::from(*len)),
            BlockOp::Discard { offset, len } => operation(OpKind::Zero, *offset, *len),
            BlockOp::Extents { offset, .. } => AtDisk::Look { offset: *offset, since: self.history.moment() },
            _ => AtDisk::Nothing,
        };
        self.trace(|| format!("client {id} asks for its shrink: {op:?} as {at_disk:?}"));
        self.clients.get_mut(&id).and_then(|c| c.sizing.work.as_mut()).expect("it has just acted").at_disk = at_disk;
        if self.plant == Some(Plant::ShrinkWithoutDiscard) && matches!(op, BlockOp::Discard { .. }) {
            return self.on_behind_done(id, Ok(BlockReply::Done));
        }
        self.step_client(id, ClientEvent::SubmitBehind(BlockRequest { tag: TAG, op }));
    }

    pub(super) fn on_behind_done(&mut self, id: u32, result: Result<BlockReply, BlockError>) {
        let client = self.clients.get_mut(&id).expect("it has just acted");
        let (number, register) = (client.number, client.register);
        let Some(work) = &mut client.sizing.work else { return };
        match (std::mem::replace(&mut work.at_disk, AtDisk::Nothing), &result) {
            (AtDisk::Operation(op), Ok(BlockReply::Data(pieces))) => self.history.answer_read(op, &pieces.concat()),
            (AtDisk::Operation(op), Ok(_)) => self.history.answer(op),
            (AtDisk::Look { offset, since }, Ok(BlockReply::Extents(extents))) => {
                let mut at = offset / u64::from(SECTOR_BYTES);
                for extent in extents {
                    let end = at + extent.len / u64::from(SECTOR_BYTES);
                    if extent.zero {
                        self.history.see_nothing(number, register, at..end, since);
                    }
                    at = end;
                }
            }
            _ => {}
        }
        self.step_shrink(id, |job, actions| job.on_done(result, actions));
    }
}
