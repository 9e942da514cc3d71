//! What only erasure-coded pools do. What they do like any pool, the other tests show with `$ASHLAR_TEST_EC`.

use crate::support::Cluster;
use crate::support::history::{BLOCK, content};
use crate::support::nbd::{CMD_WRITE_ZEROES, Nbd};
use crate::support::tools::wait_until;
use ashlar_osd_core::erasure::Codec;
use std::os::unix::fs::FileExt;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(90);
const EIO: u32 = 5;
const ENOSPC: u32 = 28;
const MIB: u64 = 1 << 20;
const BLOCKS_PER_MIB: u64 = MIB / BLOCK as u64;

fn blocks(range: std::ops::Range<u64>, number: u64) -> Vec<u8> {
    range.flat_map(|block| content(block, number)).collect()
}

fn write(nbd: &mut Nbd, range: std::ops::Range<u64>, number: u64) -> Result<(), u32> {
    nbd.write(range.start * BLOCK as u64, &blocks(range, number)).expect("connected")
}

fn read(nbd: &mut Nbd, block: u64) -> Result<Vec<u8>, u32> {
    nbd.read(block * BLOCK as u64, BLOCK as u32).expect("connected")
}

/// The first `mib` MiB are written whole, then every seventh block by itself.
fn write_mixed(nbd: &mut Nbd, mib: u64, number: u64) {
    for first in (0..mib).map(|nth| nth * BLOCKS_PER_MIB) {
        assert_eq!(write(nbd, first..first + BLOCKS_PER_MIB, number), Ok(()));
    }
    (0..mib * BLOCKS_PER_MIB).step_by(7).for_each(|block| assert_eq!(write(nbd, block..block + 1, number + 1), Ok(())));
}

fn assert_mixed(nbd: &mut Nbd, mib: u64, number: u64) {
    for first in (0..mib).map(|nth| nth * BLOCKS_PER_MIB) {
        let expected: Vec<u8> = (first..first + BLOCKS_PER_MIB)
            .flat_map(|block| content(block, number + u64::from(block % 7 == 0)))
            .collect();
        let found = nbd.read(first * BLOCK as u64, MIB as u32).expect("connected");
        assert!(found == Ok(expected), "the MiB at block {first}: {:?}", found.map(|_| "other data"));
    }
}

impl Cluster {
    /// Until all disks together hold just so many bytes of data.
    fn wait_for_data(&self, bytes: u64) {
        wait_until("the disks hold more or less", PATIENCE, || {
            let status = self.status();
            let osds = status["osds"].as_array().expect("a list").iter();
            let data: u64 = osds.filter_map(|osd| osd["space"]["data"].as_u64()).sum();
            if data == bytes && status["overlay"]["bytes"] == 0 { Ok(()) } else { Err(status.to_string()) }
        });
    }

    /// Damages this shard, on whichever disk it is; says of which OSD.
    fn rot(&self, osds: u32, shard: &[u8]) -> u32 {
        let mut piece = vec![0; MIB as usize];
        for osd in 1..=osds {
            let path = self.dir().join(format!("osd.{osd}/disk"));
            let disk = std::fs::File::options().read(true).write(true).open(path).expect("ours");
            let mut at = 0;
            while let Ok(next) = rustix::fs::seek(&disk, rustix::fs::SeekFrom::Data(at)) {
                let len = disk.read_at(&mut piece, next).expect("within the disk");
                if let Some(nth) = piece[..len].chunks(BLOCK).position(|block| block == shard) {
                    disk.write_all_at(b"rotten", next + (nth * BLOCK) as u64 + 99).expect("within the disk");
                    disk.sync_all().expect("written");
                    return osd;
                }
                at = next + len as u64;
            }
        }
        panic!("no disk has the shard");
    }
}

#[test]
fn cold_data_takes_half_as_much_again_and_survives_the_loss_of_any_m_osds() {
    let cluster = Cluster::up(&["--ec", "4+2", "--osd-size", "512MiB"]);
    let mut nbd = Nbd::connect(&cluster.volume("v", "64MiB").address, "v").expect("served");
    write_mixed(&mut nbd, 8, 1);
    cluster.wait_for_data(12 * MIB);
    for (lost, number) in [(["1", "2"], 3), (["3", "6"], 5)] {
        lost.iter().for_each(|osd| drop(cluster.ok(&["osd", "kill", osd])));
        assert_mixed(&mut nbd, 8, number - 2);
        write_mixed(&mut nbd, 8, number);
        lost.iter().for_each(|osd| drop(cluster.ok(&["osd", "start", osd])));
        cluster.wait_in_sync(PATIENCE);
    }
    assert_mixed(&mut nbd, 8, 5);
    cluster.ok(&["scrub", "--deep", "--wait"]);
    cluster.ok(&["down"]);
    cluster.fsck_all();
}

#[test]
fn m_rotten_shards_are_repaired_and_one_more_costs_just_the_blocks_that_are_hit() {
    let cluster = Cluster::up(&["--ec", "2+1", "--osd-size", "512MiB"]);
    let mut nbd = Nbd::connect(&cluster.volume("v", "64MiB").address, "v").expect("served");
    // With one number for all, the parity of one row would be the data of another.
    let data = |block: u64| content(block, 1 << block);
    assert_eq!(nbd.write(0, &(0..8).flat_map(data).collect::<Vec<u8>>()).expect("connected"), Ok(()));
    let parity = |first: u64| {
        let mut parity = vec![0; BLOCK];
        Codec::new("2+1".parse().expect("a code")).encode(&[&data(first), &data(first + 1)], &mut [&mut parity]);
        parity
    };
    cluster.rot(3, &data(1));
    assert!(read(&mut nbd, 1) == Ok(data(1)));
    // Nobody reads parity but a scrub.
    cluster.rot(3, &parity(2));
    cluster.ok(&["scrub", "--deep", "--wait"]);
    assert!(cluster.logs().contains("the shard of row 1 of"), "the repair is told");
    for shard in [data(0), data(3), data(5), parity(4)] {
        cluster.rot(3, &shard);
    }
    for block in 0..8 {
        assert!(read(&mut nbd, block) == if block == 5 { Err(EIO) } else { Ok(data(block)) }, "block {block}");
    }
    assert_eq!(write(&mut nbd, 5..6, 2), Ok(()));
    assert!(read(&mut nbd, 5) == Ok(content(5, 2)));
}

#[test]
fn a_lost_disk_is_made_anew_although_a_row_cannot_be_decoded() {
    let cluster = Cluster::up(&["--osds", "4", "--ec", "2+1", "--osd-size", "512MiB"]);
    let mut nbd = Nbd::connect(&cluster.volume("v", "64MiB").address, "v").expect("served");
    let data = |block: u64| content(block, 1 << block);
    assert_eq!(nbd.write(0, &(0..8).flat_map(data).collect::<Vec<u8>>()).expect("connected"), Ok(()));
    let [lost, other] = [4, 5].map(|block| cluster.rot(4, &data(block)).to_string());
    cluster.ok(&["osd", "kill", &lost]);
    cluster.ok(&["osd", "out", &lost]);
    wait_until("the damage is not told", PATIENCE, || {
        let problems = cluster.status()["problems"].to_string();
        if problems.contains("damaged blocks are left in") { Ok(()) } else { Err(problems) }
    });
    cluster.wait_in_sync(PATIENCE);
    cluster.ok(&["osd", "kill", &other]);
    for block in 0..8 {
        assert!(read(&mut nbd, block) == if block / 2 == 2 { Err(EIO) } else { Ok(data(block)) }, "block {block}");
    }
}

#[test]
fn an_outdated_member_saves_all_but_what_it_missed_when_a_second_disk_is_lost() {
    let cluster = Cluster::up(&["--osds", "3", "--ec", "2+1", "--osd-size", "512MiB"]);
    let mut nbd = Nbd::connect(&cluster.volume("v", "64MiB").address, "v").expect("served");
    (0..16).for_each(|mib| assert_eq!(write(&mut nbd, mib * BLOCKS_PER_MIB..(mib + 1) * BLOCKS_PER_MIB, 1), Ok(())));
    // A member keeps what its log has as committed: a scrub tells it, and the next write takes that to its disk.
    cluster.ok(&["scrub", "--wait"]);
    assert_eq!(write(&mut nbd, 0..2, 1), Ok(()));
    cluster.ok(&["osd", "kill", "1"]);
    let missed = [0..4 * BLOCKS_PER_MIB, 9 * BLOCKS_PER_MIB..9 * BLOCKS_PER_MIB + 16];
    missed.iter().for_each(|range| assert_eq!(write(&mut nbd, range.clone(), 2), Ok(())));
    cluster.ok(&["osd", "kill", "2"]);
    cluster.ok(&["osd", "start", "1"]);
    wait_until("the refusal does not say the way out", PATIENCE, || {
        let refusal = cluster.fails(&["osd", "remove", "2", "--force"]);
        if refusal.contains("--accept-data-loss") { Ok(()) } else { Err(refusal) }
    });
    cluster.ok(&["osd", "remove", "2", "--force", "--accept-data-loss"]);
    cluster.ok(&["up", "--osds", "3"]);
    cluster.wait_in_sync(2 * PATIENCE);
    assert!(cluster.status()["problems"].to_string().contains("more shards were lost"));
    let mut lost = Vec::new();
    for block in (0..16 * BLOCKS_PER_MIB).step_by(5) {
        let is_missed = missed.iter().any(|range| range.contains(&block));
        match read(&mut nbd, block) {
            Err(EIO) if is_missed => lost.push(block),
            found => assert!(found == Ok(content(block, 1 + u64::from(is_missed))), "block {block}: {:?}", found.err()),
        }
    }
    assert!(!lost.is_empty());
    missed.iter().for_each(|range| assert_eq!(write(&mut nbd, range.clone(), 3), Ok(())));
    wait_until("the loss is still told", PATIENCE, || {
        crate::support::run(&mut cluster.command(&["scrub", "--deep", "--wait"]));
        let problems = cluster.status()["problems"].to_string();
        if problems.contains("shards were lost") || problems.contains("blocks are left") {
            Err(problems)
        } else {
            Ok(())
        }
    });
    cluster.ok(&["osd", "kill", "3"]);
    assert!(lost.into_iter().all(|block| read(&mut nbd, block) == Ok(content(block, 3))));
}

#[test]
fn a_full_pool_refuses_writes_and_takes_them_again_after_a_discard() {
    let cluster = Cluster::up(&["--ec", "2+1", "--osd-size", "128MiB"]);
    let mut nbd = Nbd::connect(&cluster.volume("v", "1GiB").address, "v").expect("served");
    let mut full_at = 0;
    while write(&mut nbd, full_at..full_at + BLOCKS_PER_MIB, 1).is_ok() {
        full_at += BLOCKS_PER_MIB;
    }
    assert_eq!(write(&mut nbd, full_at..full_at + 16 * BLOCKS_PER_MIB, 1), Err(ENOSPC));
    // More than the overlay of their PG holds: each is taken or refused, none waits for ever.
    for block in (0..1024).step_by(2) {
        assert!(matches!(write(&mut nbd, block..block + 1, 2), Ok(()) | Err(ENOSPC)));
    }
    nbd.send(CMD_WRITE_ZEROES, 0, 0, 32 * MIB as u32, &[]).expect("connected");
    assert_eq!(nbd.receive().expect("connected").1, 0);
    wait_until("no space has come back", PATIENCE, || {
        write(&mut nbd, full_at..full_at + 8 * BLOCKS_PER_MIB, 1).map_err(|error| error.to_string())
    });
    assert!(read(&mut nbd, full_at - 1) == Ok(content(full_at - 1, 1)));
}

#[test]
fn codes_that_do_not_fit_are_refused_with_the_way_out() {
    let cluster = Cluster::up(&["--osds", "3", "--ec", "2+1", "--osd-size", "128MiB"]);
    let create = |options: &str| cluster.fails(&format!("pool create p {options}").split(' ').collect::<Vec<_>>());
    assert!(create("--ec 17+2").contains("2 to 16 data"));
    assert!(create("--ec 2+2").contains("--degraded-ok"));
    assert!(create("--ec 2+1 --failure-domain host").contains("needs 3 hosts"));
    assert!(create("--ec 4+2 --degraded-ok").contains("4 to work at all"));
    for change in [["--ec", "4+2"], ["--replicas", "4"], ["--min-size", "1"]] {
        assert!(cluster.fails(&[&["pool", "set", "default"], &change[..]].concat()).contains("ashlar volume migrate"));
    }
}

#[test]
fn a_pool_that_begins_with_too_few_osds_gets_its_other_shards_when_there_are_more() {
    let cluster = Cluster::up(&["--osds", "3", "--ec", "2+1", "--osd-size", "512MiB"]);
    assert!(cluster.ok(&["pool", "create", "p", "--ec", "2+2", "--degraded-ok"]).contains("degraded from the start"));
    cluster.ok(&["volume", "create", "v", "--size", "64MiB", "--pool", "p"]);
    let mut nbd = Nbd::connect(&cluster.attach(&["v"]).address, "v").expect("served");
    write_mixed(&mut nbd, 4, 1);
    cluster.up_again(&["--osds", "4", "--osd-size", "512MiB"]);
    cluster.wait_for_data(8 * MIB);
    cluster.wait_in_sync(PATIENCE);
    ["1", "2"].iter().for_each(|osd| drop(cluster.ok(&["osd", "kill", osd])));
    assert_mixed(&mut nbd, 4, 1);
}
