//! Randomness of the kernel, for ids that must never meet again.

use crate::SystemError;
use rustix::rand::{GetRandomFlags, getrandom};

pub fn fill(bytes: &mut [u8]) -> Result<(), SystemError> {
    // The kernel never returns less than was requested if that is at most 256 bytes.
    let drawn = bytes.chunks_mut(256).try_for_each(|part| getrandom(part, GetRandomFlags::empty()).map(drop));
    drawn.map_err(|errno| SystemError::Random { source: errno.into() })
}
