//! What clones stand on, as their gateways read it: a session of the volume library for each base of each client. In a gateway it is a part of the
//! client's process; here a process of its own, that ends with it.

use super::{Input, Process, Purpose, World};
use crate::net::{NetEvent, ProcId};
use ashlar_client::core::{ClientAction, ClientEvent, VolumeClient};
use ashlar_types::control::{AttachGrant, BaseLayer, ControlError, ControlReply, ControlRequest};
use ashlar_types::{BlockError, BlockOp, BlockRequest, LayerId, SessionId};
use std::sync::Arc;

#[derive(Debug)]
pub struct BaseProcess {
    pub process: Process,
    /// Who reads it: a client, or a base that stands on it.
    reader: ProcId,
    /// The request for its grant.
    granted_by: ControlRequest,
    /// `None` while its grant is asked for.
    session: Option<Box<VolumeClient>>,
    /// Asked before the session was there.
    waiting: Vec<(u64, BlockOp)>,
    /// What it stands on itself.
    below: Option<u32>,
    /// The layer for which a source outside the cluster stands. It has no session.
    source: Option<LayerId>,
}

impl World {
    /// A client, or a base, was granted something that stands on a base.
    pub(super) fn begin_base(&mut self, reader: ProcId, BaseLayer { volume, layer, .. }: BaseLayer) -> u32 {
        self.begin_reading(reader, ControlRequest::BaseGrant { volume, layer })
    }

    pub(super) fn begin_reading(&mut self, reader: ProcId, granted_by: ControlRequest) -> u32 {
        let id = u32::try_from(self.bases.len()).expect("few") + 1;
        let mut process = Process::new(self.new_clock());
        process.begin();
        let (session, waiting, below) = (None, Vec::new(), None);
        self.bases.insert(id, BaseProcess { process, reader, granted_by, session, waiting, below, source: None });
        self.open_base(id);
        id
    }

    /// Its reader is gone.
    pub(super) fn end_base(&mut self, id: u32) {
        let Some(base) = self.bases.get_mut(&id).filter(|b| b.process.is_up) else { return };
        base.process.end();
        base.session = None;
        let below = base.below.take();
        self.net.on_process_end(self.now, ProcId::Base(id), false);
        below.into_iter().for_each(|below| self.end_base(below));
    }

    fn open_base(&mut self, id: u32) {
        self.call(ProcId::Base(id), Purpose::Shell, self.bases[&id].granted_by.clone());
    }

    pub(super) fn read_base(&mut self, id: u32, key: u64, op: BlockOp) {
        let Some(base) = self.bases.get_mut(&id) else { return };
        if base.session.is_none() {
            base.waiting.push((key, op));
            if base.source.is_some() {
                self.await_source(id);
            }
            return;
        }
        self.step_base(id, ClientEvent::Submit(BlockRequest { tag: key, op }));
    }

    pub(super) fn on_base_input(&mut self, id: u32, input: Input) {
        match input {
            Input::Net(NetEvent::LinkUp(osd)) => self.step_base(id, ClientEvent::LinkUp(osd)),
            Input::Net(NetEvent::LinkDown(osd)) => self.step_base(id, ClientEvent::LinkDown(osd)),
            Input::Net(NetEvent::LinkReceived(osd, message)) => {
                self.step_base(id, ClientEvent::Received(osd, message));
            }
            Input::Wake(_) => self.step_base(id, ClientEvent::Timer),
            Input::Answer { call, result } => {
                if let Some((purpose, _, result)) = self.on_answer(ProcId::Base(id), call, *result) {
                    self.on_base_answer(id, purpose, result);
                }
            }
            Input::Work => self.answer_from_source(id),
            Input::CallTimeout(of) => self.on_call_timeout(ProcId::Base(id), of),
            Input::CallAgain(of) => self.on_call_again(ProcId::Base(id), of),
            Input::WatchAgain if self.bases[&id].session.is_none() => self.open_base(id),
            Input::WatchAgain => self.watch(ProcId::Base(id)),
            _ => {}
        }
    }

    fn on_base_answer(&mut self, id: u32, purpose: Purpose, result: Result<ControlReply, ControlError>) {
        let base = self.bases.get_mut(&id).expect("inputs are for processes that exist");
        let result = result.map(|reply| match reply {
            ControlReply::LayerCopy(copy) => ControlReply::Opened(copy.source),
            reply => reply,
        });
        match (purpose, result) {
            (Purpose::Watch, Ok(ControlReply::View(view))) if view.revision > base.process.revision => {
                base.process.revision = view.revision;
                self.step_base(id, ClientEvent::View(Arc::from(view)));
            }
            (Purpose::Shell, Ok(ControlReply::Opened(grant))) if base.session.is_some() => {
                self.step_base(id, grant.into());
            }
            (Purpose::Shell, Err(ControlError::NotFound { .. })) if base.session.is_some() => {
                self.step_base(id, ClientEvent::Gone);
            }
            (Purpose::Shell, Ok(ControlReply::Opened(grant))) => {
                let session = SessionId::drawn(self.rng.next_u64());
                self.trace(|| format!("base {id} opened {grant:?} as {session}"));
                let below = grant.base.map(|layer| self.begin_base(ProcId::Base(id), layer));
                let mut client = self.new_session(AttachGrant { session, ..grant });
                client.set_read_policy(self.shape.read_policy(id));
                let base = self.bases.get_mut(&id).expect("it was just there");
                base.below = below;
                base.session = Some(Box::new(client));
                let waiting = std::mem::take(&mut base.waiting);
                self.watch(ProcId::Base(id));
                for (key, op) in waiting {
                    self.read_base(id, key, op);
                }
            }
            (Purpose::Shell, Ok(ControlReply::Source(_))) => {
                let ControlRequest::BaseGrant { layer, .. } = base.granted_by else {
                    unreachable!("only a base is one")
                };
                base.source = Some(layer);
                (0..base.waiting.len()).for_each(|_| self.await_source(id));
            }
            // Busy; or, of the present stack, gone meanwhile: the clone is being deleted. Asked again where it matters.
            (Purpose::Shell, Err(error)) if base.session.is_none() => {
                let is_gone = matches!(error, ControlError::NotFound { .. });
                let refused = if is_gone { std::mem::take(&mut base.waiting) } else { Vec::new() };
                self.trace(|| format!("base {id} is not granted: {error}"));
                // As a gateway's session is told that has opened it just before.
                for (key, _) in refused {
                    self.on_base_action(id, ClientAction::Complete(key, Err(BlockError::Fenced)));
                }
                let at = self.now + self.rng.between(5, 30) * crate::clock::MS;
                self.put(at, ProcId::Base(id), Input::WatchAgain);
            }
            _ => {}
        }
    }

    fn await_source(&mut self, id: u32) {
        let at = self.imports.answers_at(self.now, &mut self.rng);
        self.put(at, ProcId::Base(id), Input::Work);
    }

    /// Requests overtake each other. Once the import is over, the operator has taken the source away.
    fn answer_from_source(&mut self, id: u32) {
        let granted = self.newest_state().and_then(|state| state.query(&self.bases[&id].granted_by));
        let base = self.bases.get_mut(&id).expect("inputs are for processes that exist");
        let Some(layer) = base.source.filter(|_| !base.waiting.is_empty()) else { return };
        let (key, op) = base.waiting.swap_remove(self.rng.below(base.waiting.len() as u64) as usize);
        let result = match granted {
            Some(Err(ControlError::NotFound { .. })) => Err(BlockError::Fenced),
            _ => Ok(self.imports.answer(layer, &op)),
        };
        if result.is_ok() && matches!(self.bases[&id].reader, ProcId::Client(_)) {
            self.stats.used.set(crate::features::Feature::Imports, true);
        }
        self.on_base_action(id, ClientAction::Complete(key, result));
    }

    fn step_base(&mut self, id: u32, event: ClientEvent) {
        let now = self.tick_of(ProcId::Base(id));
        let Some(session) = self.bases.get_mut(&id).and_then(|b| b.session.as_mut()) else { return };
        let mut actions = Vec::new();
        session.step(now, event, &mut actions);
        for action in actions {
            self.on_base_action(id, action);
        }
    }

    fn on_base_action(&mut self, id: u32, action: ClientAction) {
        let me = ProcId::Base(id);
        match action {
            ClientAction::Link { osd, address, .. } => self.dial(me, osd, &address),
            ClientAction::LinkSend(osd, message) => {
                self.trace(|| format!("base {id} -> {osd} {}", super::trace::brief(&message)));
                self.net.send_on_link(self.now, me, osd, &message);
            }
            ClientAction::Complete(key, result) => {
                let event = ClientEvent::BaseRead { key, result };
                match self.bases[&id].reader {
                    ProcId::Client(client) => self.step_client(client, event),
                    ProcId::Base(reader) => self.step_base(reader, event),
                    ProcId::Worker(worker) => self.step_worker(worker, event),
                    _ => unreachable!("clients, workers and bases read bases"),
                }
            }
            ClientAction::ReadBase { key, op } => {
                let below = self.bases[&id].below.expect("its grant named it");
                self.read_base(below, key, op);
            }
            ClientAction::Held => {}
            ClientAction::ChangedOver(_) => unreachable!("what is frozen stays where it is"),
            ClientAction::WantView => self.want_view(me),
            ClientAction::Unreachable(osds) => self.report_unreachable(me, osds),
            ClientAction::WantStack => self.open_base(id),
            ClientAction::WakeAt(tick) => self.wake_at(me, tick),
            ClientAction::Fenced => {
                self.trace(|| format!("base {id} is closed"));
                if let ProcId::Worker(worker) = self.bases[&id].reader
                    && self.bases[&id].process.is_up
                {
                    self.on_worker_action(worker, ClientAction::Fenced);
                }
            }
        }
    }
}
