//! Maps the core's connections to sockets. The core sees each channel of a shared connection as a separate connection,
//! so capabilities, fencing and R10 apply to each session as if it had its own socket.

use super::{Core, HELLO_TIMEOUT, Shell};
use crate::counters::add;
use ashlar_osd_core::{ConnId, Event};
use ashlar_wire::{CHANNELS_MAX, Channel, HelloStatus, Message, PeerHello, SignedHello};
use std::sync::atomic::Ordering;

/// A connection's number, and a channel on it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    pub key: u64,
    pub channel: Channel,
}

impl Route {
    pub(super) fn unshared(key: u64) -> Route {
        Route { key, channel: Channel::NONE }
    }
}

/// Whether [`Shell::on_open_or_close`] handles the message.
#[inline]
pub(super) fn opens_or_closes(message: &Message) -> bool {
    matches!(message, Message::Hello(_) | Message::SignedHello(_) | Message::Close)
}

impl<C: Core> Shell<C> {
    /// Channels and connections are numbered from one counter, so a closed channel's route matches no connection.
    #[inline]
    fn route(&self, conn: ConnId) -> Route {
        self.routes.get(&conn).copied().unwrap_or(Route::unshared(conn.0))
    }

    pub(super) fn on_open_or_close(&mut self, route: Route, message: Message) {
        add(&self.shared.counters.messages_received_total, 1);
        let (Message::Hello(hello) | Message::SignedHello(SignedHello { hello, .. })) = &message else {
            return self.drop_channel(route);
        };
        let Some(connection) = self.connections.get_mut(&route.key) else { return };
        connection.is_client = matches!(hello.from, PeerHello::Client(_));
        let conn = match connection.channels.get(&route.channel) {
            None if route.channel == Channel::NONE => ConnId(route.key),
            _ if !connection.is_client => return self.end_malformed(route.key, &"an OSD's hello on a channel"),
            // The core closes a session that sends a second hello.
            Some(conn) => *conn,
            None if connection.channels.len() >= CHANNELS_MAX => {
                self.report_refusal(route.key, "a shared connection has too many sessions");
                return self.push(route, Message::Close);
            }
            None => {
                self.last_key += 1;
                let conn = ConnId(self.last_key);
                connection.channels.insert(route.channel, conn);
                self.routes.insert(conn, route);
                self.publish_channel_count();
                conn
            }
        };
        self.event(Event::Received(conn, message));
    }

    #[inline]
    pub(super) fn reply(&mut self, conn: ConnId, message: Message) {
        let route = self.route(conn);
        self.admission.on_sending(conn, &message);
        if matches!(&message, Message::HelloReply(reply) if reply.status == HelloStatus::Welcome) {
            let Some(connection) = self.connections.get_mut(&route.key).filter(|c| c.is_usable()) else { return };
            connection.on_welcomed();
            let is_client = connection.is_client;
            if !self.count_welcomed(route.key, is_client) {
                return;
            }
        }
        self.push(route, message);
    }

    /// The core has closed a connection. Its last replies are still sent.
    pub(super) fn close(&mut self, conn: ConnId) {
        let route = self.route(conn);
        if route.channel == Channel::NONE {
            self.close_when_sent(route.key);
        } else if self.remove_channel(route).is_some() {
            self.push(route, Message::Close);
        }
    }

    /// Ends a channel without sending its queued replies, and notifies the core.
    pub(super) fn drop_channel(&mut self, route: Route) {
        let Some(connection) = self.connections.get_mut(&route.key) else { return };
        let before = connection.queued_bytes();
        connection.discard(route.channel);
        self.queued_bytes -= before - connection.queued_bytes();
        if let Some(conn) = self.remove_channel(route) {
            self.deferred.push(Event::Closed(conn));
        }
    }

    fn remove_channel(&mut self, route: Route) -> Option<ConnId> {
        let connection = self.connections.get_mut(&route.key)?;
        let conn = connection.channels.remove(&route.channel)?;
        // A client whose capabilities have expired must not keep its place under the connection limit.
        let until = self.now + HELLO_TIMEOUT;
        if connection.channels.is_empty() && connection.expect_welcome(until) {
            self.deadlines.insert((until, route.key));
        }
        let was_full = self.admission.is_full(route.key, true);
        self.admission.forget_session(route.key, conn);
        if was_full {
            self.resumed.push(route.key);
        }
        self.routes.remove(&conn);
        self.publish_channel_count();
        Some(conn)
    }

    /// Ends all channels of a connection that has broken.
    pub(super) fn drop_channels(&mut self, key: u64) {
        let Some(connection) = self.connections.get_mut(&key) else { return };
        for conn in std::mem::take(&mut connection.channels).into_values() {
            self.routes.remove(&conn);
            self.deferred.push(Event::Closed(conn));
        }
        self.publish_channel_count();
    }

    fn publish_channel_count(&self) {
        self.shared.counters.shared_sessions.store(self.routes.len() as u64, Ordering::Relaxed);
    }
}
