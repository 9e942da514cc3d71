//! Locks a range of a file or block device for as long as its descriptor is open.
//!
//! JUSTIFICATION for unsafe code here: rustix has only the locks of a process, which are lost when that process closes
//! any descriptor of the file.
#![allow(unsafe_code)]

use rustix::io::Errno;
use std::os::fd::AsRawFd;

/// Fails with `WOULDBLOCK` if the range is locked. A `len` of 0 extends to the end.
pub(crate) fn lock(file: &impl AsRawFd, at: u64, len: u64, is_exclusive: bool) -> Result<(), Errno> {
    let lock = libc::flock {
        l_type: (if is_exclusive { libc::F_WRLCK } else { libc::F_RDLCK }) as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: at.try_into().map_err(|_| Errno::OVERFLOW)?,
        l_len: len.try_into().map_err(|_| Errno::OVERFLOW)?,
        l_pid: 0,
    };
    // SAFETY: F_OFD_SETLK reads one `flock` through its argument, and writes no memory.
    match unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &raw const lock) } {
        0 => Ok(()),
        _ => Err(Errno::from_io_error(&std::io::Error::last_os_error()).unwrap_or(Errno::IO)),
    }
}
