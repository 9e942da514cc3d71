//! The commands of one side of a mirror. `chaos/mirror` runs both sides with data.

mod contents;
mod full_pools;
mod guards;
mod moves;
mod restores;
mod roles;
mod volume_settings;

use super::*;
use crate::state::volumes::backing::Backing;
use crate::state::volumes::volume::Volume;
use ashlar_types::mirror::MirrorRole::{Demoted, Ended, Primary, Replica};
use ashlar_types::mirror::{
    Cursor, Mirror, MirrorAction as A, MirrorChange, MirrorContact, MirrorId, MirrorRole, MirrorSettings, MirrorState,
    NewPoint, PeerState, PeerView, Point, PointId, Resync, Traffic,
};

const ID: MirrorId = MirrorId(9);
const NOW: u64 = 100_000;
const SIZE: u64 = 8 << 20;
const WORKER: &str = "mirror:w";

fn settings() -> MirrorSettings {
    MirrorSettings { rpo_seconds: 30, keep: 2, pool: None, notes: [("key".into(), "private".into())].into() }
}

fn change(action: A) -> MirrorChange {
    MirrorChange { id: ID, name: name("g"), expected: None, at: NOW, action }
}

fn enable(volumes: &[&str]) -> A {
    A::Enable { peer: name("west"), volumes: volumes.iter().copied().map(name).collect(), settings: settings() }
}

fn adopt() -> A {
    A::Adopt { peer: name("west"), volumes: vec![name("v"), name("w")], settings: settings() }
}

fn observe(role: MirrorRole, term: u64, points: &[u64]) -> A {
    let points = points.iter().copied().map(PointId).collect();
    let state = PeerState { role, term, points, is_resyncing: false, incoming_bytes: None, trouble: None };
    A::Observe { view: PeerView::Known(state), settings: None }
}

fn begin_sized(base: Option<u64>, id: u64, sizes: &[u64]) -> A {
    let point = Point { id: PointId(id), taken_at: id * 1000, sizes: sizes.to_vec() };
    let labels = vec![[("k".into(), "v".into())].into(); 2];
    A::Begin { new: NewPoint { base: base.map(PointId), point, pool: None, labels }, worker: WORKER.into() }
}

fn begin(base: Option<u64>, id: u64) -> A {
    begin_sized(base, id, &[SIZE; 2])
}

fn progress(member: u32, offset: u64) -> A {
    A::Progress { worker: WORKER.into(), cursor: Cursor { member, offset }, traffic: Traffic::default() }
}

fn commit() -> A {
    A::Commit { worker: WORKER.into(), traffic: Traffic { data_bytes: 1, zero_bytes: 2, link_bytes: 3, millis: 4 } }
}

fn demote(force: bool) -> A {
    A::Demote { point: PointId(50), hand_over: true, force }
}

fn promote(force: bool) -> A {
    A::Promote { force, point: None }
}

fn contact(contact: MirrorContact) -> ControlRequest {
    ControlRequest::MirrorContact { peer: name("west"), contact: Box::new(contact) }
}

/// Every kind of request, in an order in which a cluster accepts them.
pub(super) fn requests() -> Vec<ControlRequest> {
    let actions = [
        adopt(),
        observe(Primary, 1, &[1]),
        begin(None, 1),
        commit(),
        promote(true),
        A::Set { rpo_seconds: Some(5), keep: Some(3), pool: Some(name("p")) },
        A::Note { key: "other".into(), value: Some("private".into()) },
        A::Sync,
        A::Take { point: PointId(2) },
        demote(false),
        observe(Demoted { hand_over: false }, 3, &[1, 3]),
        A::Resync(Resync::Difference),
        begin(Some(1), 3),
        progress(1, 4096),
        A::Claim { until: NOW + 1 },
        A::Hold { point: PointId(1), until: NOW + 2 },
        A::Trouble { text: Some("full".into()) },
        commit(),
        A::Resync(Resync::Full),
        A::Observe { view: PeerView::Missing, settings: Some(settings()) },
        A::Disable { delete_replica: false },
        adopt(),
        observe(Ended, 1, &[]),
        A::DeleteReplica,
        enable(&["v"]),
        observe(Replica, 1, &[]),
        A::Disable { delete_replica: true },
    ];
    let contacts = [
        MirrorContact::Reached { at: 2, current_at: 1, revision: Revision(3), behind: vec![ID] },
        MirrorContact::Failed { trouble: "cut".into() },
    ];
    actions.into_iter().map(|action| change(action).into()).chain(contacts.map(contact)).collect()
}

/// One cluster with the mirror `g` of the volumes `v` and `w`.
struct Side(Cluster);

impl Side {
    /// Point N is taken at second N.
    fn primary(points: u64) -> Side {
        let mut side = Side(Cluster::with_pool(1, 1));
        for volume in ["v", "w"] {
            side.0.volume(volume, SIZE).expect("created");
        }
        side.run([enable(&["v", "w"])]);
        for id in 1..=points {
            side.0.ask(MirrorChange { at: id * 1000, ..change(A::Take { point: PointId(id) }) }.into()).expect("taken");
        }
        side.0.pass_barriers();
        side
    }

    /// It has point 1, and its source has point 2 as well.
    fn replica() -> Side {
        let mut side = Side(Cluster::with_pool(1, 1));
        side.run([adopt(), observe(Primary, 1, &[1, 2]), begin(None, 1), commit()]);
        side.0.pass_barriers();
        side
    }

    #[track_caller]
    fn run<const N: usize>(&mut self, actions: [A; N]) {
        for action in actions {
            self.0.ask(change(action).into()).expect("accepted");
        }
    }

    #[track_caller]
    fn refuses(&mut self, request: impl Into<ControlRequest>, reason: &str) {
        let before = self.0.state.clone();
        let text = refusal(self.0.ask(request.into()));
        assert!(text.contains(reason), "{text}");
        assert!(self.0.state == ClusterState { applied: before.applied + 1, ..before }, "S3: {text}");
    }

    fn mirror(&self) -> &Mirror {
        self.0.state.mirror(ID).expect("it exists")
    }

    fn points(&self) -> Vec<u64> {
        self.mirror().points.iter().map(|point| point.id.0).collect()
    }

    fn backing(&self) -> &Backing {
        self.0.state.backing_of(self.volume())
    }

    fn volume(&self) -> &Volume {
        self.0.state.volume(&name("v")).expect("it exists")
    }
}

#[test]
fn the_audit_trail_has_decisions_but_neither_routine_steps_nor_notes() {
    let mut cluster = Cluster::with_pool(1, 1);
    for request in requests() {
        cluster.command(Command::Request(request).audited(7, "ann")).expect("accepted");
    }
    let with_records = RecordsChange { command: Some(change(enable(&["w"])).into()), ..RecordsChange::default() };
    let command = Command::Request(ControlRequest::RecordsChange(Box::new(with_records)));
    cluster.command(command.audited(7, "api")).expect_err("the id is in use");
    let expected =
        "Adopt Promote Set Note Sync Demote Resync Claim Resync Disable Adopt DeleteReplica Enable Disable Enable";
    let trail = cluster.trail();
    assert_eq!(trail.len(), expected.split(' ').count());
    for (entry, action) in trail.iter().zip(expected.split(' ')) {
        assert!(entry.what.contains(action) && !entry.what.contains("private"), "{}", entry.what);
    }
}
