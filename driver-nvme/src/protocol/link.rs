//! The transport of one queue. It frames PDUs, requests the data of writes, pairs fused commands, and bounds the memory
//! of its connection.

use super::command::{Command, Fields, Reply, Request};
use super::output::Output;
use super::pdu::{self, Fatal, Header, Parameters};
use super::spec::{IN_CAPSULE_BYTES_MAX, QUEUE_ENTRIES_MAX, Status};
use bytes::{Buf, Bytes, BytesMut};
use std::collections::VecDeque;

/// The most memory that a link is given for data in flight and unsent replies.
pub const BUDGET_BYTES_MAX: usize = 8 << 20;
/// The same for a restricted link.
const RESTRICTED_BUDGET_BYTES: usize = 32 << 10;
/// The same while the gateway is short of memory. One command may exceed it, so a queue never waits for another volume.
pub const RESERVE_BYTES: usize = 256 << 10;
const INPUT_BYTES: usize = 144 << 10;
/// For restricted links, and for links that have been idle.
const SMALL_INPUT_BYTES: usize = 8 << 10;

const FUSE_FIRST: u8 = 1;
const FUSE_SECOND: u8 = 2;

#[derive(Debug, Default)]
pub struct Link {
    parameters: Option<Parameters>,
    input: BytesMut,
    /// The length of the incomplete PDU in `input`, once its header has been checked.
    pdu_bytes: usize,
    output: Output,
    is_closed: bool,
    error: Option<Fatal>,
    is_busy: bool,
    has_responded: bool,

    /// The host has connected, and has authenticated if it must.
    is_trusted: bool,
    /// The gateway is short of memory.
    is_short: bool,
    qid: u16,
    entries: u16,
    head: u16,
    outstanding: u16,

    first_of_pair: Option<Command>,
    /// Requests that wait for memory, in their order.
    waiting: VecDeque<Request>,
    /// The data of the requests that have left `waiting` and are not completed.
    charged_bytes: usize,
    transfers: Vec<Transfer>,
    last_tag: u16,
}

/// A request for which an R2T is outstanding.
#[derive(Debug)]
struct Transfer {
    request: Request,
    command: u16,
    tag: u16,
    missing_bytes: usize,
    received: BytesMut,
    is_intact: bool,
}

impl Link {
    /// The buffer to append received bytes to. `None` while the host does not read its replies, and while further
    /// commands have to wait in the socket.
    pub fn input(&mut self) -> Option<&mut BytesMut> {
        // The data that an R2T has requested can be behind further commands.
        let is_full = self.is_short && !self.is_restricted() && !self.waiting.is_empty() && self.transfers.is_empty();
        if is_full || self.output.remaining() > 2 * self.budget_bytes_max() {
            return None;
        }
        let missing = self.pdu_bytes.saturating_sub(self.input.len());
        let usual = if self.is_busy && !self.is_restricted() { INPUT_BYTES } else { SMALL_INPUT_BYTES };
        let wanted = if missing > 0 { missing } else { usual / 8 };
        if self.input.capacity() - self.input.len() < wanted {
            // Room for a whole PDU lets its payload reach the device without a copy.
            self.input.reserve(usual.max(missing + pdu::IC_BYTES));
        }
        Some(&mut self.input)
    }

    fn budget_bytes_max(&self) -> usize {
        if self.is_restricted() { RESTRICTED_BUDGET_BYTES } else { BUDGET_BYTES_MAX }
    }

    /// Such a link gets little memory, because it needs no credentials. Anyone can open a discovery admin queue.
    fn is_restricted(&self) -> bool {
        self.qid == 0 || !self.is_trusted
    }

    pub(super) fn set_short(&mut self, is_short: bool) {
        self.is_short = is_short;
    }

    /// What counts against the gateway's budget. Peers without credentials have their own limits, and cannot use it up.
    pub(super) fn buffered_bytes(&self) -> usize {
        if self.is_restricted() {
            return 0;
        }
        let waiting = self.waiting.iter().flat_map(|request| request.commands()).map(|command| command.data.len());
        self.charged_bytes + self.output.remaining() + waiting.sum::<usize>()
    }

    pub(super) fn trust(&mut self) {
        self.is_trusted = true;
    }

    pub(super) fn is_trusted(&self) -> bool {
        self.is_trusted
    }

    pub fn output(&mut self) -> &mut (impl Buf + Send + use<>) {
        &mut self.output
    }

    /// A closed link yields no more commands. Its output is still to be sent.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub fn error(&self) -> Option<Fatal> {
        self.error
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    pub(super) fn set_queue(&mut self, qid: u16, entries: u16) {
        (self.qid, self.entries, self.head) = (qid, entries, 1);
    }

    /// Frees the input buffer if no command has come since the last call.
    pub(super) fn trim(&mut self) {
        if !std::mem::take(&mut self.is_busy) && self.input.is_empty() {
            self.input = BytesMut::new();
        }
    }

    /// Whether a command has completed since the last call.
    pub(super) fn take_has_responded(&mut self) -> bool {
        std::mem::take(&mut self.has_responded)
    }

    /// Returns the next request whose data has arrived. Each must be passed to [`Link::complete`].
    /// With `is_paused`, I/O commands keep waiting, and their data is not requested.
    pub(super) fn next_request(&mut self, budget_bytes: usize, is_paused: bool) -> Option<Request> {
        self.receive(budget_bytes.min(self.budget_bytes_max()), is_paused).unwrap_or_else(|error| {
            self.output.terminate(error, &self.input);
            (self.is_closed, self.error) = (true, Some(error));
            None
        })
    }

    fn receive(&mut self, budget_bytes: usize, is_paused: bool) -> Result<Option<Request>, Fatal> {
        while !self.is_closed {
            if let Some(request) = self.admit(budget_bytes, is_paused) {
                return Ok(Some(request));
            }
            if self.input.first() == Some(&pdu::H2C_TERM_REQ) {
                self.close();
                break;
            }
            let Some(header) = Header::parse(&self.input, self.parameters)? else { break };
            let transfer = (header.kind == pdu::H2C_DATA).then(|| self.find_transfer(&header)).transpose()?;
            if header.kind == pdu::CAPSULE_CMD && self.outstanding >= QUEUE_ENTRIES_MAX {
                return Err(Fatal::Sequence);
            }
            if self.input.len() < header.total_bytes {
                self.pdu_bytes = header.total_bytes;
                break;
            }
            if header.kind == pdu::IC_REQ {
                self.output.accept(*self.parameters.insert(Parameters::parse(&self.input)?));
            }
            self.pdu_bytes = 0;
            let pdu = self.input.split_to(header.total_bytes).freeze();
            if header.kind == pdu::CAPSULE_CMD {
                self.on_capsule(&header, &pdu);
            } else if let Some(request) = transfer.and_then(|index| self.on_data(index, &header, &pdu)) {
                return Ok(Some(request));
            }
        }
        Ok(None)
    }

    fn on_capsule(&mut self, header: &Header, pdu: &Bytes) {
        self.outstanding += 1;
        self.head = if self.head + 1 < self.entries { self.head + 1 } else { 0 };
        self.is_busy = true;
        let mut command = Command { entry: pdu.array_at(8), data: Bytes::new() };
        let mut checked = match header.is_data_intact(pdu) {
            true => command.apply_sgl(pdu.slice(header.data.clone())),
            false => Err(Status::TRANSIENT_TRANSPORT_ERROR),
        };
        if self.is_restricted() && checked.is_ok() {
            checked = self.restrict(&mut command);
        }
        if let Some(first) = self.first_of_pair.take() {
            match (command.fuse(), checked) {
                (FUSE_SECOND, Ok(())) => {
                    return self.waiting.push_back(Request { command: first, fused: Some(command.into()), step: 0 });
                }
                (FUSE_SECOND, Err(_)) => self.respond(first.id(), Status::FAILED_FUSED_COMMAND, 0),
                _ => self.respond(first.id(), Status::MISSING_FUSED_COMMAND, 0),
            }
        }
        match (checked, command.fuse()) {
            (Err(status), _) => self.respond(command.id(), status, 0),
            (_, 0) => self.waiting.push_back(Request { command, fused: None, step: 0 }),
            (_, FUSE_FIRST) if self.qid != 0 && command.fabrics_type().is_none() => self.first_of_pair = Some(command),
            (_, FUSE_SECOND) if self.qid != 0 => self.respond(command.id(), Status::MISSING_FUSED_COMMAND, 0),
            _ => self.respond(command.id(), Status::INVALID_FIELD, 0),
        }
    }

    /// Limits the data of a restricted link's waiting commands to one capsule's worth. Connect, authentication and the
    /// admin commands send far less.
    fn restrict(&self, command: &mut Command) -> Result<(), Status> {
        if !command.sends_data() {
            return Ok(());
        }
        let waiting = self.waiting.iter().flat_map(|request| request.commands()).filter(|it| it.sends_data());
        if waiting.map(Command::transfer_bytes).sum::<usize>() + command.transfer_bytes() > IN_CAPSULE_BYTES_MAX {
            return Err(Status::INVALID_FIELD);
        }
        // A slice would keep the whole input buffer allocated.
        command.data = Bytes::copy_from_slice(&command.data);
        Ok(())
    }

    fn admit(&mut self, budget_bytes: usize, is_paused: bool) -> Option<Request> {
        while self.charged_bytes + self.output.remaining() < budget_bytes {
            // A paused queue must still be able to authenticate, or its host could not reconnect.
            if is_paused && self.qid != 0 && self.waiting.front()?.command.fabrics_type().is_none() {
                break;
            }
            let request = self.waiting.pop_front()?;
            self.charged_bytes += request.transfer_bytes();
            if let Some(request) = self.solicit(request) {
                return Some(request);
            }
        }
        None
    }

    /// Sends an R2T, or returns the request if it has all its data.
    fn solicit(&mut self, request: Request) -> Option<Request> {
        let lacking = request.commands().find(|it| it.lacks_data()).map(|it| (it.id(), it.transfer_bytes()));
        let Some((command, missing_bytes)) = lacking else { return Some(request) };
        self.last_tag = self.last_tag.wrapping_add(1);
        let (tag, received) = (self.last_tag, BytesMut::new());
        self.output.r2t(command, tag, missing_bytes);
        self.transfers.push(Transfer { request, command, tag, missing_bytes, received, is_intact: true });
        None
    }

    /// Checks the H2CData header at the start of the input against its R2T.
    fn find_transfer(&self, header: &Header) -> Result<usize, Fatal> {
        let input = &self.input[..];
        let index = self.transfers.iter().position(|it| it.command == input.u16_at(8)).ok_or(Fatal::HeaderField(8))?;
        let (transfer, bytes) = (&self.transfers[index], header.data.len());
        if transfer.tag != input.u16_at(10) {
            Err(Fatal::HeaderField(10))
        } else if input.u32_at(16) as usize != bytes {
            Err(Fatal::HeaderField(16))
        } else if input.u32_at(12) as usize != transfer.received.len() || bytes > transfer.missing_bytes {
            Err(Fatal::OutOfRange)
        } else {
            Ok(index)
        }
    }

    fn on_data(&mut self, index: usize, header: &Header, pdu: &Bytes) -> Option<Request> {
        let mut data = pdu.slice(header.data.clone());
        if self.is_restricted() {
            // As in `restrict`.
            data = Bytes::copy_from_slice(&data);
        }
        let transfer = &mut self.transfers[index];
        transfer.is_intact &= header.is_data_intact(pdu);
        transfer.missing_bytes -= data.len();
        if transfer.missing_bytes > 0 || !transfer.received.is_empty() {
            transfer.received.reserve(data.len() + transfer.missing_bytes);
            transfer.received.extend_from_slice(&data);
            if transfer.missing_bytes > 0 {
                return None;
            }
            data = transfer.received.split().freeze();
        }
        let Transfer { mut request, is_intact, .. } = self.transfers.swap_remove(index);
        if !is_intact {
            self.complete(request, Status::TRANSIENT_TRANSPORT_ERROR);
            return None;
        }
        match &mut request.fused {
            Some(second) if !request.command.lacks_data() => second.data = data,
            _ => request.command.data = data,
        }
        self.solicit(request)
    }

    pub(super) fn complete(&mut self, request: Request, reply: impl Into<Reply>) {
        let Reply { status, result, data } = reply.into();
        self.charged_bytes -= request.transfer_bytes();
        self.output.data(request.command.id(), data);
        self.respond(request.command.id(), status, result);
        if let Some(second) = request.fused {
            let status = if status == Status::SUCCESS { status } else { Status::FAILED_FUSED_COMMAND };
            self.respond(second.id(), status, 0);
        }
    }

    /// Ends a command without a completion, as a controller reset does.
    pub(super) fn discard(&mut self, request: Request) {
        self.charged_bytes -= request.transfer_bytes();
        self.outstanding -= 1;
    }

    fn respond(&mut self, command: u16, status: Status, result: u64) {
        self.outstanding -= 1;
        self.has_responded = true;
        let mut entry = [0; 16];
        entry.set(0, result.to_le_bytes());
        for (offset, value) in [(8, self.head), (10, self.qid), (12, command), (14, status.0 << 1)] {
            entry.set(offset, value.to_le_bytes());
        }
        self.output.completion(entry);
    }
}
