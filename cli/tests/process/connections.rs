//! A gateway's volumes share their connections to OSDs.

use crate::metrics::{address_of, wait_for};
use ashlar_test_kit::{Cluster, Nbd};
use std::time::Duration;

const CHUNK: u64 = 4 << 20;
const VOLUMES: u8 = 12;

/// Each volume finds its data of the round before, and writes anew.
fn round(volumes: &mut [Nbd], number: u8) {
    std::thread::scope(|scope| {
        for (volume, nbd) in (0u8..).zip(volumes) {
            let block = move |number: u8| vec![number * (volume + 1); 64 << 10];
            scope.spawn(move || {
                for offset in (0..8).map(|chunk| chunk * CHUNK) {
                    assert!(nbd.read(offset, 64 << 10).expect("connected") == Ok(block(number - 1)), "round {number}");
                    nbd.must_write(offset, &block(number));
                }
            });
        }
    });
}

#[test]
fn volumes_share_sockets_through_fencing_restarts_tls_and_new_keys() {
    let cluster = Cluster::up(&[]);
    let open = |number| {
        let name = format!("v{number}");
        cluster.volume(&name, "32MiB").connect()
    };
    let mut volumes: Vec<Nbd> = (0..VOLUMES).map(open).collect();
    round(&mut volumes, 1);
    let osd = address_of(&cluster, "osd.1");
    let threads = std::thread::available_parallelism().expect("Linux").get() as f64;
    wait_for(&osd, "osd_shared_sessions", |sessions| sessions > f64::from(VOLUMES / 2));
    wait_for(&osd, "osd_client_connections", |connections| (1.0..=threads).contains(&connections));

    let mut fenced = volumes.pop().expect("the last volume");
    cluster.ok(&["volume", "detach", &format!("v{}", VOLUMES - 1)]);
    round(&mut volumes, 2);
    assert!(!matches!(fenced.write(0, &[1; 4096]), Ok(Ok(()))));
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.ok(&["osd", "kill", "2"]));
        round(&mut volumes, 3);
    });
    cluster.ok(&["osd", "start", "2"]);
    cluster.ok(&["data-path", "tls", "on"]);
    for number in 4..=6 {
        cluster.ok(&["data-path", "rotate-key"]);
        round(&mut volumes, number);
    }
    cluster.wait_in_sync(Duration::from_secs(60));
    round(&mut volumes, 7);
}
