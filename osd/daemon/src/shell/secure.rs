//! A new socket becomes a connection at once, or behind a TLS handshake where the view demands one.

use super::{Core, Shell};
use crate::connection::{Connection, Role};
use crate::counters::add;
use crate::handshake::{HandshakeError, Secured, Side};
use ashlar_trust::same_host;
use ashlar_types::Duration;
use ashlar_types::capability::TlsScope;
use ashlar_types::view::ClusterView;
use std::os::fd::OwnedFd;

/// Whoever is refused tries again and again.
const WARN_EVERY: Duration = Duration::from_millis(10_000);

impl<C: Core> Shell<C> {
    /// Before the core sees the view: it lets nobody in until it has one, so nobody is served without TLS where that is on.
    pub(super) fn follow_tls(&mut self, view: &ClusterView) {
        if view.revision <= self.view_revision {
            return;
        }
        self.view_revision = view.revision;
        let scope = view.data_path.tls_scope();
        if std::mem::replace(&mut self.tls, scope) != scope {
            tracing::info!(osd = self.osd.0, ?scope, "applied the data path TLS setting");
            let may_stay = |connection: &Connection| {
                connection
                    .plain_socket()
                    .is_some_and(|socket| !self.needs_tls(socket, connection.role == Role::Inbound))
            };
            let ending = self.connections.iter().filter(|(_, connection)| !may_stay(connection));
            let keys: Vec<u64> = ending.map(|(key, _)| *key).collect();
            keys.into_iter().for_each(|key| self.end(key, "TLS was turned on or off"));
        }
    }

    fn needs_tls(&self, socket: &OwnedFd, is_accepted: bool) -> bool {
        match self.tls {
            TlsScope::Off => false,
            TlsScope::BetweenHosts if is_accepted => !same_host::is_local(socket),
            // The control thread has checked the user of a Unix socket.
            TlsScope::BetweenHosts => !same_host::is_unix(socket) && !self.trusted_users.own_tcp_peer(socket),
            TlsScope::Everywhere => true,
        }
    }

    pub(super) fn on_socket(&mut self, side: Side, socket: OwnedFd) {
        if self.needs_tls(&socket, matches!(side, Side::Accepted)) {
            self.begin_handshake(side, socket, Vec::new());
        } else {
            self.establish(side, socket, None);
        }
    }

    pub(super) fn begin_handshake(&mut self, side: Side, socket: OwnedFd, received: Vec<u8>) {
        if let Err(error) = self.handshaker.begin(side, socket, received) {
            self.on_secured(side, Err(error));
        }
    }

    pub(super) fn on_secured(&mut self, side: Side, result: Secured) {
        if matches!(side, Side::Dialed { osd, serial } if !self.is_newest_attempt(osd, serial)) {
            return;
        }
        match result {
            Ok((socket, tls)) if self.tls != TlsScope::Off => return self.establish(side, socket, Some(tls)),
            // Turned off meanwhile.
            Ok(_) => {}
            Err(error) => self.note_failed_handshake(side, &error),
        }
        if let Side::Dialed { osd, .. } = side {
            self.link_down(osd);
        }
    }

    fn note_failed_handshake(&mut self, side: Side, error: &HandshakeError) {
        add(&self.shared.counters.handshakes_failed_total, 1);
        // A peer that hangs up, or whose view is behind, is no news.
        if matches!(error, HandshakeError::Io(_)) || self.now < self.handshake_warning_at {
            return tracing::debug!(osd = self.osd.0, ?side, %error, "cannot establish a TLS connection");
        }
        self.handshake_warning_at = self.now + WARN_EVERY;
        tracing::warn!(osd = self.osd.0, ?side, %error, "cannot establish a TLS connection");
    }
}
