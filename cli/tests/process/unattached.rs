//! The client's sessions for mirrors and backups, and the detection of idle mirrors, against real daemons.

use ashlar_client::{Disk, DiskState, Observer, SnapshotReader};
use ashlar_test_kit::{Cluster, MIB, wait_until};
use ashlar_types::control::{AttachMode, ControlReply, ControlRequest};
use ashlar_types::mirror::{MirrorAction, MirrorChange, MirrorId, MirrorSettings, PointId};
use ashlar_types::{BlockError, BootId, DiskName};
use ashlar_wire_control::ControlClient;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;

const PATIENCE: Duration = Duration::from_secs(120);

struct Client {
    library: ashlar_client::Cluster,
    control: ControlClient,
    runtime: Runtime,
    cluster: Cluster,
}

fn name(text: &str) -> DiskName {
    text.parse().expect("a valid name")
}

impl Client {
    fn of(cluster: Cluster) -> Client {
        let leader = cluster.status()["mds_leader"].as_str().expect("an address").to_owned();
        let (runtime, control) = (Runtime::new().unwrap(), ControlClient::of_user([leader]).unwrap());
        let library = runtime.block_on(ashlar_client::Cluster::connect(Arc::new(control.clone()))).unwrap();
        Client { library, control, runtime, cluster }
    }

    fn run<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime.block_on(async { tokio::time::timeout(PATIENCE, work).await }).expect("in time")
    }

    fn ashlar(&self, line: &str) {
        self.cluster.ok_line(line);
    }

    fn attach(&self, volume: &str) -> Disk {
        let (name, mode, policy) = (name(volume), AttachMode::Exclusive, Box::default());
        let attach = ControlRequest::Attach { name: name.clone(), gateway: "g".into(), mode, read_only: false, policy };
        self.run(self.control.request(attach)).unwrap();
        self.run(Disk::open_attached(&self.library, &name, "g", BootId(1))).unwrap()
    }

    fn write(&self, disk: &Disk, mib: u64, byte: u8) {
        self.run(disk.write(mib * MIB, vec![byte; MIB as usize].into())).unwrap();
    }

    fn assert_holds(&self, reader: &SnapshotReader, contents: &[(u64, u8)]) {
        for (mib, byte) in contents {
            let data = self.run(reader.disk().read(mib * MIB, MIB as u32)).unwrap();
            assert!(data == vec![*byte; MIB as usize], "MiB {mib}");
        }
        self.run(reader.confirm()).unwrap();
    }

    /// The start of each changed MiB, and whether it has data.
    fn changes(&self, observer: &Observer) -> Vec<(u64, bool)> {
        let (mut offset, mut changes) = (0, Vec::new());
        while offset < observer.state().size {
            for extent in self.run(observer.layers(offset, observer.state().size - offset)).unwrap() {
                if extent.layer.is_some() {
                    assert_eq!(extent.len, MIB);
                    changes.push((offset / MIB, extent.has_data));
                }
                offset += extent.len;
            }
        }
        changes
    }

    fn follow_snapshots_and_merges(&self, disk: &Disk) {
        self.write(disk, 0, 1);
        self.write(disk, 8, 1);
        self.ashlar("snapshot create v@oldest");
        self.ashlar("snapshot create v@base");
        self.write(disk, 900_001, 2);
        self.ashlar("snapshot create v@between");
        self.run(disk.zero(8 * MIB, MIB)).unwrap();
        self.ashlar("snapshot create v@point");
        let layers = |disk| self.run(DiskState::look(&self.library, &name(disk))).unwrap().layers;
        let base = layers("v@base")[0];
        let observe = |disk| self.run(Observer::open_above(&self.library, &name(disk), base)).map_err(Box::new);
        assert!(observe("v@base").is_err(), "it has no layer above itself");
        let (of_point, of_volume) = (observe("v@point").unwrap(), observe("v").unwrap());
        let reader = self.run(SnapshotReader::open(&self.library, &name("v@point"))).unwrap();
        assert_eq!(self.run(disk.changes(0, MIB, base)).unwrap()[0].layer, None, "an attached disk skips it too");
        self.ashlar("snapshot create v@later");
        self.write(disk, 0, 3);
        let check = || {
            assert_eq!(self.changes(&of_point), [(8, false), (900_001, true)]);
            assert_eq!(self.changes(&of_volume), [(0, true), (8, false), (900_001, true)]);
            self.assert_holds(&reader, &[(0, 1), (8, 0), (900_001, 2)]);
            // Backups and dirty bitmaps: the data below the base is not even looked up.
            let first = |disk: &Disk| self.run(disk.changes(0, 16 * MIB, base)).unwrap()[0];
            assert_eq!((first(reader.disk()).layer, first(reader.disk()).len), (None, 8 * MIB));
            assert!(first(disk).layer.is_some_and(|layer| layer.id > base));
        };
        check();
        self.ashlar("snapshot delete v@oldest");
        self.ashlar("snapshot delete v@between");
        wait_until("the layers are not merged", PATIENCE, || {
            let left = layers("v@point");
            check();
            if left.len() == 2 { Ok(()) } else { Err(format!("{left:?}")) }
        });
        assert_eq!(self.run(reader.disk().zero(0, MIB)), Err(BlockError::ReadOnly));
        self.ashlar("snapshot delete v@point");
        self.ashlar("snapshot create v@point");
        assert!(self.run(reader.confirm()).is_err(), "the name now belongs to another snapshot");
        assert!(self.run(SnapshotReader::open(&self.library, &name("v"))).is_err(), "not a snapshot");
    }

    fn read_across_a_flatten(&self) {
        self.ashlar("volume create parent --size 16MiB");
        let parent = self.attach("parent");
        (0..3).for_each(|chunk| self.write(&parent, chunk * 4, 1));
        self.ashlar("snapshot create parent@s");
        self.ashlar("volume clone parent@s clone");
        self.write(&self.attach("clone"), 4, 2);
        self.ashlar("snapshot create clone@s");
        let reader = self.run(SnapshotReader::open(&self.library, &name("clone@s"))).unwrap();
        self.assert_holds(&reader, &[(0, 1), (4, 2)]);
        self.ashlar("volume flatten clone");
        self.write(&parent, 8, 3);
        self.ashlar("snapshot delete parent@s");
        self.assert_holds(&reader, &[(8, 1), (0, 1), (4, 2), (12, 0)]);
    }

    fn notice_a_write_and_a_discard(&self, disk: &Disk) {
        let volume = name("v").volume;
        let change = |action| {
            let change = MirrorChange { id: MirrorId(1), name: volume.clone(), expected: None, at: 0, action };
            self.run(self.control.request(change.into())).unwrap();
        };
        let wait_for = |is_idle: bool| {
            wait_until("the mirror has the wrong state", PATIENCE, || {
                match self.run(self.control.request(ControlRequest::MirrorList(Box::default()))) {
                    Ok(ControlReply::Mirrors(list))
                        if list.changed.is_empty() == is_idle && list.creating.is_empty() =>
                    {
                        Ok(())
                    }
                    other => Err(format!("{other:?}")),
                }
            });
        };
        let settings = MirrorSettings { rpo_seconds: 5, keep: 1, pool: None, notes: Default::default() };
        change(MirrorAction::Enable { peer: name("west").volume, volumes: vec![volume.clone()], settings });
        change(MirrorAction::Take { point: PointId(1) });
        wait_for(true);
        self.write(disk, 0, 4);
        wait_for(false);
        change(MirrorAction::Take { point: PointId(2) });
        wait_for(true);
        self.run(disk.zero(0, MIB)).unwrap();
        wait_for(false);
    }
}

fn check(options: &[&str]) {
    let client = Client::of(Cluster::up(options));
    client.ashlar("volume create v --size 1TiB");
    let disk = client.attach("v");
    client.follow_snapshots_and_merges(&disk);
    client.read_across_a_flatten();
    client.notice_a_write_and_a_discard(&disk);
}

#[test]
fn changes_are_found_and_read_in_a_replicated_pool() {
    check(&["--osd-size", "256MiB"]);
}

#[test]
fn changes_are_found_and_read_in_an_erasure_coded_pool() {
    check(&["--ec", "2+1", "--osd-size", "256MiB"]);
}

#[test]
fn a_reader_follows_its_snapshot_to_another_pool() {
    let client = Client::of(Cluster::up(&["--osds", "1"]));
    client.ashlar("volume create v --size 8MiB");
    let disk = client.attach("v");
    client.write(&disk, 1, 1);
    client.ashlar("snapshot create v@s");
    client.write(&disk, 1, 2);
    let reader = client.run(SnapshotReader::open(&client.library, &name("v@s"))).unwrap();
    client.assert_holds(&reader, &[(1, 1)]);
    client.ashlar("pool create other --replicas 1");
    client.ashlar("volume migrate v --pool other");
    client.assert_holds(&reader, &[(1, 1), (2, 0)]);
    client.ashlar("snapshot delete v@s");
    client.ashlar("snapshot create v@s");
    assert!(client.run(reader.confirm()).is_err(), "the name belongs to another snapshot");
}
