//! An episode copies everything while the cluster is healthy, lets clients go on, and then brings a part of a copy
//! back. It stays within the limits of the failure model (docs/internals/replication.md): a copy that is too recent
//! for the marks replaces only one disk, and the other members are up when it returns.

use super::Faults;
use crate::clock::{Instant, MS, SECOND};
use crate::net::ProcId;
use crate::world::{Copies, World};
use ashlar_types::OsdId;

/// Disks and metadata have evidence of a change after this time.
const RECORDED: Instant = 1200 * MS;
/// Commits are durable after this time.
const SETTLED: Instant = 400 * MS;
/// The failure detector and an election take less.
const DETECTED: Instant = 2500 * MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Accident {
    RecentDisk,
    /// The metadata service is down while the disk goes on, so only the other members can tell.
    UnrecordedDisk {
        is_quiet: bool,
    },
    OldDisk,
    BlankDisk,
    /// The old disk comes back as the last member in sync.
    LastDisk,
    Twin,
    OldNode,
    EmptyNode,
    OldMetadata,
    Restore,
}

#[derive(Debug, Default)]
pub(super) struct Rollbacks {
    next: Option<(Accident, OsdId, Copies)>,
    /// The copies of the first episode, which get older and older.
    first: Option<Copies>,
}

impl Faults {
    pub(super) fn rollbacks(&mut self, world: &mut World) -> Instant {
        if let Some((accident, osd, copies)) = self.rollbacks.next.take() {
            return self.cause(world, accident, osd, copies);
        }
        world.bring_metadata_back();
        let member = world.hot_config(&mut self.rng).and_then(|config| self.rng.choose(&config.members).copied());
        let Some(osd) = member.filter(|_| world.is_at_work()) else { return 50 * MS };
        let (accident, copies) = (self.draw_accident(world), world.take_copies(&mut self.rng));
        let first = self.rollbacks.first.get_or_insert_with(|| copies.clone());
        let may_be_older =
            !matches!(accident, Accident::RecentDisk | Accident::UnrecordedDisk { .. } | Accident::Restore);
        let copies = if may_be_older && self.rng.permille(300) { first.clone() } else { copies };
        self.rollbacks.next = Some((accident, osd, copies));
        match accident {
            Accident::RecentDisk => return self.rng.between(2, 150) * MS,
            Accident::UnrecordedDisk { .. } => {
                stop_metadata(world, 3 * SETTLED);
                return SETTLED;
            }
            Accident::LastDisk => {
                for other in world.osds.keys().copied().filter(|other| *other != osd).collect::<Vec<_>>() {
                    world.crash_osd_for(other, false, 2 * DETECTED);
                }
                return DETECTED;
            }
            // The backup is to be behind in its epochs, but to have all volumes.
            Accident::Restore => {
                world.pause(ProcId::Operator, RECORDED);
                world.crash_osd_for(osd, true, self.rng.between(100, 2000) * MS);
            }
            // The clients alone may change nothing.
            _ => world.churn(),
        }
        RECORDED
    }

    fn draw_accident(&mut self, world: &World) -> Accident {
        use Accident as A;
        let mut accidents =
            vec![A::OldDisk, A::OldDisk, A::BlankDisk, A::LastDisk, A::Twin, A::OldMetadata, A::Restore];
        accidents.extend([A::UnrecordedDisk { is_quiet: false }; 2]);
        if world.shape.replicas > 2 {
            accidents.extend([A::RecentDisk; 2]);
        }
        if world.shape.mds_nodes > 1 {
            accidents.extend([A::OldNode, A::EmptyNode].repeat(2));
        }
        *self.rng.choose(&accidents).expect("not empty")
    }

    /// Returns the time until the next episode.
    fn cause(&mut self, world: &mut World, accident: Accident, osd: OsdId, mut copies: Copies) -> Instant {
        let disk = copies.disks[&osd].clone();
        let down = self.rng.between(400, 800) * MS;
        match accident {
            Accident::RecentDisk | Accident::LastDisk => {
                // Nobody may notice that it was away, or it would be caught up anyway.
                world.replace_disk(osd, Some(disk), self.rng.between(1, 100) * MS);
            }
            Accident::UnrecordedDisk { is_quiet: false } => {
                stop_gateways(world, 2 * SETTLED);
                self.rollbacks.next = Some((Accident::UnrecordedDisk { is_quiet: true }, osd, copies));
                return SETTLED;
            }
            Accident::UnrecordedDisk { is_quiet: true } => {
                world.replace_disk(osd, Some(disk), SETTLED);
                for other in world.osds.keys().copied().collect::<Vec<_>>() {
                    world.crash_osd_silently(other, true, SETTLED);
                }
            }
            Accident::OldDisk | Accident::BlankDisk => {
                if self.rng.permille(600) {
                    self.stop_osds(world, down);
                    stop_metadata(world, down);
                }
                world.replace_disk(osd, (accident == Accident::OldDisk).then_some(disk), down);
            }
            Accident::Twin => {
                world.start_twin(osd, disk);
                return DETECTED;
            }
            Accident::OldNode | Accident::EmptyNode => {
                let id = *self.rng.choose(&world.mds.keys().copied().collect::<Vec<_>>()).expect("there are nodes");
                // A node that has forgotten must not decide an election.
                let down = if world.mds_leader() == Some(id) { DETECTED } else { down };
                let copy = copies.directories.remove(&id).filter(|_| accident == Accident::OldNode);
                world.replace_directory(id, copy, down);
                return down + SECOND;
            }
            Accident::OldMetadata => {
                if self.rng.permille(500) {
                    self.stop_osds(world, down);
                }
                // Lists are answered until a disk objects, and the operator would act on them.
                world.pause(ProcId::Operator, down + DETECTED);
                copies.directories.retain(|id, _| world.mds.contains_key(id));
                world.roll_metadata_back(copies.directories, down);
                return down + DETECTED;
            }
            Accident::Restore => {
                self.stop_osds(world, down);
                stop_metadata(world, down);
                stop_gateways(world, down);
                world.restore_metadata(copies.backup);
                self.rollbacks.first = None;
            }
        }
        down
    }

    /// Some of them start so late that the others go on without them.
    fn stop_osds(&mut self, world: &mut World, down: Instant) {
        let spread = *self.rng.choose(&[10 * MS, 300 * MS, 5 * SECOND]).expect("not empty");
        for osd in world.osds.keys().copied().collect::<Vec<_>>() {
            world.crash_osd_silently(osd, true, down + self.rng.below(spread));
        }
    }
}

fn stop_metadata(world: &mut World, down: Instant) {
    for id in world.mds.keys().copied().collect::<Vec<_>>() {
        world.crash_mds(id);
        world.restart_mds_in(id, down);
    }
}

fn stop_gateways(world: &mut World, down: Instant) {
    for id in world.clients.iter().filter(|(_, client)| client.is_running()).map(|(id, _)| *id).collect::<Vec<_>>() {
        world.crash_client(id);
        world.restart_client_in(id, down);
    }
    for id in world.worker_ids() {
        world.crash_worker(id);
        world.restart_worker_in(id, down);
    }
}
