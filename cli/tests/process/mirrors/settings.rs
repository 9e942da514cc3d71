//! The settings of a volume travel with its replica.

use super::*;
use crate::support::sites::Sites;

#[test]
fn wiping_qos_labels_and_sectors_reach_the_replica_and_return_after_a_switchover() {
    let Sites { east, west } = &Sites::up();
    let wait_for_settings = |from: &Cluster, to: &Cluster| {
        let wanted = from.json_line("volume show db");
        let keys = ["wipe_freed", "qos", "labels", "sector_size"];
        assert!(keys.iter().all(|key| !wanted[key].is_null()), "{wanted}");
        wait_for(to, "volume show db", |found| keys.iter().all(|key| found[key] == wanted[key]));
    };
    east.ok_line("volume create db --size 1MiB --sector-size 4096 --wipe-freed");
    east.ok_line("qos set db write_iops_sec=500");
    east.ok_line("volume label db tier=gold");
    east.ok_line("mirror enable db --peer west --rpo 1h --wait");
    wait_for_settings(east, west);

    // The volume is idle, so no point carries these.
    east.ok_line("qos set db write_iops_sec=700");
    east.ok_line("volume label db team=shop");
    wait_for_settings(east, west);

    east.ok_line("mirror switchover db");
    west.ok_line("volume set db --wipe-freed off");
    wait_for_settings(west, east);
}
