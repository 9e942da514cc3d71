//! No other user can read a guest's data or the cluster's secrets, whatever the umask.

use ashlar_test_kit::Cluster;
use rustix::fs::Mode;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

fn mode(path: &Path) -> u32 {
    path.metadata().expect("it exists").mode() & 0o777
}

/// The regular files below `directory` that other users can reach and open.
fn open_files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("listed").flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.mode() & 0o077 == 0 => {}
            Ok(metadata) if metadata.is_dir() => found.extend(open_files(&entry.path())),
            Ok(metadata) if metadata.is_file() => found.push(entry.path()),
            _ => {}
        }
    }
    found
}

#[test]
fn copies_and_daemons_files_are_private_and_existing_ones_become_so() {
    // Each test has a process of its own.
    rustix::process::umask(Mode::empty());
    let cluster = Cluster::up(&["--osds", "1"]);
    let path = |name: &str| cluster.dir().join(name);
    let text = |name: &str| path(name).display().to_string();
    let mut nbd = cluster.volume("v", "4MiB").connect();
    nbd.must_write(0, &[7; 4096]);
    cluster.ok(&["snapshot", "create", "v@s"]);
    fs::create_dir(path("share")).and_then(|()| fs::write(path("old.raw"), "")).expect("created");
    for name in ["new.raw", "new.qcow2", "old.raw"] {
        cluster.ok(&["volume", "export", "v@s", &text(name), "--force"]);
    }
    let redirected = File::create(path("redirected.raw")).expect("created");
    assert!(cluster.command(&["volume", "export", "v@s", "-"]).stdout(redirected).status().expect("ran").success());
    cluster.ok(&["backup", "create", "v"]);
    cluster.ok(&["backup", "create", "v", "--repository", &text("share")]);
    let check = || {
        for file in open_files(cluster.dir()) {
            let is_harmless = ["cluster.toml", "site.toml", "gateway/config.toml", "run"].map(path);
            assert!(is_harmless.iter().any(|it| file.starts_with(it)) && mode(&file) == 0o644, "{}", file.display());
        }
        assert_eq!([mode(&path("osd.1/disk")), mode(&path("mds.1/data"))], [0o600, 0o700]);
    };
    check();

    cluster.ok(&["down"]);
    for name in ["logs", "osd.1", "mds.1", "mds.1/data", "api"] {
        fs::set_permissions(path(name), Permissions::from_mode(0o755)).expect("ours");
    }
    fs::set_permissions(path("osd.1/disk"), Permissions::from_mode(0o644)).expect("ours");
    cluster.up_again(&[]);
    check();
}
