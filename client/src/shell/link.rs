//! A session's link to an OSD: a channel of a socket that the sessions of one runtime share. To the core, it is a
//! connection.
//!
//! A socket has no task. It wakes the session that sent last, which reads for all sessions and wakes those that got a
//! reply. So a session that is alone on its socket pays for no second task, and no request leaves its thread.

mod pool;
mod socket;

pub(super) use pool::{Destination, SocketPool};

use super::connection::LinkError;
use ashlar_wire::{Channel, Message};
use socket::Socket;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Context;

/// Dropping it closes the channel, and the socket with its last channel.
pub(super) struct Link {
    socket: Arc<Socket>,
    channel: Channel,
    /// Set by whichever session leaves a message or a change for this one.
    has_events: Arc<AtomicBool>,
    unsent: Vec<Message>,
}

pub(super) enum LinkChange {
    Up,
    Down(Arc<LinkError>),
}

impl Link {
    /// The message leaves with the next [`Link::flush`].
    pub(super) fn send(&mut self, message: Message) {
        self.unsent.push(message);
    }

    /// Appends the messages that have arrived, which precede the change that is returned. Only one task may poll a
    /// link.
    #[inline]
    pub(super) fn poll(&mut self, cx: &Context<'_>, inbox: &mut Vec<Message>) -> Option<LinkChange> {
        // Relaxed loads suffice: whoever sets a flag also wakes this task, and the socket's lock guards the messages.
        if !self.has_events.load(Ordering::Relaxed) && !self.socket.is_woken() {
            return None;
        }
        self.socket.poll(self.channel, cx.waker(), inbox)
    }

    /// Writes as much as the socket takes. A failure wakes the task, and [`Link::poll`] reports it.
    #[inline]
    pub(super) fn flush(&mut self) {
        if !self.unsent.is_empty() {
            self.socket.send(self.channel, &mut self.unsent);
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.socket.leave(self.channel);
    }
}
