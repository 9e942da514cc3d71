//! Mirrors whose pools run out of space.

use super::*;
use crate::support::advice;
use crate::support::sites::Sites;

const SMALL: &[&str] = &["--osds", "1", "--osd-size", "128MiB"];

/// Faster than [`Model::write`], because the data repeats.
fn fill(model: &mut Model, site: &Cluster, len: usize, byte: u8) {
    model.bytes[..len].fill(byte);
    let mut nbd = site.open(model.name);
    for (at, piece) in (0..).step_by(MIB).zip(model.bytes[..len].chunks(MIB)) {
        nbd.must_write(at, piece);
    }
    site.ok(&["volume", "detach", model.name]);
}

#[test]
fn a_point_that_does_not_fit_frees_its_space_and_is_replaced() {
    let Sites { east, west } = &Sites::with(&["--osds", "1"], SMALL);
    let (mut db, mut own) = (Model::create(east, "db", 64 * MIB), Model::create(west, "own", 16 * MIB));
    fill(&mut db, east, 64 * MIB, 1);
    east.ok_line("mirror enable db --peer west --rpo 1h --wait");
    fill(&mut db, east, 64 * MIB, 2);
    refused(east, "mirror sync db --timeout 1", "no progress");
    wait_for(west, "mirror status db", |db| db["transfer_bytes"] == 0 && db["local_error"].is_string());
    let problem = advice::problem(west, "MIRROR_FAILING", "east");
    assert!(problem.to_string().contains("pool is full"), "{problem}");
    wait_until("the space is not freed", TIMEOUT, || match west.used_bytes() {
        used if used < 90 * MIB as u64 => Ok(()),
        used => Err(used.to_string()),
    });
    fill(&mut own, west, 16 * MIB, 3);

    db.trim(east, 0, 64 * MIB);
    db.write(east, 0, 64 * KIB);
    east.ok_line("mirror sync db");
    advice::wait_until_gone(west, &problem);
    db.check(west);
}

#[test]
fn a_split_brain_ends_although_the_losing_side_s_pool_is_full() {
    let Sites { east, west } = &Sites::with(SMALL, &["--osds", "1"]);
    let mut db = Model::create(east, "db", 64 * MIB);
    east.ok_line("mirror enable db --peer west --rpo 1h --wait");
    west.ok_line("mirror failover db --force");
    // There is no room to reserve the volume's size again above its last point.
    east.ok_line("volume set db --provision lazy");
    fill(&mut db.clone(), east, 64 * MIB, 1);
    fill(&mut db, west, 64 * MIB, 2);
    wait_for_state(east, "db", "split-brain");

    east.ok_line("mirror demote db");
    wait_for_state(east, "db", "diverged");
    refused(east, "mirror resync db --timeout 1", "no progress");
    let stuck = wait_for(east, "mirror status db", |db| db["kept_snapshots"][0].is_string());
    east.ok_line(&format!("snapshot delete db@{}", text(&stuck["kept_snapshots"][0])));
    east.ok_line("mirror resync db");
    db.check(east);
}
