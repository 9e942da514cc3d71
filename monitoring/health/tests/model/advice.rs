//! Advice that fits the cluster.

use crate::fixture::{Cluster, GIB, POOL, name};
use ashlar_health::{Code, Probe};
use ashlar_types::daemon::GatewayInfo;
use ashlar_types::hardware::Hardware;
use ashlar_types::job::{JobInfo, JobKind, JobState};
use ashlar_types::layout::{Out, Scope};
use ashlar_types::monitoring::MediaErrors;
use ashlar_types::source::Importing;
use ashlar_types::{JobId, OsdId, StableId, VolumeId};

/// Loses host c, which has only osd.3.
fn advice_for_a_lost_host(cluster: &mut Cluster) -> String {
    cluster.fail(3, Probe::Unreachable);
    let advice = cluster.only(Code::HostDown).what_to_do;
    assert!(advice.contains("osd out") != advice.contains("cannot be rebuilt"), "{advice}");
    advice
}

#[test]
fn marking_out_is_advised_only_if_the_data_has_somewhere_to_go() {
    let with_fourth_on = |host| Cluster::on(&["a", "b", "c", host]);
    assert!(advice_for_a_lost_host(&mut with_fourth_on("d")).contains("`ashlar osd out 3`"));
    assert!(advice_for_a_lost_host(&mut Cluster::of_three()).contains("needs 3 different hosts"));
    assert!(advice_for_a_lost_host(&mut with_fourth_on("a")).contains("needs 3 different hosts"));

    let mut cluster = with_fourth_on("d");
    cluster.layout().scopes.insert(POOL, Scope { class: Some(name("ssd")), zone: None });
    cluster.layout().classes.extend((1..=3).map(|osd| (OsdId(osd), name("ssd"))));
    assert!(advice_for_a_lost_host(&mut cluster).contains("among the OSDs of class ssd"));

    // osd.4 has 400 GiB free, of which it keeps 100.
    for (data, words) in [(300, "osd out 3"), (301, "lack the space")] {
        let mut cluster = with_fourth_on("d");
        (1..=3).for_each(|osd| cluster.usage(osd).data = data * GIB);
        assert!(advice_for_a_lost_host(&mut cluster).contains(words), "{data} GiB");
    }
}

#[test]
fn a_lost_host_is_told_the_commands_that_would_not_be_refused() {
    assert!(!advice_for_a_lost_host(&mut Cluster::of_three()).contains("host replace"), "it has never joined");
    for (hosts, has_room) in [(&["a", "b", "c"][..], false), (&["a", "b", "c", "d"][..], true)] {
        let mut cluster = Cluster::on(hosts);
        cluster.0.is_of_init = true;
        let advice = advice_for_a_lost_host(&mut cluster);
        assert!(advice.contains("`ashlar host replace c`, and `ashlar osd adopt`"), "{advice}");
        assert_eq!(advice.contains("`ashlar host remove c`"), has_room, "{advice}");
        assert_eq!(advice.contains("`ashlar host replace c --disks-lost`"), !has_room, "{advice}");
    }
    let mut cluster = Cluster::on(&["a"; 4]);
    cluster.0.is_of_init = true;
    cluster.fail(3, Probe::Refused);
    assert!(cluster.only(Code::OsdDown).what_to_do.contains("`ashlar osd adopt`"));
}

#[test]
fn on_one_machine_any_other_osd_can_take_the_data() {
    let mut cluster = Cluster::on(&["a"; 4]);
    cluster.fail(3, Probe::Refused);
    assert!(cluster.only(Code::OsdDown).what_to_do.contains("`ashlar osd out 3`"));
    (1..=2).for_each(|osd| cluster.fail(osd, Probe::Refused));
    assert!(!format!("{:?}", cluster.problems()).contains("osd out"), "there is no copy to rebuild from");
}

#[test]
fn no_rebuild_is_promised_for_an_osd_that_is_out_with_nowhere_to_go() {
    let mut cluster = Cluster::on(&["a", "b", "c", "a"]);
    cluster.fail(3, Probe::Refused);
    cluster.layout().osds.entry(OsdId(3)).or_default().out = Some(Out::Silent);
    let problem = cluster.only(Code::OsdDown);
    assert!(problem.means.contains("cannot be rebuilt"), "{problem:#?}");
    assert_eq!(problem.symptoms[0].what_to_do, "bring back osd.3");
}

#[test]
fn a_failing_disk_needs_a_place_for_its_data_before_it_is_drained() {
    for (hosts, command) in
        [(&["a", "b", "c"][..], "ashlar disk list"), (&["a", "b", "c", "b"][..], "ashlar osd drain 2")]
    {
        let mut cluster = Cluster::on(hosts);
        cluster.0.monitor.media.insert(OsdId(2), MediaErrors { smart_passed: Some(false), ..MediaErrors::default() });
        assert_eq!(cluster.only(Code::DiskSmartFailed).command.as_deref(), Some(command));
    }
}

#[test]
fn a_lower_min_size_is_advised_only_if_no_rebuild_brings_the_writes_back() {
    for (hosts, is_advised) in [(&["a", "b", "c"][..], true), (&["a", "b", "c", "d", "e"][..], false)] {
        let mut cluster = Cluster::on(hosts);
        (2..=3).for_each(|osd| cluster.fail(osd, Probe::Refused));
        let advice = cluster.problems().remove(0).what_to_do;
        assert_eq!(advice.contains("`ashlar pool set default --min-size 1`"), is_advised, "{advice}");
    }
}

#[test]
fn volumes_are_moved_by_hand_only_if_that_works() {
    let advice = |disk: &str, has_primary: bool| {
        let mut cluster = Cluster::of_three();
        for (name, up) in [("g1", false), ("g2", true)] {
            let (name, host, nbd_address) = (name.to_owned(), "a".to_owned(), String::new());
            cluster.0.gateways.push(GatewayInfo { name, host, up, nbd_address, attachments: 1 });
        }
        cluster.0.stranded.insert("g1".into(), disk.parse().expect("a name"));
        cluster.pg().primary = has_primary.then_some(OsdId(1));
        cluster.problems().into_iter().find(|it| it.code == Code::GatewayDown).expect("g1 is down").what_to_do
    };
    assert!(advice("db", true).contains("`ashlar volume attach db --gateway g2 --force`"));
    for (text, reason) in [(advice("guests.vm-100-disk-0", true), "Proxmox VE"), (advice("db", false), "cannot move")] {
        assert!(text.contains(reason) && !text.contains("--force"), "{text}");
    }
}

#[test]
fn the_disk_is_not_blamed_alone_if_the_osd_has_a_cache() {
    let mut cluster = Cluster::of_three();
    cluster.0.monitor.hardware.insert(OsdId(3), Hardware::new(None, None, ["ssd".into()]));
    cluster.0.monitor.media.entry(OsdId(3)).or_default().counts.io_errors = 1;
    let problem = cluster.only(Code::DiskMediaErrors);
    assert!(problem.what.contains("or its cache drive ssd") && !problem.what_to_do.contains("replace the disk"));
    cluster.0.monitor.media.clear();
    cluster.fail(3, Probe::Refused);
    assert!(cluster.only(Code::OsdDown).what_to_do.contains("cache drive ssd"));
}

#[test]
fn a_stalled_import_names_its_source_and_is_never_told_to_cancel() {
    let stalled = |trouble: &str, backup: Option<&str>| {
        let mut cluster = Cluster::of_three();
        cluster.0.jobs.push(JobInfo {
            id: JobId(7),
            kind: JobKind::Flatten,
            volume: VolumeId(2),
            volume_name: name("db"),
            state: JobState::Running,
            position: 0,
            total: GIB,
            filled: 0,
            rate: None,
            gateway: None,
            trouble: Some(trouble.into()),
            paused: false,
            waits_for: None,
        });
        assert!(cluster.only(Code::JobStalled).what_to_do.contains("job cancel"), "a clone's job can be cancelled");
        let (source, backup) = ("nbd://old:10809/db".to_owned(), backup.map(str::to_owned));
        let import =
            Importing { volume: StableId(2), name: name("db"), is_in_bin: false, job: JobId(7), source, backup };
        cluster.0.imports.push(import);
        let problem = cluster.only(Code::JobStalled);
        assert!(problem.what.contains("nbd://old:10809/db") && !problem.what_to_do.contains("cancel"), "{problem:?}");
        problem.what_to_do
    };
    assert!(stalled("cannot read the source", None).contains("`ashlar volume import --live URL db`"));
    assert!(stalled("cannot read the source", Some("b1")).contains("`ashlar backup restore b1 db --instant`"));
    assert!(!stalled("the pool is full", None).contains("--live"));
}
