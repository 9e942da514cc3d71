//! Mirrors and schedules.

use crate::fixture::{Cluster, NOW, PG, name, symptoms};
use ashlar_health::mirrors::{LinkState, peers};
use ashlar_health::{Code, Probe, Protection, Severity};
use ashlar_schedule_types::{Action, Failure, Outcome, Policy, Retention, Schedule, ScheduleId, Target, Timing};
use ashlar_types::mirror::*;
use ashlar_types::monitoring::DaemonState;
use ashlar_types::view::Barrier;
use ashlar_types::{Revision, VolumeId};
use std::sync::Arc;

fn ago(seconds: u64) -> u64 {
    (NOW - seconds) * 1000
}

fn peer(role: MirrorRole, points: &[u64]) -> PeerState {
    let points = points.iter().copied().map(PointId).collect();
    PeerState { role, term: 1, points, is_resyncing: false, incoming_bytes: None, trouble: None }
}

/// A primary that meets its RPO of a minute.
fn mirror(number: u64) -> Mirror {
    let volume = name(&format!("v{number}"));
    Mirror {
        id: MirrorId(number),
        name: volume.clone(),
        peer: name("west"),
        members: vec![Member {
            name: volume,
            volume: Some(VolumeId(number)),
            labels: Default::default(),
            settings: Default::default(),
        }],
        settings: MirrorSettings { rpo_seconds: 60, keep: 1, pool: None, notes: Default::default() },
        role: MirrorRole::Primary,
        term: 1,
        points: vec![Point { id: PointId(1), taken_at: ago(900), sizes: vec![4096] }],
        peer_view: PeerView::Known(peer(MirrorRole::Replica, &[1])),
        created_at: ago(1000),
        current_at: Some(ago(2)),
        revision: Revision(1),
        incoming: None,
        resync: None,
        has_own_writes: false,
        claim_until: 0,
        wants_point: false,
        holds: Vec::new(),
        kept: Vec::new(),
        trouble: None,
        last_transfer: None,
        received: Traffic::default(),
    }
}

fn hourly(number: u64, due: u64) -> Schedule {
    let (timing, keep) = (Timing::Every(3600), Retention { last: 1, ..Retention::default() });
    let policy =
        Policy { action: Action::Backup, timing, zone: "UTC".into(), keep, paused: false, verify: None, tiering: None };
    let target = Target::Label { key: "gold".into(), value: None };
    Schedule::new(ScheduleId(number), name(&format!("s{number}")), target, policy, due).expect("valid")
}

impl Cluster {
    fn with_mirrors(count: u64) -> Cluster {
        let mut cluster = Cluster::of_three();
        cluster.add_daemon("api.a", "a");
        let links = vec![Link { peer: name("west"), reached_at: Some(ago(1)), trouble: None }];
        let mirrors = (0..count).map(mirror).collect();
        *cluster.protection() = Protection { at_ms: ago(0), mirrors, links, ..Protection::default() };
        cluster
    }

    fn protection(&mut self) -> &mut Protection {
        Arc::make_mut(&mut self.0.protection)
    }

    fn mirror(&mut self, number: usize) -> &mut Mirror {
        &mut self.protection().mirrors[number]
    }

    fn lose_contact(&mut self, seconds: u64, trouble: Option<&str>) {
        let Protection { links, mirrors, .. } = self.protection();
        (links[0].reached_at, links[0].trouble) = (Some(ago(seconds)), trouble.map(str::to_owned));
        mirrors.iter_mut().for_each(|mirror| mirror.current_at = Some(ago(seconds)));
    }
}

#[test]
fn an_rpo_is_missed_beyond_its_tolerance_as_of_the_time_of_the_list() {
    let mut cluster = Cluster::with_mirrors(2);
    cluster.0.monitor.now += 30;
    cluster.mirror(1).current_at = Some(ago(65));
    assert_eq!(cluster.codes(), []);
    cluster.mirror(1).current_at = Some(ago(66));
    assert_eq!(cluster.only(Code::MirrorRpoMissed).command.as_deref(), Some("ashlar mirror status v1"));
    let west = peers(&cluster.0).remove(0);
    assert_eq!((west.state, west.rpo_missed, west.lag_seconds_max), (LinkState::Connected, 1, Some(66.0)));
    cluster.mirror(1).role = MirrorRole::Ended;
    assert_eq!(cluster.codes(), []);
}

#[test]
fn a_lasting_outage_is_the_one_cause_of_a_thousand_late_mirrors() {
    let mut cluster = Cluster::with_mirrors(1000);
    cluster.mirror(7).trouble = Some("the connection broke".into());
    cluster.lose_contact(10, Some("connection refused"));
    assert_eq!(cluster.codes(), []);
    cluster.lose_contact(20, Some("connection refused"));
    assert_eq!(symptoms(&cluster.only(Code::MirrorPeerUnreachable)), []);
    cluster.lose_contact(300, Some("connection refused"));
    let problem = cluster.only(Code::MirrorPeerUnreachable);
    assert!(problem.means.contains("for 5 minutes") && problem.means.ends_with("connection refused"), "{problem:?}");
    assert_eq!(symptoms(&problem), [Code::MirrorRpoMissed]);
    assert!(problem.symptoms[0].what.starts_with("1000 mirrors with peer west (v0, v1, v2, 997 more) miss"));
}

#[test]
fn a_missing_api_instance_explains_stopped_mirrors_and_schedules() {
    let mut cluster = Cluster::with_mirrors(1);
    cluster.lose_contact(300, None);
    assert_eq!(symptoms(&cluster.only(Code::MirrorNotRunning)), [Code::MirrorRpoMissed]);
    cluster.add_daemon("api.b", "b").state = DaemonState::Silent;
    assert_eq!(cluster.codes(), [Code::ApiDown, Code::MirrorNotRunning], "the other instance should take over");

    cluster.lose_contact(300, Some("an error from before the instance stopped"));
    cluster.daemon("api.a").state = DaemonState::Stopped;
    cluster.protection().schedules.push(hourly(1, NOW - 400));
    let expected = [Code::MirrorNotRunning, Code::MirrorRpoMissed, Code::ScheduleOverdue];
    assert_eq!(symptoms(&cluster.only(Code::ApiDown)), expected);
    cluster.protection().schedules[0].target = Target::Metadata { directory: "/backups".into() };
    assert_eq!(cluster.codes(), [Code::ApiDown, Code::ScheduleOverdue]);
}

#[test]
fn a_failed_api_instance_is_an_error_unless_another_one_runs() {
    let mut cluster = Cluster::of_three();
    cluster.add_daemon("api.x", "a").state = DaemonState::Silent;
    assert_eq!(cluster.only(Code::ApiDown).severity, Severity::Error);
    cluster.add_daemon("api.y", "b");
    assert_eq!(cluster.only(Code::ApiDown).severity, Severity::Warning);
}

#[test]
fn an_error_counts_once_it_delays_a_point_and_explains_only_its_own_mirror() {
    let mut cluster = Cluster::with_mirrors(2);
    let full = PeerState { trouble: Some("the pool is full".into()), ..peer(MirrorRole::Replica, &[1]) };
    (cluster.mirror(0).peer_view, cluster.mirror(0).current_at) = (PeerView::Known(full), Some(ago(35)));
    assert_eq!(cluster.codes(), []);
    cluster.mirror(0).current_at = Some(ago(50));
    assert!(cluster.only(Code::MirrorFailing).what.ends_with("peer west reports: the pool is full"));
    cluster.mirror(0).current_at = Some(ago(100));
    assert_eq!(symptoms(&cluster.only(Code::MirrorFailing)), [Code::MirrorRpoMissed]);
    cluster.mirror(1).current_at = Some(ago(100));
    assert_eq!(cluster.codes(), [Code::MirrorFailing, Code::MirrorRpoMissed]);
}

#[test]
fn a_point_that_does_not_fit_counts_on_both_sides_before_the_rpo_is_in_danger() {
    let (mut cluster, trouble) = (Cluster::with_mirrors(1), Some("the pool is full".to_owned()));
    let full = PeerState { incoming_bytes: Some(0), trouble: trouble.clone(), ..peer(MirrorRole::Replica, &[1]) };
    cluster.mirror(0).points.push(Point { id: PointId(2), taken_at: ago(1), sizes: vec![4096] });
    cluster.mirror(0).peer_view = PeerView::Known(full);
    assert_eq!(cluster.codes(), []);
    cluster.mirror(0).points[1].taken_at = ago(6);
    assert!(cluster.only(Code::MirrorFailing).what.ends_with("the pool is full"));

    let (point, (worker, cursor, traffic)) = (cluster.mirror(0).points[1].clone(), Default::default());
    let unfit = ashlar_types::mirror::Incoming { base: None, point, worker, cursor, traffic, is_discarded: true };
    let peer_view = PeerView::Known(peer(MirrorRole::Primary, &[1, 2]));
    *cluster.mirror(0) = Mirror { role: MirrorRole::Replica, incoming: Some(unfit), peer_view, trouble, ..mirror(0) };
    assert!(cluster.only(Code::MirrorFailing).what.ends_with("is failing: the pool is full"));
}

#[test]
fn a_first_copy_may_take_long_or_queue_but_must_start() {
    let mut cluster = Cluster::with_mirrors(2);
    *cluster.mirror(0) = Mirror { peer_view: PeerView::Missing, current_at: None, created_at: ago(60), ..mirror(0) };
    assert_eq!(cluster.codes(), []);
    cluster.mirror(0).created_at = ago(1000);
    assert!(cluster.only(Code::MirrorFailing).what.contains("first copy has not started"));
    let copying = PeerView::Known(PeerState { incoming_bytes: Some(1), ..peer(MirrorRole::Replica, &[]) });
    *cluster.mirror(1) = Mirror { peer_view: copying, current_at: None, ..mirror(1) };
    assert_eq!(cluster.codes(), []);
}

#[test]
fn each_state_that_needs_a_decision_is_one_problem() {
    use MirrorRole::{Demoted, Primary, Replica};
    for (role, view, code, severity) in [
        (Primary, PeerView::Known(peer(Primary, &[1])), Code::MirrorSplitBrain, Severity::Error),
        (Replica, PeerView::Known(peer(Replica, &[1])), Code::MirrorNoPrimary, Severity::Error),
        (Replica, PeerView::Known(peer(Primary, &[2])), Code::MirrorDiverged, Severity::Warning),
        (Demoted { hand_over: false }, PeerView::Known(peer(Replica, &[1])), Code::MirrorNoPrimary, Severity::Warning),
        (Replica, PeerView::Missing, Code::MirrorOrphaned, Severity::Warning),
    ] {
        let mut cluster = Cluster::with_mirrors(1000);
        for mirror in &mut cluster.protection().mirrors {
            (mirror.role, mirror.peer_view, mirror.current_at) = (role, view.clone(), Some(ago(500)));
        }
        let problem = cluster.only(code);
        assert_eq!((problem.severity, problem.subject.as_str()), (severity, "west"));
    }
}

#[test]
fn no_step_of_a_switchover_is_a_problem() {
    let (mut cluster, demoted) = (Cluster::with_mirrors(1), MirrorRole::Demoted { hand_over: true });
    for (role, term, peer_view) in [
        (demoted, 1, PeerView::Unknown),
        (demoted, 1, PeerView::Known(peer(MirrorRole::Replica, &[1]))),
        (MirrorRole::Replica, 1, PeerView::Known(peer(demoted, &[1, 2]))),
        (MirrorRole::Primary, 2, PeerView::Known(peer(demoted, &[1]))),
    ] {
        *cluster.mirror(0) = Mirror { role, term, peer_view, ..mirror(0) };
        assert_eq!(cluster.codes(), [], "{role:?}");
    }
}

#[test]
fn the_barriers_of_points_and_scheduled_snapshots_count_only_if_they_cannot_pass() {
    let mut cluster = Cluster::with_mirrors(1);
    for id in 0..2 {
        let (floor, gone, retire) = Default::default();
        cluster.0.view.barriers.push(Barrier { id, volume: VolumeId(id), floor, gone, retire, pgs: vec![PG] });
    }
    assert_eq!(cluster.only(Code::BarrierPending).subject, VolumeId(1).to_string());
    cluster.protection().schedules.push(hourly(1, NOW));
    assert_eq!(cluster.codes(), []);
    (1..=3).for_each(|osd| cluster.fail(osd, Probe::Refused));
    assert_eq!(cluster.problems().iter().flat_map(symptoms).filter(|code| *code == Code::BarrierPending).count(), 2);
}

#[test]
fn failing_schedules_are_reported_until_they_are_paused_and_the_list_is_bounded() {
    let (mut cluster, mut outcome) = (Cluster::with_mirrors(1), Outcome::default());
    outcome.fail("volume db".into(), "the repository is full");
    for mut schedule in (0..200).map(|number| hourly(number, NOW)) {
        schedule.begin(NOW).expect("valid");
        schedule.finish(outcome.clone(), NOW);
        cluster.protection().schedules.push(schedule);
    }
    assert_eq!(cluster.codes(), [Code::ScheduleFailing; 10]);
    cluster.protection().schedules.iter_mut().skip(1).for_each(|schedule| schedule.policy.paused = true);
    let problem = cluster.only(Code::ScheduleFailing);
    assert!(problem.subject == "s0" && problem.what.ends_with("volume db: the repository is full"), "{problem:?}");
}

#[test]
fn an_ineffective_schedule_explains_its_failures_and_losses_are_one_problem() {
    let (mut cluster, mut outcome, mut schedule) = (Cluster::with_mirrors(1), Outcome::default(), hourly(1, NOW));
    let failure = |subject: &str, reason: &str| Failure { subject: subject.into(), reason: reason.into() };
    outcome.fail("label gold".into(), "it selects no volume");
    schedule.begin(NOW).expect("valid");
    schedule.finish(outcome, NOW);
    cluster.protection().schedules.push(schedule);
    cluster.protection().summary.ineffective.insert(name("s1"), failure("label gold", "it selects no volume"));
    assert_eq!(symptoms(&cluster.only(Code::ScheduleIneffective)), [Code::ScheduleFailing]);

    cluster.protection().schedules.clear();
    let summary = &mut cluster.protection().summary;
    (summary.reported, summary.losses) = (40_000, vec![failure("db", "why")]);
    assert_eq!(cluster.only(Code::ProtectionLost).what, "40000 volumes have lost protection, such as db: why");
    assert!(cluster.only(Code::ProtectionLost).what_to_do.ends_with("`ashlar protection accept db`"));
}
