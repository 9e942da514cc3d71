//! The positional (postcard) formats of levels 1 to 4: log versions 1 to 12 and state versions 1 to 11. Their bytes
//! never change, and only format.rs uses this module.
//!
//! Types that have not changed since are shared with the current state. Before one of them gets a field, its old
//! layout has to be spelled out here; the golden tests fail otherwise.

mod command;
mod command_v12;
mod command_v2;
mod command_v3;
mod command_v4;
mod read_state;
mod write_state;

pub(super) use read_state::read_state;
pub(super) use write_state::write_state;

use super::{FormatError, contents};
use crate::state::Command;
use ashlar_types::Level;
use command_v12::CommandV12;

pub(super) fn read_command(version: u16, payload: &[u8]) -> Result<Command, FormatError> {
    let what = "log entry";
    let command: CommandV12 = match version {
        1 | 2 => contents::<command_v2::CommandV2>(what, payload)?.into(),
        3 => contents::<command_v3::CommandV3>(what, payload)?.into(),
        4 => contents::<command_v4::CommandV4>(what, payload)?.into(),
        _ => contents(what, payload)?,
    };
    Ok(command.into())
}

/// Returns the version and the payload. The command must be of level 4 or lower.
pub(super) fn write_command(command: &Command) -> (u16, Vec<u8>) {
    let version = match command.level() {
        Level::ONE => 10,
        Level::TWO => 11,
        _ => 12,
    };
    let released = CommandV12::of(command.clone()).expect("U1: a command of a released level has a released form");
    (version, postcard::to_vec(&released).expect("maps, strings and numbers in memory always encode"))
}
