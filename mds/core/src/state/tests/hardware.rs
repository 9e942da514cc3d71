//! Drives as failure domains, and detected device classes.

use super::*;
use ashlar_types::erasure::Code;
use ashlar_types::hardware::{DriveKind, Hardware};
use ashlar_types::history::DiskMark;
use ashlar_types::layout::{Scope, Supposition};
use std::collections::BTreeSet;

fn hdd(disk: char, cache: Option<char>) -> Box<Hardware> {
    Box::new(Hardware::new(Some(DriveKind::Hdd), [disk.into()], cache.map(String::from)))
}

impl Cluster {
    /// An OSD for each letter, which names its drive. All are on one host.
    fn on_drives(drives: &str) -> Cluster {
        let mut cluster = Cluster::new();
        (1..).zip(drives.chars()).for_each(|(osd, drive)| cluster.start_on(osd, Some(hdd(drive, None))));
        cluster
    }

    /// Creates the OSD if necessary.
    fn start_on(&mut self, osd: u32, hardware: Option<Box<Hardware>>) {
        if osd == self.state.next.osd {
            self.ask(ControlRequest::OsdCreate { host: "h".into() }).expect("created");
        }
        let (osd, boot, mark) = (OsdId(osd), BootId(self.state.applied()), DiskMark::default());
        let process = Box::new(OsdProcess { osd, boot, address: "h:1".into(), host: "h".into(), capacity: 1 << 40 });
        self.command(Command::OsdStarted { process, mark, reached: mark, hardware }).expect("registered");
    }

    fn pool_on_osds(&mut self, replicas: u8) -> Outcome {
        let spec = PoolSpec { failure_domain: FailureDomain::Osd, ..PoolSpec::new(name("p"), replicas, None, None) };
        self.command(self.state.plan_pool(spec)?)
    }

    /// The fewest independent drives that hold any PG.
    fn least_drives(&self) -> Option<usize> {
        let drives = self.state.drives();
        let count = |members: &[OsdId]| BTreeSet::from_iter(members.iter().map(|osd| drives.cache_group(*osd))).len();
        self.state.placement.pgs().values().map(|pg| count(&pg.value.members)).min()
    }
}

#[test]
fn copies_never_share_a_drive_and_a_pool_that_needs_more_drives_is_refused() {
    let mut cluster = Cluster::on_drives("aabb");
    assert!(refusal(cluster.pool_on_osds(3)).contains("3 copies need 3 drives, but the 4 eligible OSDs share 2"));
    assert!(refusal(cluster.pool("p", 2)).contains("share a drive"));
    cluster.pool_on_osds(2).expect("created");
    assert_eq!(cluster.least_drives(), Some(2));
    let more =
        ControlRequest::PoolSetCopies { name: name("p"), replicas: Some(3), min_size: None, failure_domain: None };
    assert!(refusal(cluster.ask(more)).contains("need 3 drives"));
    let plan = cluster.plan(vec![Supposition::LoseOsds(vec![OsdId(1), OsdId(2)])]);
    assert_eq!((plan.unavailable, plan.moves), (vec![], vec![]), "the other drive has a copy of everything");
    assert_eq!(ClusterState::decode(&cluster.state.encode()), Ok(cluster.state));
}

#[test]
fn a_shard_without_a_drive_of_its_own_stays_vacant() {
    let code = Code::new(2, 1).expect("a code");
    let plan = |drives| Cluster::on_drives(drives).state.plan_coded_pool(PoolSpec::coded(name("p"), code, None), code);
    assert!(plan("aaa").expect_err("refused").to_string().contains("2 data shards need 2 drives"));
    let Ok(Command::PoolPlaced { members, .. }) = plan("aab") else { panic!("refused") };
    assert!(members.iter().all(|osds| osds.len() == 2 && osds.contains(&OsdId(3))));
}

#[test]
fn copies_move_apart_after_a_shared_cache_is_added() {
    let mut cluster = Cluster::on_drives("abc");
    cluster.pool_on_osds(2).expect("created");
    for (osd, disk) in [(1, 'a'), (2, 'b')] {
        cluster.start_on(osd, Some(hdd(disk, Some('s'))));
        cluster.join_all();
    }
    let lost = |cluster: &Cluster| cluster.plan(vec![Supposition::LoseOsds(vec![OsdId(1), OsdId(2)])]).unavailable;
    assert_ne!(lost(&cluster), []);
    cluster.settle();
    assert_eq!((cluster.least_drives(), lost(&cluster)), (Some(2), vec![]));
}

#[test]
fn a_replacement_may_have_a_detected_class_and_takes_no_second_copy_to_its_drive() {
    let mut cluster = Cluster::on_drives("ab");
    cluster.start_on(3, None);
    cluster.pool_on_osds(2).expect("created");
    cluster.start_on(4, Some(hdd('a', None)));
    cluster.ask(ControlRequest::OsdReplace { osd: OsdId(3), with: OsdId(4) }).expect("accepted");
    while cluster.begin_moves() + cluster.join_all() > 0 {
        assert_eq!(cluster.least_drives(), Some(2));
    }
    assert_eq!(cluster.copies_on(3), 0);
}

#[test]
fn a_detected_class_overrides_no_administrator_and_moves_no_data_in_an_upgrade() {
    let mut cluster = Cluster::new();
    for (osd, class) in [(1, Some(name("archive"))), (2, None)] {
        cluster.ask(ControlRequest::OsdCreate { host: "h".into() }).expect("created");
        cluster.ask(ControlRequest::OsdSetClass { osd: OsdId(osd), class }).expect("set");
        cluster.start_on(osd, Some(hdd('a', None)));
    }
    let found = |osd| Command::OsdHardwareFound { osd: OsdId(osd), hardware: hdd('b', None) };
    (3..=4).for_each(|osd| cluster.start_on(osd, None));
    cluster.command(found(3)).expect("recorded");
    cluster.pool_on_osds(1).expect("created");
    let scope = Scope { class: Some(name("hdd")), zone: None };
    cluster.ask(ControlRequest::PoolSetScope { name: name("p"), scope }).expect("osd.3 has the class");
    cluster.command(found(4)).expect("recorded");
    cluster.start_on(5, Some(hdd('c', Some('s'))));
    cluster.command(found(5)).expect("ignored");
    assert_eq!(cluster.state.hardware_of(OsdId(5)), Some(&*hdd('c', Some('s'))));
    let classes = [1, 2, 3, 4, 5].map(|osd| cluster.state.class_of(OsdId(osd)).map(Name::as_str));
    assert_eq!(classes, [Some("archive"), None, Some("hdd"), None, Some("hdd")]);
}
