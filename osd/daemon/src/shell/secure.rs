//! A new socket becomes a connection at once, or behind a TLS handshake where the view demands one.

use super::{Core, Shell};
use crate::counters::add;
use crate::handshake::{HandshakeError, Secured, Side};
use ashlar_types::Duration;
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
        if std::mem::replace(&mut self.has_tls, view.data_path.tls) != self.has_tls {
            tracing::info!(osd = self.osd.0, on = self.has_tls, "applied the data path TLS setting");
            let keys: Vec<u64> = self.connections.keys().copied().collect();
            keys.into_iter().for_each(|key| self.end(key, "TLS was turned on or off"));
        }
    }

    pub(super) fn on_socket(&mut self, side: Side, socket: OwnedFd) {
        if !self.has_tls {
            self.establish(side, socket, None);
        } else if let Err(error) = self.handshaker.begin(side, socket) {
            self.on_secured(side, Err(error));
        }
    }

    pub(super) fn on_secured(&mut self, side: Side, result: Secured) {
        if matches!(side, Side::Dialed { osd, serial } if !self.is_newest_attempt(osd, serial)) {
            return;
        }
        match result {
            Ok((socket, tls)) if self.has_tls => return self.establish(side, socket, Some(tls)),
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
