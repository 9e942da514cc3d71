//! Other people's initiators: libiscsi's tools, and QEMU's block driver.

use crate::support::{MIB, Running, iqn};
use ashlar_driver_iscsi::{Access, Chap, Credentials, Settings};
use ashlar_memory_disk::{Completing, Dice, has, run, skipped, succeed};

#[test]
fn libiscsi_finds_the_disk_and_says_how_large_it_is() {
    let (running, _device) = Running::with_disk(64 * MIB, Completing::Later { seed: 1 });
    if !has("iscsi-inq", &["--help"]) {
        return;
    }
    let portal = format!("iscsi://{}", running.portals[0]);
    let list = succeed("iscsi-ls", &["-s", &portal]);
    assert!(list.contains(&iqn("disk")) && list.contains(&format!("{},1", running.portals[0])), "{list}");
    let size = succeed("iscsi-readcapacity16", &[&running.url("disk")]);
    assert!(size.contains("Total size:67108864"), "{size}");
    assert!(!run("iscsi-inq", &[&running.url("nothing")]).status.success());
}

#[test]
fn libiscsi_logs_in_with_chap_where_md5_is_allowed() {
    let credentials = |name: &str, secret: &str| Credentials { name: name.to_owned(), secret: secret.into() };
    let (me, you) = (credentials("me", "twelve-bytes"), credentials("you", "twelve-others"));
    let access = Access::Chap(Chap::new(me, Some(you)).expect("two secrets"));
    for allows_md5 in [true, false] {
        let running = Running::new(Settings { allows_md5, ..Settings::default() });
        running.add("open", MIB, Completing::AtOnce, Access::Free);
        running.add("safe", MIB, Completing::AtOnce, access.clone());
        if !has("iscsi-inq", &["--help"]) {
            return;
        }
        succeed("iscsi-inq", &[&running.url("open")]);
        let url = |user: &str| running.url("safe").replace("//", &format!("//{user}"));
        assert_eq!(run("iscsi-inq", &[&url("me%twelve-bytes@")]).status.success(), allows_md5);
        let mutual = |secret| url("me%twelve-bytes@") + "?target_user=you&target_password=" + secret;
        assert_eq!(run("iscsi-inq", &[&mutual("twelve-others")]).status.success(), allows_md5);
        assert!(!run("iscsi-inq", &[&mutual("something-else")]).status.success());
        assert!(!run("iscsi-inq", &[&url("me%something-else@")]).status.success());
        assert!(!run("iscsi-inq", &[&url("")]).status.success());
    }
}

#[test]
fn qemu_copies_an_image_in_and_out() {
    let (running, device) = Running::with_disk(32 * MIB, Completing::Later { seed: 2 });
    let url = running.url("disk");
    if !has("qemu-img", &["--version"]) {
        return;
    }
    let error = String::from_utf8_lossy(&run("qemu-img", &["info", "-f", "raw", &url]).stderr).into_owned();
    if error.contains("Unknown protocol") || error.contains("Unable to load") {
        return skipped("this QEMU has no iSCSI block driver");
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    let mut dice = Dice(2);
    let mut contents = vec![0; 32 << 20];
    for _ in 0..100 {
        let length = 1 + dice.below(200_000) as usize;
        let at = dice.below((contents.len() - length) as u64) as usize;
        contents[at..at + length].copy_from_slice(&dice.bytes(length));
    }
    std::fs::write(path("in"), &contents).expect("room for an image");
    succeed("qemu-img", &["convert", "-n", "-f", "raw", "-O", "raw", &path("in"), &url]);
    assert!(device.contents(0, contents.len()) == contents, "the device holds the image");
    succeed("qemu-img", &["convert", "-f", "raw", "-O", "raw", &url, &path("out")]);
    assert!(std::fs::read(path("out")).expect("written") == contents, "the copy is the image");
    let script = ["write -z 128k 64k", "read -P 0 128k 64k", "discard 512k 256k", "read -P 0 512k 256k", "flush"];
    let commands = script.iter().flat_map(|line| ["-c", line]);
    let arguments: Vec<&str> = ["-f", "raw"].into_iter().chain(commands).chain([url.as_str()]).collect();
    let said = succeed("qemu-io", &arguments);
    assert!(!said.contains("failed") && !said.contains("error"), "{said}");
}
