//! OSDs on block devices and preallocated files, and the names by which their disks are found.

use ashlar_test_kit::nbd::CMD_TRIM;
use ashlar_test_kit::{Cluster, Daemons, MIB, Nbd, binary, missing, run, run_ok, skipped, wait_for_text, wait_until};
use rustix::fs::{FlockOperation, flock};
use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// A loop device, detached when dropped.
pub struct Loop(pub String);

impl Loop {
    pub fn over(test: &str, file: &Path) -> Option<Loop> {
        if missing(test, &["losetup"]) {
            return None;
        }
        let ran = run(Command::new("losetup").args(["--find", "--show"]).arg(file));
        if !ran.ok {
            skipped(test, &format!("a loop device needs root: {}", ran.stderr.trim()));
        }
        ran.ok.then(|| Loop(ran.stdout.trim().to_owned()))
    }

    /// MiB written and MiB discarded, from Documentation/block/stat.rst.
    fn traffic(&self) -> (u64, u64) {
        let stat = std::fs::read_to_string(format!("/sys/block/{}/stat", &self.0["/dev/".len()..])).expect("sysfs");
        let fields: Vec<u64> = stat.split_whitespace().map(|field| field.parse().expect("a number")).collect();
        (fields[6] / 2048, fields[13] / 2048)
    }
}

impl Drop for Loop {
    fn drop(&mut self) {
        run(Command::new("losetup").args(["--detach", &self.0]));
    }
}

fn sparse(cluster: &Cluster, name: &str) -> PathBuf {
    let path = cluster.dir().join(name);
    File::create(&path).and_then(|file| file.set_len(1024 * MIB)).expect("sparse");
    path
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a plain path")
}

/// A volume `v` with 16 MiB of sevens. Returns the gateway's address.
fn write_volume(cluster: &Cluster) -> String {
    let address = cluster.volume("v", "64MiB").address;
    let mut nbd = Nbd::open(&address, "v");
    (0..16).for_each(|mib| nbd.must_write(mib * MIB, &[7; MIB as usize]));
    address
}

fn discard_volume(address: &str) {
    let mut nbd = Nbd::open(address, "v");
    nbd.must_run(CMD_TRIM, 0, 16 * MIB as u32);
}

fn assert_served(address: &str) {
    let mut nbd = Nbd::open(address, "v");
    assert_eq!(nbd.read(15 * MIB, 512).expect("connected"), Ok(vec![7; 512]));
}

#[test]
fn a_block_device_gets_discards_and_no_zeroes_and_no_lock_that_udev_waits_for() {
    let cluster = Cluster::with_ports();
    let Some(device) = Loop::over("a_block_device_gets_discards", &sparse(&cluster, "backing")) else { return };
    let raw = File::options().read(true).write(true).open(&device.0).expect("ours");
    for at in [512, 1024 * MIB - 512] {
        raw.write_all_at(b"EFI PART", at).and_then(|()| raw.sync_all()).expect("written");
    }
    let before = device.traffic();
    cluster.up_again(&["--disk", &device.0, "--wipe"]);
    let formatted = device.traffic();
    assert!(formatted.0 - before.0 < 32 && formatted.1 - before.1 == 1024, "{before:?}, {formatted:?}");
    assert_eq!(run_ok(Command::new("wipefs").arg(&device.0)), "", "no signature is left");
    flock(&raw, FlockOperation::NonBlockingLockShared).expect("udev takes this lock before it looks at a disk");
    assert!(cluster.fails(&["osd", "fsck", &device.0]).contains(&device.0));

    let address = write_volume(&cluster);
    let written = device.traffic();
    discard_volume(&address);
    wait_until("the device gets no discards", PATIENCE, || {
        let now = device.traffic();
        if now.1 - written.1 >= 15 { Ok(()) } else { Err(format!("{written:?}, {now:?}")) }
    });
    assert!(device.traffic().0 - written.0 < 4, "freeing writes no zeroes");
    cluster.ok(&["down"]);
    cluster.ok(&["osd", "fsck", &device.0]);
}

#[test]
fn a_preallocated_file_stays_allocated_while_a_sparse_one_shrinks() {
    let cluster = Cluster::up(&["--osds", "1", "--osd-size", "256MiB", "--preallocate"]);
    cluster.up_again(&["--osds", "2", "--osd-size", "256MiB"]);
    let allocated = |osd: &str| std::fs::metadata(cluster.dir().join(osd).join("disk")).expect("there").blocks() * 512;
    assert!(allocated("osd.1") >= 256 * MIB);
    cluster.ok(&["down"]);
    cluster.up_again(&[]);
    cluster.ok(&["pool", "create", "both", "--replicas", "2"]);
    cluster.ok(&["volume", "create", "v", "--size", "64MiB", "--pool", "both"]);
    let address = cluster.attach(&["v"]).address;
    let mut nbd = Nbd::open(&address, "v");
    (0..16).for_each(|mib| nbd.must_write(mib * MIB, &[7; MIB as usize]));
    let full = allocated("osd.2");
    discard_volume(&address);
    wait_until("the sparse file does not shrink", PATIENCE, || {
        if allocated("osd.2") < full - 12 * MIB { Ok(()) } else { Err(allocated("osd.2").to_string()) }
    });
    assert!(allocated("osd.1") >= 256 * MIB);
}

#[test]
fn a_disk_keeps_the_name_that_was_typed_and_is_recognised_under_others() {
    let cluster = Cluster::with_ports();
    let [link, moved, last] = ["by-id", "moved", "last"].map(|name| cluster.dir().join(name));
    let first = sparse(&cluster, "first");
    symlink(&first, &link).expect("ours");
    let disks = |options: &[&str]| {
        let up = cluster.up_again(options);
        up["osds"]
            .as_array()
            .expect("a list")
            .iter()
            .map(|osd| osd["disk"].as_str().expect("a path").into())
            .collect::<Vec<PathBuf>>()
    };
    cluster.refuses(&["up", "--disk", text(&link), "--disk", text(&first)], "given twice");
    assert_eq!(disks(&["--disk", text(&link)]), [link.as_path()]);
    assert_eq!(disks(&["--disk", text(&first), "--wipe"]), [link.as_path()]);
    let address = write_volume(&cluster);

    cluster.ok(&["down"]);
    std::fs::rename(&first, &moved).and_then(|()| std::fs::remove_file(&link)).expect("ours");
    symlink(&moved, &link).expect("ours");
    assert_eq!(disks(&[]), [link.as_path()]);
    cluster.ok(&["down"]);
    std::fs::rename(&moved, &last).expect("ours");
    assert_eq!(disks(&["--disk", text(&last), "--wipe"]), [last.as_path()]);
    assert_served(&address);
}

#[test]
fn a_disk_is_found_when_the_kernel_gives_it_another_name() {
    let test = "a_disk_is_found_when_the_kernel_gives_it_another_name";
    let cluster = Cluster::with_ports();
    let (backing, blank) = (sparse(&cluster, "backing"), sparse(&cluster, "blank"));
    let (Some(device), Some(other)) = (Loop::over(test, &backing), Loop::over(test, &blank)) else { return };
    cluster.up_again(&["--disk", &device.0]);
    let address = write_volume(&cluster);
    cluster.ok(&["down"]);
    // As after a reboot, the recorded name leads to another disk.
    let file = cluster.dir().join("cluster.toml");
    let recorded = std::fs::read_to_string(&file).expect("written by up");
    std::fs::write(&file, recorded.replace(&format!("{:?}", device.0), &format!("{:?}", other.0))).expect("ours");
    let twin = Loop::over(test, &backing).expect("a third device");
    let refused = cluster.fails(&["up"]);
    assert!(refused.contains(&device.0) && refused.contains(&twin.0), "{refused}");
    drop(twin);
    cluster.up_again(&[]);
    assert_served(&address);
    assert_eq!(std::fs::metadata(blank).expect("there").blocks(), 0, "the other disk is untouched");
}

#[test]
fn the_units_osd_waits_for_a_late_disk() {
    let unit = include_str!("../../../integrations/systemd/ashlar-osd@.service");
    assert!(unit.lines().any(|line| line.starts_with("ExecStart=") && line.ends_with(" --wait-for-disk")));
    let cluster = Cluster::up(&["--osds", "1"]);
    let address = write_volume(&cluster);
    cluster.ok(&["osd", "kill", "1"]);
    let [disk, away, config, log] =
        ["osd.1/disk", "away", "osd.1/config.toml", "late.log"].map(|name| cluster.dir().join(name));
    std::fs::rename(&disk, &away).expect("ours");
    let mut daemons = Daemons::default();
    let mut command = cluster.command(&["osd", "--config", text(&config), "--wait-for-disk"]);
    daemons.start("osd", command.stderr(File::create(&log).expect("ours")));
    wait_for_text(&log, "waiting for the disk", PATIENCE);
    std::fs::rename(&away, &disk).expect("ours");
    assert_served(&address);
}

#[test]
fn devices_under_and_behind_a_loop_device_and_zoned_ones_are_not_taken() {
    const SCRIPT: &str = r#"
        mkdir dev; mount -t tmpfs none dev; cp -a /dev/null /dev/urandom "$@" dev; mount --bind dev /dev
        echo host-managed >model; mount --bind model "/sys/block/${3#/dev/}/queue/zoned"
        "$ASHLAR" disk list --json
        for disk in "$1" "$3"; do if "$ASHLAR" up --disk "$disk" --wipe >&2; then exit 1; fi; done
    "#;
    let test = "devices_under_and_behind_a_loop_device";
    let cluster = Cluster::with_ports();
    let Some(volume) = Loop::over(test, &sparse(&cluster, "volume")) else { return };
    if missing(test, &["unshare"]) || !run(Command::new("unshare").args(["--mount", "true"])).ok {
        return skipped(test, "it needs a mount namespace");
    }
    let held = Loop::over(test, Path::new(&volume.0)).expect("a second device");
    let zoned = Loop::over(test, &sparse(&cluster, "zoned")).expect("a third device");
    // Only these devices are visible, so that no other disk of the machine is opened.
    let mut shell = Command::new("unshare");
    shell.args(["--mount", "sh", "-ec", SCRIPT, "sh"]).args([&volume.0, &held.0, &zoned.0]).current_dir(cluster.dir());
    let ran = run(shell.env("ASHLAR", binary()).env("ASHLAR_CLUSTER", cluster.dir()));
    assert!(ran.ok, "{ran:?}");
    let listed: Vec<serde_json::Value> = serde_json::from_str(&ran.stdout).expect("JSON");
    for (device, state) in [(&volume, "holders"), (&held, "virtual"), (&zoned, "zoned")] {
        let disk = listed.iter().find(|disk| disk["device"] == device.0.as_str()).expect("listed");
        assert!(disk["state"] == state && disk["usable"] == false, "{disk}");
    }
    assert!(ran.stderr.contains("in use by the loop device") && ran.stderr.contains("host-managed"), "{ran:?}");
}
