//! Host maintenance and live settings.

use super::*;
use ashlar_mds_core::node::NodeEvent;
use ashlar_types::operations::{Operations, SettingChange};
use ashlar_types::rng::Rng;

const HOUR: u64 = 3600;

/// The reply is dropped; the drills look at the view.
pub(super) fn request(world: &mut World, request: ControlRequest) {
    if let Some(leader) = world.mds_leader() {
        world.step_mds(leader, NodeEvent::Request { id: u64::MAX, request });
    }
}

pub(super) fn set_clocks(world: &mut World, unix: u64) {
    for node in world.mds.keys().copied().collect::<Vec<_>>() {
        world.step_mds(node, NodeEvent::WallClock { unix });
    }
}

fn enter(world: &World, osd: OsdId, seconds: u64) -> ControlRequest {
    ControlRequest::MaintenanceEnter { host: world.truth.osds[&osd].host.clone(), seconds, at: 0 }
}

fn operations(world: &World) -> Operations {
    world.truth.layout.clone().unwrap_or_default().operations
}

#[test]
fn maintenance_survives_the_loss_of_the_leader_and_expires() {
    let mut drill = Drill::new(0, 3);
    let leader = drill.world.mds_leader().expect("elected");
    let osd = OsdId(1);
    request(&mut drill.world, ControlRequest::SettingSet { change: SettingChange::OsdOutAfter(Some(2)) });
    let entering = enter(&drill.world, osd, HOUR);
    request(&mut drill.world, entering);
    drill.until("the primaries move", |world| world.truth.pgs.values().all(|pg| pg.primary != Some(osd)));
    drill.pass(SECOND);
    drill.world.crash_osd_silently(osd, true, 25 * SECOND);
    drill.world.crash_mds(leader);
    drill.world.restart_mds_in(leader, 25 * SECOND);
    drill.pass(12 * SECOND);
    assert_eq!((drill.world.truth.osds[&osd].up, drill.world.osds_out()), (false, vec![]));
    set_clocks(&mut drill.world, HOUR);
    drill.pass(4 * SECOND);
    assert_eq!(drill.world.osds_out(), [osd]);
    drill.until("the host leads again", |world| world.truth.pgs.values().any(|pg| pg.primary == Some(osd)));
    drill.end();
}

#[test]
fn hosts_enter_and_leave_maintenance_during_the_faults_of_ordinary_seeds() {
    let mut seeds_with_maintenance = 0;
    for seed in 0..seeds().end * 24 {
        let aim = [Aim::Placement, Aim::PowerLoss, Aim::Cluster, Aim::Scrub][seed as usize % 4];
        let options = Options { aim: Some(aim), is_coded: seed % 3 == 0 && aim != Aim::Cluster, ..Options::default() };
        let (mut world, mut rng) = (World::shaped(seed, options, |_, _| {}), Rng::new(seed));
        let (mut next, mut had_maintenance) = (0, false);
        let result = world.run_with(|world| {
            if world.now < next || world.phase == Phase::Setup {
                return;
            }
            next = world.now + rng.between(20, 400) * MS;
            had_maintenance |= !operations(world).maintenance.is_empty();
            set_clocks(world, world.now / SECOND);
            let osd = *rng.choose(&world.truth.osds.keys().copied().collect::<Vec<_>>()).expect("set up");
            let window = ["00:00-01:00", "01:00-02:00"][rng.below(2) as usize].parse().ok();
            let change = match rng.below(4) {
                _ if world.phase != Phase::Load => {
                    ControlRequest::SettingSet { change: SettingChange::ScrubWindow(None) }
                }
                0 => ControlRequest::MaintenanceExit { host: world.truth.osds[&osd].host.clone() },
                1 => ControlRequest::SettingSet { change: SettingChange::ScrubWindow(window) },
                _ => enter(world, osd, 2),
            };
            request(world, change);
        });
        assert_eq!(result, Ok(()), "seed {seed}");
        seeds_with_maintenance += u64::from(had_maintenance);
    }
    assert!(seeds_with_maintenance >= 12, "{seeds_with_maintenance}");
}
