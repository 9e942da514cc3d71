//! The shell's connections: those that others opened, and its links to other OSDs.

use super::admission::Queued;
use super::channels::{Route, opens_or_closes};
use super::{
    ACCEPT_PAUSE, CLOSE_TIMEOUT, Core, HELLO_TIMEOUT, LinkState, QUEUED_BYTES_ALL, QUEUED_BYTES_MAX,
    QUEUED_BYTES_PAUSE, QUEUED_BYTES_PAUSE_SHARED, QUEUED_BYTES_UNDER_PRESSURE, Shell, Tag, ToControl,
};
use crate::clock;
use crate::connection::{Connection, Role, StreamError, TLS_HANDSHAKE};
use crate::counters::add;
use crate::handshake::Side;
use crate::ring::{Descriptor, Done, Op};
use crate::tls::Tls;
use ashlar_osd_core::{ConnId, Event};
use ashlar_types::capability::TlsScope;
use ashlar_types::{BootId, OsdId};
use ashlar_wire::{FrameError, Message};
use std::fmt::Display;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;

fn queued_for(connection: &Connection, route: Route, all: usize) -> Queued {
    Queued { session: connection.queued_bytes_of(route.channel), connection: connection.queued_bytes(), all }
}

impl<C: Core> Shell<C> {
    // ---- Connections.

    pub(super) fn accept(&mut self) {
        self.accept_again_at = None;
        for listener in self.listeners.drain(..) {
            self.ring.submit(Tag::Accept, Op::Accept { listener });
        }
    }

    pub(super) fn on_accepted(&mut self, listener: Descriptor, result: io::Result<Done>) {
        self.listeners.push(listener);
        match result {
            Ok(Done::Accepted(socket)) => {
                add(&self.shared.counters.connections_accepted_total, 1);
                self.on_socket(Side::Accepted, socket);
                self.accept();
            }
            Ok(Done::Bytes(_)) => unreachable!("an accept gives a socket"),
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => self.accept(),
            Err(error) => {
                add(&self.shared.counters.connections_refused_total, 1);
                tracing::warn!(osd = self.osd.0, %error, "a connection could not be accepted");
                self.accept_again_at = Some(self.now + ACCEPT_PAUSE);
            }
        }
    }

    pub(super) fn establish(&mut self, side: Side, socket: OwnedFd, tls: Option<Box<Tls>>) {
        let role = match side {
            Side::Accepted => Role::Inbound,
            Side::Dialed { osd, .. } => Role::Link(osd),
        };
        self.last_key += 1;
        let key = self.last_key;
        let until = self.now + HELLO_TIMEOUT;
        let mut connection = Box::new(Connection::new(role, Arc::new(socket), tls, self.cluster, until));
        if matches!(role, Role::Link(osd) if self.other_site.contains(&osd)) {
            connection.use_compact_frames();
        }
        self.connections.insert(key, connection);
        self.deadlines.insert((until, key));
        self.shared.counters.connections_open.store(self.connections.len() as u64, Ordering::Relaxed);
        if let Role::Link(osd) = role {
            if let Some(link) = self.links.get_mut(&osd) {
                link.key = Some(key);
            }
            self.send_to_control(ToControl::Trust(osd));
            self.event(Event::LinkUp(osd));
        } else {
            self.count_accepted(key);
        }
        // The hello may have come together with the end of the handshake.
        self.deliver(key);
    }

    /// Starts the next receive, unless the peer leaves too many replies unread. A link is always read, because two OSDs
    /// that each wait for the other to read would deadlock.
    pub(super) fn receive(&mut self, key: u64) {
        let Some(connection) = self.connections.get_mut(&key) else { return };
        let has_room = connection.is_shared && connection.was_welcomed && self.queued_bytes <= QUEUED_BYTES_ALL;
        let most = if has_room { QUEUED_BYTES_PAUSE_SHARED } else { QUEUED_BYTES_PAUSE };
        let is_paused = connection.role == Role::Inbound && connection.queued_bytes() > most;
        if !is_paused
            && !connection.has_undelivered
            && let Some(op) = connection.receive()
        {
            self.ring.submit(Tag::Receive(key), op);
        }
    }

    pub(super) fn on_received(&mut self, key: u64, result: io::Result<Done>) {
        let Some(connection) = self.connections.get_mut(&key) else { return };
        if !connection.is_usable() {
            return self.forget_if_over(key);
        }
        match result {
            Ok(Done::Bytes(0)) => return self.end(key, "closed by the peer"),
            Ok(Done::Bytes(bytes)) => add(&self.shared.counters.bytes_received_total, bytes as u64),
            Ok(Done::Accepted(_)) => unreachable!("a receive gives bytes"),
            Err(error) => return self.end(key, &error.to_string()),
        }
        // A local client that cannot tell this OSD's user from a stranger asks for its certificate.
        if self.tls == TlsScope::BetweenHosts
            && connection.role == Role::Inbound
            && let Some((socket, received)) = connection.give_up_for_tls()
        {
            self.count_closed(key);
            self.forget_if_over(key);
            return self.begin_handshake(Side::Accepted, socket, received);
        }
        self.deliver(key);
    }

    /// Retries the admission of waiting reads. Returns whether the core received any.
    pub(super) fn admit_waiting(&mut self) -> bool {
        let mut resumed = std::mem::take(&mut self.resumed);
        for key in self.admission.waiting() {
            let Some(connection) = self.connections.get(&key) else { continue };
            let queued = |conn| {
                let route = self.routes.get(&conn).copied().unwrap_or(Route::unshared(key));
                queued_for(connection, route, self.queued_bytes)
            };
            while let Some((conn, message)) = self.admission.take(key, queued, self.now) {
                add(&self.shared.counters.messages_received_total, 1);
                add(&self.shared.counters.events_total, 1);
                self.core.step(self.now, Event::Received(conn, message), &mut self.actions);
                resumed.push(key);
            }
        }
        resumed.dedup();
        for key in &resumed {
            let can_resume = |c: &Connection| c.has_undelivered && !self.admission.is_full(*key, c.is_shared);
            if self.connections.get(key).is_some_and(|connection| can_resume(connection)) {
                self.deliver(*key);
            }
        }
        !resumed.is_empty()
    }

    /// Passes the received messages to the core and starts the next receive. It stops if too many wait for admission.
    fn deliver(&mut self, key: u64) {
        while let Some((route, message)) = self.deliver_requests(key) {
            self.on_open_or_close(route, message);
        }
    }

    /// Stops at a message that opens or closes a session, and returns it.
    fn deliver_requests(&mut self, key: u64) -> Option<(Route, Message)> {
        let connection = self.connections.get_mut(&key).filter(|c| c.is_usable())?;
        connection.has_undelivered = false;
        let error = loop {
            let message = match connection.next() {
                Ok(Some(message)) => message,
                Ok(None) => {
                    self.receive(key);
                    return None;
                }
                Err(error) => break error,
            };
            let route = Route { key, channel: connection.channel() };
            let event = match connection.role {
                Role::Link(osd) => Event::LinkReceived(osd, message),
                Role::Inbound if opens_or_closes(&message) => return Some((route, message)),
                Role::Inbound => {
                    let conn = match connection.channels.get(&route.channel) {
                        Some(conn) => *conn,
                        // The client sent it before it heard that the channel is closed.
                        None if connection.is_shared => continue,
                        None => ConnId(key),
                    };
                    let queued = || queued_for(connection, route, self.queued_bytes);
                    match self.admission.offer((key, conn), message, queued, self.now) {
                        Some(message) => Event::Received(conn, message),
                        None if self.admission.is_full(key, connection.is_shared) => {
                            connection.has_undelivered = true;
                            return None;
                        }
                        None => continue,
                    }
                }
            };
            add(&self.shared.counters.messages_received_total, 1);
            add(&self.shared.counters.events_total, 1);
            self.core.step(self.now, event, &mut self.actions);
        };
        match error {
            // The view of one side is out of date, which is normal just after a start or a change.
            StreamError::Frame(FrameError::Magic { found: [TLS_HANDSHAKE, ..] }) if !connection.is_greeted() => {
                self.end(key, "TLS is off");
            }
            error => self.end_malformed(key, &error),
        }
        None
    }

    pub(super) fn end_malformed(&mut self, key: u64, error: &dyn Display) {
        add(&self.shared.counters.connections_malformed_total, 1);
        let peer = self.connections.get(&key).map(|connection| connection.peer.as_str());
        tracing::warn!(osd = self.osd.0, peer, %error, "malformed frame: the connection is closed");
        self.end(key, "malformed frame");
    }

    pub(super) fn on_sent(&mut self, key: u64, result: io::Result<Done>) {
        let Some(connection) = self.connections.get_mut(&key) else { return };
        let before = connection.queued_bytes();
        connection.on_sent();
        self.queued_bytes -= before - connection.queued_bytes();
        match result {
            Ok(Done::Bytes(bytes)) => add(&self.shared.counters.bytes_sent_total, bytes as u64),
            Ok(Done::Accepted(_)) => unreachable!("a send gives bytes"),
            Err(error) if connection.is_usable() => return self.end(key, &error.to_string()),
            Err(_) => self.kill(key),
        }
        self.touched.push(key);
        self.receive(key);
        self.forget_if_over(key);
    }

    pub(super) fn push(&mut self, route: Route, message: Message) {
        let Some(connection) = self.connections.get_mut(&route.key).filter(|c| c.is_usable()) else { return };
        let (before, is_last) = (connection.queued_bytes(), matches!(message, Message::Close));
        connection.push(route.channel, message);
        let after = connection.queued_bytes();
        self.queued_bytes += after - before;
        add(&self.shared.counters.messages_sent_total, 1);
        self.touched.push(route.key);
        let most = if self.queued_bytes > QUEUED_BYTES_ALL { QUEUED_BYTES_UNDER_PRESSURE } else { QUEUED_BYTES_MAX };
        if after <= most || is_last {
            return;
        }
        let queued = connection.queued_bytes_of(route.channel);
        if queued <= most && after <= QUEUED_BYTES_ALL {
            return;
        }
        add(&self.shared.counters.connections_stalled_total, 1);
        tracing::warn!(
            osd = self.osd.0,
            peer = connection.peer,
            channel = route.channel.0,
            queued,
            "closing a connection: the peer is not reading"
        );
        if connection.is_shared {
            self.drop_channel(route);
            self.push(route, Message::Close);
        } else {
            self.end(route.key, "the peer does not read");
        }
    }

    /// Starts the sends of [`Shell::flush_touched`] on the connections that others opened.
    pub(super) fn send_replies(&mut self) {
        let mut inbound = std::mem::take(&mut self.reply_keys);
        let is_inbound = |key: &mut u64| self.connections.get(key).is_some_and(|c| c.role == Role::Inbound);
        self.touched.sort_unstable();
        self.touched.dedup();
        inbound.extend(self.touched.extract_if(.., is_inbound));
        if !inbound.is_empty() {
            self.core.perf().on_answered(clock::now());
        }
        inbound.drain(..).for_each(|key| self.send(key));
        self.reply_keys = inbound;
    }

    /// Starts a send on each connection that has queued messages and no send in flight.
    pub(super) fn flush_touched(&mut self) {
        let mut touched = std::mem::take(&mut self.touched);
        touched.sort_unstable();
        touched.dedup();
        for key in touched.drain(..) {
            self.send(key);
        }
        // Closing a connection can touch others. The next batch handles them.
        touched.append(&mut self.touched);
        self.touched = touched;
    }

    fn send(&mut self, key: u64) {
        let Some(connection) = self.connections.get_mut(&key) else { return };
        let before = connection.queued_bytes();
        let result = connection.send();
        let after = connection.queued_bytes();
        let is_ready_to_close = connection.is_ready_to_close();
        // TLS records are slightly longer than their plaintext.
        self.queued_bytes = self.queued_bytes + after - before;
        match result {
            Ok((bytes, op)) => {
                add(&self.shared.counters.sends_total, u64::from(bytes > 0));
                add(&self.shared.counters.bytes_sent_total, bytes as u64);
                match op {
                    Some(op) => self.ring.submit(Tag::Send(key), op),
                    None if is_ready_to_close => self.kill(key),
                    // It may have been paused while too much was queued.
                    None => self.receive(key),
                }
            }
            Err(error) => self.end(key, &error.to_string()),
        }
    }

    /// Closes a connection that broke or must not continue, and notifies the core.
    pub(super) fn end(&mut self, key: u64, why: &str) {
        let Some(connection) = self.connections.get(&key) else { return };
        tracing::debug!(osd = self.osd.0, peer = connection.peer, role = ?connection.role, why, "connection closed");
        if connection.is_usable() {
            match connection.role {
                Role::Inbound if connection.is_shared => self.drop_channels(key),
                Role::Inbound if connection.is_greeted() => self.deferred.push(Event::Closed(ConnId(key))),
                Role::Inbound => {}
                Role::Link(osd) => self.link_down(osd),
            }
        }
        self.kill(key);
    }

    pub(super) fn kill(&mut self, key: u64) {
        let Some(connection) = self.connections.get_mut(&key) else { return };
        let before = connection.queued_bytes();
        connection.kill();
        self.queued_bytes -= before - connection.queued_bytes();
        self.admission.forget_connection(key);
        self.count_closed(key);
        self.forget_if_over(key);
    }

    fn forget_if_over(&mut self, key: u64) {
        if self.connections.get(&key).is_some_and(|c| c.is_over()) {
            self.connections.remove(&key);
            self.shared.counters.connections_open.store(self.connections.len() as u64, Ordering::Relaxed);
        }
    }

    pub(super) fn close_when_sent(&mut self, key: u64) {
        if let Some(connection) = self.connections.get_mut(&key).filter(|c| c.is_usable()) {
            let until = self.now + CLOSE_TIMEOUT;
            connection.close_when_sent(until);
            self.admission.forget_connection(key);
            self.deadlines.insert((until, key));
            self.touched.push(key);
        }
    }

    // ---- Links to other OSDs.

    pub(super) fn link(&mut self, osd: OsdId, boot: BootId, address: String) {
        self.last_serial += 1;
        let serial = self.last_serial;
        if let Some(key) = self.links.insert(osd, LinkState { boot, serial, key: None }).and_then(|old| old.key) {
            self.kill(key);
        }
        if !self.send_to_control(ToControl::Connect { osd, boot, serial, address }) {
            self.link_down(osd);
        }
    }

    pub(super) fn on_connected(&mut self, osd: OsdId, serial: u64, result: io::Result<OwnedFd>) {
        if !self.is_newest_attempt(osd, serial) {
            return; // another attempt has replaced this one
        }
        match result {
            Ok(socket) => self.on_socket(Side::Dialed { osd, serial }, socket),
            Err(error) => {
                tracing::debug!(osd = self.osd.0, to = osd.0, %error, "cannot connect to an OSD");
                self.link_down(osd);
            }
        }
    }

    pub(super) fn is_newest_attempt(&self, osd: OsdId, serial: u64) -> bool {
        self.links.get(&osd).is_some_and(|link| link.serial == serial)
    }

    /// Reports the loss of the newest link to this OSD.
    pub(super) fn link_down(&mut self, osd: OsdId) {
        if let Some(link) = self.links.remove(&osd) {
            self.send_to_control(ToControl::Suspect(osd, link.boot));
            self.deferred.push(Event::LinkDown(osd));
        }
    }
}
