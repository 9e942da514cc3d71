//! The OSD's inbound connections. `links` has those that it opens to other OSDs. `Osd` calls this module, which knows nothing of
//! placement groups.
//!
//! - N1: each session and each other OSD has at most one live connection. A newer one closes the older (R10).
//! - N2: requests to another OSD are sent only on a ready link, after the intended boot has replied to the hello.
//! - N3: a link that stays completely silent after a request is closed. A frame with a corrupted length makes its
//!   receiver wait for megabytes that never come, and would swallow all later frames.
//! - N6: the link that replaces a silent one is ready only when its probes have come back.
//! - N7: the timeouts of links grow while this OSD is late, or while replies arrive late.

mod links;
mod probing;
mod signed;
mod timeouts;

use crate::keys::Admission;
use crate::store::sessions::sessions_in;
use crate::{Action, ConnId};
use ashlar_types::capability::Signature;
use ashlar_types::view::Fences;
use ashlar_types::{
    BootId, ClusterId, Epoch, FlatMap, KeyNumber, LayerId, OpNumber, OsdId, PoolId, SessionId, StackRevision, Tick,
    VolumeId,
};
use ashlar_wire::{
    ClientHello, Hello, HelloReply, HelloStatus, IoReply, Message, PeerHello, STACKS_KEPT, Scope, Stack,
};
use links::{Link, LinkState};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use timeouts::LinkTimeouts;

/// How many of the most recently disconnected sessions are remembered. Late requests on an older connection of a
/// forgotten session are caught by the retry ids and by `lowest_unanswered`, which are durable.
const ENDED_SESSIONS_MAX: usize = 4096;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Peer {
    Osd { id: OsdId, boot: BootId },
    Client(Client),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Client {
    pub hello: ClientHello,
    /// It serves only to find the client's own errors, so it needs no signature.
    pub slice_key: Option<u64>,
    /// `None` if no capability was required.
    scope: Option<Scope>,
    /// The stacks that the client has sent most recently, one per revision.
    stacks: Vec<NamedStack>,
    /// The replies to its compare-and-writes that found a mismatch (Q3 in pg/compare.rs).
    mismatches: BTreeMap<OpNumber, IoReply>,
}

/// The most mismatch replies remembered for a client. Each holds a block, so they take at most 1 MiB.
const MISMATCHES_MAX: usize = 256;

/// The stack that a client means by a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NamedStack {
    revision: StackRevision,
    pub top: LayerId,
    pub below: Below,
    /// Whether the stack is authenticated (N5 in net/signed.rs).
    pub is_proven: bool,
}

/// The layers below a top one, uppermost first; `None` where there are none.
pub(crate) type Below = Option<Arc<[LayerId]>>;

impl Client {
    fn new(hello: ClientHello, scope: Option<Scope>) -> Client {
        Client { hello, slice_key: None, scope, stacks: Vec::new(), mismatches: BTreeMap::new() }
    }

    #[inline]
    pub(crate) fn stack(&self, revision: StackRevision) -> Option<&NamedStack> {
        self.stacks.iter().find(|stack| stack.revision == revision)
    }

    fn name(&mut self, stack: &Stack, is_proven: bool) {
        let Some((top, below)) = stack.layers.split_first() else { return };
        self.stacks.retain(|known| known.revision != stack.revision);
        if self.stacks.len() == STACKS_KEPT {
            self.stacks.remove(0);
        }
        let below = if below.is_empty() { None } else { Some(below.into()) };
        self.stacks.push(NamedStack { revision: stack.revision, top: *top, below, is_proven });
    }

    /// The mismatch reply that this request has already received in this epoch of the PG, if any.
    pub(crate) fn mismatch(&self, op: OpNumber, epoch: Epoch) -> Option<&IoReply> {
        self.mismatches.get(&op).filter(|reply| reply.epoch == epoch)
    }
}

#[derive(Debug)]
struct Session {
    /// The number of the newest connection. It is kept after that closes, so that older connections are still refused.
    connection: u64,
    conn: ConnId,
    client: ClientHello,
    /// The pool in the session's capability, if it has one.
    pool: Option<PoolId>,
    /// The session's key in [`Net::ended`], while it has no connection.
    ended: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Net {
    me: OsdId,
    boot: BootId,
    cluster: ClusterId,
    admission: Admission,
    conns: FlatMap<ConnId, Peer>,
    /// The key that each connection was last signed with (N4).
    signed_with: BTreeMap<ConnId, KeyNumber>,
    forgeries: u64,
    warn_not_before: Tick,
    sessions: BTreeMap<SessionId, Session>,
    /// The same sessions, so that a barrier looks only at those of its volume.
    by_volume: BTreeSet<(VolumeId, SessionId)>,
    /// Sessions without a connection, in the order in which they lost it.
    ended: BTreeMap<u64, SessionId>,
    last_ended: u64,
    osds: BTreeMap<OsdId, (BootId, u64, ConnId)>,
    links: BTreeMap<OsdId, Link>,
    last_connection: u64,
    pub(crate) timeouts: LinkTimeouts,
    /// No link can have been silent for too long before this time, so most polls need not look.
    silent_not_before: Tick,
    /// The links used since the last poll, on which commits can be piggybacked.
    touched: Vec<OsdId>,
}

impl Net {
    pub(crate) fn new(me: OsdId, boot: BootId, cluster: ClusterId) -> Net {
        Net {
            me,
            boot,
            cluster,
            admission: Admission::Nobody,
            conns: FlatMap::new(),
            signed_with: BTreeMap::new(),
            forgeries: 0,
            warn_not_before: Tick(0),
            sessions: BTreeMap::new(),
            by_volume: BTreeSet::new(),
            ended: BTreeMap::new(),
            last_ended: 0,
            osds: BTreeMap::new(),
            links: BTreeMap::new(),
            last_connection: 0,
            timeouts: LinkTimeouts::default(),
            silent_not_before: Tick(0),
            touched: Vec::new(),
        }
    }

    /// For the planted bug `BootIdIgnored`: uses the boot id of another process of this OSD from now on.
    pub(crate) fn pose_as(&mut self, boot: BootId) {
        self.boot = boot;
    }

    #[inline]
    pub(crate) fn peer(&self, conn: ConnId) -> Option<&Peer> {
        self.conns.get(&conn)
    }

    /// The connection that another OSD has opened to this one.
    pub(crate) fn conn_of(&self, osd: OsdId) -> Option<ConnId> {
        self.osds.get(&osd).map(|(_, _, conn)| *conn)
    }

    /// Handles the first message of a connection. A second hello closes the connection: it would register two peers, of
    /// which only the last is forgotten on close.
    pub(crate) fn on_hello(
        &mut self,
        conn: ConnId,
        hello: Hello,
        signed: Option<(Option<Scope>, Signature)>,
        mounted: bool,
        now: Tick,
        actions: &mut Vec<Action>,
    ) {
        if self.conns.contains_key(&conn) {
            return self.close(conn, actions);
        }
        let pool = signed.and_then(|(scope, _)| Some(scope?.pool));
        let checked = match self.check_hello(&hello, mounted) {
            HelloStatus::Welcome => self.authenticate(conn, &hello.from, signed, now, actions),
            refusal => Err(refusal),
        };
        let status = checked.as_ref().err().copied().unwrap_or(HelloStatus::Welcome);
        let reply = HelloReply { osd: self.me, boot: self.boot, status };
        actions.push(Action::Send(conn, Message::HelloReply(reply)));
        let Ok(peer) = checked else { return actions.push(Action::Close(conn)) };
        let older = match &hello.from {
            PeerHello::Osd { id, boot } => {
                self.osds.insert(*id, (*boot, hello.connection, conn)).map(|(_, _, older)| older)
            }
            PeerHello::Client(client) => {
                let session = Session { connection: hello.connection, conn, client: client.clone(), pool, ended: None };
                let older = self.remove_session(client.session);
                self.sessions.insert(client.session, session);
                self.by_volume.insert((client.volume, client.session));
                older.map(|s| s.conn)
            }
        };
        if let Some(older) = older.filter(|o| *o != conn) {
            self.conns.remove(&older);
            self.signed_with.remove(&older);
            actions.push(Action::Close(older));
        }
        self.conns.insert(conn, peer);
    }

    fn close(&mut self, conn: ConnId, actions: &mut Vec<Action>) {
        self.on_closed(conn);
        actions.push(Action::Close(conn));
    }

    /// Remembers a mismatch reply before it is sent, and forgets those below `lowest`, which the client has received.
    /// Returns false if there is no room.
    pub(crate) fn remember_mismatch(&mut self, conn: ConnId, lowest: OpNumber, reply: &IoReply) -> bool {
        let Some(Peer::Client(client)) = self.conns.get_mut(&conn) else { return true };
        client.mismatches = client.mismatches.split_off(&lowest);
        let has_room = client.mismatches.len() < MISMATCHES_MAX;
        if has_room {
            client.mismatches.insert(reply.op.number, reply.clone());
        }
        has_room
    }

    fn check_hello(&self, hello: &Hello, mounted: bool) -> HelloStatus {
        if hello.cluster != self.cluster {
            return HelloStatus::WrongCluster;
        }
        if hello.to != self.me {
            return HelloStatus::WrongOsd;
        }
        if !mounted {
            return HelloStatus::Starting;
        }
        let stale = match &hello.from {
            PeerHello::Osd { id, boot } => {
                self.osds.get(id).is_some_and(|(known, newest, _)| known == boot && hello.connection <= *newest)
            }
            PeerHello::Client(client) => {
                self.sessions.get(&client.session).is_some_and(|s| hello.connection <= s.connection)
            }
        };
        if stale { HelloStatus::Stale } else { HelloStatus::Welcome }
    }

    pub(crate) fn on_closed(&mut self, conn: ConnId) {
        self.signed_with.remove(&conn);
        match self.conns.remove(&conn) {
            Some(Peer::Osd { id, .. }) if self.osds.get(&id).is_some_and(|(_, _, c)| *c == conn) => {
                self.osds.remove(&id);
            }
            Some(Peer::Client(client)) => self.end_session(client.hello.session, conn),
            Some(_) | None => {}
        }
    }

    fn end_session(&mut self, id: SessionId, conn: ConnId) {
        let Some(session) = self.sessions.get_mut(&id).filter(|s| s.conn == conn) else { return };
        self.last_ended += 1;
        session.ended = Some(self.last_ended);
        self.ended.insert(self.last_ended, id);
        if self.ended.len() > ENDED_SESSIONS_MAX
            && let Some((_, oldest)) = self.ended.pop_first()
        {
            self.remove_session(oldest);
        }
    }

    fn remove_session(&mut self, id: SessionId) -> Option<Session> {
        let session = self.sessions.remove(&id)?;
        self.by_volume.remove(&(session.client.volume, id));
        if let Some(at) = session.ended {
            self.ended.remove(&at);
        }
        Some(session)
    }

    /// Forgets the sessions of `pool` that are now fenced. The pool matters, because a PG's set of deleted volume ids
    /// includes live volumes of other pools.
    pub(crate) fn drop_fenced_sessions(&mut self, pool: PoolId, fences: &Fences) {
        let named = fences.volumes().flat_map(|volumes| sessions_in(&self.by_volume, volumes));
        for id in named.map(|(_, id)| id).collect::<BTreeSet<_>>() {
            let Session { client, pool: own, .. } = &self.sessions[&id];
            if own.is_none_or(|own| own == pool) && fences.fences(client.volume, client.attachment, client.generation) {
                self.remove_session(id);
            }
        }
    }

    #[inline]
    pub(crate) fn reply(&self, conn: ConnId, message: Message, actions: &mut Vec<Action>) {
        if self.conns.contains_key(&conn) {
            actions.push(Action::Send(conn, message));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::{AttachmentId, Generation, IdSet, VolumeId};

    struct Rig {
        net: Net,
        last_conn: u64,
    }

    impl Rig {
        fn new() -> Rig {
            let mut net = Net::new(OsdId(1), BootId(1), ClusterId(7));
            net.on_demand(false);
            Rig { net, last_conn: 0 }
        }

        /// Sends a hello, and returns the connection if it was accepted.
        fn hello(&mut self, session: u64, connection: u64) -> Option<ConnId> {
            self.last_conn += 1;
            let conn = ConnId(self.last_conn);
            self.hello_on(conn, session, connection);
            self.net.peer(conn).is_some().then_some(conn)
        }

        fn hello_on(&mut self, conn: ConnId, session: u64, connection: u64) {
            let client = ClientHello {
                session: SessionId(session),
                volume: VolumeId(session % 10),
                attachment: AttachmentId(session),
                generation: Generation(1),
                read_only: false,
            };
            let hello = Hello { cluster: ClusterId(7), to: OsdId(1), from: PeerHello::Client(client), connection };
            self.net.on_hello(conn, hello, None, true, Tick(1), &mut vec![]);
        }
    }

    #[test]
    fn sessions_that_never_come_back_are_forgotten() {
        let mut rig = Rig::new();
        let living: Vec<ConnId> = (1..100).filter_map(|s| rig.hello(s, 5)).collect();
        for session in 1000..51_000 {
            let conn = rig.hello(session, 5).expect("welcome");
            rig.net.on_closed(conn);
        }
        assert!(rig.net.sessions.len() <= living.len() + ENDED_SESSIONS_MAX, "{}", rig.net.sessions.len());
        assert_eq!(rig.net.ended.len(), ENDED_SESSIONS_MAX);
        assert_eq!(rig.hello(50_999, 4), None, "an older connection of one that ended lately");
        assert_eq!(rig.hello(50, 4), None, "an older connection of one that lives");
        assert!(living.iter().all(|conn| rig.net.peer(*conn).is_some()));
    }

    #[test]
    fn a_second_hello_closes_the_connection_and_leaks_no_session() {
        let mut rig = Rig::new();
        for session in 1..=2 * ENDED_SESSIONS_MAX as u64 {
            let conn = rig.hello(session, 1).expect("welcome");
            rig.hello_on(conn, 100_000 + session, 1);
            assert!(rig.net.peer(conn).is_none(), "closed");
            rig.net.on_closed(conn);
        }
        assert_eq!(rig.net.sessions.len(), ENDED_SESSIONS_MAX);
        assert_eq!(rig.net.ended.len(), ENDED_SESSIONS_MAX);
    }

    #[test]
    fn a_session_that_comes_back_is_not_counted_as_ended() {
        let mut rig = Rig::new();
        for connection in 1..50 {
            let conn = rig.hello(3, connection).expect("welcome");
            assert!(rig.net.ended.is_empty());
            rig.net.on_closed(conn);
            assert_eq!(rig.net.ended.len(), 1);
        }
        rig.net.drop_fenced_sessions(
            PoolId(1),
            &Fences { gone: IdSet::range(VolumeId(3), VolumeId(3)), ..Fences::default() },
        );
        assert!(rig.net.ended.is_empty() && rig.net.sessions.is_empty());
    }
}
