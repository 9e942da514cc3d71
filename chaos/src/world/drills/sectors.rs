//! Volumes with 4096-byte sectors. Each gateway checks the sector size of what it opens, also of snapshots and clones.

use super::*;
use ashlar_types::SectorSize;

#[test]
fn volumes_keep_their_4096_byte_sectors_through_faults_clones_resizes_and_migrations() {
    for (seed, aim) in seeds_for([Aim::PowerLoss, Aim::Clones, Aim::TakeOver, Aim::Migrations]) {
        let mut world = World::shaped(seed, Options { aim: Some(aim), ..Options::default() }, |shape, load| {
            (shape.sector_size, load.partial_permille, load.compares) = (SectorSize::Bytes4096, 0, None);
        });
        assert_eq!(world.run(), Ok(()), "seed {seed}, {aim}");
    }
}
