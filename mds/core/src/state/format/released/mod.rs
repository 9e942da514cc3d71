//! Reads the positional (postcard) formats of level 4: log versions 10 to 12 and state version 11. Their bytes never
//! change, and only format.rs uses this module.
//!
//! Types that have not changed since are shared with the current state. Before one of them gets a field, its old
//! layout has to be spelled out here; the golden tests fail otherwise.

mod command;
mod command_v12;
mod read_state;

pub(super) use read_state::read_state;

use super::{FormatError, contents};
use crate::state::Command;
use command_v12::CommandV12;

/// An entry has the oldest version that can express it.
pub(super) const COMMAND_VERSIONS: std::ops::RangeInclusive<u16> = 10..=12;
pub(super) const SNAPSHOT_VERSION: u16 = 11;

pub(super) fn read_command(payload: &[u8]) -> Result<Command, FormatError> {
    contents::<CommandV12>("log entry", payload).map(Command::from)
}
