//! Volumes that migrate with their snapshots, clones, backups and mirrors.

use super::*;
use crate::support::sites::Sites;

fn stored_bytes(site: &Cluster, volume: &str) -> usize {
    let space = &site.json_line(&format!("volume show {volume}"))["space"];
    ["live", "snapshots", "shared", "garbage"].iter().map(|part| number(&space[part])).sum()
}

#[test]
fn a_pool_moves_to_an_erasure_code_with_all_its_history() {
    let site = &Cluster::up(&[]);
    let (mut db, mut snapshots) = (Model::create(site, "db", 13 * MIB + 512), Vec::new());
    for (round, name) in ["a", "b", "c"].into_iter().enumerate() {
        db.write(site, 3 * round * MIB + 512, 5 * MIB);
        db.trim(site, round * MIB, MIB + 4 * KIB);
        site.ok_line(&format!("snapshot create db@{name}"));
        snapshots.push((format!("db@{name}"), db.clone()));
    }
    // The snapshot `c` is on a branch from here on, and the volume's last chunk has nothing but zeroes in its layer.
    site.ok_line("snapshot revert db@b");
    db = snapshots[1].1.clone();
    db.write(site, 12 * MIB, MIB + 512);
    site.ok_line("backup create db");
    db.trim(site, 12 * MIB, MIB);
    site.ok_line("volume clone db@a web");
    let mut web = Model { name: "web", ..snapshots[0].1.clone() };
    web.write(site, 2 * MIB, 8 * KIB);
    site.ok_line("snapshot create web@own");
    let (mut reader, changes) = (site.open("db@c"), site.json_line("snapshot diff db@a db@b"));

    site.ok_line("pool create coded --ec 2+1");
    refused(site, "pool migrate default --to default", "another pool");
    refused(site, "pool migrate default --to none", "does not exist");
    assert_eq!(site.json_line("pool migrate default --to coded")["volumes"], serde_json::json!(["web", "db"]));

    let read = reader.must_read(6 * MIB as u64, MIB as u32);
    assert!(read == snapshots[2].1.bytes[6 * MIB..7 * MIB], "an attached snapshot follows its volume");
    site.ok_line("volume detach db@c");
    site.wait_until_ok("the old pool keeps something", TIMEOUT, &["pool", "delete", "default"]);
    db.check(site);
    web.check(site);
    web.check_disk(site, "web@own");
    snapshots.iter().for_each(|(disk, model)| model.check_disk(site, disk));
    assert_eq!(site.json_line("snapshot diff db@a db@b"), changes);
    assert!(
        number(&site.json_line("backup create db")["read_bytes"]) <= 4 * MIB,
        "only the piece that has changed is read"
    );
}

#[test]
fn both_sides_of_a_mirror_migrate_and_it_goes_on_with_differences() {
    let Sites { east, west } = &Sites::up();
    let mut db = Model::create(east, "db", 12 * MIB);
    db.write(east, 0, 10 * MIB);
    east.ok_line("mirror enable db --peer west --rpo 1h --wait");
    db.write(east, MIB, MIB);
    db.trim(east, 4 * MIB, MIB);
    // Both layers are still there: 10 MiB below the point, and 1 MiB above it.
    wait_until("the OSD has not reported its space", TIMEOUT, || match stored_bytes(east, "db") {
        bytes if bytes == 11 * MIB => Ok(()),
        bytes => Err(bytes.to_string()),
    });
    for site in [east, west] {
        site.ok_line("pool create other --replicas 1");
        site.ok_line("volume migrate db --pool other");
    }
    wait_until("the volume takes other space than before", TIMEOUT, || match stored_bytes(east, "db") {
        bytes if bytes == 11 * MIB => Ok(()),
        bytes => Err(bytes.to_string()),
    });

    east.ok_line("mirror sync db");
    db.check(west);
    let last = &status(west, "db")["last_transfer"];
    assert!((MIB..MIB * 105 / 100).contains(&number(&last["link_bytes"])), "{last}");
    east.ok_line("mirror switchover db");
    db.write(west, 9 * MIB, KIB);
    east.ok_line("mirror switchover db");
    db.check(east);
}
