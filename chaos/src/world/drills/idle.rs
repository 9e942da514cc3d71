//! The leader never calls a mirror idle if an OSD has acknowledged a change since its newest point.

use super::*;
use ashlar_mds_core::node::NodeEvent;
use ashlar_osd_core::Event;
use ashlar_types::mirror::{MirrorAction, MirrorChange, MirrorId, MirrorList, MirrorSettings, PointId};
use ashlar_types::rng::Rng;
use ashlar_types::{LayerId, Name, VolumeId};

const MIRROR: MirrorId = MirrorId(1);
/// The id of a list request is this plus the time at which it was sent. The id of any other request is one less.
const LIST_IDS: u64 = 1 << 62;
const BEAT: Instant = 150 * MS;
/// Covers the drift of the leader's clock.
const SLACK: Instant = MS;

#[derive(Debug, Default)]
struct Verdicts {
    idle: u64,
    written: u64,
    /// Idle verdicts that were right only because of `changed_delay_ms`.
    delayed: u64,
}

fn runs(world: &mut World, id: ProcId) -> bool {
    let now = world.now;
    world.process(id).is_some_and(|process| process.is_up && process.paused_until <= now)
}

/// Asks every node, so that a deposed leader gets its chance to answer.
fn ask(world: &mut World, id: u64, request: ControlRequest) {
    for node in world.mds.keys().copied().collect::<Vec<_>>() {
        if runs(world, ProcId::Mds(node)) {
            world.step_mds(node, NodeEvent::Request { id, request: request.clone() });
        }
    }
}

fn beat(world: &mut World, rng: &mut Rng, volume: &Name, is_written: bool) {
    for osd in world.osds.keys().copied().collect::<Vec<_>>() {
        if runs(world, ProcId::Osd(osd)) {
            world.step_osd(osd, Event::Beat);
        }
    }
    ask(world, LIST_IDS + world.now, ControlRequest::MirrorList(Box::default()));
    let change = |action| MirrorChange { id: MIRROR, name: volume.clone(), expected: None, at: 0, action }.into();
    let name: Name = "other".parse().expect("a valid name");
    let points = world.newest_state().and_then(|state| state.mirror(MIRROR)).map(|mirror| mirror.points.len());
    let request = match (points, rng.below(30)) {
        (None, _) => {
            let settings = MirrorSettings { rpo_seconds: 5, keep: 1, pool: None, notes: Default::default() };
            change(MirrorAction::Enable { peer: name, volumes: vec![volume.clone()], settings })
        }
        // A user's snapshot puts a layer above the point, and its deletion moves that layer's blocks.
        (_, 0) => ControlRequest::SnapshotCreate { volume: volume.clone(), name, taken_at: 0, thin: false },
        (_, 1..=3) => ControlRequest::SnapshotDelete { volume: volume.clone(), name },
        (Some(points), 4..=6) if is_written || points == 0 => change(MirrorAction::Take { point: PointId(world.now) }),
        _ => return,
    };
    ask(world, LIST_IDS - 1, request);
}

fn newest_layer(world: &World, list: &MirrorList) -> Option<(VolumeId, LayerId)> {
    let mirror = list.mirrors.first()?;
    let show = ControlRequest::SnapshotShow { volume: mirror.name.clone(), name: mirror.newest()?.id.snapshot() };
    match world.newest_state()?.query(&show) {
        Some(Ok(ControlReply::Snapshot(snapshot))) => Some((snapshot.volume, snapshot.layers[0])),
        other => panic!("{other:?}"),
    }
}

fn run(seed: u64, aim: Aim, verdicts: &mut Verdicts) {
    let options = Options { aim: Some(aim), is_coded: seed.is_multiple_of(3), ..Options::default() };
    let mut world = World::shaped(seed, options, |shape, load| {
        (shape.volumes, shape.mds_nodes, shape.load_time) = (1, 3, 30 * SECOND);
        (load.pause, load.in_flight_max, load.read_permille, load.zero_permille) = (2 * SECOND, 1, 0, 400);
    });
    let (mut rng, mut next_beat, mut is_written) = (Rng::new(seed), 0, false);
    while world.now < world.phase_until {
        let (at, happening) = world.queue.take().expect("timers go on");
        world.now = at;
        world.handle(happening);
        assert_eq!(world.failure, None, "seed {seed}");
        if world.phase == Phase::Load && at >= next_beat {
            next_beat = at + BEAT;
            beat(&mut world, &mut rng, &crate::world::client::volume_name(0), is_written);
        }
        for (id, reply) in std::mem::take(&mut world.noted.unclaimed_replies) {
            let (Some(asked_at), ControlReply::Mirrors(list)) = (id.checked_sub(LIST_IDS), reply) else { continue };
            let Some((volume, point)) = newest_layer(&world, &list) else { continue };
            // A migration writes to newer layers too, but those belong to its target.
            let above = (volume, LayerId(point.0 + 1))..=(volume, LayerId(u64::MAX));
            let written_at = world.noted.first_changes.range(above).map(|(_, at)| *at).min();
            is_written = written_at.is_some();
            if list.changed.is_empty() {
                let idle_until = asked_at - list.changed_delay_ms * MS - SLACK;
                assert!(written_at.is_none_or(|at| at >= idle_until), "seed {seed}: {written_at:?} < {idle_until}");
                verdicts.idle += 1;
                verdicts.delayed += u64::from(is_written);
            } else {
                verdicts.written += u64::from(is_written);
            }
        }
    }
}

#[test]
fn no_acknowledged_change_is_hidden_from_a_mirror_during_faults() {
    use Aim::*;
    let aims =
        [Gentle, Uniform, IsolatePrimary, PausedPrimary, Joiner, LostBoot, PowerLoss, DamagedTail, Splits, Placement];
    let mut verdicts = Verdicts::default();
    for (seed, aim) in (0..seeds().end * 10).zip(aims.into_iter().cycle()) {
        run(seed, aim, &mut verdicts);
    }
    println!("{verdicts:?}");
    assert!(verdicts.idle >= 50 && verdicts.written >= 100 && verdicts.delayed > 0, "{verdicts:?}");
}
