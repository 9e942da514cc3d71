//! What a seed draws before anything runs: the cluster, its disks, and what its operator will do.

use super::hybrid::Caches;
use super::{migrations, racks, splits, wipe_freed};
use crate::aim::Aim;
use crate::clock::{Instant, SECOND};
use crate::features::{Feature, Features};
use ashlar_types::SectorSize;
use ashlar_types::rng::Rng;

/// How large a cluster the seed has drawn.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub mds_nodes: u64,
    pub osds: u32,
    /// Members of each PG.
    pub replicas: u8,
    /// `None`: the pool is replicated.
    pub code: Option<ashlar_types::erasure::Code>,
    pub destage_after: Instant,
    pub volumes: u32,
    /// Gateways that share each volume at the same time.
    pub sharers: u32,
    pub sector_size: SectorSize,
    pub disk_bytes: u64,
    pub log_bytes: u64,
    pub index_cache_bytes: u64,
    /// Chances in a thousand that an OSD handles several events before it is polled.
    pub batch_permille: u64,
    pub load_time: Instant,
    /// Typical times of a disk's operations, in microseconds.
    pub disk_write: u64,
    pub disk_flush: u64,
    /// Where it is given, the bytes of operations pass one after the other, at this rate.
    pub disk_bytes_per_micro: Option<u64>,
    /// The disks rotate. The times above are added to the drive's.
    pub drive: Option<ashlar_sim_disk::hdd::Drive>,
    /// Whether OSDs are told so. Otherwise they have to find out.
    pub is_rotational: bool,
    pub caches: Caches,
    /// Whether OSDs write few blocks through the disk's cache.
    pub write_through: bool,
    /// Chances in a thousand that a timer comes some milliseconds late; all come some microseconds late.
    pub late_timer_permille: u64,
    /// Whether the volumes are deleted in the end.
    pub deletes: bool,
    /// Whether that is done securely, and the same with volumes that come and go.
    pub wipes: bool,
    /// Whether all volumes wipe as they free.
    pub wipes_freed: bool,
    /// Whether the first volume has its space reserved, beside others that fill the disks.
    pub has_lazy: bool,
    /// Whether there is a second pool, to which volumes migrate.
    pub has_other_pool: bool,
    pub growth: Option<splits::Growth>,
    pub racks: Option<racks::Racks>,
    pub sites: Option<super::sites::SiteShape>,
    /// The host of the first gateway; host 0 has no OSD. `None`: replicated pools are read at their primaries.
    pub reader_host: Option<u32>,
    /// Whether the metadata service fails during snapshots, for so long that OSDs relay the barriers.
    pub interrupts_barriers: bool,
    /// Whether metadata nodes leave lists and snapshots to a reader, as the daemon does.
    pub has_reader: bool,
    /// All that the aim `together` has drawn. Other aims name only the features that change what is checked.
    /// A gateway that only reads. The others soon wait behind their writes when they are cut off, and would see no stale read.
    pub reader: Option<u32>,
    pub features: Features,
}

impl Shape {
    pub(super) fn draw(rng: &mut Rng, aim: Aim) -> Shape {
        let replicas = if rng.permille(850) { 3 } else { 2 };
        let shared = match aim {
            Aim::IsolatePrimary | Aim::RestartGrantor | Aim::LostBoot | Aim::Splits | Aim::Sites => 800,
            Aim::LastStanding => 500,
            Aim::Migrations | Aim::MovingSnapshots | Aim::NewKeys => 600,
            _ => 300,
        };
        let has_lazy = aim == Aim::FullDisk && rng.permille(600);
        let mut shape = Shape {
            has_lazy,
            has_other_pool: false,
            sector_size: SectorSize::Bytes512,
            mds_nodes: if rng.permille(700) { 1 } else { 3 },
            osds: u32::from(replicas) + u32::from(rng.permille(150)),
            replicas,
            volumes: match has_lazy {
                true => 3,
                false if rng.permille(800) => 1,
                false => 2,
            },
            sharers: if !matches!(aim, Aim::TakeOver | Aim::DiskModes) && rng.permille(shared) { 2 } else { 1 },
            disk_bytes: match aim {
                // A lazy volume of 16 MiB, its headroom, and less than the others would like to have.
                Aim::FullDisk if has_lazy => 40 << 20,
                Aim::FullDisk => 24 << 20,
                _ => 256 << 20,
            },
            log_bytes: *rng.choose(&[1 << 20, 4 << 20]).expect("not empty"),
            index_cache_bytes: 4 << 20,
            batch_permille: *rng.choose(&[0, 300, 900]).expect("not empty"),
            load_time: rng.between(4, 15) * SECOND,
            disk_write: *rng.choose(&[20, 60, 400]).expect("not empty"),
            disk_flush: *rng.choose(&[40, 300, 3000]).expect("not empty"),
            disk_bytes_per_micro: None,
            drive: None,
            is_rotational: false,
            caches: Caches::None,
            write_through: rng.below(2) == 0,
            late_timer_permille: *rng.choose(&[0, 5, 50]).expect("not empty"),
            deletes: rng.permille(250),
            wipes: false,
            wipes_freed: false,
            growth: None,
            racks: None,
            sites: None,
            reader: None,
            reader_host: None,
            interrupts_barriers: false,
            has_reader: false,
            features: Features::default(),
            code: None,
            destage_after: 0,
        };
        // Not drawn, so that seeds go on being what they were. These have more index than memory for it; 11 has volumes that wipe as they free.
        if matches!(shape.load_time / SECOND, 4 | 7 | 10 | 11 | 13) {
            shape.index_cache_bytes = 16 << 10;
        }
        if shape.deletes && (shape.load_time / SECOND).is_multiple_of(2) {
            shape.wipes = true;
            // All of it is read several times.
            shape.disk_bytes = shape.disk_bytes.min(64 << 20);
        }
        // A wipe that has begun waits for a lost disk until an operator gives that up.
        shape.wipes &= aim != Aim::LostShards;
        wipe_freed::shape(&mut shape);
        if aim == Aim::NewKeys {
            // Each new key is followed by a wipe, which reads all of it.
            shape.disk_bytes = 64 << 20;
        }
        if aim == Aim::Shares {
            shape.volumes = 2;
        }
        if matches!(aim, Aim::Placement | Aim::LostShards) {
            shape.osds = u32::from(replicas) + 1 + u32::from(shape.disk_write == 60);
        }
        if aim == Aim::Splits {
            shape.osds = u32::from(replicas) + u32::from(rng.permille(400));
            shape.has_lazy = shape.volumes > 1;
        }
        if aim == Aim::Cluster {
            (shape.mds_nodes, shape.osds, shape.replicas) = (racks::RACKS.into(), racks::OSDS, 3);
            shape.racks = Some(racks::Racks::draw(rng));
        }
        if aim == Aim::SlowNodes {
            shape.mds_nodes = 3;
        }
        if aim == Aim::LastStanding {
            (shape.replicas, shape.osds, shape.volumes) = (3, shape.osds.max(3), 1);
            shape.reader = (shape.sharers > 1).then_some(2);
            shape.load_time += 10 * SECOND;
        }
        if aim == Aim::Sites {
            shape.draw_sites(rng);
        }
        shape.features.set(Feature::Keys, aim == Aim::NewKeys);
        shape.features.set(Feature::DiskModes, aim == Aim::DiskModes);
        shape.features.set(Feature::SlowNodes, aim == Aim::SlowNodes);
        shape.growth = splits::Growth::draw(rng, aim, &shape);
        shape.has_other_pool = migrations::draw_has_other_pool(rng, aim, &shape);
        shape
    }
}
