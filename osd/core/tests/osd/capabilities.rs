//! Only what the metadata service has signed is served (docs/internals/replication.md#fencing).

use crate::support::MIB;
use crate::support::node::{CLUSTER, ME, Node, PG, in_layer};
use ashlar_osd_core::{ConnId, Event};
use ashlar_types::capability::{KeyRing, Secret, Signature};
use ashlar_types::lineage::{OfferRule, StackRecord};
use ashlar_types::rng::Rng;
use ashlar_types::view::{Floor, Lineage, PgConfig};
use ashlar_types::{
    AttachmentId, BLOCK_BYTES, BootId, ClusterId, Epoch, Generation, IdSet, KeyNumber, LayerId, OpId, OpNumber, OsdId,
    PgId, PoolId, SessionId, StackRevision, VolumeId,
};
use ashlar_wire::{
    Claim, ClientHello, Hello, HelloStatus, IoKind, IoRequest, IoStatus, LayersRequest, Message, PeerHello, Promise,
    Scope, SignedHello, SignedStack, Stack,
};

const CURRENT: u64 = 50;
const OTHER_POOL: PgId = PgId { pool: PoolId(2), index: 0 };
/// Of volume 1, below which its floor lies in the generated cases.
const GENERATION: u32 = 20;

fn keys(number: u64) -> KeyRing {
    let [previous, current, next] = [number - 1, number, number + 1].map(|n| Secret([n as u8; 32]));
    KeyRing { number: KeyNumber(number), previous, current, next }
}

/// All that a client sends, any of which it may change after it was signed.
#[derive(Clone, Debug)]
struct Session {
    client: ClientHello,
    scope: Scope,
    stack: Stack,
    hello_signature: Option<Signature>,
    stack_signature: Option<Signature>,
    pg: PgId,
}

impl Session {
    /// Volume `n` has layer `n`.
    fn of(n: u64) -> Session {
        let (session, volume, attachment) = (SessionId(100 + n), VolumeId(n), AttachmentId(n));
        let client = ClientHello { session, volume, attachment, generation: Generation(GENERATION), read_only: false };
        let scope = Scope { pool: PG.pool, layers_only: false };
        let stack = Stack { revision: StackRevision::FIRST, layers: vec![LayerId(n)] };
        let mut session = Session { client, scope, stack, hello_signature: None, stack_signature: None, pg: PG };
        session.sign(CLUSTER, &keys(CURRENT));
        session
    }

    fn sign(&mut self, cluster: ClusterId, keys: &KeyRing) {
        self.hello_signature = Some(Claim::Session(&self.client, self.scope).sign(cluster, keys));
        self.stack_signature = Some(Claim::Stack(&self.client, self.scope, &self.stack).sign(cluster, keys));
    }

    /// The metadata service has granted something else.
    fn grant(&mut self, change: impl FnOnce(&mut Session)) {
        change(self);
        self.sign(CLUSTER, &keys(CURRENT));
    }
}

struct Rig {
    node: Node,
    /// Numbers connections and requests.
    serial: u64,
}

impl Rig {
    fn new() -> Rig {
        let mut rig = Rig { node: Node::new(64 * MIB), serial: 1000 };
        rig.rotate_to(CURRENT);
        rig.node.lead_pg(OTHER_POOL, 1, &[7], &[7], 1);
        rig.node.lead(1, &[7], &[7], 1);
        rig
    }

    fn rotate_to(&mut self, number: u64) {
        self.node.keys = Some(keys(number));
        self.node.name_key(KeyNumber(number));
    }

    fn greet(&mut self, from: PeerHello, scope: Option<Scope>, signature: Option<Signature>) -> ConnId {
        self.serial += 1;
        let hello = Hello { cluster: CLUSTER, to: ME, from, connection: self.serial };
        let message = match signature {
            Some(signature) => Message::SignedHello(SignedHello { hello, scope, signature }),
            None => Message::Hello(hello),
        };
        self.node.step(Event::Received(ConnId(self.serial), message));
        ConnId(self.serial)
    }

    /// Goes on whatever the answer to the hello is.
    fn connect(&mut self, session: &Session) -> ConnId {
        let conn = self.greet(PeerHello::Client(session.client.clone()), Some(session.scope), session.hello_signature);
        let stack = session.stack.clone();
        let message = match session.stack_signature {
            Some(signature) => Message::SignedStack(SignedStack { stack, signature }),
            None => Message::Stack(stack),
        };
        self.node.step(Event::Received(conn, message));
        conn
    }

    fn request(&mut self, session: &Session, kind: IoKind) -> IoRequest {
        self.serial += 1;
        let (number, chunk) = (OpNumber(self.serial), in_layer(session.stack.layers[0].0));
        let ClientHello { volume, attachment, generation, .. } = session.client;
        let (op, stack_revision) = (OpId { session: session.client.session, number }, session.stack.revision);
        let request = self.node.request_as(number, session.pg, chunk, kind, 0..BLOCK_BYTES, 1);
        IoRequest { op, lowest_unanswered: number, volume, attachment, generation, stack_revision, ..request }
    }

    fn send(&mut self, conn: ConnId, message: Message) -> Option<IoStatus> {
        self.node.step(Event::Received(conn, message));
        self.node.pass(1);
        self.node.payloads.clear();
        self.node.answers.pop_first().map(|(_, status)| status)
    }

    fn ask(&mut self, conn: ConnId, session: &Session, kind: IoKind) -> Option<IoStatus> {
        let request = self.request(session, kind);
        self.send(conn, Message::IoRequest(request))
    }

    fn attempt(&mut self, session: &Session, kind: IoKind) -> Verdict {
        let conn = self.connect(session);
        let answer = self.ask(conn, session, kind);
        assert_eq!(answer.is_none(), self.node.closed.contains(&conn), "answered or closed: {session:?}");
        self.node.step(Event::Closed(conn));
        (self.node.greeted[&conn], answer)
    }

    fn revoke_below(&mut self, generation: u32) {
        let generations = [(AttachmentId(1), Generation(generation))].into();
        let floor = Floor { stack_revision: StackRevision::FIRST, generations, ..Floor::default() };
        self.node.raise_floor(floor, IdSet::default());
        assert!(self.node.has_passed(1));
    }

    /// Puts layer 9 on volume 1, whose only own attachment is number 1.
    fn snapshot(&mut self, is_clone: bool, waits_for: Vec<VolumeId>) {
        let (barrier, top, steps) = ([0; 8], LayerId(9), vec![8]);
        let record =
            StackRecord { barrier, is_replica: false, is_nonpersistent: false, is_clone, size: MIB, top, steps };
        let rule = OfferRule { attachments: vec![AttachmentId(1)], waits_for };
        let lineage = Some(Lineage(record.encode(Some(&rule)).into()));
        self.node
            .raise_floor(Floor { stack_revision: StackRevision(2), lineage, ..Floor::default() }, IdSet::default());
    }

    /// Reads through an outdated stack, and returns the session with the stack that is offered to it.
    fn offered_to(&mut self, session: &Session) -> Option<Session> {
        assert_eq!(self.attempt(session, IoKind::Read).1, Some(IoStatus::StaleStack));
        let SignedStack { stack, signature } = self.node.offers.pop()?;
        Some(Session { stack, stack_signature: Some(signature), ..session.clone() })
    }
}

/// The answers to the hello and to the request.
type Verdict = (HelloStatus, Option<IoStatus>);

const SERVED: Verdict = (HelloStatus::Welcome, Some(IoStatus::Ok));
const DENIED: Verdict = (HelloStatus::Denied, None);
const EXPIRED: Verdict = (HelloStatus::Expired, None);
const NOT_YET: Verdict = (HelloStatus::Starting, None);
const CLOSED: Verdict = (HelloStatus::Welcome, None);
const INVALID: Verdict = (HelloStatus::Welcome, Some(IoStatus::Invalid));
const FENCED: Verdict = (HelloStatus::Welcome, Some(IoStatus::Fenced));
const UNPROVEN: Verdict = (HelloStatus::Welcome, Some(IoStatus::Retry));

fn flip(signature: &mut Option<Signature>, rng: &mut Rng) {
    signature.as_mut().expect("signed").tag.0[rng.index(32)] ^= 1 << rng.below(8);
}

fn foreign(rng: &mut Rng) -> Session {
    Session::of(rng.between(2, 5))
}

fn old_generation(session: &mut Session, rng: &mut Rng) {
    session.grant(|s| s.client.generation = Generation(rng.below(GENERATION.into()) as u32));
}

type Attack = (&'static str, Verdict, fn(&mut Session, &mut Rng));

const ATTACKS: &[Attack] = &[
    ("no signature", DENIED, |s, _| s.hello_signature = None),
    ("a bit of the tag", DENIED, |s, rng| flip(&mut s.hello_signature, rng)),
    ("a guessed key", DENIED, |s, rng| {
        let current = Secret(std::array::from_fn(|_| rng.next_u64() as u8));
        s.sign(CLUSTER, &KeyRing { current, ..keys(CURRENT) });
    }),
    ("of another cluster", DENIED, |s, rng| s.sign(ClusterId(rng.next_u64().into()), &keys(CURRENT))),
    ("the stack's signature for the hello", DENIED, |s, _| s.hello_signature = s.stack_signature),
    ("expired", EXPIRED, |s, rng| s.sign(CLUSTER, &keys(rng.between(1, CURRENT - 2)))),
    ("expired and renumbered", DENIED, |s, rng| {
        let number = KeyNumber(CURRENT - 1 + rng.below(3));
        s.sign(CLUSTER, &KeyRing { number, ..keys(rng.between(1, CURRENT - 2)) });
    }),
    ("a key of the future", NOT_YET, |s, rng| s.sign(CLUSTER, &keys(CURRENT + 2 + (rng.next_u64() >> 1)))),
    ("another volume", DENIED, |s, rng| s.client.volume = foreign(rng).client.volume),
    ("another attachment", DENIED, |s, rng| s.client.attachment = foreign(rng).client.attachment),
    ("another session", DENIED, |s, rng| s.client.session = foreign(rng).client.session),
    ("a drawn session", DENIED, |s, rng| s.client.session = SessionId::drawn(rng.next_u64())),
    ("an attachment's session with a grant that names none", DENIED, |s, rng| {
        s.grant(|s| s.client.session = SessionId(0));
        s.client.session = foreign(rng).client.session;
    }),
    ("a PG of another pool", INVALID, |s, _| s.pg = OTHER_POOL),
    ("another pool", DENIED, |s, _| (s.pg, s.scope.pool) = (OTHER_POOL, OTHER_POOL.pool)),
    ("a bit of the stack's tag", CLOSED, |s, rng| flip(&mut s.stack_signature, rng)),
    ("a foreign layer on top or below", CLOSED, |s, rng| {
        s.stack.layers.insert(rng.index(2), foreign(rng).stack.layers[0])
    }),
    ("an old stack under a new revision", CLOSED, |s, rng| s.stack.revision.0 += rng.between(1, 9) as u32),
    ("a foreign stack with its signature", CLOSED, |s, rng| {
        let other = foreign(rng);
        (s.stack, s.stack_signature) = (other.stack, other.stack_signature);
    }),
    ("a foreign stack, unsigned", UNPROVEN, |s, rng| (s.stack, s.stack_signature) = (foreign(rng).stack, None)),
    ("a foreign stack, said to be expired", UNPROVEN, |s, rng| {
        s.stack = foreign(rng).stack;
        s.stack_signature.as_mut().expect("signed").key = KeyNumber(rng.below(CURRENT - 1));
    }),
    ("read-only", INVALID, |s, _| s.grant(|s| s.client.read_only = true)),
    ("read-only made writable", DENIED, |s, _| {
        s.grant(|s| s.client.read_only = true);
        s.client.read_only = false;
    }),
    ("layers only", INVALID, |s, _| s.grant(|s| s.scope.layers_only = true)),
    ("layers only made whole", DENIED, |s, _| {
        s.grant(|s| s.scope.layers_only = true);
        s.scope.layers_only = false;
    }),
    ("an old generation", FENCED, old_generation),
    ("an old generation made new", DENIED, |s, rng| {
        old_generation(s, rng);
        s.client.generation = Generation(GENERATION + rng.below(3) as u32);
    }),
];

#[test]
fn ten_thousand_bad_capabilities_are_refused_and_change_nothing() {
    let (mut rig, mut rng) = (Rig::new(), Rng::new(7));
    rig.revoke_below(GENERATION);
    for volume in 1..=5 {
        assert_eq!(rig.attempt(&Session::of(volume), IoKind::Write), SERVED);
    }
    let stored = |rig: &Rig| [PG, OTHER_POOL].map(|pg| rig.node.osd.store().chunks(pg, None, 100));
    for (case, (name, verdict, attack)) in ATTACKS.iter().cycle().take(10_000).enumerate() {
        let mut session = Session::of(1);
        session.client.generation.0 += rng.below(3) as u32;
        session.sign(CLUSTER, &keys(CURRENT - 1 + rng.below(3)));
        let honest = session.clone();
        attack(&mut session, &mut rng);
        let kinds = [IoKind::Write, IoKind::Zero, IoKind::Read, IoKind::Extents];
        let kind = kinds[rng.index(if session.client.read_only { 2 } else { 4 })];
        assert_eq!(rig.attempt(&honest, kind), SERVED, "case {case}, before the change");
        let before = stored(&rig);
        assert_eq!(rig.attempt(&session, kind), *verdict, "case {case}: {name}, {kind:?}");
        assert_eq!(stored(&rig), before, "case {case}: {name}, {kind:?}");
    }
    assert!((1..=3).contains(&rig.node.warnings.len()), "one in ten seconds: {:?}", rig.node.warnings);
}

#[test]
fn a_good_capability_serves_no_request_for_another_volume() {
    let (mut rig, own) = (Rig::new(), Session::of(1));
    let conn = rig.connect(&own);
    for other in [Session::of(2), Session { stack: Session::of(2).stack, ..own }] {
        assert_eq!(rig.ask(conn, &other, IoKind::Read), Some(IoStatus::Invalid));
    }
}

#[test]
fn a_revoked_capability_writes_nothing_once_the_barrier_has_passed() {
    let (mut rig, session) = (Rig::new(), Session::of(1));
    let conn = rig.connect(&session);
    assert_eq!(rig.ask(conn, &session, IoKind::Write), Some(IoStatus::Ok));
    rig.revoke_below(GENERATION + 1);
    assert_eq!(rig.ask(conn, &session, IoKind::Write), Some(IoStatus::Fenced));
    assert_eq!(rig.attempt(&session, IoKind::Write), FENCED);
}

#[test]
fn an_observer_draws_its_session_and_is_told_layers_but_no_data() {
    let (mut rig, mut session) = (Rig::new(), Session::of(1));
    session.grant(|s| {
        s.client = ClientHello { session: SessionId(0), attachment: AttachmentId::FROZEN, read_only: true, ..s.client };
        s.scope.layers_only = true;
    });
    session.client.session = SessionId::drawn(5);
    let (conn, request) = (rig.connect(&session), rig.request(&session, IoKind::Extents));
    assert_eq!(rig.send(conn, Message::LayersRequest(LayersRequest { request })), Some(IoStatus::Ok));
    assert_eq!(rig.ask(conn, &session, IoKind::Read), Some(IoStatus::Invalid));
}

#[test]
fn a_connection_ends_with_its_key_unless_it_is_renewed() {
    let (mut rig, mut renewed, idle) = (Rig::new(), Session::of(1), Session::of(2));
    let conns = [rig.connect(&renewed), rig.connect(&idle)];
    rig.rotate_to(CURRENT + 1);
    assert_eq!(rig.ask(conns[1], &idle, IoKind::Write), Some(IoStatus::Ok));
    renewed.sign(CLUSTER, &keys(CURRENT + 1));
    // The second one tries it with a signature that is not its own.
    for conn in conns {
        rig.send(conn, Message::Renew(renewed.hello_signature.expect("signed")));
    }
    rig.rotate_to(CURRENT + 2);
    assert_eq!(conns.map(|conn| rig.node.closed.contains(&conn)), [false, true]);
    assert_eq!(rig.ask(conns[0], &renewed, IoKind::Write), Some(IoStatus::Ok));
    assert_eq!(rig.ask(conns[1], &idle, IoKind::Write), None);
}

#[test]
fn nothing_expires_in_a_week_without_the_metadata_service() {
    let mut rig = Rig::new();
    rig.node.keys = None;
    rig.node.now.0 += 7 * 24 * 3_600_000_000;
    assert_eq!(rig.attempt(&Session::of(1), IoKind::Write), SERVED);
}

#[test]
fn a_write_by_an_old_stack_whose_signature_has_expired_still_learns_its_fate() {
    let (mut rig, mut session) = (Rig::new(), Session::of(1));
    let (conn, write) = (rig.connect(&session), Message::IoRequest(rig.request(&session, IoKind::Write)));
    assert_eq!(rig.send(conn, write.clone()), Some(IoStatus::Ok));
    rig.node.raise_stack(2, IdSet::default());
    rig.rotate_to(CURRENT + 2);
    let stack_signature = session.stack_signature;
    session.sign(CLUSTER, &keys(CURRENT + 2));
    let conn = rig.connect(&Session { stack_signature, ..session.clone() });
    assert_eq!(rig.send(conn, write), Some(IoStatus::Ok));
    assert_eq!(rig.ask(conn, &session, IoKind::Write), Some(IoStatus::StaleStack));
}

#[test]
fn a_new_stack_is_offered_when_the_metadata_service_would_grant_it() {
    for waits_for in [vec![], vec![VolumeId(1)]] {
        let mut rig = Rig::new();
        rig.snapshot(false, waits_for.clone());
        assert_eq!(rig.offered_to(&Session::of(1)).is_some(), waits_for.is_empty());
        rig.node.end_barriers();
        let session = rig.offered_to(&Session::of(1)).expect("no barrier is pending");
        assert_eq!(session.stack, Stack { revision: StackRevision(2), layers: vec![LayerId(9), LayerId(1)] });
        assert_eq!(rig.attempt(&session, IoKind::Write), SERVED);
    }
    let mut rig = Rig::new();
    rig.snapshot(true, vec![]);
    assert!(rig.offered_to(&Session::of(1)).is_none(), "the client and the volume disagree about the base");
}

#[test]
fn an_offer_gives_other_sessions_no_layer_that_they_were_not_granted() {
    let (mut rig, mut other) = (Rig::new(), Session::of(1));
    rig.snapshot(false, vec![VolumeId(1)]);
    other.grant(|s| s.client.attachment = AttachmentId(2));
    assert!(rig.offered_to(&other).is_none(), "a job's worker");
    other.grant(|s| s.client.read_only = true);
    let reader = rig.offered_to(&other).expect("a reader of a snapshot does not wait");
    assert_eq!(reader.stack, Stack { revision: StackRevision(2), layers: vec![LayerId(1)] });
    assert_eq!(rig.attempt(&reader, IoKind::Read), SERVED);
    assert!(rig.offered_to(&Session { stack_signature: None, ..other }).is_none(), "its stack is unproven");
}

#[test]
fn nobody_gets_in_by_posing_as_an_osd() {
    let (mut rig, id, boot) = (Rig::new(), OsdId(8), BootId(80));
    let signed = |id, to, key| Some(Claim::Osd { id, boot, to }.sign(CLUSTER, &keys(key)));
    let (pg, members) = (PgId { index: 5, ..PG }, vec![id, ME]);
    let config = PgConfig {
        pg,
        epoch: Epoch(9),
        in_sync: members.clone(),
        members,
        primary: Some(id),
        primary_boot: boot,
        min_size: 1,
    };
    rig.node.show_pg(config.clone(), None);
    for (signature, status) in [
        (None, HelloStatus::Denied),
        (Session::of(1).hello_signature, HelloStatus::Denied),
        (signed(OsdId(9), ME, CURRENT), HelloStatus::Denied),
        (signed(id, OsdId(9), CURRENT), HelloStatus::Denied),
        (signed(id, ME, CURRENT - 2), HelloStatus::Expired),
        (signed(id, ME, CURRENT), HelloStatus::Welcome),
    ] {
        let conn = rig.greet(PeerHello::Osd { id, boot }, None, signature);
        rig.send(conn, Message::Promise(Promise { config: config.clone(), undecided: vec![] }));
        let has_promised = rig.node.osd.store().pg(pg).is_some_and(|state| state.promised == Epoch(9));
        assert_eq!((rig.node.greeted[&conn], has_promised), (status, status == HelloStatus::Welcome));
    }
}

#[test]
fn an_osd_renews_its_links_in_place() {
    let mut rig = Rig::new();
    rig.node.lead(2, &[7, 8], &[7, 8], 1);
    rig.rotate_to(CURRENT + 1);
    let signature = Claim::Osd { id: ME, boot: BootId(70), to: OsdId(8) }.sign(CLUSTER, &keys(CURRENT + 1));
    assert!(rig.node.sent.contains(&(OsdId(8), Message::Renew(signature))));
}

#[test]
fn nobody_is_let_in_before_the_view_and_the_keys_have_come() {
    let mut rig = Rig { node: Node::without_view(16 * MIB), serial: 1000 };
    let unsigned = Session { hello_signature: None, stack_signature: None, ..Session::of(1) };
    let answers = |rig: &mut Rig| [rig.connect(&unsigned), rig.connect(&Session::of(1))].map(|c| rig.node.greeted[&c]);
    assert_eq!(answers(&mut rig), [HelloStatus::Starting; 2]);
    rig.node.name_key(KeyNumber(CURRENT));
    assert_eq!(answers(&mut rig), [HelloStatus::Starting; 2]);
    rig.node.keys = Some(keys(CURRENT));
    rig.node.pass(100);
    assert_eq!(answers(&mut rig), [HelloStatus::Denied, HelloStatus::Welcome], "it has asked again");
}

#[test]
fn the_first_keys_end_the_unsigned_connections() {
    let mut rig = Rig { node: Node::new(16 * MIB), serial: 1000 };
    rig.node.lead(1, &[7], &[7], 1);
    let peer = rig.node.peer(8);
    assert_eq!(rig.node.request(in_layer(1), IoKind::Write, 0..1, 1), Some(IoStatus::Ok));
    rig.rotate_to(1);
    assert_eq!(rig.node.request(in_layer(1), IoKind::Write, 0..1, 2), None);
    assert!(rig.node.closed.contains(&peer));
}
