//! Files and directories that are missing, old, truncated, someone else's or there twice.

mod backups;
mod directories;
mod files;
mod metadata;

use ashlar_test_kit::{Cluster, binary, run, run_ok};
use std::fs;
use std::path::Path;
use std::process::Command;

const SMALL: [&str; 4] = ["--osds", "1", "--osd-size", "128MiB"];
const VOLUME_BYTES: usize = 1 << 20;

/// A running cluster of one OSD, with a volume `v` full of sevens.
fn small_cluster(options: &[&str]) -> Cluster {
    let cluster = Cluster::up(&[&SMALL, options].concat());
    import(&cluster, "v", 7);
    cluster
}

fn import(cluster: &Cluster, volume: &str, byte: u8) {
    let image = cluster.path("image");
    fs::write(&image, vec![byte; VOLUME_BYTES]).expect("writable");
    cluster.ok(&["volume", "import", &image, volume]);
}

#[track_caller]
fn assert_volume(cluster: &Cluster, volume: &str, byte: u8) {
    let data = cluster.ok(&["volume", "export", volume, "-"]);
    assert!(data.as_bytes() == vec![byte; VOLUME_BYTES], "{volume} has other contents");
}

/// The command must fail and say `expected`. A daemon that starts instead is ended by a timeout.
#[track_caller]
fn assert_refused(cluster: &Cluster, arguments: &[&str], expected: &str) {
    let mut command = Command::new("timeout");
    command.arg("30").arg(binary()).args(arguments).env("ASHLAR_CLUSTER", cluster.dir());
    let ran = run(&mut command);
    assert!(!ran.ok && ran.stderr.contains(expected), "{arguments:?} does not say {expected:?}: {ran:?}");
}

fn copy(from: impl AsRef<Path>, to: impl AsRef<Path>) {
    run_ok(Command::new("cp").arg("-aT").arg(from.as_ref()).arg(to.as_ref()));
}

fn remove(path: impl AsRef<Path>) {
    run_ok(Command::new("rm").arg("-rf").arg(path.as_ref()));
}

fn edit(path: &str, change: impl FnOnce(String) -> String) {
    fs::write(path, change(fs::read_to_string(path).expect("readable"))).expect("writable");
}

#[derive(Clone, Copy, Debug)]
enum Accident<'a> {
    Missing,
    EmptyDirectory,
    /// To this many bytes.
    Truncated(u64),
    Zeroed,
    ReplacedBy(&'a str),
    /// Replaced by the file of the same name in this cluster.
    Foreign(&'a Cluster),
}

impl Accident<'_> {
    /// Applies the accident to a file of the cluster for the time of `check`.
    fn during(self, cluster: &Cluster, name: &str, check: impl FnOnce()) {
        eprintln!("{name}: {self:?}");
        let (file, kept) = (cluster.path(name), cluster.path(&format!("kept-{}", name.replace('/', "-"))));
        let resize = |bytes| fs::File::options().append(true).create(true).open(&file)?.set_len(bytes);
        fs::rename(&file, &kept).expect("the file exists");
        match self {
            Accident::Missing => {}
            Accident::EmptyDirectory => fs::create_dir(&file).expect("writable"),
            Accident::Truncated(bytes) => {
                copy(&kept, &file);
                resize(bytes).expect("writable");
            }
            Accident::Zeroed => fs::metadata(&kept).and_then(|old| resize(old.len())).expect("writable"),
            Accident::ReplacedBy(other) => copy(cluster.path(other), &file),
            Accident::Foreign(other) => copy(other.path(name), &file),
        }
        check();
        remove(&file);
        fs::rename(&kept, &file).expect("writable");
    }

    /// `up` must refuse with `expected`, and must neither create nor change the file.
    fn assert_up_refuses(self, cluster: &Cluster, name: &str, expected: &str) {
        let stamp = || fs::metadata(cluster.path(name)).and_then(|file| file.modified()).ok();
        self.during(cluster, name, || {
            let before = stamp();
            assert_refused(cluster, &["up"], expected);
            assert_eq!(stamp(), before, "{name} was written");
        });
    }
}
