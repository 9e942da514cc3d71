//! Gateway processes, one attachment each: the volume library's core, a workload on it, and the history of both.

use super::sizes::Sizing;
use super::{Happening, Input, Phase, Process, Purpose, World, shrink};
use crate::aim::Aim;
use crate::clock::{Instant, MS};
use crate::features::Feature;
use crate::net::{NetEvent, ProcId};
use crate::plant::Plant;
use crate::run::Reason;
use crate::workload::{Request, Workload};
use ashlar_client::core::{ClientAction, ClientEvent, SessionProgress, VolumeClient};
use ashlar_history::{ClientNumber, OpKind, OpRef, SnapshotRef};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::view::ClusterView;
use ashlar_types::{
    AttachmentId, BlockError, BlockOp, BlockReply, BlockRequest, BootId, DiskName, Name, PoolId, SECTOR_BYTES,
    SessionId,
};
use ashlar_wire::Message;
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug)]
pub enum ClientState {
    Down,
    /// It asks for its attachment.
    Opening,
    Running(Box<VolumeClient>),
    /// It was fenced, or has no attachment any more.
    Over,
}

#[derive(Debug)]
pub struct ClientProcess {
    pub process: Process,
    pub gateway: String,
    pub volume: u32,
    /// Of which it reads a snapshot, instead of the volume.
    pub snapshot: Option<(Name, SnapshotRef)>,
    /// What it reads and writes, for the checker: its volume, or what it alone has of a non-persistent one (modes.rs).
    pub register: u32,
    /// What that is at first.
    pub(super) falls_back_to: Option<SnapshotRef>,
    /// What the operator was given for it.
    pub(super) attachment: Option<AttachmentId>,
    pub state: ClientState,
    /// Before it has started: of the process that has the volume anew, or 0.
    pub(super) boot: BootId,
    pub(super) session: SessionId,
    /// What the process before has left to this one.
    pub(super) handed_over: Option<(SessionId, SessionProgress)>,
    /// Half of the sessions leave their payloads to one, as those on several threads do.
    codec: Option<ashlar_client::core::Codec>,
    /// Of its present session.
    pub number: ClientNumber,
    pub in_flight: BTreeMap<u64, OpRef>,
    pub(super) workload: Workload,
    is_submit_coming: bool,
    /// What it still has to read in the end, as blocks.
    pub last_reads: Vec<u64>,
    /// What it still has to discard so that others have room, as blocks.
    pub discards: Vec<u64>,
    /// What its volume stands on, if that is a clone.
    pub(super) base: Option<u32>,
    /// All that its process has heard, where volumes migrate.
    pub(super) view: ClusterView,
    /// Of its volume, once it is known: pool and placement key.
    pub placement: Option<(PoolId, u64)>,
    pub(super) sizing: Sizing,
}

impl ClientProcess {
    pub(super) fn disk_name(&self) -> DiskName {
        DiskName { volume: volume_name(self.volume), snapshot: self.snapshot.as_ref().map(|(name, _)| name.clone()) }
    }

    pub fn is_running(&self) -> bool {
        matches!(self.state, ClientState::Running(_))
    }
}

pub fn volume_name(volume: u32) -> Name {
    Name::new(&format!("volume-{volume}")).expect("a good name")
}

impl World {
    /// A gateway that was given an attachment; it starts to serve it.
    pub(super) fn add_client(
        &mut self,
        gateway: String,
        volume: u32,
        snapshot: Option<(Name, SnapshotRef)>,
        attachment: Option<AttachmentId>,
        (register, falls_back_to): (u32, Option<SnapshotRef>),
    ) -> u32 {
        let id = u32::try_from(self.clients.len()).expect("few") + 1;
        let process = Process::new(self.new_clock());
        let workload = Workload::new(self.rng.fork(u64::from(id)), self.workload.clone());
        let client = ClientProcess {
            process,
            gateway,
            volume,
            snapshot,
            register,
            falls_back_to,
            attachment,
            state: ClientState::Down,
            boot: BootId(0),
            session: SessionId(0),
            handed_over: None,
            codec: None,
            number: ClientNumber(0),
            in_flight: BTreeMap::new(),
            workload,
            is_submit_coming: false,
            last_reads: Vec::new(),
            discards: Vec::new(),
            base: None,
            view: ClusterView::default(),
            placement: None,
            sizing: Sizing::new(0, 0),
        };
        self.clients.insert(id, client);
        self.queue.put(self.now, Happening::StartClient(id));
        id
    }

    pub(super) fn start_client(&mut self, id: u32) {
        let boot = BootId(self.rng.next_u64() | 1);
        let number = self.next_client_number();
        let Some(client) = self.clients.get_mut(&id).filter(|c| !c.process.is_up) else { return };
        if client.handed_over.is_none() && (client.process.life > 0 || client.boot == BootId(0)) {
            client.boot = boot;
        }
        client.process.begin();
        client.number = number;
        client.view = ClusterView::default();
        client.state = ClientState::Opening;
        client.is_submit_coming = false;
        let (gateway, volume) = (client.gateway.clone(), client.volume);
        self.trace(|| format!("client {id} starts: {gateway} for volume {volume}"));
        self.begin_sizing(id);
        self.open_attachment(id);
    }

    fn open_attachment(&mut self, id: u32) {
        let client = &self.clients[&id];
        let request = ControlRequest::OpenAttachment {
            name: client.disk_name(),
            gateway: client.gateway.clone(),
            boot: client.boot,
        };
        self.call(ProcId::Client(id), Purpose::Shell, request);
    }

    pub fn crash_client(&mut self, id: u32) {
        let Some(client) = self.clients.get_mut(&id).filter(|c| c.process.is_up) else { return };
        client.process.end();
        client.state = ClientState::Down;
        client.handed_over = None;
        client.in_flight.clear();
        let base = client.base.take();
        base.into_iter().for_each(|base| self.end_base(base));
        self.stats.crashes += 1;
        self.trace(|| format!("client {id} crashes"));
        self.net.on_process_end(self.now, ProcId::Client(id), false);
    }

    pub fn restart_client_in(&mut self, id: u32, span: Instant) {
        self.queue.put(self.now + span, Happening::StartClient(id));
    }

    pub(super) fn on_client_input(&mut self, id: u32, input: Input) {
        match input {
            Input::Net(event) => self.on_client_net(id, event),
            Input::Wake(_) => self.step_client(id, ClientEvent::Timer),
            Input::Answer { call, result } => match self.on_answer(ProcId::Client(id), call, *result) {
                Some((Purpose::Size { asked, since }, _, result)) => self.on_size_told(id, (asked, since), result),
                Some((Purpose::Work, request, result)) => self.on_client_work(id, &request, result),
                Some((purpose, _, result)) => self.on_client_answer(id, purpose, result),
                None => {}
            },
            Input::CallTimeout(of) => self.on_call_timeout(ProcId::Client(id), of),
            Input::CallAgain(of) => self.on_call_again(ProcId::Client(id), of),
            Input::WatchAgain => match self.clients[&id].state {
                ClientState::Opening => self.open_attachment(id),
                ClientState::Running(_) => self.watch(ProcId::Client(id)),
                ClientState::Down | ClientState::Over => {}
            },
            Input::Submit => self.on_submit(id),
            Input::Work => self.on_work_time(id),
            _ => {}
        }
    }

    fn on_client_net(&mut self, id: u32, event: NetEvent) {
        let event = match event {
            NetEvent::LinkUp(osd) => ClientEvent::LinkUp(osd),
            NetEvent::LinkDown(osd) => ClientEvent::LinkDown(osd),
            NetEvent::LinkReceived(osd, mut message) => {
                if self.plant == Some(Plant::OneReceiptSuffices)
                    && let Message::WriteReceipt(receipt) = &mut message
                {
                    // R23: the gateway does not wait for the members that the primary's receipt names.
                    receipt.awaited.fill(osd);
                }
                self.trace(|| format!("client {id} <- {osd} {}", super::trace::brief(&message)));
                self.count_read(id, osd, &message);
                ClientEvent::Received(osd, message)
            }
            NetEvent::Received(..) | NetEvent::Closed(_) => return,
        };
        self.step_client(id, event);
    }

    fn on_client_answer(&mut self, id: u32, purpose: Purpose, result: Result<ControlReply, ControlError>) {
        let reattaches = self.reattaches();
        // Two clients with one boot id are one process (moves.rs), and a gateway opens each session only once (G1).
        let has_session = matches!(&result, Ok(ControlReply::Opened(grant))
            if self.clients.range(..id).any(|(_, other)| (other.boot, other.session) == (self.clients[&id].boot, grant.session)));
        let client = self.clients.get_mut(&id).expect("inputs are for processes that exist");
        match (purpose, result) {
            (Purpose::Watch, Ok(ControlReply::View(view))) => {
                if view.revision > client.process.revision {
                    client.process.revision = view.revision;
                    if self.shape.has_other_pool {
                        client.view.apply((*view).clone());
                    }
                    self.step_client(id, ClientEvent::View(Arc::from(view)));
                }
            }
            (Purpose::Shell, Ok(ControlReply::Opened(grant))) => {
                if client.is_running() && client.session == grant.session {
                    client.placement = Some((grant.pool, grant.placement_key));
                    return self.step_client(id, grant.into());
                }
                if !matches!(client.state, ClientState::Opening) {
                    return;
                }
                let (volume, gateway) = (client.volume, client.gateway.clone());
                if has_session {
                    client.state = ClientState::Over;
                    return self.trace(|| format!("client {id} is a process that already has {}", grant.session));
                }
                if client.attachment.is_some_and(|known| known != grant.attachment) && reattaches {
                    client.state = ClientState::Over;
                    return self.trace(|| format!("client {id} was attached again by a late copy of a request"));
                }
                client.falls_back_to.into_iter().for_each(|base| self.history.end_snapshot(base));
                self.trace(|| format!("client {id} opened {grant:?}"));
                let sector_size = self.shape.sector_size;
                if grant.sector_size != sector_size || !sector_size.divides(grant.size) {
                    self.fail(Reason::Answers(format!("{grant:?} does not fit {sector_size}-byte sectors")));
                }
                self.fence_others(id, volume, &gateway, grant.attachment, grant.session);
                let client = self.clients.get_mut(&id).expect("it was just there");
                client.placement = Some((grant.pool, grant.placement_key));
                client.session = grant.session;
                let base = grant.base.map(|layer| self.begin_base(ProcId::Client(id), layer));
                let client = self.clients.get_mut(&id).expect("it was just there");
                client.base = base;
                let size = grant.size;
                let handed = client.handed_over.take().filter(|(session, _)| *session == grant.session);
                let mut session = self.resume_session(grant, handed.map(|(_, progress)| progress).unwrap_or_default());
                session.set_read_policy(self.shape.read_policy(id));
                session.keep_clone_map();
                let client = self.clients.get_mut(&id).expect("it was just there");
                client.codec = client.session.0.is_multiple_of(2).then(|| {
                    session.delegate_payloads();
                    session.codec()
                });
                client.state = ClientState::Running(Box::new(session));
                self.size_granted(id, size);
                self.watch(ProcId::Client(id));
                self.submit_in(id, 0);
            }
            (Purpose::Shell, Err(ControlError::NotFound { .. })) if client.is_running() => {
                self.trace(|| format!("client {id} has no attachment any more"));
                self.step_client(id, ClientEvent::Gone);
            }
            // It asked for the stack, and asks again.
            (Purpose::Shell, Err(_)) if client.is_running() => {}
            (Purpose::Shell, Err(ControlError::Fencing { .. } | ControlError::Busy)) => {
                let at = self.now + self.rng.between(5, 30) * MS;
                self.put(at, ProcId::Client(id), Input::WatchAgain);
            }
            // It moved away, and has come back since.
            (Purpose::Shell, Err(ControlError::NotFound { .. })) if self.is_holder(id) => {
                self.put(self.now + 5 * MS, ProcId::Client(id), Input::WatchAgain);
            }
            (Purpose::Shell, Err(error)) => {
                self.trace(|| format!("client {id} has no attachment: {error}"));
                self.clients.get_mut(&id).expect("it was just there").state = ClientState::Over;
            }
            (Purpose::Shell, Ok(other)) => self.fail(Reason::Setup(format!("client {id} was answered {other:?}"))),
            (_, _) => {}
        }
    }

    /// C2: an attachment is active: who had it before, in an earlier life or at another gateway, is fenced.
    fn fence_others(&mut self, id: u32, volume: u32, gateway: &str, attachment: AttachmentId, session: SessionId) {
        if self.clients[&id].snapshot.is_some() {
            return;
        }
        let is_shared = self.shape.sharers > 1;
        let own = self.clients[&id].number;
        let others = self.operator.sessions.iter();
        let fenced: Vec<ClientNumber> = others
            .filter(|(number, v, ..)| *v == volume && *number != own)
            .filter(|(_, _, g, a, _)| !is_shared || g == gateway || *a == attachment)
            // A gateway that was paused reads its grant after its successor has: then it is the one that is fenced.
            .map(|(number, .., other)| if *other > session { own } else { *number })
            .collect();
        fenced.into_iter().for_each(|number| self.history.fence(number));
        self.operator.sessions.push((own, volume, gateway.to_owned(), attachment, session));
    }

    pub(super) fn submit_in(&mut self, id: u32, span: Instant) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        if !std::mem::replace(&mut client.is_submit_coming, true) {
            self.put(self.now + span, ProcId::Client(id), Input::Submit);
        }
    }

    fn on_submit(&mut self, id: u32) {
        let phase = self.phase;
        let client = self.clients.get_mut(&id).expect("inputs are for processes that exist");
        client.is_submit_coming = false;
        if !client.is_running() || self.maybe_hand_over(id) {
            return;
        }
        let client = self.clients.get_mut(&id).expect("it was just there");
        let request = match phase {
            Phase::Load if client.in_flight.len() < client.workload.in_flight_max() => client.workload.next_request(),
            Phase::Heal if client.last_reads.is_empty() => {
                let Some(block) = client.discards.pop() else { return };
                Request { kind: OpKind::Zero, first_sector: block * 8, sectors: 8 }
            }
            Phase::Heal | Phase::LastReads => {
                let Some(block) = client.last_reads.pop() else { return };
                Request { kind: OpKind::Read, first_sector: block * 8, sectors: 8 }
            }
            _ => return,
        };
        let pause = if phase == Phase::Load { client.workload.next_pause() } else { 100 };
        self.submit(id, if phase == Phase::Load { self.redirect_for_boot(id, request) } else { request });
        self.submit_in(id, pause);
    }

    fn submit(&mut self, id: u32, request: Request) {
        let client = self.clients.get_mut(&id).expect("the caller looked it up");
        let Request { mut kind, first_sector, sectors } = request;
        if kind == OpKind::CompareAndWrite && !self.history.is_known(client.register, first_sector, sectors) {
            kind = OpKind::Read;
        }
        if self.shape.reader == Some(id) {
            kind = OpKind::Read;
        }
        let op = match &client.snapshot {
            None => self.history.invoke(client.number, kind, client.register, first_sector, sectors),
            Some((_, of)) => {
                kind = OpKind::Read;
                self.history.invoke_snapshot_read(client.number, *of, first_sector, sectors)
            }
        };
        client.in_flight.insert(op.0, op);
        self.stats.requests += 1;
        let (offset, len) = (first_sector * u64::from(SECTOR_BYTES), sectors * u64::from(SECTOR_BYTES));
        let block_op = match kind {
            OpKind::Read => BlockOp::Read { offset, len: u32::try_from(len).expect("small") },
            OpKind::Write => BlockOp::Write { offset, data: Bytes::from(self.history.payload(op)) },
            OpKind::CompareAndWrite => BlockOp::CompareAndWrite {
                offset,
                expected: Bytes::from(self.history.expected(op)),
                data: Bytes::from(self.history.payload(op)),
            },
            OpKind::Zero if op.0.is_multiple_of(2) => BlockOp::Discard { offset, len },
            OpKind::Zero => BlockOp::WriteZeroes { offset, len, keep_allocated: false },
        };
        self.trace(|| format!("client {id} asks: operation {} {kind:?} sectors {first_sector}+{sectors}", op.0));
        self.submit_and_judge(id, BlockRequest { tag: op.0, op: block_op }, offset + len);
    }

    pub(super) fn step_client(&mut self, id: u32, event: ClientEvent) {
        let now = self.tick_of(ProcId::Client(id));
        let granted = if let ClientEvent::Stack(grant) = &event { Some(grant.volume) } else { None };
        let key = granted.and_then(|volume| Some((volume, self.cipher_for_cutover(volume)?)));
        let Some(client) = self.clients.get_mut(&id) else { return };
        let ClientState::Running(session) = &mut client.state else { return };
        let mut actions = Vec::new();
        let volume = session.volume();
        if let Some((next, cipher)) = key.filter(|(next, _)| *next > volume) {
            self.stats.new_keys += 1;
            session.set_cipher(next, cipher);
        }
        match (event, &mut client.codec) {
            (ClientEvent::Received(osd, message), Some(codec)) => {
                session.receive(now, osd, codec.open(message), &mut actions)
            }
            (event, _) => session.step(now, event, &mut actions),
        }
        let has_changed_over = session.volume() != volume;
        if let Some(codec) = &mut client.codec {
            let mut former = has_changed_over.then(|| std::mem::replace(codec, session.codec()));
            for action in &mut actions {
                if let ClientAction::LinkSend(_, message) = action {
                    assert!(codec.seal(message) || former.as_mut().is_some_and(|former| former.seal(message)));
                }
            }
        }
        for action in actions {
            self.on_client_action(id, action);
        }
        if has_changed_over {
            self.tell_whole_view(id);
        }
    }

    fn on_client_action(&mut self, id: u32, action: ClientAction) {
        let me = ProcId::Client(id);
        match action {
            ClientAction::Link { osd, address, .. } => self.dial(me, osd, &address),
            ClientAction::LinkSend(osd, message) => {
                self.trace(|| format!("client {id} -> {osd} {}", super::trace::brief(&message)));
                self.count_read(id, osd, &message);
                self.net.send_on_link(self.now, me, osd, &message);
            }
            ClientAction::Complete(tag, result) => self.on_complete(id, tag, result),
            ClientAction::WantView => self.want_view(me),
            ClientAction::Unreachable(osds) => self.report_unreachable(me, osds),
            ClientAction::WantStack => {
                let client = &self.clients[&id];
                let request = ControlRequest::SessionGrant { name: client.disk_name(), session: client.session };
                self.call(me, Purpose::Shell, request);
            }
            ClientAction::Held => self.step_shrink(id, |job, actions| job.on_held(actions)),
            ClientAction::ReadBase { key, op } => {
                let base = self.clients[&id].base.expect("its grant named it");
                self.read_base(base, key, op);
            }
            ClientAction::ChangedOver(base) => self.change_over(id, base),
            ClientAction::WakeAt(tick) => self.wake_at(me, tick),
            ClientAction::Fenced => {
                self.trace(|| format!("client {id} is fenced"));
                self.net.on_process_end(self.now, me, false);
                let client = self.clients.get_mut(&id).expect("it has just acted");
                client.state = ClientState::Over;
                client.sizing.work = None;
                let base = client.base.take();
                base.into_iter().for_each(|base| self.end_base(base));
            }
        }
    }

    fn on_complete(&mut self, id: u32, tag: u64, result: Result<BlockReply, BlockError>) {
        if tag == shrink::TAG {
            return self.on_behind_done(id, result);
        }
        let client = self.clients.get_mut(&id).expect("it has just acted");
        let Some(op) = client.in_flight.remove(&tag) else {
            return self.fail(Reason::Answers(format!("client {id} completed operation {tag} twice")));
        };
        self.stats.answered += 1;
        let pause = client.workload.next_pause();
        self.submit_in(id, pause);
        match result {
            Ok(BlockReply::Data(pieces)) => {
                let mut bytes = BytesMut::new();
                pieces.iter().for_each(|p| bytes.extend_from_slice(p));
                self.trace(|| format!("client {id}: operation {tag} read {:?}", values(&bytes)));
                self.history.answer_read(op, &bytes);
            }
            Ok(_) => {
                self.trace(|| format!("client {id}: operation {tag} done"));
                self.history.answer(op);
            }
            Err(BlockError::Differs { at }) => {
                self.trace(|| format!("client {id}: operation {tag} differs at byte {at}"));
                self.history.differ(op, at);
            }
            Err(error) => {
                self.trace(|| format!("client {id}: operation {tag} failed: {error}"));
                self.on_refused(id, op, &error);
            }
        }
    }

    fn on_refused(&mut self, id: u32, op: OpRef, error: &BlockError) {
        let tag = op.0;
        let is_expected = match error {
            BlockError::Fenced => true,
            BlockError::OutOfRange => self.on_out_of_range(id, tag),
            BlockError::NoSpace => {
                self.stats.refused_for_space += 1;
                let is_lazy = self.clients.get(&id).is_some_and(|client| self.is_lazy(client.volume));
                (self.aim() == Some(Aim::FullDisk) || self.shape.features.has(Feature::NearlyFull)) && !is_lazy
            }
            // What may be done twice never fails for a migration.
            BlockError::OutcomeUnknown => match self.history.kind(op) {
                OpKind::Read => false,
                OpKind::Write | OpKind::Zero => self.shape.sharers > 1,
                OpKind::CompareAndWrite => true,
            },
            BlockError::Medium { .. } => self.may_lack_blocks(),
            _ => false,
        };
        if !is_expected {
            self.fail(Reason::Answers(format!("client {id}: operation {tag} failed: {error}")));
        }
    }
}

/// The first word of each sector: the operation that wrote it.
fn values(bytes: &[u8]) -> Vec<u64> {
    bytes
        .as_chunks::<{ SECTOR_BYTES as usize }>()
        .0
        .iter()
        .map(|s| u64::from_le_bytes(s[..8].try_into().expect("eight bytes")))
        .collect()
}
