//! Drives the replicated monitoring data through the faults of ordinary seeds, with a random stream of its own.

use super::*;
use ashlar_mds_core::node::NodeEvent;
use ashlar_mds_core::state::Monitoring;
use ashlar_types::BootId;
use ashlar_types::monitoring::{DaemonId, DaemonKind, DaemonReport, DaemonState, Event};
use ashlar_types::rng::Rng;
use std::collections::BTreeMap;

#[derive(Default)]
struct Oracle {
    /// The media errors that each OSD process has had.
    errors: BTreeMap<(OsdId, BootId), u64>,
    /// The data after each log index, from the first node that was seen there.
    by_index: BTreeMap<u64, Monitoring>,
}

impl Oracle {
    /// Every running node gets the requests, so that deposed leaders propose too.
    fn drive(&mut self, world: &mut World, rng: &mut Rng) {
        let unix_ms = world.now / MS;
        let mut requests = Vec::new();
        for osd in world.truth.osds.values().filter(|osd| osd.up) {
            *self.errors.entry((osd.id, osd.boot)).or_default() += u64::from(world.phase == Phase::Load);
        }
        // Dead processes are included: their reports may arrive late.
        for (&(osd, boot), &errors) in &self.errors {
            let mut report = DaemonReport::new(osd.into(), boot, Default::default(), unix_ms);
            report.media.repaired_blocks = errors;
            requests.push(ControlRequest::DaemonReport(Box::new(report)));
        }
        requests.extend((world.phase == Phase::Load).then(|| random_request(rng, unix_ms)));
        for node in world.mds.keys().copied().collect::<Vec<_>>() {
            if world.now < world.mds[&node].process.paused_until {
                continue;
            }
            for request in requests.iter().cloned() {
                world.step_mds(node, NodeEvent::Request { id: u64::MAX, request });
            }
            // The second observation is computed while the first is in flight.
            for _ in 0..2 {
                world.step_mds(node, NodeEvent::MonitorTimer { unix_ms });
            }
        }
    }

    fn compare_replicas(&mut self, world: &World) {
        for state in world.states() {
            let first = self.by_index.entry(state.applied()).or_insert_with(|| state.monitoring().clone());
            assert_eq!(first, state.monitoring(), "replicas differ at index {}", state.applied());
        }
    }

    /// Returns the whole history.
    fn check(&self, world: &World) -> Vec<Event> {
        let total = |data: &Monitoring, osd| data.media().get(&osd).map_or(0, |record| record.errors.counts.total());
        for (earlier, later) in self.by_index.values().zip(self.by_index.values().skip(1)) {
            assert!(
                earlier.events().iter().eq(later.events().iter().take(earlier.events().len())),
                "an event was lost"
            );
            assert!(later.media().keys().all(|osd| total(earlier, *osd) <= total(later, *osd)), "errors were lost");
        }
        let last = self.by_index.values().last().expect("the cluster ran");
        for osd in world.truth.osds.values().filter(|osd| osd.up) {
            let of_all_boots = self.errors.iter().filter(|((id, _), _)| *id == osd.id).map(|(_, errors)| errors).sum();
            let of_this_boot = self.errors.get(&(osd.id, osd.boot)).copied().unwrap_or(0);
            assert!((of_this_boot..=of_all_boots).contains(&total(last, osd.id)), "{} is miscounted", osd.id);
        }
        for (id, record) in last.daemons().iter().filter(|(id, _)| id.kind == DaemonKind::Osd) {
            let events = last.events().iter().filter(|event| event.subject == id.to_string());
            let states: Vec<_> = events.filter_map(announced_state).collect();
            assert!(states.windows(2).all(|pair| pair[0] != pair[1]), "{id} has an event twice: {states:?}");
            assert_eq!(states.last(), Some(&record.state), "{id}");
            let boots = self.errors.keys().filter(|(osd, _)| id.osd() == Some(*osd)).count();
            assert!(record.crashes.len() <= boots.saturating_sub(1), "a crash of {id} is counted twice");
        }
        last.events().clone().into()
    }
}

fn announced_state(event: &Event) -> Option<DaemonState> {
    match event.kind.as_str() {
        "osd_up" => Some(DaemonState::Up),
        "osd_down" => Some(DaemonState::Silent),
        "osd_stopped" => Some(DaemonState::Stopped),
        _ => None,
    }
}

fn random_request(rng: &mut Rng, unix_ms: u64) -> ControlRequest {
    let (daemon, code, at) = (DaemonId::new(DaemonKind::Api, rng.below(2)), "OSD_DOWN".to_owned(), unix_ms / 1000);
    match rng.below(6) {
        0 => ControlRequest::HealthMute { code, subject: None, reason: String::new(), error: false, seconds: 2, at },
        1 => ControlRequest::HealthUnmute { code, subject: None },
        2 => ControlRequest::MdsBackupDone { at },
        3 => ControlRequest::DaemonForget { daemon },
        choice => {
            let report = DaemonReport::new(daemon, BootId(unix_ms), Default::default(), unix_ms);
            ControlRequest::DaemonReport(Box::new(DaemonReport { is_stopping: choice == 4, ..report }))
        }
    }
}

#[test]
fn events_and_media_errors_are_neither_lost_nor_doubled_under_faults() {
    let (mut kinds, count) = (BTreeMap::<String, u64>::new(), seeds().end * 16);
    for seed in 0..count {
        println!("seed {seed}");
        let aim = Some([Aim::Placement, Aim::PowerLoss, Aim::Cluster, Aim::Scrub][seed as usize % 4]);
        let mut world = World::shaped(seed, Options { aim, ..Options::default() }, |shape, _| shape.mds_nodes = 3);
        let (mut oracle, mut rng, mut next) = (Oracle::default(), Rng::new(seed), 0);
        let result = world.run_with(|world| {
            if world.now < next || world.phase == Phase::Setup {
                return;
            }
            next = world.now + rng.between(20, 300) * MS;
            oracle.compare_replicas(world);
            oracle.drive(world, &mut rng);
            if let Some(leader) = world.mds_leader().filter(|_| world.phase == Phase::Load && rng.permille(60)) {
                world.crash_mds(leader);
                world.restart_mds_in(leader, 500 * MS);
            }
        });
        assert_eq!(result, Ok(()));
        oracle.check(&world).into_iter().for_each(|event| *kinds.entry(event.kind).or_default() += 1);
    }
    println!("{kinds:?}");
    let expected = ["osd_down", "pool_degraded", "media_errors", "api_stopped", "check_unmuted", "metadata_backed_up"];
    assert!(expected.iter().all(|kind| kinds.contains_key(*kind)) && kinds["leader_elected"] > count);
}
