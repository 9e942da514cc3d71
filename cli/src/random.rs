//! Randomness of the kernel, for ids that must never meet again.

use crate::error::CliError;
use rustix::rand::{GetRandomFlags, getrandom};

pub fn fill(bytes: &mut [u8]) -> Result<(), CliError> {
    // The kernel never returns less than was requested if that is at most 256 bytes.
    let drawn = bytes.chunks_mut(256).try_for_each(|part| getrandom(part, GetRandomFlags::empty()).map(drop));
    drawn.map_err(|errno| CliError::System { what: "cannot get random bytes", source: errno.into() })
}
