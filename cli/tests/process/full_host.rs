//! The host's own file system runs full under OSD files, metadata and logs.

use crate::support::advice;
use ashlar_test_kit::nbd::{CMD_TRIM, ENOSPC};
use ashlar_test_kit::{Cluster, MIB, Nbd, missing, run, run_ok, skipped, wait_for_text, wait_until};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// A file system in memory, unmounted when dropped.
pub struct Small(PathBuf);

impl Small {
    pub fn mount(test: &str, path: &Path, size: &str) -> Option<Small> {
        if !rustix::process::geteuid().is_root() {
            skipped(test, "mounting a small file system needs root");
            return None;
        }
        if missing(test, &["mount", "umount"]) {
            return None;
        }
        std::fs::create_dir_all(path).expect("ours");
        run_ok(Command::new("mount").args(["-t", "tmpfs", "-o", &format!("size={size}"), "none"]).arg(path));
        Some(Small(path.to_owned()))
    }

    fn available(&self) -> u64 {
        ashlar_host_space::measure_at(&self.0).expect("mounted").available
    }

    /// Appends to another program's file until only so much is left.
    fn fill(&self, left: u64) {
        let mut file = std::fs::File::options().create(true).append(true).open(self.0.join("filler")).expect("ours");
        while self.available() > left && file.write_all(&[1; 1 << 16]).is_ok() {}
    }

    fn unfill(&self) {
        std::fs::remove_file(self.0.join("filler")).expect("ours");
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        run(Command::new("umount").arg("-l").arg(&self.0));
    }
}

/// A cluster of three OSDs whose whole directory is on 256 MiB. The mount is dropped before the directory.
struct SmallCluster {
    small: Small,
    cluster: Cluster,
}

impl Drop for SmallCluster {
    /// The pid files and the logs vanish with the mount, so the cluster's own clean-up would find none.
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.cluster.logs());
        }
        self.cluster.kill_everything();
    }
}

fn small_cluster(test: &str) -> Option<SmallCluster> {
    let cluster = Cluster::nothing();
    let small = Small::mount(test, cluster.dir(), "256m")?;
    let both = SmallCluster { small, cluster };
    both.cluster.keep_ports();
    both.cluster.up_again(&["--osd-size", "1GiB"]);
    Some(both)
}

#[test]
fn a_cluster_on_a_small_file_system_ends_with_its_test() {
    let Some(both) = small_cluster("a_cluster_on_a_small_file_system") else { return };
    let (pids, dir) = (both.cluster.pids(), both.cluster.dir().to_owned());
    drop(both);
    let runs = |pid: i32| std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty());
    assert!(!pids.is_empty() && !pids.iter().any(|(_, pid)| runs(*pid)), "{pids:?}");
    assert!(!dir.exists());
}

fn connect(address: &str, name: &str) -> Nbd {
    let nbd = Nbd::open(address, name);
    nbd.stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
    nbd
}

fn write(nbd: &mut Nbd, mib: u64) -> Result<(), u32> {
    nbd.write(mib * MIB, &vec![mib as u8 | 1; MIB as usize]).expect("answered")
}

/// Writes from `first` on until a write gets ENOSPC. Returns the MiB at which it did.
fn write_until_full(nbd: &mut Nbd, first: u64) -> u64 {
    let (end, error) = (first..300).find_map(|mib| Some((mib, write(nbd, mib).err()?))).expect("not all of it fits");
    assert_eq!(error, ENOSPC);
    end
}

fn verify(nbd: &mut Nbd, range: std::ops::Range<u64>) {
    for mib in range {
        let data = nbd.must_read(mib * MIB, MIB as u32);
        assert!(data == vec![mib as u8 | 1; MIB as usize], "MiB {mib}");
    }
}

fn wait_writable(nbd: &mut Nbd) {
    wait_until("writes still fail", PATIENCE, || write(nbd, 0).map_err(|error| format!("errno {error}")));
}

fn wait_for_problem(cluster: &Cluster, words: &[&str]) {
    cluster.wait_for_line(PATIENCE, &["health"], words);
}

#[test]
fn volumes_that_fill_the_host_get_enospc_and_deleting_one_makes_room() {
    let Some(SmallCluster { small, cluster }) = &small_cluster("volumes_that_fill_the_host") else { return };
    let pids = cluster.pids();
    let mut kept = connect(&cluster.volume("kept", "1GiB").address, "kept");
    (0..4).for_each(|mib| write(&mut kept, mib).expect("written"));
    let mut nbd = connect(&cluster.volume("large", "1GiB").address, "large");
    let mut end = 0;
    // Idle placement groups hold credit for a moment, so the first refusal may come early.
    wait_until("the host does not fill", PATIENCE, || {
        end = write_until_full(&mut nbd, end);
        if small.available() < 32 * MIB { Ok(()) } else { Err(format!("{end} MiB are written")) }
    });
    wait_for_problem(cluster, &["osd.1, osd.2, osd.3", "full"]);
    advice::problem(cluster, "HOST_SPACE_LOW", "");
    verify(&mut nbd, 0..end);
    nbd.disconnect();
    cluster.ok(&["volume", "detach", "large"]);
    cluster.ok(&["volume", "delete", "large"]);
    wait_until("the host gets no space back", PATIENCE, || {
        if small.available() > 128 * MIB { Ok(()) } else { Err(small.available().to_string()) }
    });
    wait_writable(&mut kept);
    cluster.wait_healthy();
    verify(&mut kept, 0..4);
    assert_eq!(cluster.pids(), pids, "no daemon has ended");
}

#[test]
fn a_host_that_another_program_fills_ends_no_daemon_and_restarts_and_takes_discards() {
    let Some(SmallCluster { small, cluster }) = &small_cluster("a_host_that_another_program_fills") else { return };
    let (pids, address) = (cluster.pids(), cluster.volume("v", "1GiB").address);
    let mut nbd = connect(&address, "v");
    (0..24).for_each(|mib| write(&mut nbd, mib).expect("written"));
    small.fill(45 * MIB);
    wait_for_problem(cluster, &["osd.1", "nearly full"]);
    wait_for_problem(cluster, &["mds.1", "nearly full"]);
    small.fill(0);
    let end = write_until_full(&mut nbd, 24);
    small.fill(0);
    wait_for_problem(cluster, &["osd.1", "is full"]);
    cluster.ok(&["volume", "create", "other", "--size", "1GiB"]);
    cluster.ok(&["volume", "delete", "other"]);
    assert_eq!(cluster.pids(), pids, "no daemon has ended");

    cluster.ok(&["down"]);
    small.fill(0);
    cluster.up_again(&[]);
    let mut nbd = connect(&address, "v");
    verify(&mut nbd, 0..end);
    nbd.must_run(CMD_TRIM, 4 * MIB, 60 * MIB as u32);
    wait_writable(&mut nbd);
    verify(&mut nbd, 0..4);
    small.unfill();
    cluster.wait_healthy();
    cluster.ok(&["down"]);
    cluster.fsck_all();
}

#[test]
fn an_osd_without_its_reserve_waits_for_space_and_loses_nothing() {
    let cluster = Cluster::nothing();
    let Some(small) = Small::mount("an_osd_without_its_reserve", &cluster.dir().join("small"), "128m") else { return };
    cluster.keep_ports();
    let disk = small.0.join("disk");
    std::fs::File::create(&disk).and_then(|file| file.set_len(1 << 30)).expect("sparse");
    // As on a file system without fallocate, no reserve file can be made.
    std::os::unix::fs::symlink("nowhere", small.0.join("disk.ashlar-reserve")).expect("ours");
    cluster.up_again(&["--disk", &disk.display().to_string()]);
    let (pids, mut nbd) = (cluster.pids(), connect(&cluster.volume("v", "1GiB").address, "v"));
    write(&mut nbd, 0).expect("written");
    small.fill(0);
    // A discard needs no credit, and its log record needs a new block of the file.
    nbd.send(CMD_TRIM, 0, 0, 4096, &[]).expect("connected");
    wait_for_text(cluster.path("logs/osd.1.log"), "writes wait until space is freed", PATIENCE);
    small.unfill();
    assert_eq!(nbd.receive().expect("answered").1, 0);
    let data = nbd.must_read(0, 8192);
    assert!(data == [[0; 4096], [1; 4096]].concat());
    wait_writable(&mut nbd);
    assert_eq!(cluster.pids(), pids);
}

#[test]
fn a_metadata_node_without_its_reserve_waits_for_space_and_loses_nothing() {
    let cluster = Cluster::nothing();
    let Some(small) = Small::mount("a_metadata_node_without_its_reserve", &cluster.dir().join("mds.1"), "64m") else {
        return;
    };
    cluster.keep_ports();
    cluster.up_again(&["--osds", "1"]);
    let pids = cluster.pids();
    cluster.ok(&["volume", "create", "before", "--size", "1GiB"]);
    // Another program takes all that the reserve releases, and RocksDB's preallocated log ends where its data does.
    std::fs::remove_file(small.0.join("data/ashlar-reserve")).expect("the node keeps a reserve");
    std::os::unix::fs::symlink("nowhere", small.0.join("data/ashlar-reserve")).expect("ours");
    for entry in std::fs::read_dir(small.0.join("data")).expect("ours").flatten() {
        if entry.path().extension().is_some_and(|extension| extension == "log") {
            let log = std::fs::File::options().write(true).open(entry.path()).expect("ours");
            let (flags, end) =
                (rustix::fs::FallocateFlags::PUNCH_HOLE | rustix::fs::FallocateFlags::KEEP_SIZE, 32 * MIB);
            let len = log.metadata().expect("ours").len().next_multiple_of(4096) + 4096;
            rustix::fs::fallocate(&log, flags, len, end).expect("tmpfs has holes");
        }
    }
    small.fill(0);
    let mut created = vec!["before".to_owned()];
    let is_waiting = || {
        let log = cluster.read("logs/mds.1.log");
        log.contains("waits until space is freed")
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for name in (0..200).map(|n| format!("{n}{}", "v".repeat(200))).take_while(|_| !is_waiting()) {
                if cluster.run(&["volume", "create", &name, "--size", "1MiB"]).ok {
                    created.push(name);
                }
            }
        });
        wait_until("the node does not wait", PATIENCE, || {
            small.fill(0);
            is_waiting().then_some(()).ok_or_else(String::new)
        });
        small.unfill();
    });
    cluster.ok(&["volume", "create", "after", "--size", "1GiB"]);
    assert_eq!(cluster.pids(), pids, "no daemon has ended");
    cluster.kill_everything();
    cluster.up_again(&[]);
    let listed = cluster.ok(&["volume", "list"]);
    assert!(listed.contains("after") && created.iter().all(|name| listed.contains(name)), "{listed}");
}

#[test]
fn full_logs_end_no_daemon_and_deleting_them_frees_their_space() {
    let cluster = Cluster::nothing();
    let Some(small) = Small::mount("full_logs_end_no_daemon", &cluster.dir().join("logs"), "4m") else { return };
    cluster.keep_ports();
    small.fill(0);
    std::fs::rename(small.0.join("filler"), small.0.join("osd.1.log")).expect("ours");
    cluster.up_again(&["--osds", "1"]);
    let mut nbd = connect(&cluster.volume("v", "64MiB").address, "v");
    write(&mut nbd, 0).expect("written");
    wait_for_problem(&cluster, &["the logs in", "full"]);
    std::fs::remove_file(small.0.join("osd.1.log")).expect("ours");
    cluster.wait_healthy();
    assert_eq!(cluster.pids().len(), 4);
}
