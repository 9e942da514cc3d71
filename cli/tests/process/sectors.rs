//! Volumes with 4096-byte sectors, and imports of 4Kn and split disks.

use ashlar_test_kit::{Cluster, missing, run, run_ok, skipped};
use std::process::Command;

#[test]
fn a_4kn_disk_in_parts_becomes_one_volume_with_its_sector_size() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let mut disk: Vec<u8> = (0..3_u32 << 20).map(|n| (n % 251) as u8).collect();
    disk[4096..4104].copy_from_slice(b"EFI PART");
    disk[4128..4136].copy_from_slice(&767_u64.to_le_bytes());
    for (number, part) in disk.chunks(1 << 20).enumerate() {
        std::fs::write(cluster.path(&format!("disk.img.{number:03}")), part).expect("written");
    }
    cluster.refuses(&["volume", "import", &cluster.path("disk.img.001"), "v"], "name the first part");
    let told = cluster.ok(&["volume", "import", &cluster.path("disk.img.000"), "v"]);
    assert!(told.contains("in 3 parts: 3MiB, with 4096-byte sectors"), "{told}");
    cluster.ok(&["volume", "export", "v", &cluster.path("out.raw")]);
    assert!(std::fs::read(cluster.path("out.raw")).expect("exported") == disk);
    cluster.refuses(&["volume", "set", "v", "--sector-size", "512"], "it has been used");
    assert_eq!(cluster.json(&["volume", "extend", "v", "--size", "+512"])["size"], (3 << 20) + 4096);
}

#[test]
fn qemu_reads_over_iscsi_what_it_wrote_to_a_4kn_volume_over_nbd() {
    let test = "qemu_reads_over_iscsi_what_it_wrote_to_a_4kn_volume_over_nbd";
    if missing(test, &["qemu-img", "qemu-io"]) {
        return;
    }
    let cluster = Cluster::up(&["--osds", "1"]);
    cluster.ok(&["volume", "create", "v", "--size", "1MiB", "--sector-size", "4096"]);
    let mut expected = vec![0_u8; 1 << 20];
    // QEMU turns a write of part of a sector into whole ones only if it has learned their size.
    let mut write_and_compare = |uri: &str, byte: u8, offset: usize| {
        let write = format!("write -P {byte} {offset} 5120");
        run_ok(Command::new("qemu-io").args(["-f", "raw", "-c", write.as_str(), uri]));
        expected[offset..offset + 5120].fill(byte);
        let image = cluster.path("expected.raw");
        std::fs::write(&image, &expected).expect("written");
        run_ok(Command::new("qemu-img").args(["compare", "-f", "raw", "-F", "raw", image.as_str(), uri]));
    };
    write_and_compare(&cluster.attach(&["v"]).uri, 1, 3 * 4096 + 512);
    cluster.ok(&["volume", "detach", "v"]);

    let iscsi = cluster.json(&["volume", "attach", "v", "--iscsi"]);
    let uri = iscsi["uri"].as_str().expect("a URI");
    let info = run(Command::new("qemu-img").args(["info", "-f", "raw", uri]));
    if info.stderr.contains("Unknown protocol") || info.stderr.contains("Unable to load") {
        return skipped(test, "this QEMU has no iSCSI block driver");
    }
    write_and_compare(uri, 2, (1 << 20) - 5120);
}

#[test]
fn clients_learn_the_sector_size() {
    if missing("clients_learn_the_sector_size", &["nbdinfo", "iscsi-readcapacity16"]) {
        return;
    }
    let cluster = Cluster::up(&["--osds", "1"]);
    let created =
        cluster.json(&["volume", "create", "v", "--size", "1MB", "--sector-size", "4k", "--provision", "eager"]);
    assert_eq!((&created["size"], &created["sector_size"]), (&1_003_520.into(), &4096.into()));
    assert_eq!(created["provision"], "eager");

    let nbd = cluster.json(&["volume", "attach", "v", "--libvirt"]);
    assert!(nbd["libvirt_xml"].as_str().expect("XML").contains("<blockio logical_block_size='4096'"), "{nbd}");
    let info = run_ok(Command::new("nbdinfo").arg(nbd["uri"].as_str().expect("a URI")));
    assert!(info.contains("block_size_minimum: 4096"), "{info}");
    cluster.ok(&["volume", "detach", "v"]);

    let iscsi = cluster.json(&["volume", "attach", "v", "--iscsi"]);
    let capacity = run_ok(Command::new("iscsi-readcapacity16").arg(iscsi["uri"].as_str().expect("a URI")));
    assert!(capacity.contains("LOGICAL BLOCK LENGTH IN BYTES:4096") && capacity.contains("size:1003520"), "{capacity}");
}
