//! Aged volumes on rotating disks, where reading one chunk takes longer than any timeout.

use super::*;
use ashlar_history::OpKind;
use ashlar_sim_disk::hdd::Drive;
use ashlar_types::erasure::Code;

const AGED_CHUNKS: u64 = 4;
const AGED_BYTES: u64 = AGED_CHUNKS * CHUNK_BYTES as u64;
const BLOCKS_PER_MIB: u64 = 256;
const JOINER: OsdId = OsdId(3);

impl Drill {
    /// OSDs that have to find out that their disks seek. The disks are fast until [`Drill::set_drive`].
    fn seeking(chunks: u64, code: Option<Code>) -> Drill {
        Drill::shaped(0, code.map_or(3, |code| code.shards()), |shape, load| {
            (shape.drive, shape.reader_host) = (Some(Drive::RPM_7200.faster(1000)), None);
            (shape.code, shape.destage_after) = (code, 100 * MS);
            load.chunks = chunks;
            load.places = (0..chunks * u64::from(BLOCKS_PER_CHUNK) - 1).collect();
        })
    }

    /// Fills the volume and overwrites it at random. The client then writes about eight blocks a second.
    fn age(&mut self) {
        self.requests(32, 1000, AGED_BYTES / (64 << 10));
        self.requests(32, 0, 2 * AGED_BYTES / 4096);
        self.set_drive(Drive::RPM_7200);
        self.world.workload.in_flight_max = 1;
        self.load(60 * MS, 0);
        self.is_working = true;
    }

    /// Runs about `count` requests to their end, and leaves the client idle. Returns their exact number.
    fn requests(&mut self, depth: usize, filling_permille: u64, count: u64) -> u64 {
        let before = self.world.stats.requests;
        (self.world.workload.in_flight_max, self.is_working) = (depth, true);
        self.load(20, filling_permille);
        self.until("all is asked for", |world| world.stats.requests >= before + count);
        self.pause_client();
        self.world.stats.requests - before
    }

    fn pause_client(&mut self) {
        self.is_working = false;
        self.until("all is answered", |world| world.stats.answered == world.stats.requests);
    }

    fn set_drive(&mut self, drive: Drive) {
        self.pause_client();
        // No longer than that: the background rewrite would undo the ageing of a fast, idle disk.
        self.until("all is destaged", |world| world.osds.values().flat_map(|o| &o.machine).all(|m| m.is_destaged()));
        self.world.osds.values_mut().flat_map(|o| &mut o.hdd).for_each(|hdd| hdd.set_drive(drive));
        self.world.shape.drive = Some(drive);
    }

    /// Runs some background work to its end. Checks the client's p99 against the usual one, and that about `bytes` were read.
    fn beside(&mut self, what: &str, bytes: u64, begin: impl FnOnce(&mut Drill), is_over: impl Fn(&World) -> bool) {
        let usual = quantile(&self.pass(60 * SECOND), 99);
        begin(self);
        let (began, before, mut latencies) = (self.world.now, self.bytes_read(), Vec::new());
        let in_sync = |world: &World| world.truth.pgs.values().map(|pg| pg.in_sync.len()).sum::<usize>();
        while !is_over(&self.world) {
            assert!(self.world.now < began + 300 * SECOND, "{what} does not end");
            let (members, end) = (in_sync(&self.world), self.world.now + 60 * SECOND);
            latencies.extend(self.until(what, |w| is_over(w) || in_sync(w) != members || w.now >= end));
            assert!(in_sync(&self.world) >= members, "{what} has dropped a member");
        }
        latencies.sort_unstable();
        let (p99, read) = (quantile(&latencies, 99), self.bytes_read() - before);
        let (seconds, percent) = ((self.world.now - began) / SECOND, p99 * 100 / usual);
        println!("{what}: {seconds} s, {read} bytes read of {bytes}, p99 {p99} us is {percent} % of {usual} us");
        assert!((bytes * 9 / 10..=bytes * 21 / 20).contains(&read), "{what} read {read} bytes of {bytes}");
        assert!(percent <= 200, "{what}: the p99 is {percent} % of the usual one");
    }

    fn bytes_read(&self) -> u64 {
        let stats = self.world.osds.values().flat_map(|o| &o.machine).map(|machine| machine.store().stats());
        stats.map(|stats| stats.device_bytes_read - stats.rewrite_bytes_read - stats.gap_bytes_read).sum()
    }

    fn end_seeking(mut self) {
        self.set_drive(Drive::RPM_7200.faster(1000));
        self.end();
    }
}

fn is_scrubbed(world: &World) -> bool {
    world.truth.pgs.keys().all(|pg| world.truth.scrubs.get(pg).is_some_and(|scrub| scrub.last_deep.is_some()))
}

#[test]
fn a_deep_scrub_of_aged_hdds_reads_each_block_once_and_spares_the_client() {
    let mut drill = Drill::seeking(AGED_CHUNKS, None);
    drill.age();
    let epochs = drill.world.stats.epochs;
    drill.beside("a deep scrub", 3 * AGED_BYTES, |drill| drill.world.start_scrub(true), is_scrubbed);
    assert_eq!(drill.world.stats.epochs, epochs);
    drill.end_seeking();
}

#[test]
fn catch_up_from_aged_hdds_reads_each_block_once_and_spares_the_client() {
    for code in [None, Code::new(2, 2).ok()] {
        let mut drill = Drill::seeking(AGED_CHUNKS, code);
        drill.world.crash_osd_silently(JOINER, false, 1000 * SECOND);
        drill.age();
        if code.is_some() {
            // The destaging of small writes would read more than the catch-up does.
            drill.world.workload.sweep = (OpKind::Write, 2);
            drill.load(60 * MS, 1000);
        }
        let begin = |drill: &mut Drill| {
            drill.world.start_osd(JOINER);
            drill.until("it has read its log", |world| world.osds[&JOINER].is_mounted);
        };
        drill.beside("catch-up", AGED_BYTES, begin, World::is_all_in_sync);
        drill.end_seeking();
    }
}

#[test]
fn large_reads_of_an_aged_volume_are_read_once_although_the_client_repeats_them() {
    for code in [None, Code::new(2, 1).ok()] {
        let mut drill = Drill::seeking(AGED_CHUNKS, code);
        drill.age();
        // The disk reads these few tracks in one sweep, so only a slow one outlasts the client's patience.
        drill.set_drive(Drive { bytes_per_second: 3_000_000, ..Drive::RPM_7200 });
        drill.world.workload.sweep = (OpKind::Read, BLOCKS_PER_MIB);
        let (began, before) = (drill.world.now, drill.bytes_read());
        let epochs = drill.world.stats.epochs;
        let asked = drill.requests(4, 1000, 8) << 20;
        let (took, read) = (drill.world.now - began, drill.bytes_read() - before);
        println!("{code:?}: {read} bytes read of {asked} in {} ms", took / MS);
        assert!(code.is_some() || took > 2 * SECOND, "the reads are too fast to be repeated");
        assert!((asked..=asked * 21 / 20).contains(&read), "{code:?}: {read} bytes read of {asked}");
        assert_eq!(drill.world.stats.epochs, epochs);
        drill.end_seeking();
    }
}

#[test]
fn members_stay_in_sync_while_their_disks_work_through_a_long_queue() {
    let mut drill = Drill::seeking(CHUNKS, None);
    drill.set_drive(Drive { bytes_per_second: 50_000_000, ..Drive::RPM_7200 });
    // Until the OSDs have seen their disks seek, they hand them the whole queue at once.
    drill.requests(1, 0, 100);
    drill.world.workload.sweep = (OpKind::Write, BLOCKS_PER_MIB);
    let (began, epochs, count) = (drill.world.now, drill.world.stats.epochs, VOLUME_BYTES >> 20);
    drill.requests(count as usize, 1000, count);
    assert!(drill.world.now - began > 2 * SECOND, "the writes are too fast to time out");
    assert_eq!(drill.world.stats.epochs, epochs);
    drill.end_seeking();
}

#[test]
fn a_member_whose_disk_hangs_or_crawls_is_left_as_quickly_beside_a_scrub() {
    let crawling =
        Drive { rotation: ashlar_types::Duration(SECOND), flush: ashlar_types::Duration(SECOND), ..Drive::RPM_7200 };
    for hangs in [true, false] {
        let mut drill = Drill::seeking(AGED_CHUNKS, None);
        drill.age();
        drill.world.start_scrub(true);
        drill.pass(2 * SECOND);
        // Writes go to one chunk, whose primary keeps a healthy disk.
        drill.world.workload.places = vec![0];
        let config = drill.world.hot_config(&mut ashlar_types::rng::Rng::new(0)).expect("the volume is open");
        let member = *config.in_sync.iter().find(|osd| Some(**osd) != config.primary).expect("there are three");
        drill.load(MS, 0);
        drill.pass(SECOND);
        match hangs {
            true => drill.world.slow_disk(member, 100_000, 100 * MS),
            false => {
                drill.world.osds.get_mut(&member).and_then(|o| o.hdd.as_mut()).expect("it seeks").set_drive(crawling)
            }
        }
        let waits = drill.until("it is left", |world| !world.truth.pgs[&config.pg].is_in_sync(member));
        assert!(quantile(&waits, 100) < 1700 * MS, "hangs: {hangs}, a write waited {} ms", quantile(&waits, 100) / MS);
        drill.end_seeking();
    }
}
