//! Glance images that are converted, compressed or in an archive, and those that are not what they declare.

use crate::images::{Site, raw};
use crate::support::glance::Trouble;
use serde_json::json;
use std::io::Write;
use std::process::Command;

/// Runs a script beside `disk.raw`. Returns `None`, and prints why, if the tools are missing.
fn made_by(test: &str, script: &str) -> Option<tempfile::TempDir> {
    let directory = tempfile::tempdir().expect("made");
    let sh = |script: &str| Command::new("sh").args(["-ec", script]).current_dir(&directory).output().expect("started");
    if !sh("for program in qemu-img prlimit tar gzip zstd; do command -v $program; done").status.success() {
        let _ = writeln!(std::io::stderr().lock(), "SKIPPED {test}: qemu-img, prlimit, tar, gzip or zstd is missing");
        return None;
    }
    std::fs::write(directory.path().join("disk.raw"), raw()).expect("written");
    let output = sh(script);
    assert!(output.status.success(), "{output:?}");
    Some(directory)
}

fn put(site: &Site, directory: &tempfile::TempDir, name: &str, disk: &str, container: &str) -> String {
    let data = std::fs::read(directory.path().join(name)).expect("there");
    let image = site.glance.put("aa01", json!({"container_format": container}), data);
    site.glance.set(&image, "disk_format", json!(disk));
    image
}

#[tokio::test]
async fn every_format_and_container_becomes_the_same_volume() {
    let script = "for format in vdi vpc vhdx; do qemu-img convert -f raw -O $format disk.raw $format; done
        qemu-img convert -f raw -O vmdk -o subformat=streamOptimized disk.raw vm.vmdk
        qemu-img convert -f raw -O qcow2 -c -o compression_type=zstd,extended_l2=on disk.raw qcow2
        echo '<Envelope/>' >vm.ovf; tar -cf ova vm.ovf vm.vmdk; gzip -k disk.raw; zstd -q vhdx";
    let Some(files) = made_by("every_format_and_container_becomes_the_same_volume", script) else { return };
    let site = Site::new().await;
    for (name, disk, container) in [
        ("qcow2", "qcow2", "bare"),
        ("vm.vmdk", "vmdk", "bare"),
        ("ova", "vmdk", "ova"),
        ("vpc", "vhd", "ovf"),
        ("vhdx.zst", "vhdx", "compressed"),
        ("vdi", "vdi", "bare"),
        ("disk.raw.gz", "raw", "compressed"),
    ] {
        let image = put(&site, &files, name, disk, container);
        if name.ends_with(".gz") {
            // It must not be taken for damaged gzip data, which would not be tried again.
            site.glance.goes_wrong(Trouble::BreaksOff);
        }
        let volume = site.create(json!({"size": 1, "imageRef": image})).await;
        site.cloud.until("available", "volumes", &volume).await;
        assert_eq!(site.disks.content(&volume), [(0, 1), (2, 3)], "{name}");
    }
}

#[tokio::test]
async fn an_image_that_names_a_file_or_is_not_what_it_declares_is_an_error() {
    let script = r#"qemu-img create -f qcow2 -o extended_l2=on -F raw -b "$PWD/disk.raw" backed
        qemu-img create -f vmdk -o subformat=monolithicFlat "$PWD/flat.vmdk" 1M; sed -i "s|flat-flat.vmdk|$PWD/disk.raw|" flat.vmdk
        qemu-img create -f vdi large 2G; echo '<html>Sign in</html>' >page; tar -czf disk.tgz disk.raw"#;
    let Some(files) = made_by("an_image_that_names_a_file_or_is_not_what_it_declares_is_an_error", script) else {
        return;
    };
    for (name, disk, detail) in [
        ("backed", "qcow2", "029"),
        ("backed", "raw", "029"),
        ("flat.vmdk", "vmdk", "029"),
        ("page", "iso", "029"),
        ("large", "vdi", "007"),
        ("disk.tgz", "raw", "001"),
    ] {
        let site = Site::new().await;
        let image = put(&site, &files, name, disk, "bare");
        if name == "disk.tgz" {
            // The hash is checked even though the disk ends before the download does.
            site.glance.set(&image, "os_hash_value", json!("00"));
        }
        let volume = site.create(json!({"size": 1, "imageRef": image})).await;
        site.cloud.until("error", "volumes", &volume).await;
        assert_eq!(site.messages().await, [format!("VOLUME_VOLUME_005_{detail}")], "{name} as {disk}");
        assert_eq!(site.disks.content(&volume), [], "{name} as {disk}");
    }
}
