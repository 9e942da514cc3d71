use super::*;
use ashlar_types::Name;
use ashlar_types::mirror::{MirrorRole, PeerState};
use serde_json::json;

/// A side's role, term and points.
type Side = (MirrorRole, u64, &'static [u64]);

const HOW: Failback = Failback { force: true, claim: true };
const DEMOTED: MirrorRole = Demoted { hand_over: false };

fn mirror(own: Side, (role, term, points): Side) -> Mirror {
    let points = points.iter().copied().map(PointId).collect();
    let peer = PeerState { role, term, points, is_resyncing: false, incoming_bytes: None, trouble: None };
    let points: Vec<_> = own.2.iter().map(|id| json!({"id": id, "taken_at": 0, "sizes": []})).collect();
    let record = json!({
        "id": 1, "name": "db", "peer": "west", "members": [], "settings": {"rpo_seconds": 30, "keep": 1},
        "role": own.0, "term": own.1, "points": points, "peer_view": PeerView::Known(peer), "created_at": 0, "revision": 1,
    });
    serde_json::from_value(record).unwrap()
}

fn facts(mirror: &Mirror) -> Facts<'_> {
    Facts { mirror, link: None, now: 1000, new_point: PointId(99) }
}

/// The first action that a command sends while the record stays as it is.
fn action(stage: Stage, facts: Facts) -> Option<MirrorAction> {
    match stage.next(facts) {
        Next::Go(stage) => action(stage, facts),
        Next::Send(action, _) => Some(action),
        Next::Wait | Next::Refuse(_) | Next::Doubt(_) => None,
    }
}

#[test]
fn a_sync_does_not_count_the_point_that_was_already_on_its_way() {
    let before = mirror((Primary, 1, &[1, 2]), (Replica, 1, &[1]));
    let Next::Send(MirrorAction::Sync, stage) = Stage::Sync(AfterSync::Stop).next(facts(&before)) else { panic!() };
    let requested = Mirror { wants_point: true, ..mirror((Primary, 1, &[2]), (Replica, 1, &[2])) };
    assert_eq!(stage.next(facts(&requested)), Next::Wait);
    let taken = mirror((Primary, 1, &[2, 3]), (Replica, 1, &[2]));
    let Next::Go(stage) = stage.next(facts(&taken)) else { panic!() };
    assert_eq!(stage.next(facts(&taken)), Next::Wait);
    assert_eq!(stage.next(facts(&mirror((Primary, 1, &[3]), (Replica, 1, &[3])))), Next::Go(Stage::Done));
}

#[test]
fn a_switchover_demotes_only_for_a_reachable_replica_that_has_a_new_point() {
    let stage = Stage::Deliver { point: Some(PointId(2)), then: AfterSync::HandOver { force: true } };
    let ready = mirror((Primary, 1, &[1, 2]), (Replica, 1, &[2]));
    assert_eq!(action(Stage::HandOver { force: true }, facts(&ready)), Some(MirrorAction::Sync));
    assert!(matches!(action(stage, facts(&ready)), Some(MirrorAction::Demote { hand_over: true, .. })));

    let down = Link { peer: Name::new("west").unwrap(), reached_at: None, trouble: Some("refused".to_owned()) };
    assert_eq!(action(stage, Facts { link: Some(&down), ..facts(&ready) }), None);
    let others: [Side; 3] = [(Replica, 1, &[1]), (Replica, 1, &[2, 7]), (Primary, 2, &[2])];
    for peer in others {
        assert_eq!(action(stage, facts(&mirror((Primary, 1, &[1, 2]), peer))), None, "{peer:?}");
    }
}

#[test]
fn a_claim_is_renewed_before_it_expires_unless_the_replica_cannot_receive() {
    let stage = Stage::Claim { is_sent: true, is_failback: false };
    let mut replica = Mirror { claim_until: 1000 + CLAIM_MS, ..mirror((Replica, 1, &[1]), (Primary, 1, &[1])) };
    assert_eq!(action(stage, facts(&replica)), None);
    replica.claim_until = 5000;
    assert_eq!(action(stage, facts(&replica)), Some(MirrorAction::Claim { until: 1000 + CLAIM_MS }));
    replica.trouble = Some("no space".to_owned());
    assert_eq!(action(stage, facts(&replica)), None);
}

#[test]
fn a_failback_never_gives_up_the_side_that_took_over() {
    for own in [Primary, DEMOTED] {
        for role in [Primary, DEMOTED, Replica, Ended] {
            for term in [1, 2] {
                let survivor = mirror((own, 2, &[1, 3]), (role, term, &[1, 2]));
                assert_eq!(action(Stage::Failback(HOW), facts(&survivor)), None, "{own:?}, {role:?} at term {term}");
            }
        }
    }
}

#[test]
fn an_interrupted_failback_continues_from_each_state() {
    let survivor: Side = (Primary, 2, &[1, 3]);
    let first = |own: Side| action(Stage::Failback(HOW), facts(&mirror(own, survivor)));
    assert!(matches!(first((Primary, 1, &[1])), Some(MirrorAction::Demote { hand_over: false, .. })));
    assert_eq!(first((DEMOTED, 1, &[1, 2])), Some(MirrorAction::Resync(Resync::Difference)));
    assert_eq!(first((Replica, 2, &[1, 2])), Some(MirrorAction::Resync(Resync::Difference)));
    assert!(matches!(first((Replica, 2, &[3])), Some(MirrorAction::Claim { .. })));
    let resyncing = Mirror { resync: Some(Resync::Full), ..mirror((Replica, 2, &[1, 2]), survivor) };
    assert_eq!(action(Stage::Failback(HOW), facts(&resyncing)), None);
}

#[test]
fn a_failback_does_not_trust_what_the_site_knew_before_it_was_lost() {
    let stale = mirror((Primary, 1, &[1]), (Replica, 1, &[1]));
    let Next::Send(MirrorAction::Sync, stage) = Stage::Failback(HOW).next(facts(&stale)) else { panic!() };
    assert_eq!(stage.next(facts(&Mirror { wants_point: true, ..stale })), Next::Wait);
    let split = Mirror { wants_point: true, ..mirror((Primary, 1, &[1]), (Primary, 2, &[1])) };
    assert_eq!(stage.next(facts(&split)), Next::Go(Stage::Failback(HOW)));
}
