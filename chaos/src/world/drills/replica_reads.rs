//! R19: where reads go, and what a busy, hung or damaged copy costs the reader.

use super::*;
use crate::world::client::ClientState;

const LOCAL: OsdId = OsdId(2);
const HOST_WITHOUT_OSD: u32 = 0;

impl Drill {
    /// A gateway that has written all its blocks and now only reads.
    fn reading_on(host: u32) -> Drill {
        let mut drill = Drill::new(0, 3);
        drill.load(100, 0);
        drill.until("all is written", |world| world.stats.answered > 500);
        drill.move_reader(Some(host));
        drill.world.workload.read_permille = 1000;
        drill.load(MS, 0);
        drill.pass(200 * MS);
        drill
    }

    fn move_reader(&mut self, host: Option<u32>) {
        self.world.shape.reader_host = host;
        let client = self.world.clients.get_mut(&1).expect("the one client");
        let ClientState::Running(session) = &mut client.state else { panic!("the client is not running") };
        session.set_read_policy(self.world.shape.read_policy(1));
    }

    /// The percentage of the next second's data that comes from other hosts, rounded up.
    fn remote_percent(&mut self) -> u64 {
        let before = self.world.stats;
        self.pass(SECOND);
        let after = self.world.stats;
        ((after.remote_read_bytes - before.remote_read_bytes) * 100).div_ceil(after.read_bytes - before.read_bytes)
    }
}

#[test]
fn reads_stay_on_the_host_also_beside_writes_and_after_a_restart() {
    let mut drill = Drill::reading_on(LOCAL.0);
    assert_eq!(drill.remote_percent(), 0);
    drill.world.crash_osd_silently(LOCAL, false, 10 * MS);
    drill.pass(3 * SECOND);
    assert_eq!(drill.remote_percent(), 0);
    drill.world.workload.read_permille = 700;
    drill.load(MS, 0);
    let remote = drill.remote_percent();
    println!("{remote} % are remote beside writes");
    assert!(remote <= 10);
    drill.end();
}

#[test]
fn reads_spread_when_the_primary_is_busy() {
    let mut drill = Drill::reading_on(HOST_WITHOUT_OSD);
    assert_eq!(drill.world.stats.spread_reads, 0);
    // One hot chunk, on disks that read 2,000 blocks a second.
    drill.world.shape.disk_bytes_per_micro = Some(8);
    (drill.world.workload.places, drill.world.workload.in_flight_max) = (vec![0], 32);
    drill.load(50, 0);
    let [alone, spread] = [None, Some(HOST_WITHOUT_OSD)].map(|host| {
        drill.move_reader(host);
        drill.pass(300 * MS);
        drill.pass(SECOND).len()
    });
    println!("{alone} reads a second from the primary, {spread} from all copies");
    assert!(spread >= 2 * alone);
    drill.world.shape.disk_bytes_per_micro = None;
    drill.end();
}

#[test]
fn reads_leave_a_slow_local_disk_and_come_back() {
    let mut drill = Drill::reading_on(LOCAL.0);
    drill.world.slow_disk(LOCAL, 200, 2 * SECOND);
    drill.pass(500 * MS);
    assert!(drill.remote_percent() >= 80);
    drill.pass(3 * SECOND);
    assert_eq!(drill.remote_percent(), 0);
    drill.end();
}

#[test]
fn a_local_replica_that_stops_replying_delays_one_read() {
    let mut drill = Drill::reading_on(LOCAL.0);
    let (truth, (pool, key)) = (&drill.world.truth, drill.world.clients[&1].placement.expect("it is open"));
    drill.world.workload.places.retain(|block| {
        let chunk = ashlar_types::ChunkIndex((block / u64::from(BLOCKS_PER_CHUNK)) as u32);
        truth.pgs[&truth.pg_of(pool, key, chunk).expect("the pool exists")].primary != Some(LOCAL)
    });
    drill.load(MS, 0);
    drill.pass(10 * MS);
    drill.world.cut(osd(LOCAL.0), GATEWAY, 3 * SECOND);
    let slow: Vec<_> = drill.pass(3 * SECOND).into_iter().filter(|latency| *latency > 20 * MS).collect();
    assert!(matches!(slow[..], [latency] if latency < 350 * MS), "{slow:?}");
    drill.end();
}

#[test]
fn reads_repair_a_rotten_local_copy() {
    let mut drill = Drill::reading_on(LOCAL.0);
    for at in drill.world.blocks_that(LOCAL, crate::world::osd::is_data) {
        drill.world.osds.get_mut(&LOCAL).expect("it exists").disk.rot(at, 5);
    }
    assert!(drill.remote_percent() > 0);
    assert_eq!(drill.remote_percent(), 0);
    drill.end();
}
