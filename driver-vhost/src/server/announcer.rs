//! Tells the front end that the disk has another size: `VHOST_USER_BACKEND_CONFIG_CHANGE_MSG`, on the channel for our own requests.

use super::message::VERSION_1;
use rustix::net::{SendFlags, send};
use std::os::fd::OwnedFd;
use std::sync::{Mutex, MutexGuard, PoisonError};
use vhost::vhost_user::message::BackendReq;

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

    pub fn on_message(&self) {
        self.state().is_talking = true;
    }

    pub fn on_channel(&self, channel: OwnedFd) {
        self.state().channel = Some(channel);
    }

    pub fn on_size_read(&self, size: u64) {
        self.state().size_read = Some(size);
    }

    /// For a successor: the channel, and the size that the front end has read.
    pub fn take(&self) -> (Option<OwnedFd>, Option<u64>) {
        let mut state = self.state();
        (state.channel.take(), state.size_read)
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
