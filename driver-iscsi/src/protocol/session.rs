//! The full feature phase of a session and its one connection: bytes in, [`Event`]s and PDUs out.
//! P1: a PDU takes effect when it is whole and its digests are right, and a request in the order of `CmdSN` (4.2.2.1).
//! P2: `exp_cmd_sn .. exp_cmd_sn + window()` is what the initiator may send. `MaxCmdSN`, the last of it, never goes back.
//! P3: what is kept of an initiator is bounded: a segment, `commands_max` commands and some immediate ones, one exchange of text.
//!
//! SCSI commands are in `command`, all other requests in `request`. Data-out are received by the shell, into the buffer that goes to the device.

use super::command::Tasks;
use super::header::{Additional, Bhs, padding};
use super::login::Settled;
use super::out::Out;
use super::parameters::Parameters;
use super::request::Exchange;
use super::spec::*;
use bytes::{Buf, Bytes, BytesMut};

/// A command's place in the session; below [`Session::tasks_max`].
pub type TaskId = u32;

/// Immediate commands under way beside those of the window.
pub(super) const IMMEDIATE_MAX: u32 = 16;
/// Requests other than commands that wait for their turn are small.
const PARKED_BYTES_MAX: usize = 8192;

/// What the shell does next.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    /// More bytes are needed.
    Incomplete,
    /// It was nothing, or is answered.
    Done,
    /// The next `length` bytes of the connection are data of this task, at most `room` in all. The shell receives them and calls [`Session::on_payload`], or
    /// lets them pass by with [`Session::on_no_room`].
    Payload { task: TaskId, length: usize, room: u32 },
    /// A new command: [`Session::on_admitted`], then [`Session::next`]. `sent`: how much data-out the initiator expects to send.
    Command { task: TaskId, lun: [u8; 8], cdb: [u8; 16], sent: u32, is_ordered: bool },
    /// Its data have come on: see [`Session::next`].
    Moved(TaskId),
    /// Task management: [`Session::on_managed`].
    Manage(Manage),
    /// The targets that this initiator may use, or one of them: [`Session::on_targets`].
    SendTargets(Option<String>),
    /// The initiator has answered the [`Session::ping`] that has this tag.
    Pong(u32),
    /// The session ends: [`Session::on_logged_out`] when nothing is under way.
    Logout { tag: u32 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Manage {
    pub tag: u32,
    pub function: u8,
    pub lun: [u8; 8],
    /// Of ABORT TASK: the task, or what to answer if there is none.
    pub referenced: Result<TaskId, u8>,
}

/// After this the connection is closed, and the session with it: that is what `ErrorRecoveryLevel` 0 means.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("header digest mismatch")]
    HeaderDigest,
    #[error("data digest mismatch in a command's immediate data")]
    DataDigest,
    #[error("a data segment of {0} bytes is too long")]
    Segment(usize),
    #[error("large requests arrived out of sequence")]
    OutOfTurn,
}

/// Whose data a PDU brings, or what becomes of it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Subject {
    Command(TaskId),
    DataOut(TaskId),
    Rejected(u8),
    Nobody,
}

#[derive(Debug)]
enum Awaits {
    Header,
    /// The data of a request that isn't a command.
    Data(Bhs),
    /// The shell receives a payload.
    Payload(Bhs, Subject),
    /// Padding and digest behind it.
    Trailer(Bhs, Subject, u32),
    /// Data that nobody wants pass by.
    Skip(Bhs, Subject, usize),
}

/// Whether a request may take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    Now,
    /// An earlier one is missing.
    Later,
    /// "The target MUST silently ignore any non-immediate command outside of this range".
    Never,
}

#[derive(Debug)]
struct Parked {
    header: Bhs,
    request: Waiting,
}

#[derive(Debug)]
enum Waiting {
    Command(TaskId),
    Other(Bytes),
    /// It was aborted.
    Nothing,
}

/// Of those that an initiator sends in the full feature phase.
fn is_request(opcode: u8) -> bool {
    matches!(
        opcode,
        NOP_OUT | SCSI_COMMAND | TASK_MANAGEMENT_REQUEST | TEXT_REQUEST | DATA_OUT | LOGOUT_REQUEST | SNACK_REQUEST
    )
}

#[derive(Debug)]
pub struct Session {
    pub(super) parameters: Parameters,
    pub(super) is_discovery: bool,
    pub(super) cid: u16,
    pub(super) stat_sn: u32,
    exp_cmd_sn: u32,
    /// So many requests from `exp_cmd_sn` on were rejected. They may come again or be left out (7.3).
    rejected: u32,
    /// Both before the request that is looked at took its turn.
    before: (u32, u32),
    commands_max: u32,
    /// Commands of the window that are not answered.
    pub(super) busy: u32,
    pub(super) tasks: Tasks,
    parked: Vec<Parked>,
    awaits: Awaits,
    pub(super) exchange: Option<Exchange>,
    /// Makes transfer tags that don't repeat soon.
    pub(super) round: u32,
}

impl Session {
    pub fn new(settled: &Settled, commands_max: u32) -> Session {
        Session {
            parameters: settled.parameters,
            is_discovery: settled.names.target.is_none(),
            cid: settled.cid,
            stat_sn: settled.stat_sn,
            exp_cmd_sn: settled.cmd_sn,
            rejected: 0,
            before: (settled.cmd_sn, 0),
            commands_max,
            busy: 0,
            tasks: Tasks::default(),
            parked: Vec::new(),
            awaits: Awaits::Header,
            exchange: None,
            round: 0,
        }
    }

    /// Every [`TaskId`] is below this.
    pub fn tasks_max(&self) -> u32 {
        self.commands_max + IMMEDIATE_MAX
    }

    /// How many non-immediate requests may come from `exp_cmd_sn` on (P2).
    fn window(&self) -> u32 {
        self.commands_max.saturating_sub(self.busy)
    }

    /// Takes one PDU, or part of one, from the front of `input`.
    pub fn on_bytes(&mut self, input: &mut BytesMut, out: &mut Out) -> Result<Event, Violation> {
        match std::mem::replace(&mut self.awaits, Awaits::Header) {
            Awaits::Header => {
                if let Some(event) = self.unpark(out) {
                    return Ok(event);
                }
                self.on_header(input, out)
            }
            Awaits::Data(header) => self.on_data(header, input, out),
            Awaits::Trailer(header, subject, digest) => {
                let zeroes = padding(header.data_bytes());
                let Some(trailer) = input.get(..zeroes + self.digest_bytes(&header)) else {
                    self.awaits = Awaits::Trailer(header, subject, digest);
                    return Ok(Event::Incomplete);
                };
                let (zeroes, expected) = trailer.split_at(zeroes);
                let is_intact = !self.parameters.data_digest
                    || expected == crc32c::crc32c_append(digest, zeroes).to_le_bytes().as_slice();
                input.advance(trailer.len());
                if let (Subject::Command(_), false) = (subject, is_intact) {
                    // It would have to come again with the same number, before the next one: initiators do that from level 1 on. At level 0 there is but a
                    // new session (7.1.5).
                    self.reject(&header, REASON_DATA_DIGEST_ERROR, out);
                    return Err(Violation::DataDigest);
                }
                Ok(self.on_whole(&header, subject, is_intact, out))
            }
            Awaits::Skip(header, subject, left) => Ok(self.skip(header, subject, left, input, out)),
            Awaits::Payload(..) => unreachable!("the shell receives a payload before it brings more bytes"),
        }
    }

    fn digest_bytes(&self, header: &Bhs) -> usize {
        if self.parameters.data_digest && header.data_bytes() > 0 { DIGEST_BYTES } else { 0 }
    }

    fn on_header(&mut self, input: &mut BytesMut, out: &mut Out) -> Result<Event, Violation> {
        let Some(header) = input.first_chunk::<BHS_BYTES>() else { return Ok(Event::Incomplete) };
        let header = Bhs(*header);
        let end = BHS_BYTES + header.ahs_bytes();
        let digest_bytes = if self.parameters.header_digest { DIGEST_BYTES } else { 0 };
        if input.len() < end + digest_bytes {
            return Ok(Event::Incomplete);
        }
        if self.parameters.header_digest
            && input[end..end + digest_bytes] != crc32c::crc32c(&input[..end]).to_le_bytes()
        {
            return Err(Violation::HeaderDigest); // who knows where the next header begins?
        }
        self.before = (self.exp_cmd_sn, self.rejected);
        let length = header.data_bytes();
        if length > SEGMENT_BYTES_MAX as usize {
            self.reject(&header, REASON_PROTOCOL_ERROR, out);
            return Err(Violation::Segment(length));
        }
        let additional = Additional::decode(&input[BHS_BYTES..end]);
        input.advance(end + digest_bytes);
        let subject = match header.opcode() {
            DATA_OUT => self.on_data_out(&header),
            LOGIN_REQUEST => Subject::Rejected(REASON_PROTOCOL_ERROR),
            // Whatever stands where a `CmdSN` would be.
            opcode if !is_request(opcode) => Subject::Rejected(REASON_COMMAND_NOT_SUPPORTED),
            _ if self.turn(&header) == Turn::Never => Subject::Nobody,
            SCSI_COMMAND => self.on_command(&header, additional),
            _ if header.ahs_bytes() > 0 => Subject::Rejected(REASON_INVALID_PDU_FIELD),
            _ => {
                self.awaits = Awaits::Data(header);
                return Ok(Event::Done);
            }
        };
        if length == 0 {
            return Ok(self.on_whole(&header, subject, true, out));
        }
        match subject {
            Subject::Command(task) | Subject::DataOut(task) if self.takes_data(task) => {
                self.awaits = Awaits::Payload(header, subject);
                Ok(Event::Payload { task, length, room: self.room(task) })
            }
            _ => Ok(self.skip(header, subject, length + padding(length) + self.digest_bytes(&header), input, out)),
        }
    }

    fn skip(&mut self, header: Bhs, subject: Subject, left: usize, input: &mut BytesMut, out: &mut Out) -> Event {
        let here = left.min(input.len());
        input.advance(here);
        if here < left {
            self.awaits = Awaits::Skip(header, subject, left - here);
            return Event::Incomplete;
        }
        self.on_whole(&header, subject, true, out)
    }

    /// The payload of [`Event::Payload`] is with the shell.
    pub fn on_payload(&mut self, data: &[u8]) {
        let Awaits::Payload(header, subject) = std::mem::replace(&mut self.awaits, Awaits::Header) else {
            unreachable!("a payload that was not asked for");
        };
        assert_eq!(data.len(), header.data_bytes(), "the shell receives what it was told to");
        if let Subject::Command(task) | Subject::DataOut(task) = subject {
            self.on_received(task, header.data_bytes() as u32);
        }
        let digest = if self.parameters.data_digest { crc32c::crc32c(data) } else { 0 };
        self.awaits = Awaits::Trailer(header, subject, digest);
    }

    /// There is no memory for the payload of [`Event::Payload`]. The command ends with TASK SET FULL.
    pub fn on_no_room(&mut self) {
        let Awaits::Payload(header, subject) = std::mem::replace(&mut self.awaits, Awaits::Header) else {
            unreachable!("a payload that was not asked for");
        };
        if let Subject::Command(task) | Subject::DataOut(task) = subject {
            self.on_refused(task);
        }
        let length = header.data_bytes();
        self.awaits = Awaits::Skip(header, subject, length + padding(length) + self.digest_bytes(&header));
    }

    /// A command or its data are wholly here (P1).
    fn on_whole(&mut self, header: &Bhs, subject: Subject, is_intact: bool, out: &mut Out) -> Event {
        match subject {
            Subject::Nobody => Event::Done,
            Subject::Rejected(reason) => {
                self.reject(header, reason, out);
                Event::Done
            }
            Subject::Command(task) => match self.turn(header) {
                Turn::Now => {
                    self.take_turn(header);
                    self.begin(task, header)
                }
                _ => {
                    self.parked.push(Parked { header: *header, request: Waiting::Command(task) });
                    Event::Done
                }
            },
            Subject::DataOut(task) => {
                if !is_intact {
                    self.reject(header, REASON_DATA_DIGEST_ERROR, out);
                }
                self.on_data_out_end(task, header, is_intact)
            }
        }
    }

    /// A request that isn't a command.
    fn on_data(&mut self, header: Bhs, input: &mut BytesMut, out: &mut Out) -> Result<Event, Violation> {
        let length = header.data_bytes();
        let end = length + padding(length);
        let whole = end + self.digest_bytes(&header);
        if input.len() < whole {
            self.awaits = Awaits::Data(header);
            return Ok(Event::Incomplete);
        }
        let mut data = input.split_to(whole);
        if whole > end && data[end..] != crc32c::crc32c(&data[..end]).to_le_bytes() {
            self.reject(&header, REASON_DATA_DIGEST_ERROR, out);
            return Ok(Event::Done);
        }
        data.truncate(length);
        match self.turn(&header) {
            Turn::Never => Ok(Event::Done),
            Turn::Now => {
                self.take_turn(&header);
                Ok(self.on_request(&header, data.freeze(), out))
            }
            Turn::Later if length > PARKED_BYTES_MAX => Err(Violation::OutOfTurn),
            Turn::Later => {
                // A copy, so that it does not keep the whole buffer.
                let request = Waiting::Other(Bytes::copy_from_slice(&data));
                self.parked.push(Parked { header, request });
                Ok(Event::Done)
            }
        }
    }

    fn turn(&self, header: &Bhs) -> Turn {
        let ahead = header.cmd_sn().wrapping_sub(self.exp_cmd_sn);
        let is_parked = |parked: &Parked| parked.header.cmd_sn() == header.cmd_sn();
        match ahead {
            _ if header.is_immediate() || header.opcode() == SNACK_REQUEST => Turn::Now, // a SNACK has no CmdSN
            _ if ahead >= self.window() => Turn::Never,
            _ if ahead <= self.rejected => Turn::Now,
            _ if self.parked.iter().any(is_parked) => Turn::Never, // "or non-immediate duplicates within the range"
            _ => Turn::Later,
        }
    }

    fn take_turn(&mut self, header: &Bhs) {
        if !header.is_immediate() && header.opcode() != SNACK_REQUEST {
            self.before = (self.exp_cmd_sn, self.rejected);
            let taken = header.cmd_sn().wrapping_sub(self.exp_cmd_sn).wrapping_add(1);
            self.exp_cmd_sn = self.exp_cmd_sn.wrapping_add(taken);
            self.rejected = self.rejected.saturating_sub(taken);
        }
    }

    /// The next request that has waited for an earlier one.
    fn unpark(&mut self, out: &mut Out) -> Option<Event> {
        let is_next = |parked: &Parked| parked.header.cmd_sn().wrapping_sub(self.exp_cmd_sn) <= self.rejected;
        let at = self.parked.iter().position(is_next)?;
        let Parked { header, request } = self.parked.swap_remove(at);
        self.take_turn(&header);
        Some(match request {
            Waiting::Command(task) => self.begin(task, &header),
            Waiting::Other(data) => self.on_request(&header, data, out),
            Waiting::Nothing => Event::Done,
        })
    }

    /// A task has ended. What still comes for it, or waits for its turn, is nobody's.
    pub(super) fn forget(&mut self, task: TaskId) {
        if let Awaits::Payload(_, subject) | Awaits::Trailer(_, subject, _) | Awaits::Skip(_, subject, _) =
            &mut self.awaits
            && matches!(subject, Subject::Command(of) | Subject::DataOut(of) if *of == task)
        {
            *subject = Subject::Nobody;
        }
        for parked in &mut self.parked {
            if matches!(parked.request, Waiting::Command(of) if of == task) {
                parked.request = Waiting::Nothing;
            }
        }
    }

    /// Whether a request that never came is in the window: then whoever aborts it has made up for it (7.11).
    pub(super) fn plug(&mut self, missing: u32, before: u32) -> bool {
        let header = Bhs::new(SCSI_COMMAND, FINAL).with_u32(24, missing);
        let [missing_ahead, before_ahead] = [missing, before].map(|number| number.wrapping_sub(self.exp_cmd_sn));
        // The request that aborts it may itself have been the next one.
        let is_before = missing_ahead < before_ahead && before_ahead <= self.window();
        let is_missing = is_before && self.turn(&header) != Turn::Never;
        if is_missing {
            self.parked.push(Parked { header, request: Waiting::Nothing });
        }
        is_missing
    }

    /// A header with the numbers that nearly all of ours have.
    pub(super) fn numbered(&self, opcode: u8, flags: u8) -> Bhs {
        Bhs::new(opcode, flags)
            .with_u32(24, self.stat_sn)
            .with_u32(28, self.exp_cmd_sn)
            .with_u32(32, self.exp_cmd_sn.wrapping_add(self.window()).wrapping_sub(1))
    }

    /// The same for what has a status number of its own.
    pub(super) fn status(&mut self, opcode: u8, flags: u8) -> Bhs {
        let header = self.numbered(opcode, flags);
        self.stat_sn = self.stat_sn.wrapping_add(1);
        header
    }

    /// 11.17. The request has not been received, as far as `CmdSN` goes (7.3).
    pub(super) fn reject(&mut self, header: &Bhs, reason: u8, out: &mut Out) {
        if !header.is_immediate() && !matches!(header.opcode(), DATA_OUT | SNACK_REQUEST) {
            (self.exp_cmd_sn, self.rejected) = self.before; // if it has taken its turn, that was none
            let ahead = header.cmd_sn().wrapping_sub(self.exp_cmd_sn);
            self.rejected += u32::from(ahead == self.rejected && ahead < self.window());
        }
        let reject = self.status(REJECT, FINAL).with(2, &[reason]).with_u32(16, NO_TAG);
        out.push(reject, &header.0);
    }
}
