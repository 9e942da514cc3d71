//! The node service with the kernel's file systems and mounts.

mod host;

use ashlar_csi::proto::Mode::*;
use host::{Disk, Host, SIZE, run, skipped};
use rustix::thread::{CapabilitySet, capabilities};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use tonic::Code::{self, *};

fn code<T>(result: ashlar_csi::Result<T>) -> Code {
    result.map_or_else(|error| error.code(), |_| Code::Ok)
}

#[test]
fn data_outlives_repeated_calls_and_nothing_is_left_behind() {
    let Some(host) = Host::new() else { return };
    for (kind, file) in [("ext4", "pod/file"), ("xfs", "pod/file"), ("block", "pod")] {
        let disk = host.volume(kind, SingleNodeWriter);
        for round in 0..2 {
            disk.start("pod");
            let open = File::options()
                .read(true)
                .write(true)
                .create(round == 0)
                .truncate(false)
                .open(host.path(file))
                .unwrap();
            disk.start("pod");
            open.write_all_at(b"x", round).unwrap();
            open.sync_all().unwrap();
            let mut first = [0];
            open.read_exact_at(&mut first, 0).unwrap();
            assert_eq!(&first, b"x", "{kind}");
            drop(open);
            for _ in 0..2 {
                disk.unpublish("pod").unwrap();
                disk.unstage().unwrap();
            }
            assert!(!disk.is_attached() && !fs::exists(host.path("pod")).unwrap());
            assert_eq!(fs::read_dir(host.path("state")).unwrap().count(), 0);
        }
    }
}

fn grows_in_use(kind: &str) {
    let Some(host) = Host::new() else { return };
    let disk = host.volume(kind, SingleNodeWriter);
    disk.start("pod");
    assert!(disk.stats("pod").unwrap().usage[0].total <= SIZE);
    disk.set_size(2 * SIZE);
    for _ in 0..2 {
        assert_eq!(disk.expand("pod", 2 * SIZE).unwrap().capacity_bytes, 2 * SIZE);
    }
    assert!(disk.stats("pod").unwrap().usage[0].total > SIZE);
}

#[test]
fn xfs_and_block_devices_grow_in_use() {
    grows_in_use("xfs");
    grows_in_use("block");
}

#[test]
fn ext4_grows_in_use() {
    if !capabilities(None).unwrap().effective.contains(CapabilitySet::SYS_RESOURCE) {
        return skipped("it needs CAP_SYS_RESOURCE");
    }
    grows_in_use("ext4");
}

#[test]
fn a_larger_clone_mounts_beside_its_source_and_fills_its_device() {
    let Some(host) = Host::new() else { return };
    let [source, clone] = [(); 2].map(|()| host.volume("xfs", SingleNodeWriter));
    source.start("a");
    fs::write(host.path("a/file"), "data").unwrap();
    run(&["fsfreeze", "--freeze", &source.staging]);
    run(&["cp", &source.image, &clone.image]);
    run(&["fsfreeze", "--unfreeze", &source.staging]);
    clone.set_size(2 * SIZE);
    clone.start("b");
    assert_eq!(fs::read(host.path("b/file")).unwrap(), b"data");
    assert!(clone.stats("b").unwrap().usage[0].total > SIZE);
}

#[test]
fn only_a_blank_writable_volume_is_formatted() {
    let Some(host) = Host::new() else { return };
    let [other, damaged] = [(); 2].map(|()| host.volume("ext4", SingleNodeWriter));
    for disk in [&other, &damaged] {
        disk.stage().and_then(|_| disk.unstage()).unwrap();
    }
    damaged.file().write_all_at(&[0; 4096], 0).unwrap();
    // A LUKS2 volume can be recovered from its second header.
    let encrypted = host.volume("ext4", SingleNodeWriter);
    encrypted.file().write_all_at(b"SKUL\xba\xbe\0\x02", 4 << 20).unwrap();
    encrypted.file().write_all_at(&(4_u64 << 20).to_be_bytes(), (4 << 20) + 256).unwrap();
    for disk in [Disk { kind: "xfs".into(), ..other }, damaged, encrypted, host.volume("ext4", SingleNodeReaderOnly)] {
        let before = run(&["cksum", &disk.image]);
        assert_eq!(code(disk.stage()), FailedPrecondition);
        assert_eq!(run(&["cksum", &disk.image]), before);
        assert!(!disk.is_attached());
    }
}

#[test]
fn new_file_systems_have_no_feature_that_older_nodes_lack() {
    let Some(host) = Host::new() else { return };
    // Each superblock has three words of feature flags: compatible, and then the other two kinds.
    let features = |kind: &str, offset: u64, word: fn([u8; 4]) -> u32| {
        let disk = host.volume(kind, SingleNodeWriter);
        disk.stage().and_then(|_| disk.unstage()).unwrap();
        [0, 4, 8].map(|at: u64| {
            let mut bytes = [0; 4];
            disk.file().read_exact_at(&mut bytes, offset + at).unwrap();
            word(bytes)
        })
    };
    assert_eq!(features("ext4", 1024 + 0x5c, u32::from_le_bytes), [0x3c, 0x2c2, 0x46b]);
    // finobt and reflink; ftype, sparse inodes and bigtime.
    assert_eq!(features("xfs", 208, u32::from_be_bytes), [0, 0x5, 0xb]);
}

#[test]
fn ext4_that_is_too_new_for_the_tools_is_mounted_unless_it_has_errors() {
    let Some(host) = Host::new() else { return };
    let disk = host.volume("ext4", SingleNodeWriter);
    disk.stage().and_then(|_| disk.unstage()).unwrap();
    run(&["debugfs", "-w", "-R", "feature FEATURE_C20", &disk.image]);
    disk.start("pod");
    fs::write(host.path("pod/file"), "data").unwrap();
    disk.set_size(2 * SIZE);
    assert_eq!(code(disk.expand("pod", 2 * SIZE)), FailedPrecondition);
    disk.unpublish("pod").and_then(|_| disk.unstage()).unwrap();

    run(&["debugfs", "-w", "-R", "set_super_value state 3", &disk.image]);
    assert_eq!(code(disk.stage()), FailedPrecondition);
    assert!(!disk.is_attached());
}

#[test]
fn an_interrupted_format_is_repeated_unless_another_node_may_have_had_the_volume() {
    let Some(host) = Host::new() else { return };
    for (attachment, unstages, expected) in
        [("first", false, Ok), ("second", true, Ok), ("second", false, FailedPrecondition)]
    {
        let disk = host.volume("ext4", SingleNodeWriter);
        disk.stage().unwrap();
        run(&["umount", &disk.staging]);
        disk.file().write_all_at(&[1; 4096], 0).unwrap();
        let record = host.path(&format!("state/{}.json", disk.id));
        run(&["sed", "-i", r#"s/"is_formatting":false/"is_formatting":true/"#, &record]);
        if unstages {
            disk.unstage().unwrap();
        }
        assert_eq!(code(Disk { attachment, ..disk }.stage()), expected);
    }
}

#[test]
fn an_outdated_record_of_a_format_destroys_no_finished_file_system() {
    let Some(host) = Host::new() else { return };
    for (kind, unstages) in [("ext4", false), ("ext4", true), ("xfs", false), ("xfs", true)] {
        let disk = host.volume(kind, SingleNodeWriter);
        let file = format!("{}/file", disk.staging);
        disk.stage().unwrap();
        fs::write(&file, "data").unwrap();
        run(&["umount", &disk.staging]);
        let record = host.path(&format!("state/{}.json", disk.id));
        run(&["sed", "-i", r#"s/"is_formatting":false/"is_formatting":true/"#, &record]);
        if unstages {
            disk.unstage().unwrap();
        }
        disk.stage().unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"data", "{kind}");
    }
}

#[test]
fn a_new_pod_does_not_get_a_fenced_mount() {
    let Some(host) = Host::new() else { return };
    let old = host.volume("xfs", SingleNodeMultiWriter);
    old.start("old");
    fs::write(host.path("old/file"), "data").unwrap();
    run(&["xfs_io", "-x", "-c", "syncfs", "-c", "shutdown", &old.staging]);
    let new = Disk { attachment: "after a fence", ..old.clone() };
    assert_eq!(code(new.publish("new", false)), FailedPrecondition);
    old.unpublish("old").unwrap();
    new.publish("new", false).unwrap();
    assert_eq!(fs::read(host.path("new/file")).unwrap(), b"data");
}

#[test]
fn a_block_volume_is_found_by_any_path_of_its_device() {
    let Some(host) = Host::new() else { return };
    let [disk, other] = [(); 2].map(|()| host.volume("block", SingleNodeWriter));
    disk.start("pod");
    other.start("other");
    run(&["ln", "-s", "pod", &host.path("alias")]);
    assert_eq!([disk, other].map(|disk| code(disk.stats("alias"))), [Ok, NotFound]);
}

#[test]
fn read_only_pods_cannot_write() {
    let Some(host) = Host::new() else { return };
    let files = Disk { flags: vec!["noexec".into()], ..host.volume("ext4", SingleNodeMultiWriter) };
    files.start("writer");
    files.publish("reader", true).unwrap();
    fs::write(host.path("writer/file"), "data").unwrap();
    assert_eq!(fs::write(host.path("reader/file"), "").unwrap_err().kind(), std::io::ErrorKind::ReadOnlyFilesystem);
    assert!(run(&["findmnt", "-no", "OPTIONS", &host.path("reader")]).contains("noexec"));

    let block = host.volume("block", MultiNodeMultiWriter);
    block.stage().and_then(|_| block.publish("first", true)).unwrap();
    assert!(fs::write(host.path("first"), "data").is_err());
    assert_eq!(code(block.publish("second", false)), FailedPrecondition);
    block.unpublish("first").unwrap();
    block.start("second");
    fs::write(host.path("second"), "data").unwrap();
}

#[test]
fn wrong_calls_get_the_specified_codes_and_disturb_no_pod() {
    let Some(host) = Host::new() else { return };
    let disk = host.volume("ext4", SingleNodeSingleWriter);
    assert_eq!(code(disk.publish("pod", false)), FailedPrecondition);
    assert_eq!(code(Disk { flags: vec!["misspelt".into()], ..disk.clone() }.stage()), Internal);
    disk.start("pod");
    fs::write(host.path("pod/file"), "data").unwrap();
    let other = host.volume("ext4", SingleNodeWriter);
    assert_eq!(code(Disk { id: "no/id".into(), ..other.clone() }.stage()), NotFound);
    assert_eq!(code(Disk { staging: "relative".into(), ..other.clone() }.stage()), InvalidArgument);
    assert_eq!(code(Disk { mode: MultiNodeMultiWriter, ..other.clone() }.stage()), FailedPrecondition);
    assert_eq!(code(Disk { staging: disk.staging.clone(), ..other.clone() }.stage()), AlreadyExists);
    assert_eq!(code(other.unpublish("pod")), NotFound);
    assert_eq!(code(other.expand("pod", SIZE)), NotFound);
    assert_eq!(code(Disk { kind: "block".into(), ..disk.clone() }.stage()), AlreadyExists);
    assert_eq!(code(Disk { attachment: "after a fence", ..disk.clone() }.stage()), FailedPrecondition);
    assert_eq!(code(disk.publish("pod", true)), AlreadyExists);
    assert_eq!(code(disk.publish("second", false)), FailedPrecondition);
    assert_eq!(code(disk.stats("second")), NotFound);
    assert_eq!(code(disk.unstage()), FailedPrecondition);
    assert_eq!(fs::read(host.path("pod/file")).unwrap(), b"data");

    // A reboot keeps the records and loses the mounts.
    run(&["umount", &host.path("pod"), &disk.staging]);
    assert_eq!(code(disk.publish("pod", false)), FailedPrecondition);
    disk.start("second");
    assert_eq!(fs::read(host.path("second/file")).unwrap(), b"data");
}

#[test]
fn a_failed_file_system_is_abnormal_and_can_be_unstaged() {
    let Some(host) = Host::new() else { return };
    for (kind, failure) in [("xfs", ["xfs_io", "-xc", "shutdown"]), ("ext4", ["mount", "-o", "remount,ro"])] {
        let disk = host.volume(kind, SingleNodeWriter);
        disk.start("pod");
        let is_abnormal = || disk.stats("pod").unwrap().volume_condition.unwrap().abnormal;
        assert!(!is_abnormal());
        run(&[&failure[..], &[&disk.staging]].concat());
        assert!(is_abnormal(), "{kind}");
        disk.unpublish("pod").and_then(|_| disk.unstage()).unwrap();
    }
}
