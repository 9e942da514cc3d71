//! Discards of whole thin volumes, as mkfs and blkdiscard send them: most chunks are left out, and never one that has data.

use ashlar_test_kit::nbd::{CMD_TRIM, CMD_WRITE_ZEROES};
use ashlar_test_kit::{Cluster, Nbd};

const SIZE: u64 = 64 << 30;
const PIECE: u32 = 1 << 31;
/// A whole row of an erasure-coded pool too, which is stored otherwise than a block.
const MIB: u32 = 1 << 20;

fn write(nbd: &mut Nbd, places: &[u64]) {
    for (at, len) in places.iter().zip([MIB, 512].into_iter().cycle()) {
        nbd.must_write(*at, &vec![7; len as usize]);
    }
}

fn has_data(nbd: &mut Nbd, at: u64) -> bool {
    nbd.must_read(at, MIB).iter().any(|byte| *byte != 0)
}

/// All of the volume but its first `kept` bytes.
fn clear(nbd: &mut Nbd, command: u16, kept: u64) {
    for at in (kept..nbd.size).step_by(PIECE as usize) {
        nbd.must_run(command, at, (nbd.size - at).min(PIECE.into()) as u32);
    }
}

#[test]
fn a_discard_of_a_large_volume_finds_what_lies_in_it_in_its_snapshots_and_in_its_base() {
    let cluster = Cluster::up(&[]);
    let address = cluster.volume("v", "1GiB").address;
    let connect = |name| Nbd::open(&address, name);
    let old = [0, 8 << 20, 300 << 20, 1023 << 20];
    write(&mut connect("v"), &old);
    cluster.ok(&["snapshot", "create", "v@s"]);
    cluster.ok(&["volume", "clone", "v@s", "c"]);
    cluster.attach(&["c"]);
    let new = [500 << 20, 3 << 30, 37 << 30, SIZE - u64::from(MIB)];
    for (name, command) in [("v", CMD_TRIM), ("c", CMD_WRITE_ZEROES)] {
        cluster.ok(&["volume", "extend", name, "--size", "64GiB"]);
        let mut nbd = connect(name);
        assert_eq!(nbd.size, SIZE);
        write(&mut nbd, &new);
        assert!(old.iter().chain(&new).all(|at| has_data(&mut nbd, *at)));
        clear(&mut nbd, command, MIB.into());
        let left: Vec<u64> = old.into_iter().chain(new).filter(|at| has_data(&mut nbd, *at)).collect();
        assert_eq!(left, [0], "{name}");
    }
}
