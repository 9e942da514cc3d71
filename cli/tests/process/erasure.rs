//! What only erasure-coded pools do. What they do like any pool, the other tests show with `$ASHLAR_TEST_EC`.

use crate::support::advice;
use ashlar_osd_core::erasure::Codec;
use ashlar_test_kit::history::{BLOCK, content};
use ashlar_test_kit::nbd::{CMD_WRITE_ZEROES, ENOSPC};
use ashlar_test_kit::{Cluster, MIB, Nbd, wait_until};
use ashlar_types::erasure::Code;
use serde_json::Value;
use std::os::unix::fs::FileExt;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(90);
const EIO: u32 = 5;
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
pub fn write_mixed(nbd: &mut Nbd, mib: u64, number: u64) {
    for first in (0..mib).map(|nth| nth * BLOCKS_PER_MIB) {
        assert_eq!(write(nbd, first..first + BLOCKS_PER_MIB, number), Ok(()));
    }
    (0..mib * BLOCKS_PER_MIB).step_by(7).for_each(|block| assert_eq!(write(nbd, block..block + 1, number + 1), Ok(())));
}

pub fn assert_mixed(nbd: &mut Nbd, mib: u64, number: u64) {
    for first in (0..mib).map(|nth| nth * BLOCKS_PER_MIB) {
        let expected: Vec<u8> = (first..first + BLOCKS_PER_MIB)
            .flat_map(|block| content(block, number + u64::from(block % 7 == 0)))
            .collect();
        let found = nbd.read(first * BLOCK as u64, MIB as u32).expect("connected");
        assert!(found == Ok(expected), "the MiB at block {first}: {:?}", found.map(|_| "other data"));
    }
}

/// Until all disks together hold just so many bytes of data.
fn wait_for_data(cluster: &Cluster, bytes: u64) {
    wait_until("the disks hold more or less", PATIENCE, || {
        let status = cluster.status();
        let osds = status["osds"].as_array().expect("a list").iter();
        let data: u64 = osds.filter_map(|osd| osd["space"]["data"].as_u64()).sum();
        if data == bytes && status["overlay"]["bytes"] == 0 { Ok(()) } else { Err(status.to_string()) }
    });
}

/// Damages these shards, on whichever disks they are; says of which OSD each.
fn rot_all(cluster: &Cluster, osds: u32, shards: &[Vec<u8>]) -> Vec<u32> {
    let (mut piece, mut found) = (vec![0; MIB as usize], vec![None; shards.len()]);
    for osd in 1..=osds {
        let path = cluster.dir().join(format!("osd.{osd}/disk"));
        let disk = std::fs::File::options().read(true).write(true).open(path).expect("ours");
        let mut at = 0;
        while let Ok(next) = rustix::fs::seek(&disk, rustix::fs::SeekFrom::Data(at)) {
            let len = disk.read_at(&mut piece, next).expect("within the disk");
            for (nth, block) in piece[..len].chunks(BLOCK).enumerate() {
                if let Some(shard) = shards.iter().position(|shard| shard == block) {
                    disk.write_all_at(b"rotten", next + (nth * BLOCK) as u64 + 99).expect("within the disk");
                    found[shard] = Some(osd);
                }
            }
            at = next + len as u64;
        }
        disk.sync_all().expect("written");
    }
    found.into_iter().map(|osd| osd.expect("a disk has the shard")).collect()
}

fn recoded_rows(cluster: &Cluster) -> u64 {
    let status = cluster.status();
    status["osds"].as_array().expect("a list").iter().filter_map(|osd| osd["space"]["recoded_rows"].as_u64()).sum()
}

fn wait_until_merged(cluster: &Cluster, volume: &str) {
    cluster.wait_for("the layers are not merged", PATIENCE, &["volume", "show", volume], |shown| {
        ["layers", "merges"].map(|list| shown[list].as_array().map_or(0, Vec::len)) == [1, 0]
    });
}

#[test]
fn cold_data_takes_half_as_much_again_and_survives_the_loss_of_any_m_osds() {
    let cluster = Cluster::up(&["--ec", "4+2", "--osd-size", "512MiB"]);
    let mut nbd = cluster.volume("v", "64MiB").connect();
    write_mixed(&mut nbd, 8, 1);
    wait_for_data(&cluster, 12 * MIB);
    for (lost, number) in [(["1", "2"], 3), (["3", "6"], 5)] {
        lost.iter().for_each(|osd| drop(cluster.ok(&["osd", "kill", osd])));
        assert_mixed(&mut nbd, 8, number - 2);
        cluster.ok(&["osd", "start", lost[0]]);
        write_mixed(&mut nbd, 8, number);
        cluster.ok(&["osd", "start", lost[1]]);
        cluster.wait_in_sync(PATIENCE);
    }
    assert_mixed(&mut nbd, 8, 5);
    cluster.ok(&["scrub", "--deep", "--wait"]);
    cluster.ok(&["down"]);
    cluster.fsck_all();
}

/// Each row has another choice of shards damaged: any `m` of them, or any `m + 1`.
fn rot_any(code: &str) {
    let cluster = Cluster::up(&["--ec", code, "--osd-size", "128MiB"]);
    let mut nbd = cluster.volume("v", "64MiB").connect();
    let code: Code = code.parse().expect("a code");
    let (k, m) = (u64::from(code.data()), u32::from(code.parity()));
    let choices = |count| (0..1u32 << code.shards()).filter(move |bits| bits.count_ones() == count);
    let choices: Vec<u32> = choices(m).chain(choices(m + 1)).collect();
    // No two shards are alike, as the parity of regular data would be.
    let data = |block: u64| content(block, (block + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23));
    let all = 0..choices.len() as u64 * k;
    assert_eq!(nbd.write(0, &all.clone().flat_map(data).collect::<Vec<u8>>()).expect("connected"), Ok(()));
    let rot = |count| {
        let mut shards = Vec::new();
        for (row, bits) in (0..).zip(&choices).filter(|(_, bits)| bits.count_ones() == count) {
            let stripe = stripe(code, (row * k..(row + 1) * k).map(data).collect());
            shards.extend((0..).zip(stripe).filter(|(position, _)| bits >> position & 1 == 1).map(|(_, shard)| shard));
        }
        rot_all(&cluster, code.shards().into(), &shards).len()
    };
    // A scrub waits only so long for repairs. Gives how many all of them have seen.
    let scrub_until_whole = || {
        let mut repaired = 0;
        wait_until("damage is left", PATIENCE, || {
            let said = cluster.run(&["scrub", "--deep", "--wait", "--json"]).stdout;
            let report: Value = serde_json::from_str(&said).expect("a report");
            assert_eq!(report["mismatches"], 0, "{report}");
            repaired += report["repaired_blocks"].as_u64().expect("a number");
            if report["unrepaired_blocks"] == 0 { Ok(()) } else { Err(said) }
        });
        repaired
    };

    // A scrub finds and mends them, parity too, which nobody else reads. That each is back shows when it is damaged again.
    let damaged = rot(m) as u64;
    assert!((1..=damaged).contains(&scrub_until_whole()));
    assert!(cluster.logs().contains("the shard of row 1 of"), "the repair is told");

    rot(m);
    rot(m + 1);
    let is_lost = |block: &u64| {
        let bits = choices[(block / k) as usize];
        bits.count_ones() > m && bits >> (block % k) & 1 == 1
    };
    for block in all.clone() {
        assert!(read(&mut nbd, block) == if is_lost(&block) { Err(EIO) } else { Ok(data(block)) }, "block {block}");
    }
    all.clone().filter(is_lost).for_each(|block| assert_eq!(write(&mut nbd, block..block + 1, 2), Ok(())));
    scrub_until_whole();
    for block in all {
        assert!(read(&mut nbd, block) == Ok(if is_lost(&block) { content(block, 2) } else { data(block) }));
    }
}

fn stripe(code: Code, mut shards: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let mut parity = vec![vec![0; BLOCK]; code.parity().into()];
    let data: Vec<&[u8]> = shards.iter().map(Vec::as_slice).collect();
    Codec::new(code).encode(&data, &mut parity.iter_mut().map(Vec::as_mut_slice).collect::<Vec<_>>());
    shards.append(&mut parity);
    shards
}

#[test]
fn any_rotten_shard_of_2_plus_1_is_repaired_and_two_cost_just_the_blocks_that_are_hit() {
    rot_any("2+1");
}

#[test]
fn any_two_rotten_shards_of_4_plus_2_are_repaired_and_three_cost_just_the_blocks_that_are_hit() {
    rot_any("4+2");
}

#[test]
fn rows_are_destaged_beside_one_that_cannot_be_decoded_and_that_one_when_it_is_written() {
    let cluster = Cluster::up(&["--ec", "2+1", "--osd-size", "128MiB"]);
    let mut nbd = cluster.volume("v", "64MiB").connect();
    let data = |block: u64| content(block, 1 << block);
    assert_eq!(nbd.write(0, &(0..8).flat_map(data).collect::<Vec<u8>>()).expect("connected"), Ok(()));
    rot_all(&cluster, 3, &[data(4), data(5)]);
    (0..8).step_by(2).for_each(|block| assert_eq!(write(&mut nbd, block..block + 1, 3), Ok(())));
    wait_until("not just one block stays in the overlay", PATIENCE, || {
        let overlay = &cluster.status()["overlay"];
        if overlay["bytes"] == BLOCK { Ok(()) } else { Err(overlay.to_string()) }
    });
    let expected = |block: u64| if block % 2 == 1 && block != 5 { data(block) } else { content(block, 3) };
    for block in 0..8 {
        assert!(read(&mut nbd, block) == if block == 5 { Err(EIO) } else { Ok(expected(block)) }, "block {block}");
    }
    assert_eq!(write(&mut nbd, 5..6, 3), Ok(()));
    wait_for_data(&cluster, 12 * BLOCK as u64);
    (0..8).for_each(|block| assert!(read(&mut nbd, block) == Ok(expected(block)), "block {block}"));
}

#[test]
fn a_lost_disk_is_made_anew_although_a_row_cannot_be_decoded() {
    let cluster = Cluster::up(&["--osds", "4", "--ec", "2+1", "--osd-size", "512MiB"]);
    let mut nbd = cluster.volume("v", "64MiB").connect();
    let data = |block: u64| content(block, 1 << block);
    assert_eq!(nbd.write(0, &(0..8).flat_map(data).collect::<Vec<u8>>()).expect("connected"), Ok(()));
    let [lost, other] = [4, 5].map(|block| rot_all(&cluster, 4, &[data(block)])[0].to_string());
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
    let mut nbd = cluster.volume("v", "64MiB").connect();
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
    let problem = advice::problem(&cluster, "DATA_LOST", "");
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
        cluster.run(&advice::printed(&problem, "ashlar scrub"));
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

fn fill_and_delete(code: &str) {
    let cluster = Cluster::up(&["--ec", code, "--osd-size", "128MiB"]);
    let mut nbd = cluster.volume("v", "1GiB").connect();
    let mut other = cluster.volume("other", "64MiB").connect();
    write_mixed(&mut other, 8, 1);
    cluster.ok(&["snapshot", "create", "other@s"]);
    (0..64).step_by(5).for_each(|block| assert_eq!(write(&mut other, block..block + 1, 7), Ok(())));
    let mut full_at = 0;
    while write(&mut nbd, full_at..full_at + BLOCKS_PER_MIB, 1).is_ok() {
        full_at += BLOCKS_PER_MIB;
    }
    assert_eq!(write(&mut nbd, full_at..full_at + 16 * BLOCKS_PER_MIB, 1), Err(ENOSPC));
    // Far more than the overlay of their PG holds, and than is left: each is taken or refused, none waits for ever.
    let first = full_at.next_multiple_of(1024) + 8192;
    let mut answers = (first..first + 64 * BLOCKS_PER_MIB).step_by(4).map(|at| write(&mut nbd, at..at + 1, 2));
    assert_eq!(answers.find(Result::is_err), Some(Err(ENOSPC)));
    assert!(answers.take(256).all(|answer| matches!(answer, Ok(()) | Err(ENOSPC))));

    // Its rows that both layers share need room to be encoded anew.
    cluster.ok(&["snapshot", "delete", "other@s"]);
    wait_until_merged(&cluster, "other");
    assert!(read(&mut other, 5) == Ok(content(5, 7)) && read(&mut other, 6) == Ok(content(6, 1)));
    nbd.must_run(CMD_WRITE_ZEROES, 0, 32 * MIB as u32);
    wait_until("no space has come back", PATIENCE, || {
        write(&mut nbd, full_at..full_at + 8 * BLOCKS_PER_MIB, 1).map_err(|error| error.to_string())
    });
    assert!(read(&mut nbd, full_at - 1) == Ok(content(full_at - 1, 1)));
    while write(&mut nbd, full_at..full_at + BLOCKS_PER_MIB, 1).is_ok() {
        full_at += BLOCKS_PER_MIB;
    }
    drop(nbd);
    cluster.ok(&["volume", "detach", "v"]);
    cluster.ok(&["volume", "delete", "v", "--now"]);
    wait_for_data(&cluster, 12 * MIB);
}

#[test]
fn a_full_pool_of_2_plus_1_refuses_writes_and_deletes_work() {
    fill_and_delete("2+1");
}

#[test]
fn a_full_pool_of_4_plus_2_refuses_writes_and_deletes_work() {
    fill_and_delete("4+2");
}

#[test]
fn a_merge_encodes_anew_only_the_rows_that_both_layers_share() {
    let cluster = Cluster::up(&["--ec", "2+1", "--osd-size", "128MiB"]);
    let mut nbd = cluster.volume("v", "64MiB").connect();
    assert_eq!(write(&mut nbd, 0..BLOCKS_PER_MIB, 1), Ok(()));
    cluster.ok(&["snapshot", "create", "v@s"]);
    // Ten rows whole, and a half of three others.
    [0..20, 31..32, 40..41, 77..78].into_iter().for_each(|range| assert_eq!(write(&mut nbd, range, 2), Ok(())));
    cluster.ok(&["snapshot", "delete", "v@s"]);
    wait_until_merged(&cluster, "v");
    // Heartbeats from before the snapshot have the same sum of data.
    wait_until("no row is told", PATIENCE, || if recoded_rows(&cluster) > 0 { Ok(()) } else { Err(String::new()) });
    wait_for_data(&cluster, 3 * MIB / 2);
    assert_eq!(recoded_rows(&cluster), 3);
    assert!(cluster.ok(&["status"]).contains("overlay  0B of at most 4MiB is not erasure-coded yet\n"));
}

#[test]
fn a_volume_gets_another_code_by_migrating() {
    let cluster = Cluster::up(&["--osds", "4", "--ec", "2+1", "--osd-size", "256MiB"]);
    cluster.ok(&["pool", "create", "wide", "--ec", "3+1"]);
    let mut nbd = cluster.volume("v", "64MiB").connect();
    write_mixed(&mut nbd, 3, 1);
    cluster.ok(&["volume", "migrate", "v", "--pool", "wide"]);
    wait_for_data(&cluster, 4 * MIB);
    cluster.ok(&["osd", "kill", "2"]);
    assert_mixed(&mut nbd, 3, 1);
}

#[test]
fn codes_that_do_not_fit_are_refused_with_the_way_out() {
    let cluster = Cluster::up(&["--osds", "3", "--ec", "2+1", "--osd-size", "128MiB"]);
    let create = |options: &str| cluster.fails(&format!("pool create p {options}").split(' ').collect::<Vec<_>>());
    assert!(create("--ec 17+2").contains("2 to 16 data"));
    assert!(create("--ec 2+2").contains("--degraded-ok"));
    assert!(create("--ec 2+1 --failure-domain host").contains("needs 3 hosts"));
    assert!(create("--ec 4+2 --degraded-ok").contains("4 to work at all"));
    for change in [["--ec", "4+2"], ["--replicas", "4"]] {
        cluster.refuses(&[&["pool", "set", "default"], &change[..]].concat(), "ashlar volume migrate");
    }
    cluster.refuses(&["pool", "set", "default", "--min-size", "1"], "must be 2 to 3");
    assert!(create("--ec 2+1 --min-size 4").contains("must be 2 to 3"));
}

#[test]
fn a_pool_that_begins_with_too_few_osds_gets_its_other_shards_when_there_are_more() {
    let cluster = Cluster::up(&["--osds", "3", "--ec", "2+1", "--osd-size", "512MiB"]);
    assert!(cluster.ok(&["pool", "create", "p", "--ec", "2+2", "--degraded-ok"]).contains("starts degraded"));
    cluster.ok(&["volume", "create", "v", "--size", "64MiB", "--pool", "p"]);
    let mut nbd = cluster.open("v");
    write_mixed(&mut nbd, 4, 1);
    cluster.up_again(&["--osds", "4", "--osd-size", "512MiB"]);
    wait_for_data(&cluster, 8 * MIB);
    cluster.wait_in_sync(PATIENCE);
    ["1", "2"].iter().for_each(|osd| drop(cluster.ok(&["osd", "kill", osd])));
    assert_mixed(&mut nbd, 4, 1);
}
