//! Tells the front end that the disk has another size: `VHOST_USER_BACKEND_CONFIG_CHANGE_MSG`, on the channel for our own requests.
//! The `vhost` crate can't send that message and doesn't give the channel away, so a copy of it is taken before the crate reads it.

use rustix::io::retry_on_intr;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendFlags, recvmsg, send};
use std::io::IoSliceMut;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::{Mutex, MutexGuard, PoisonError};
use vhost::vhost_user::message::{BackendReq, FrontendReq};

/// The flags of a message that wants no reply.
const VERSION_1: u32 = 1;

#[derive(Debug, Default)]
pub struct Announcer {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    channel: Option<OwnedFd>,
    /// What the front end has read on this connection. After a reconnect QEMU reads nothing by itself, though the size may have changed.
    size_read: Option<u64>,
    size_announced: Option<u64>,
    /// A message came since the last look.
    is_talking: bool,
}

impl Announcer {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks until the front end's next message begins, and leaves it in the socket.
    pub fn await_message(&self, socket: &UnixStream) {
        let mut request = [0; 4];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut attached = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::PEEK | RecvFlags::CMSG_CLOEXEC;
        // The read that follows meets the same error.
        let _ = retry_on_intr(|| recvmsg(socket, &mut [IoSliceMut::new(&mut request)], &mut attached, flags));
        let mut state = self.state();
        state.is_talking = true;
        if u32::from_ne_bytes(request) == u32::from(FrontendReq::SET_BACKEND_REQ_FD)
            && let Some(RecvAncillaryMessage::ScmRights(mut descriptors)) = attached.drain().next()
        {
            state.channel = descriptors.next();
        }
    }

    pub fn on_size_read(&self, size: u64) {
        self.state().size_read = Some(size);
    }

    /// QEMU ignores what it is told while the device is stopped.
    pub fn on_started(&self) {
        self.state().size_announced = None;
    }

    /// Called now and then while a queue runs. Not in the midst of a start or a stop, which older versions of QEMU don't survive.
    pub fn look(&self, size: u64) {
        let state = &mut *self.state();
        if std::mem::take(&mut state.is_talking) || [state.size_read, state.size_announced].contains(&Some(size)) {
            return;
        }
        let Some(channel) = &state.channel else { return };
        let header = [BackendReq::CONFIG_CHANGE_MSG.into(), VERSION_1, 0].map(u32::to_ne_bytes);
        if send(channel, header.as_flattened(), SendFlags::DONTWAIT | SendFlags::NOSIGNAL).is_ok() {
            state.size_announced = Some(size);
        }
    }
}
