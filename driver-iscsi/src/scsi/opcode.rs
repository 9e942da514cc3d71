//! The one table of commands: which are known, which bits of a CDB may be set, what a command needs, and what handles it. REPORT SUPPORTED OPERATION CODES
//! answers from it.

use super::inquiry::{inquiry, read_capacity_10, read_capacity_16, read_defect_data, report_luns, request_sense};
use super::mode::{mode_select, mode_sense};
use super::sense::{Sense, SenseKey, code};
use super::task::Plan;
use super::unit::Call;
use super::{Cdb, Concern, Response, Status};
use super::{change, compare, copy, copy_results, persistent_in, ports, provisioning, supported, transfer, verify};

#[derive(Debug)]
pub(super) struct Command {
    pub opcode: u8,
    /// SERVICE ACTION, in byte 1, of the opcodes that have one.
    pub action: Option<u8>,
    pub usage: Usage,
    pub needs: Needs,
    pub plan: Planner,
}

type Planner = fn(&Call<'_>) -> Result<Plan, Response>;

/// CDB usage data (SPC-4, 6.35.3): bits that are not set are reserved, or belong to something that isn't supported.
#[derive(Debug)]
pub(super) struct Usage {
    bytes: [u8; 16],
    len: usize,
}

/// What a command needs of the unit and of its reservations (SPC-4, table 65; SBC-4, table 13; SPC-2, table 9).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needs {
    /// Answered at any time, even with a unit attention pending.
    Nothing,
    /// RESERVE and RELEASE have rules of their own.
    Own,
    /// Answered in spite of persistent reservations, but not to others while RESERVE holds.
    Unit,
    /// The persistent reservations themselves, which don't mix with RESERVE.
    Keys,
    Reading,
    Writing,
}

const fn usage<const N: usize>(mask: [u8; N]) -> Usage {
    let (mut bytes, mut at) = ([0; 16], 0);
    while at < N {
        bytes[at] = mask[at];
        at += 1;
    }
    Usage { bytes, len: N }
}

const ALL: u8 = 0xff;
/// GROUP NUMBER is accepted, and nothing is counted by it.
const GROUP: u8 = 0x3f;
const ACTION: u8 = 0x1f;
const IMMED: u8 = 0x02;
/// DPO and FUA, also in its obsolete form FUA_NV: a write that has completed is durable, and no cache is volatile.
const DPO_FUA: u8 = 0x1a;
/// RARC too, which asks for nothing where nothing is rebuilt.
const READ: u8 = DPO_FUA | 0x04;
/// DPO and BYTCHK
const VERIFY: u8 = 0x16;

/// The usual CDBs with a logical block address and a number of blocks.
const fn blocks_6() -> Usage {
    usage([0, 0x1f, ALL, ALL, ALL, 0])
}

const fn blocks_10(flags: u8) -> Usage {
    usage([0, flags, ALL, ALL, ALL, ALL, GROUP, ALL, ALL, 0])
}

const fn blocks_12(flags: u8) -> Usage {
    usage([0, flags, ALL, ALL, ALL, ALL, ALL, ALL, ALL, ALL, GROUP, 0])
}

const fn blocks_16(flags: u8) -> Usage {
    usage([0, flags, ALL, ALL, ALL, ALL, ALL, ALL, ALL, ALL, ALL, ALL, ALL, ALL, GROUP, 0])
}

const fn command(opcode: u8, usage: Usage, needs: Needs, plan: Planner) -> Command {
    Command { opcode, action: None, usage, needs, plan }
}

const fn action(opcode: u8, action: u8, usage: Usage, needs: Needs, plan: Planner) -> Command {
    Command { opcode, action: Some(action), usage, needs, plan }
}

const fn reserve_in(number: u8) -> Command {
    action(0x5e, number, usage([0, ACTION, 0, 0, 0, 0, 0, ALL, ALL, 0]), Needs::Keys, persistent_in::reserve_in)
}

const fn reserve_out(number: u8) -> Command {
    action(0x5f, number, usage([0, ACTION, ALL, 0, 0, ALL, ALL, ALL, ALL, 0]), Needs::Keys, change::reserve_out)
}

const fn copy_result(number: u8, plan: Planner) -> Command {
    let usage = usage([0, ACTION, ALL, 0, 0, 0, 0, 0, 0, 0, ALL, ALL, ALL, ALL, 0, 0]);
    action(0x84, number, usage, Needs::Unit, plan)
}

const fn maintenance_in(number: u8, flags: [u8; 5], needs: Needs, plan: Planner) -> Command {
    let [format, a, b, c, d] = flags;
    action(0xa3, number, usage([0, ACTION | format, a, b, c, d, ALL, ALL, ALL, ALL, 0, 0]), needs, plan)
}

/// Ascending by opcode and service action.
pub(super) static COMMANDS: &[Command] = &[
    command(0x00, usage([0; 6]), Needs::Unit, |_| Ok(Plan::done(Status::Good))), // TEST UNIT READY
    command(0x03, usage([0, 1, 0, 0, ALL, 0]), Needs::Nothing, request_sense),
    command(0x08, blocks_6(), Needs::Reading, transfer::read),
    command(0x0a, blocks_6(), Needs::Writing, transfer::write),
    command(0x12, usage([0, 1, ALL, ALL, ALL, 0]), Needs::Nothing, inquiry),
    command(0x15, usage([0, 0x10, 0, 0, ALL, 0]), Needs::Writing, mode_select),
    command(0x16, usage([0; 6]), Needs::Own, change::reserve),
    command(0x17, usage([0; 6]), Needs::Own, change::release),
    command(0x1a, usage([0, 0x08, ALL, ALL, ALL, 0]), Needs::Reading, mode_sense),
    command(0x1b, usage([0, 1, 0, 0, 0x05, 0]), Needs::Unit, transfer::start_stop),
    command(0x25, usage([0; 10]), Needs::Unit, read_capacity_10),
    command(0x28, blocks_10(READ), Needs::Reading, transfer::read),
    command(0x2a, blocks_10(DPO_FUA), Needs::Writing, transfer::write),
    command(0x2e, blocks_10(VERIFY), Needs::Writing, verify::write_and_verify),
    command(0x2f, blocks_10(VERIFY), Needs::Reading, verify::verify),
    command(0x34, blocks_10(IMMED), Needs::Reading, transfer::pre_fetch),
    command(0x35, blocks_10(IMMED | 0x04), Needs::Writing, transfer::synchronize_cache),
    command(0x37, usage([0, 0, 0x1f, 0, 0, 0, 0, ALL, ALL, 0]), Needs::Reading, read_defect_data),
    command(0x41, blocks_10(0x08), Needs::Writing, provisioning::write_same),
    command(0x42, usage([0, 0, 0, 0, 0, 0, GROUP, ALL, ALL, 0]), Needs::Writing, provisioning::unmap),
    command(0x55, usage([0, 0x10, 0, 0, 0, 0, 0, ALL, ALL, 0]), Needs::Writing, mode_select),
    command(0x56, usage([0; 10]), Needs::Own, change::reserve),
    command(0x57, usage([0; 10]), Needs::Own, change::release),
    command(0x5a, usage([0, 0x18, ALL, ALL, 0, 0, 0, ALL, ALL, 0]), Needs::Reading, mode_sense),
    reserve_in(0x00),
    reserve_in(0x01),
    reserve_in(0x02),
    reserve_in(0x03),
    reserve_out(0x00),
    reserve_out(0x01),
    reserve_out(0x02),
    reserve_out(0x03),
    reserve_out(0x04),
    reserve_out(0x05),
    reserve_out(0x06),
    reserve_out(0x07),
    action(
        0x83,
        0x00,
        usage([0, ACTION, 0, 0, 0, 0, 0, 0, 0, 0, ALL, ALL, ALL, ALL, 0, 0]),
        Needs::Writing,
        copy::extended_copy,
    ),
    copy_result(0x00, copy_results::status),
    copy_result(0x03, copy_results::parameters),
    copy_result(0x04, copy_results::failure),
    command(0x88, blocks_16(READ), Needs::Reading, transfer::read),
    command(
        0x89,
        usage([0, DPO_FUA, ALL, ALL, ALL, ALL, ALL, ALL, ALL, ALL, 0, 0, 0, ALL, GROUP, 0]),
        Needs::Writing,
        compare::compare_and_write,
    ),
    command(0x8a, blocks_16(DPO_FUA), Needs::Writing, transfer::write),
    command(0x8b, blocks_16(DPO_FUA), Needs::Writing, compare::or_write),
    command(0x8e, blocks_16(VERIFY), Needs::Writing, verify::write_and_verify),
    command(0x8f, blocks_16(VERIFY), Needs::Reading, verify::verify),
    command(0x90, blocks_16(IMMED), Needs::Reading, transfer::pre_fetch),
    command(0x91, blocks_16(IMMED | 0x04), Needs::Writing, transfer::synchronize_cache),
    command(0x93, blocks_16(0x09), Needs::Writing, provisioning::write_same),
    command(
        0x9c,
        usage([0, 0x18, ALL, ALL, ALL, ALL, ALL, ALL, ALL, ALL, 0, 0, ALL, ALL, GROUP, 0]),
        Needs::Writing,
        transfer::write_atomic,
    ),
    action(
        0x9e,
        0x10,
        usage([0, ACTION, 0, 0, 0, 0, 0, 0, 0, 0, ALL, ALL, ALL, ALL, 0, 0]),
        Needs::Unit,
        read_capacity_16,
    ),
    action(
        0x9e,
        0x12,
        usage([0, ACTION, ALL, ALL, ALL, ALL, ALL, ALL, ALL, ALL, ALL, ALL, ALL, ALL, 0, 0]),
        Needs::Reading,
        provisioning::get_lba_status,
    ),
    command(0xa0, usage([0, 0, ALL, 0, 0, 0, ALL, ALL, ALL, ALL, 0, 0]), Needs::Nothing, report_luns),
    maintenance_in(0x0a, [0xe0, 0, 0, 0, 0], Needs::Unit, ports::report_target_port_groups),
    maintenance_in(0x0c, [0, 0x87, ALL, ALL, ALL], Needs::Reading, supported::operation_codes),
    maintenance_in(0x0d, [0, 0x80, 0, 0, 0], Needs::Reading, supported::task_management_functions),
    command(0xa8, blocks_12(READ), Needs::Reading, transfer::read),
    command(0xaa, blocks_12(DPO_FUA), Needs::Writing, transfer::write),
    command(0xae, blocks_12(VERIFY), Needs::Writing, verify::write_and_verify),
    command(0xaf, blocks_12(VERIFY), Needs::Reading, verify::verify),
    command(0xb7, usage([0, 0x1f, ALL, ALL, ALL, ALL, ALL, ALL, ALL, ALL, 0, 0]), Needs::Reading, read_defect_data),
];

/// All commands with an opcode: one, or one for each service action.
pub(super) fn with(opcode: u8) -> &'static [Command] {
    let first = COMMANDS.partition_point(|command| command.opcode < opcode);
    let count = COMMANDS[first..].iter().take_while(|command| command.opcode == opcode).count();
    &COMMANDS[first..first + count]
}

/// The command that a CDB asks for.
pub(super) fn find(cdb: &Cdb) -> Result<&'static Command, Sense> {
    match with(cdb.0[0]) {
        [] => Err(Sense::new(SenseKey::IllegalRequest, code::INVALID_COMMAND_OPERATION_CODE)),
        [command] if command.action.is_none() => Ok(command),
        actions => {
            let asked = Some(cdb.0[1] & ACTION);
            actions.iter().find(|command| command.action == asked).ok_or(Sense::cdb(1, 4))
        }
    }
}

impl Command {
    /// Refuses a CDB with bits that mean nothing here.
    pub fn check(&self, cdb: &Cdb) -> Result<(), Sense> {
        for (at, (byte, usage)) in (0u16..).zip(cdb.0.iter().zip(&self.usage.bytes[..self.usage.len])).skip(1) {
            let wrong = byte & !usage;
            if wrong != 0 {
                return Err(Sense::cdb(at, wrong.ilog2() as u8));
            }
        }
        Ok(())
    }

    /// CDB usage data as they are reported: with the opcode and the service action in their places.
    pub fn reported_usage(&self) -> Vec<u8> {
        let mut bytes = self.usage.bytes[..self.usage.len].to_vec();
        bytes[0] = self.opcode;
        if let Some(action) = self.action {
            bytes[1] = bytes[1] & !ACTION | action;
        }
        bytes
    }

    pub fn cdb_bytes(&self) -> u16 {
        self.usage.len as u16
    }

    pub fn concern(&self) -> Concern {
        match self.needs {
            _ if matches!((self.opcode, self.action), (0x25, _) | (0x9e, Some(0x10))) => Concern::Capacity,
            Needs::Own | Needs::Keys => Concern::Reservations,
            Needs::Nothing if self.opcode != 0x03 => Concern::Path,
            Needs::Nothing | Needs::Unit => Concern::News,
            Needs::Reading | Needs::Writing if matches!(self.opcode, 0x15 | 0x1a | 0x55 | 0x5a | 0xa3) => Concern::News,
            Needs::Reading | Needs::Writing => Concern::Disk,
        }
    }

    /// Whether it is answered through a port that is not active (SPC-4, 5.15.2.4.4).
    pub fn works_while_inactive(&self) -> bool {
        matches!(self.needs, Needs::Nothing | Needs::Keys) || matches!(self.opcode, 0x15 | 0x1a | 0x55 | 0x5a | 0xa3)
    }
}

impl Cdb {
    pub(super) fn u16(&self, at: usize) -> u16 {
        u16::from_be_bytes([self.0[at], self.0[at + 1]])
    }

    pub(super) fn u32(&self, at: usize) -> u32 {
        u32::from(self.u16(at)) << 16 | u32::from(self.u16(at + 2))
    }

    pub(super) fn u64(&self, at: usize) -> u64 {
        u64::from(self.u32(at)) << 32 | u64::from(self.u32(at + 4))
    }

    /// LOGICAL BLOCK ADDRESS and TRANSFER LENGTH of the usual CDBs; the opcode tells how long they are (SPC-4, 4.2.5.1).
    pub(super) fn blocks(&self) -> (u64, u32) {
        match self.0[0] >> 5 {
            0 => {
                let count = if self.0[4] == 0 { 256 } else { u32::from(self.0[4]) };
                (u64::from(self.u32(0) & 0x1f_ffff), count)
            }
            1 | 2 => (u64::from(self.u32(2)), u32::from(self.u16(7))),
            5 => (u64::from(self.u32(2)), self.u32(6)),
            _ => (self.u64(2), self.u32(10)),
        }
    }
}
