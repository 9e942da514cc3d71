//! The steps that a driver chooses.

use super::*;
use crate::{Action, Driver, Listing, Outcome};
use ashlar_types::control::ControlRequest;
use ashlar_types::mirror::MirrorRole::{Demoted, Ended, Primary, Replica};
use ashlar_types::mirror::{Link, MirrorAction as A, MirrorContact, MirrorList, MirrorState, Traffic};

fn list(mirrors: &[Mirror]) -> MirrorList {
    MirrorList {
        revision: Revision(9),
        digest: MirrorList::digest_of(mirrors),
        mirrors: mirrors.to_vec(),
        links: vec![Link { peer: name("peer"), reached_at: None, trouble: None }],
        ..MirrorList::default()
    }
}

struct Pair {
    local: MirrorList,
    remote: Listing,
}

impl Pair {
    /// The local side has already observed the other.
    fn new(own: Mirror, other: Mirror) -> Pair {
        let mut pair = Pair { local: list(&[own]), remote: Listing { now: NOW, list: list(&[other]) } };
        let Some(A::Observe { view, .. }) = pair.step(NOW) else { panic!("the first step observes") };
        pair.local.mirrors[0].peer_view = view;
        pair
    }

    fn round(&self, driver: &mut Driver, now: u64) -> Vec<Action> {
        driver.on_round(now, self.local.clone(), Ok(self.remote.clone()), None, &mut || 77)
    }

    fn steps(&self, driver: &mut Driver, now: u64) -> Vec<A> {
        let step = |action| match action {
            Action::Step(change) | Action::Receive(change) => {
                assert_eq!(change.expected, Some(Revision(5)));
                Some(change.action)
            }
            _ => None,
        };
        self.round(driver, now).into_iter().filter_map(step).collect()
    }

    fn step(&self, now: u64) -> Option<A> {
        self.steps(&mut driver(), now).pop()
    }

    fn confirmed_at(&self) -> Option<u64> {
        let Action::Record(ControlRequest::MirrorContact { contact, .. }) = self.round(&mut driver(), NOW).remove(0)
        else {
            panic!("the contact comes first")
        };
        let MirrorContact::Reached { current_at, behind, .. } = *contact else { panic!("the peer has answered") };
        behind.is_empty().then_some(current_at)
    }
}

fn driver() -> Driver {
    Driver::new(name("peer"))
}

#[test]
fn a_point_needs_a_change_half_of_the_rpo_and_the_delivery_of_the_last() {
    for (points, is_changed, age, is_taken) in [
        (&[1][..], true, 5000, true),
        (&[1], true, 4999, false),
        (&[1], false, 5000, false),
        (&[1, 2], true, 5000, false),
    ] {
        let mut pair = Pair::new(mirror(Primary, points), mirror(Replica, &[1]));
        pair.local.changed.extend(is_changed.then_some(MirrorId(1)));
        assert_eq!(pair.step(NOW + age), is_taken.then_some(A::Take { point: PointId(77) }));
    }
}

#[test]
fn a_replica_takes_a_complete_point_with_its_age() {
    let mut pair = Pair::new(mirror(Replica, &[1]), mirror(Primary, &[1, 2]));
    for (remote_now, taken_at) in [(NOW + 300, 49_700), (u64::MAX, 0)] {
        pair.remote.now = remote_now;
        let Some(A::Begin { new, .. }) = pair.step(50_000) else { panic!("the source is ahead") };
        assert_eq!((new.base, new.point), (Some(PointId(1)), Point { taken_at, ..point(2) }));
    }
    pair.remote.list.creating.push(MirrorId(1));
    assert_eq!(pair.step(NOW), None);
}

#[test]
fn changed_settings_come_before_data_and_promotions() {
    for (role, points) in [(Primary, &[1][..]), (Primary, &[1, 2]), (Demoted { hand_over: true }, &[1])] {
        let mut source = mirror(role, points);
        source.members[0].settings.wipe_freed = true;
        let configure = A::Configure { labels: vec![[].into()], settings: vec![source.members[0].settings] };
        assert_eq!(Pair::new(mirror(Replica, &[1]), source).step(NOW), Some(configure));
    }
}

fn replica_that_discarded(id: u64) -> Mirror {
    let traffic = Traffic { data_bytes: 9, millis: 2000, ..Traffic::default() };
    let unfit = Incoming { base: Some(PointId(1)), traffic, is_discarded: true, ..incoming(id) };
    Mirror { incoming: Some(unfit), ..mirror(Replica, &[1]) }
}

#[test]
fn a_source_replaces_a_point_that_did_not_fit_and_keeps_at_most_two_undelivered() {
    let take = Some(A::Take { point: PointId(77) });
    for (points, unfit, age, step) in [
        (&[1, 2][..], 2, 8000, take),
        (&[1, 2], 2, 7999, None),
        (&[1, 2, 3], 2, 8000, None),
        (&[1, 2, 3], 3, 8000, Some(A::Skip { point: PointId(2) })),
    ] {
        let mut pair = Pair::new(mirror(Primary, points), replica_that_discarded(unfit));
        pair.local.changed.push(MirrorId(1));
        assert_eq!(pair.step(NOW + age), step);
    }
}

#[test]
fn a_replica_goes_on_to_the_newest_point_and_remembers_what_did_not_fit() {
    for (points, newest, attempt) in [(&[1, 2][..], 2, Some((name("v"), 9))), (&[1, 2, 3], 3, None)] {
        let (pair, mut driver) = (Pair::new(replica_that_discarded(2), mirror(Primary, points)), driver());
        let Some(Action::Receive(begin)) = pair.round(&mut driver, NOW).pop() else { panic!("the source is ahead") };
        assert!(matches!(&begin.action, A::Begin { new, .. } if new.point.id == PointId(newest)));
        assert_eq!(driver.unfit_attempt(&begin), attempt);
    }
}

#[test]
fn diverged_sides_wait_for_an_operator() {
    for (own, other) in
        [(Replica, Primary), (Primary, Replica), (Primary, Primary), (Replica, Demoted { hand_over: true })]
    {
        let pair = Pair::new(mirror(own, &[1, 2]), mirror(other, &[1, 3]));
        assert_eq!((pair.step(2 * NOW), pair.confirmed_at()), (None, None));
    }
}

#[test]
fn an_ended_mirror_waits_for_the_side_that_handed_over() {
    let ended = Mirror { term: 2, ..mirror(Ended, &[1]) };
    assert_eq!(Pair::new(ended.clone(), mirror(Demoted { hand_over: true }, &[1])).step(NOW), None);
    assert_eq!(Pair::new(ended, mirror(Primary, &[1])).step(NOW), Some(A::Disable { delete_replica: false }));
}

#[test]
fn a_replica_without_points_is_forgotten_only_if_it_provably_has_no_data() {
    let step = |own: Mirror| {
        let local = list(&[Mirror { peer_view: PeerView::Missing, ..own }]);
        Pair { local, remote: Listing { now: NOW, list: list(&[]) } }.step(NOW)
    };
    let restored = mirror(Replica, &[]);
    let copying = Mirror { incoming: Some(incoming(1)), ..restored.clone() };
    assert_eq!([step(restored), step(copying)], [None, Some(A::Disable { delete_replica: false })]);
}

#[test]
fn both_sides_see_a_restored_replica_with_own_writes_as_diverged() {
    let (restored, primary) = (Mirror { has_own_writes: true, ..mirror(Replica, &[]) }, mirror(Primary, &[1]));
    for pair in [Pair::new(restored.clone(), primary.clone()), Pair::new(primary, restored)] {
        assert_eq!((pair.local.mirrors[0].state(), pair.step(2 * NOW)), (MirrorState::Diverged, None));
    }
}

#[test]
fn only_an_observed_and_unchanged_mirror_is_confirmed() {
    let mut pair = Pair::new(mirror(Replica, &[1]), mirror(Primary, &[1]));
    pair.remote.list.changed_delay_ms = 700;
    assert_eq!(pair.confirmed_at(), Some(NOW - 700));
    pair.remote.list.changed.push(MirrorId(1));
    assert_eq!(pair.confirmed_at(), None);
    let mut pair = Pair::new(mirror(Primary, &[1, 2]), mirror(Replica, &[1]));
    pair.remote.list = list(&[mirror(Replica, &[2])]);
    assert_eq!(pair.confirmed_at(), None);
}

#[test]
fn any_error_text_of_the_peer_can_be_stored() {
    let pair = Pair::new(mirror(Primary, &[1]), Mirror { trouble: Some("a\n".repeat(5000)), ..mirror(Replica, &[1]) });
    assert_eq!(pair.local.mirrors[0].peer_state().expect("observed").trouble, Some("a ".repeat(250)));
    assert_eq!(pair.step(NOW), None);
}

#[test]
fn a_failed_step_is_retried_after_a_growing_pause() {
    let (pair, mut driver, mut now) = (Pair::new(mirror(Replica, &[1]), mirror(Primary, &[1, 2])), driver(), NOW);
    for pause in [500, 1000, 2000, 4000, 8000, 8000] {
        assert_eq!(pair.steps(&mut driver, now).len(), 1);
        assert_eq!(pair.steps(&mut driver, now), []);
        driver.on_outcome(now, MirrorId(1), Outcome::Failed("full".into()));
        let mut report = pair.local.mirrors[0].change(now, A::Trouble { text: Some("full".into()) });
        report.expected = Some(Revision(5));
        assert_eq!(pair.round(&mut driver, now), [Action::Record(report.into())]);
        now += pause;
        assert_eq!(pair.steps(&mut driver, now - 1), []);
    }
}

#[test]
fn full_copies_leave_room_for_differences() {
    let (mut own, mut others) = (Vec::new(), Vec::new());
    for id in 0..40 {
        let mut pair = Pair::new(mirror(Replica, if id < 20 { &[] } else { &[1] }), mirror(Primary, &[1, 2]));
        own.push(Mirror { id: MirrorId(id), ..pair.local.mirrors.remove(0) });
        others.push(Mirror { id: MirrorId(id), ..pair.remote.list.mirrors.remove(0) });
    }
    let steps = Pair { local: list(&own), remote: Listing { now: NOW, list: list(&others) } }.steps(&mut driver(), NOW);
    let full = steps.iter().filter(|step| matches!(step, A::Begin { new, .. } if new.base.is_none()));
    assert_eq!((full.count(), steps.len()), (4, 12));
}

#[test]
fn a_deletion_or_restore_at_the_peer_leads_to_a_complete_list() {
    let restored = MirrorList { mirrors: Vec::new(), ..list(&[mirror(Primary, &[4])]) };
    for changes in [list(&[]), restored] {
        let (mut pair, mut driver) = (Pair::new(mirror(Replica, &[1]), mirror(Primary, &[1])), driver());
        pair.round(&mut driver, NOW);
        assert_eq!(driver.remote_since(), Revision(9));
        pair.remote.list = changes;
        assert_eq!((pair.round(&mut driver, 2 * NOW), driver.remote_since()), (vec![], Revision(0)));
    }
}

#[test]
fn a_claim_and_a_due_point_both_get_their_turn() {
    let pair = Pair::new(
        Mirror { wants_point: true, ..mirror(Primary, &[1]) },
        Mirror { claim_until: NOW + 1, ..mirror(Replica, &[1]) },
    );
    let step = |random| match driver()
        .on_round(NOW, pair.local.clone(), Ok(pair.remote.clone()), None, &mut || random)
        .pop()
    {
        Some(Action::Step(change)) => change.action,
        other => panic!("{other:?}"),
    };
    assert!(matches!([step(2), step(3)], [A::Take { .. }, A::Demote { .. }]));
}
