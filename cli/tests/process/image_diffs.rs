//! `volume import` applies RBD diffs completely or not at all. `tests/manual/ceph-import` has those of a real Ceph.

use ashlar_test_kit::{Cluster, wait_until};
use std::io::Write;
use std::process::{Child, Stdio};
use std::time::Duration;

const MIB: usize = 1 << 20;

/// A diff in format 1, and the image that it leads to.
struct Diff {
    stream: Vec<u8>,
    image: Vec<u8>,
}

impl Diff {
    /// Each change fills a range with a byte, and one with 0 is a record of zeroes.
    fn new(from: Option<(&str, &Diff)>, to: Option<&str>, size: usize, changes: &[(usize, usize, u8)]) -> Diff {
        let mut stream = b"rbd diff v1\n".to_vec();
        for (tag, name) in [(b'f', from.map(|(name, _)| name)), (b't', to)] {
            if let Some(name) = name {
                stream.extend([&[tag], &(name.len() as u32).to_le_bytes()[..], name.as_bytes()].concat());
            }
        }
        stream.push(b's');
        stream.extend((size as u64).to_le_bytes());
        let mut image = from.map(|(_, base)| base.image.clone()).unwrap_or_default();
        image.resize(size.next_multiple_of(512), 0);
        for &(offset, len, byte) in changes {
            image[offset..offset + len].fill(byte);
            stream.push(if byte == 0 { b'z' } else { b'w' });
            stream.extend([offset, len].iter().flat_map(|number| (*number as u64).to_le_bytes()));
            stream.extend(vec![byte; if byte == 0 { 0 } else { len }]);
        }
        stream.push(b'e');
        Diff { stream, image }
    }

    fn first() -> Diff {
        Diff::new(None, Some("a"), 8 * MIB, &[(0, 3 * MIB, 1), (5 * MIB + 3, 5000, 2), (MIB, 70_000, 0), (100, 9, 3)])
    }

    /// Grows the image to a size that is no multiple of a sector.
    fn second(&self) -> Diff {
        let changes = [(7, 4 * MIB, 4), (5 * MIB + 10, 20, 0), (5 * MIB + 30, 1, 5), (12 * MIB, 77, 6), (9, 2, 0)];
        Diff::new(Some(("a", self)), Some("b"), 12 * MIB + 77, &changes)
    }
}

fn file(cluster: &Cluster, bytes: &[u8]) -> String {
    let path = cluster.path("disk.diff");
    std::fs::write(&path, bytes).expect("written");
    path
}

fn import(cluster: &Cluster, diff: &Diff) -> serde_json::Value {
    cluster.json(&["volume", "import", &file(cluster, &diff.stream), "v"])
}

fn assert_refused(cluster: &Cluster, stream: &[u8], cause: &str) {
    let line = cluster.fails(&["volume", "import", &file(cluster, stream), "v"]);
    assert!(line.contains(cause), "{line}");
}

/// A volume must also be detached for this.
fn assert_holds(cluster: &Cluster, disk: &str, diff: &Diff) {
    let path = cluster.path("exported.raw");
    cluster.ok(&["volume", "export", disk, &path, "--force"]);
    assert!(std::fs::read(path).expect("exported") == diff.image, "{disk}");
}

fn wait_for_volumes(cluster: &Cluster, count: usize) {
    cluster.wait_for("the temporary volumes are gone", Duration::from_secs(60), &["volume", "list"], |volumes| {
        volumes.as_array().map(Vec::len) == Some(count)
    });
}

/// Starts an import that has written some data, and waits for its last byte.
fn stalled_import(cluster: &Cluster, diff: &Diff) -> Child {
    let (before, mut command) = (cluster.used_bytes(), cluster.command(&["volume", "import", "-", "v"]));
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("started");
    child.stdin.as_mut().expect("a pipe").write_all(&diff.stream[..diff.stream.len() - 1]).expect("taken");
    wait_until("a part is written", Duration::from_secs(60), || {
        let used = cluster.used_bytes();
        if used > before + MIB as u64 { Ok(()) } else { Err(format!("{used} bytes")) }
    });
    child
}

#[test]
fn a_chain_of_diffs_becomes_a_volume_with_snapshots() {
    let cluster = Cluster::up(&[]);
    let (a, b) = (Diff::first(), Diff::first().second());
    assert_refused(&cluster, &b.stream, "import the earlier diffs first");
    assert_eq!(import(&cluster, &a)["to_snapshot"], "a");
    assert_refused(&cluster, &a.stream, "exists");
    // A schedule may take snapshots between two diffs.
    cluster.ok(&["snapshot", "create", "v@between"]);
    import(&cluster, &b);
    assert_refused(&cluster, &b.stream, "already has a snapshot b");

    let c = Diff::new(Some(("b", &b)), Some("10:00"), b.image.len(), &[(0, 8 * MIB, 0)]);
    let renamed = format!("v@{}", import(&cluster, &c)["to_snapshot"].as_str().expect("a name"));
    let last = Diff::new(Some(("10:00", &c)), None, c.image.len(), &[(4096, 4096, 7)]);
    assert_eq!(import(&cluster, &last)["written_bytes"], 4096);
    for (disk, diff) in [("v@a", &a), ("v@b", &b), (&renamed, &c), ("v", &last)] {
        assert_holds(&cluster, disk, diff);
    }
    assert_refused(&cluster, &last.stream, "has changed since");
    assert_refused(&cluster, &Diff::new(Some(("a", &a)), None, 8 * MIB, &[]).stream, "has changed since v@a");
    assert_holds(&cluster, "v", &last);
}

#[test]
fn a_diff_that_is_refused_changes_nothing() {
    let cluster = Cluster::up(&[]);
    let (a, b) = (Diff::first(), Diff::first().second());
    assert_refused(&cluster, &a.stream[..2 * MIB], "the incomplete volume was deleted");
    wait_for_volumes(&cluster, 0);
    import(&cluster, &a);
    assert_refused(&cluster, &b.stream[..b.stream.len() - 1], "the volume is back at its snapshot a");
    assert_refused(&cluster, &b.stream.repeat(2), "one diff at a time");
    assert_refused(&cluster, &Diff::new(Some(("other", &a)), None, 8 * MIB, &[]).stream, "no snapshot other");
    assert_refused(&cluster, &Diff::new(Some(("a", &a)), None, MIB, &[]).stream, "would shrink it");
    for (options, cause) in [(["--size", "1GiB"], "--size does not apply"), (["--pool", "other"], "in pool default")] {
        let line = cluster.fails(&["volume", "import", &file(&cluster, &b.stream), "v", options[0], options[1]]);
        assert!(line.contains(cause), "{line}");
    }
    cluster.attach(&["v"]);
    assert_refused(&cluster, &b.stream, "it is attached to");
    cluster.ok(&["volume", "detach", "v"]);
    assert_holds(&cluster, "v", &a);
    import(&cluster, &b);
    assert_holds(&cluster, "v", &b);
}

#[test]
fn an_interrupted_diff_cannot_be_attached_and_can_be_repeated() {
    let cluster = Cluster::up(&[]);
    let (a, b) = (Diff::first(), Diff::first().second());
    let mut killed = stalled_import(&cluster, &a);
    killed.kill().expect("ours");
    killed.wait().expect("ours");
    cluster.refuses(&["volume", "attach", "v"], "does not exist");
    import(&cluster, &a);
    wait_for_volumes(&cluster, 1);
    assert_holds(&cluster, "v", &a);

    // An attempt that was taken over fails only after its successor has finished, and must not revert that.
    let other = Diff::new(Some(("a", &a)), Some("b"), 32 * MIB, &[(16 * MIB, 16 * MIB, 9)]);
    let stalled = stalled_import(&cluster, &other);
    cluster.refuses(&["volume", "attach", "v"], "unfinished-import-");
    cluster.refuses(&["backup", "create", "v"], "unfinished restore or import");
    import(&cluster, &b);
    let ended = stalled.wait_with_output().expect("ours");
    assert!(String::from_utf8_lossy(&ended.stderr).contains("was taken over"), "{ended:?}");
    assert_holds(&cluster, "v", &b);
}
