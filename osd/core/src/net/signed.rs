//! Signatures on connections (docs/internals/replication.md#fencing). They are checked when a connection begins, names
//! a stack or is renewed, never for a request.
//! N4: once this OSD has keys, every connection that it serves is vouched for by one that has not expired.
//! N5: a request is done only by a stack that was signed for its session. A stack whose signature has expired, or that is older than the
//! cluster's keys, is kept as unproven: its client may have an unanswered write by it, and has to hear whether that was done.

use super::{Client, LinkState, Net, Peer};
use crate::keys::Admission;
use crate::{Action, ConnId};
use ashlar_types::capability::{KeyRing, Signature};
use ashlar_types::{Duration, OsdId, PoolId, Tick};
use ashlar_wire::{Claim, Hello, HelloStatus, Message, PeerHello, Rejection, Scope, SignedHello, Stack};

/// Strangers can't fill the log: one warning in this time.
const WARN_EVERY: Duration = Duration::from_millis(10_000);

impl Peer {
    /// `None`: nothing that anybody would sign.
    fn claim(&self, to: OsdId) -> Option<Claim<'_>> {
        match self {
            Peer::Osd { id, boot } => Some(Claim::Osd { id: *id, boot: *boot, to }),
            Peer::Client(client) => Some(Claim::Session(&client.hello, client.scope?)),
        }
    }

    fn called(&self) -> String {
        match self {
            Peer::Osd { id, .. } => id.to_string(),
            Peer::Client(client) => format!("{} of {}", client.hello.session, client.hello.volume),
        }
    }
}

impl Client {
    pub(crate) fn is_in_scope(&self, pool: PoolId, is_layers: bool) -> bool {
        self.scope.is_none_or(|scope| scope.pool == pool && (is_layers || !scope.layers_only))
    }
}

impl Net {
    /// A view says whether the cluster has keys.
    pub(crate) fn on_demand(&mut self, is_signed: bool) {
        match (&self.admission, is_signed) {
            (Admission::Signed(_), true) => {}
            (_, true) => self.admission = Admission::Nobody,
            (_, false) => self.admission = Admission::Anybody,
        }
    }

    /// N4, for the connections of others and for this OSD's own.
    pub(crate) fn on_keys(&mut self, keys: KeyRing, actions: &mut Vec<Action>) {
        let is_over = |conn: &ConnId| self.signed_with.get(conn).is_none_or(|key| key.is_expired_by(keys.number));
        let over: Vec<ConnId> = self.conns.keys().copied().filter(is_over).collect();
        for conn in over {
            self.close(conn, actions);
        }
        self.admission = Admission::Signed(keys);
        for (osd, link) in &self.links {
            if matches!(link.state, LinkState::Greeting { .. } | LinkState::Ready) {
                actions.extend(self.sign_for(*osd).map(|signature| Action::LinkSend(*osd, Message::Renew(signature))));
            }
        }
    }

    fn sign_for(&self, to: OsdId) -> Option<Signature> {
        let Admission::Signed(keys) = &self.admission else { return None };
        Some(Claim::Osd { id: self.me, boot: self.boot, to }.sign(self.cluster, keys))
    }

    /// Signs a stack for a client's session, as the metadata service would.
    pub(crate) fn sign_stack(&self, conn: ConnId, stack: &Stack) -> Option<Signature> {
        let (Admission::Signed(keys), Some(Peer::Client(client))) = (&self.admission, self.conns.get(&conn)) else {
            return None;
        };
        Some(Claim::Stack(&client.hello, client.scope?, stack).sign(self.cluster, keys))
    }

    /// This OSD's hello, in the form that the cluster demands.
    pub(super) fn greeting(&self, hello: Hello) -> Message {
        match self.sign_for(hello.to) {
            Some(signature) => Message::SignedHello(SignedHello { hello, scope: None, signature }),
            None => Message::Hello(hello),
        }
    }

    /// Who has said hello, if that is proven as far as the cluster demands.
    pub(super) fn authenticate(
        &mut self,
        conn: ConnId,
        from: &PeerHello,
        signed: Option<(Option<Scope>, Signature)>,
        now: Tick,
        actions: &mut Vec<Action>,
    ) -> Result<Peer, HelloStatus> {
        let (scope, signature) = signed.unzip();
        let peer = match from {
            PeerHello::Osd { id, boot } => Peer::Osd { id: *id, boot: *boot },
            PeerHello::Client(hello) => Peer::Client(Client::new(hello.clone(), scope.flatten())),
        };
        match self.admission.verify(self.cluster, peer.claim(self.me).zip(signature)) {
            Ok(key) => {
                self.signed_with.extend(key.map(|key| (conn, key)));
                Ok(peer)
            }
            Err(Rejection::UnknownKey) => Err(HelloStatus::Starting),
            Err(Rejection::Expired) => Err(HelloStatus::Expired),
            Err(Rejection::Forged) => {
                self.warn_of_forgery(&format!("a hello as {}", peer.called()), now, actions);
                Err(HelloStatus::Denied)
            }
        }
    }

    /// One that doesn't count changes nothing: the connection ends with the key that it has.
    pub(crate) fn on_renew(&mut self, conn: ConnId, signature: Signature) {
        let claim = self.conns.get(&conn).and_then(|peer| peer.claim(self.me));
        if let Ok(Some(key)) = self.admission.verify(self.cluster, claim.zip(Some(signature))) {
            self.signed_with.insert(conn, key);
        }
    }

    /// N5.
    pub(crate) fn on_stack(
        &mut self,
        conn: ConnId,
        stack: &Stack,
        signature: Option<Signature>,
        now: Tick,
        actions: &mut Vec<Action>,
    ) {
        let Some(Peer::Client(client)) = self.conns.get_mut(&conn) else { return };
        let (Some(scope), Some(signature)) = (client.scope, signature) else {
            // N4: a client without a scope came before the keys, and goes when they come.
            return client.name(stack, client.scope.is_none());
        };
        match self.admission.verify(self.cluster, Some((Claim::Stack(&client.hello, scope, stack), signature))) {
            Ok(_) => client.name(stack, true),
            Err(Rejection::Expired) => client.name(stack, false),
            Err(Rejection::UnknownKey) => self.close(conn, actions),
            Err(Rejection::Forged) => {
                self.warn_of_forgery(&format!("a stack of {}", self.conns[&conn].called()), now, actions);
                self.close(conn, actions);
            }
        }
    }

    pub(crate) fn on_slice_key(&mut self, conn: ConnId, key: u64) {
        if let Some(Peer::Client(client)) = self.conns.get_mut(&conn) {
            client.slice_key = Some(key);
        }
    }

    fn warn_of_forgery(&mut self, what: &str, now: Tick, actions: &mut Vec<Action>) {
        self.forgeries += 1;
        if now >= self.warn_not_before {
            self.warn_not_before = now + WARN_EVERY;
            let (why, count) = (Rejection::Forged, self.forgeries);
            actions.push(Action::Warn(format!(
                "refused {what}: {why} ({count} since the start); it is forged, or comes from a binary that needs an \
                 upgrade"
            )));
        }
    }
}
