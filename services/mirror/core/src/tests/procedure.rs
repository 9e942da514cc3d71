use super::{NOW, name};
use crate::procedure::*;
use ashlar_types::mirror::MirrorRole::{self, Demoted, Ended, Primary, Replica};
use ashlar_types::mirror::{Link, Mirror, MirrorAction, PeerState, PeerView, PointId, Resync, Traffic};

/// A side's role, term and points.
type Side = (MirrorRole, u64, &'static [u64]);

const CLAIM_MS: u64 = 15_000;
const DAY: u64 = 86_400_000;
const POLICY: RequestPolicy =
    RequestPolicy { is_home: true, may_demote: true, outage_ms: 10_000, claim_ms: 60_000, timeout_ms: 3_600_000 };
const HOW: Failback = Failback { force: true, claim: true };
const DEMOTED: MirrorRole = Demoted { hand_over: false };

fn mirror(own: Side, (role, term, points): Side) -> Mirror {
    let points = points.iter().copied().map(PointId).collect();
    let peer = PeerState { role, term, points, is_resyncing: false, incoming_bytes: None, trouble: None };
    Mirror { term: own.1, peer_view: PeerView::Known(peer), ..super::mirror(own.0, own.2) }
}

fn facts(mirror: &Mirror) -> Facts<'_> {
    Facts::new(mirror, None, 1000, PointId(99))
}

/// The first action that a command sends while the record stays as it is.
fn action(stage: Stage, facts: Facts) -> Option<MirrorAction> {
    match stage.next(facts) {
        Next::Go(stage) => action(stage, facts),
        Next::Send(action, _) => Some(action),
        Next::Wait | Next::Refuse(_) => None,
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

    let down = Link { peer: name("peer"), reached_at: None, trouble: Some("refused".to_owned()) };
    assert_eq!(action(stage, Facts::new(&ready, Some(&down), 1000, PointId(99))), None);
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

#[test]
fn a_failback_of_the_site_leaves_the_peers_volumes_and_refuses_to_guess() {
    let select = |terms: &[u64], how| {
        let mirrors = terms.iter().map(|term| mirror((Replica, *term, &[1]), (Primary, *term, &[1]))).collect();
        select_for_failback(mirrors, how).map(|found| found.iter().map(|mirror| mirror.term).collect::<Vec<_>>())
    };
    assert_eq!(select(&[1, 2], HOW), Ok(vec![2]));
    assert_eq!(select(&[1, 3], HOW), Ok(vec![3]));
    assert_eq!(select(&[2, 3], HOW), Err(vec![name("v")]));
    assert_eq!(select(&[2, 3], Failback { claim: false, ..HOW }), Ok(vec![2, 3]));
}

/// The first action of a request to take over from a peer that has been unreachable for a day.
fn take_over(mirror: &Mirror, reached_at: u64) -> Result<MirrorAction, Refusal> {
    let facts = Facts { is_link_down: true, reached_at, now: reached_at + DAY, ..facts(mirror) };
    let Step::Send(action, _) = Request::new(true, true, facts).next(POLICY, facts)? else { panic!() };
    Ok(action)
}

#[test]
fn a_request_does_not_promote_a_returned_site_that_has_not_caught_up() {
    let survivor: Side = (Primary, 2, &[1]);
    let returned: [Side; 3] = [(DEMOTED, 1, &[1, 2]), (Replica, 2, &[1, 2]), (Replica, 2, &[1])];
    for own in returned {
        assert_eq!(take_over(&mirror(own, survivor), NOW + DAY), Err(Refusal::Outdated), "{own:?}");
    }
}

#[test]
fn a_request_promotes_a_replica_that_has_just_handed_over_is_confirmed_or_has_received_a_point() {
    let (replica, forced) =
        (mirror((Replica, 2, &[1]), (Primary, 2, &[1])), Ok(MirrorAction::Promote { force: true, point: None }));
    assert_eq!(take_over(&replica, NOW + 1000), forced);
    assert_eq!(take_over(&Mirror { current_at: Some(NOW + DAY), ..replica.clone() }, NOW + DAY), forced);
    assert_eq!(take_over(&Mirror { last_transfer: Some(Traffic::default()), ..replica }, NOW + DAY), forced);
}

#[test]
fn a_request_that_has_claimed_is_not_forced_when_the_time_of_the_last_contact_goes_back() {
    let replica = mirror((Replica, 1, &[1]), (Primary, 1, &[1]));
    let at = |now, reached_at| Facts { now, reached_at, ..facts(&replica) };
    let request = Request::new(true, true, at(NOW, NOW));
    assert_eq!(request.next(POLICY, at(NOW + 1, NOW)), Ok(Step::Wait));
    let Ok(Step::Send(MirrorAction::Claim { .. }, request)) = request.next(POLICY, at(NOW + 2, NOW + 1)) else {
        panic!()
    };
    let lost = Facts { is_link_down: true, ..at(NOW + 20_000, NOW - 1) };
    assert_eq!(request.next(POLICY, lost), Err(Refusal::Unreachable));
}
