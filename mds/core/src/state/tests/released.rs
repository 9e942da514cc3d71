//! The positional formats that 0.1.0 wrote. Never edit their golden bytes: disks in the field hold them.
//! Each state is also rebuilt from its commands, which pins how they are replayed.

use super::*;
use ashlar_types::KeyNumber;
use ashlar_types::capability::{KeyRing, Secret};
use ashlar_types::erasure::Code;
use ashlar_types::export::ExportPolicy;
use ashlar_types::layout::Scope;
use ashlar_types::qos::{Limits, Qos, Rate, Share};
use ashlar_types::recovery::Fault;

#[test]
fn log_entries_are_read() {
    let versions = [
        (include_str!("../../../golden/command-v10.hex"), commands_of_version_10()),
        (include_str!("../../../golden/command-v11.hex"), commands_of_version_11()),
        (include_str!("../../../golden/command-v12.hex"), commands_of_version_12()),
    ];
    for (golden, commands) in versions {
        assert_eq!(golden.lines().map(|line| Command::decode(&bytes_of(line))).collect::<Result<_, _>>(), Ok(commands));
    }
}

#[test]
fn snapshots_are_read_and_survive_the_tagged_form() {
    let built = [state_with_volumes(), state_with_placement(), state_with_migration(), state_with_salvaged_pg()];
    for (state, built) in states().into_iter().zip(built) {
        assert_eq!(state, built);
        assert_eq!(ClusterState::decode(&state.encode()), Ok(state));
    }
}

#[test]
fn versions_that_no_release_wrote_are_refused() {
    let with_version = |mut bytes: Vec<u8>, version| {
        bytes[2] = version;
        bytes
    };
    let (entry, snapshot) = (basic_commands()[0].encode(), Cluster::new().state.encode());
    assert_eq!(Command::decode(&with_version(entry, 9)), Err(FormatError::Outdated { what: "log entry" }));
    assert_eq!(ClusterState::decode(&with_version(snapshot, 10)), Err(FormatError::Outdated { what: "snapshot" }));
}

pub(super) fn states() -> [ClusterState; 4] {
    let golden = [
        include_str!("../../../golden/snapshot-v11-volumes.hex"),
        include_str!("../../../golden/snapshot-v11-placement.hex"),
        include_str!("../../../golden/snapshot-v11-migration.hex"),
        include_str!("../../../golden/snapshot-v11.hex"),
    ];
    golden.map(|text| ClusterState::decode(&bytes_of(&text.replace('\n', ""))).expect("readable"))
}

fn cluster_with_osds(count: u32) -> Cluster {
    let mut cluster = Cluster { state: ClusterState::at_level(ClusterId(7), Level(4)) };
    cluster.add_first_osds(count);
    cluster
}

/// Some of the commands are refused.
fn replay(cluster: &mut Cluster, commands: Vec<Command>) {
    commands.into_iter().for_each(|command| drop(cluster.state.apply(cluster.state.applied() + 1, command)));
}

fn state_with_volumes() -> ClusterState {
    let mut cluster = cluster_with_osds(1);
    cluster.pool("p", 1).expect("made");
    cluster.volume("v", 1 << 30).expect("made");
    cluster.ask(ControlRequest::VolumeDelete { name: name("v"), with_snapshots: false }).expect("free");
    cluster.ask(ControlRequest::ScrubStart { target: ScrubTarget::All, deep: true }).expect("in sync");
    add_snapshots_and_clones(&mut cluster);
    add_groups_and_jobs(&mut cluster);
    add_wipes_modes_and_records(&mut cluster);
    cluster.ask(ControlRequest::OsdCreate { host: "host2".into() }).expect("created");
    cluster.register(2, 14).expect("registered");
    cluster.ask(ControlRequest::OsdSet { osd: OsdId(2), change: OsdChange::Weight(50) }).expect("there");
    let epoch = cluster.pg(0).epoch;
    let next = PgMove {
        pg: cluster.pg(0).pg,
        from: Some(cluster.pg(0).members[0]),
        to: Some(OsdId(2)),
        reason: MoveReason::Balance,
    };
    cluster.command(Command::PgsMove { moves: vec![(next, epoch)] }).expect("never refused");
    cluster.state
}

fn add_snapshots_and_clones(cluster: &mut Cluster) {
    cluster.volume("w", 1 << 20).expect("made");
    cluster.snapshot("w", "one").expect("taken");
    cluster.snapshot("w", "two").expect("taken");
    cluster.pass_barriers();
    cluster.attach_disk("w@one", "g").expect("attached");
    cluster.open_disk("w@one", "g", 7).expect("opened");
    cluster.revert("w", "one", false).expect("nobody has it");
    for clone in ["x", "y"] {
        let (source, names) = (disk("w@two"), vec![name(clone)]);
        cluster.ask(ControlRequest::VolumeClone { source, names, pool: None }).expect("cloned");
    }
    for snapshot in ["one", "two", "three"] {
        cluster.snapshot("x", snapshot).expect("taken");
        cluster.pass_barriers();
    }
    cluster.snapshot_delete("x", "two").expect("nobody has it");
    cluster.ask(ControlRequest::Detach { name: disk("w@one"), gateway: None }).expect("attached");
    cluster.ask(ControlRequest::VolumeDelete { name: name("w"), with_snapshots: true }).expect("hidden");
}

fn add_groups_and_jobs(cluster: &mut Cluster) {
    cluster.volume("z", 1 << 20).expect("made");
    cluster.group("nightly", &["x", "z"]).expect("taken");
    cluster.pass_barriers();
    cluster.group("hourly", &["y", "z"]).expect("taken");
    cluster.ask(ControlRequest::VolumeSet { name: name("z"), provision: Provision::Lazy }).expect("thin");
    cluster.ask(ControlRequest::PoolSet { name: name("p"), over_commit: Some(OverCommit(250)) }).expect("a pool");
    cluster.ask(ControlRequest::VolumeFlatten { name: name("x"), rate: Some(1 << 20) }).expect("a clone");
    cluster.ask(ControlRequest::VolumeSet { name: name("z"), provision: Provision::Eager }).expect("lazy");
    for (job, boot) in [(JobId(1), BootId(8)), (JobId(2), BootId(9))] {
        let take = Command::JobTake { job, replaces: None, gateway: "g".into(), boot };
        cluster.command(take).expect("nobody has it");
    }
    let session = SessionId(3);
    let (job, position, filled, trouble) = (JobId(2), 1 << 19, 1 << 18, Some("the pool is full".into()));
    cluster.ask(ControlRequest::JobProgress { job, session, position, filled, trouble }).expect("he has it");
    cluster.ask(ControlRequest::JobCancel { job: JobId(1) }).expect("is there");
    cluster.set_retention("p", 7 * 86_400).expect("set");
    cluster.put_in_bin("y", None).expect("nobody has it");
}

fn add_wipes_modes_and_records(cluster: &mut Cluster) {
    cluster.volume("m", 512).expect("made");
    cluster.volume("n", 512).expect("made");
    let first = cluster.wipe("m", false).expect("nobody has it").id;
    cluster.pass_barriers();
    cluster.wipe_done(1, &[first]).expect("noted");
    cluster.wipe("n", false).expect("nobody has it");
    cluster.volume("a", 1 << 20).expect("made");
    cluster.volume("b", 1 << 20).expect("made");
    cluster.set_mode("a", DiskMode::IndependentPersistent).expect("nobody has it");
    for volume in ["b", "x"] {
        cluster.set_mode(volume, DiskMode::IndependentNonpersistent).expect("nobody has it");
    }
    let [kept, gone] = ["volumes/1", "volumes/2"].map(records::key);
    let put = vec![(kept, b"{}".to_vec()), (gone.clone(), vec![])];
    cluster.records(RecordsChange { put, ..RecordsChange::default() }).expect("nothing is asked");
    cluster.records(RecordsChange { delete: vec![gone], ..RecordsChange::default() }).expect("nothing is asked");
    cluster.set_wipe_freed(&["a", "x"], true).expect("there");
}

fn state_with_placement() -> ClusterState {
    let mut cluster = cluster_with_osds(2);
    replay(&mut cluster, commands_of_version_11());
    cluster.state
}

fn state_with_migration() -> ClusterState {
    let mut cluster = cluster_with_osds(3);
    cluster.pool("p", 1).expect("made");
    cluster.volume("v", 1 << 30).expect("made");
    cluster.volume("m", 1 << 20).expect("made");
    cluster.pool("q", 1).expect("made");
    replay(&mut cluster, commands_of_version_12());
    cluster.pass_barriers();
    cluster.state
}

fn state_with_salvaged_pg() -> ClusterState {
    let mut cluster = cluster_with_osds(3);
    replay(&mut cluster, coded_commands());
    let pg = *cluster.state.placement.pgs().keys().nth(5).expect("it has 32");
    cluster.state.set_salvaged(pg, true);
    cluster.state
}

pub(super) fn commands_of_version_10() -> Vec<Command> {
    [
        basic_commands(),
        scrub_commands(),
        snapshot_commands(),
        clone_commands(),
        space_commands(),
        job_commands(),
        wipe_commands(),
        record_commands(),
        attachment_commands(),
        layout_commands(),
    ]
    .concat()
}

fn basic_commands() -> Vec<Command> {
    use ControlRequest as R;
    let (osd, boot, pg) = (OsdId(3), BootId(0x1122_3344_5566_7788), PgId { pool: PoolId(2), index: 300 });
    let (n, gateway) = (|| name("vm-1"), || "gw".to_owned());
    let change = |change| R::PgChange { pg, epoch: Epoch(9), from: osd, change };
    let attach =
        |mode| R::Attach { name: n().into(), gateway: gateway(), mode, read_only: true, policy: Box::default() };
    let requests = vec![
        R::pool_create(n(), 3, Some(2), None),
        R::VolumeCreate { name: n(), size: 10 << 30, pool: None, provision: Provision::Thin, wipe_freed: false },
        R::VolumeDelete { name: n(), with_snapshots: false },
        R::VolumeExtend { name: n(), size: 20 << 30 },
        attach(AttachMode::Exclusive),
        attach(AttachMode::Shared),
        attach(AttachMode::Force),
        R::Detach { name: n().into(), gateway: Some(gateway()) },
        R::OpenAttachment { name: n().into(), gateway: gateway(), boot },
        R::RegisterGateway { gateway: gateway(), boot, nbd_address: "a:1".into(), nbd_socket: "/s".into() },
        R::OsdCreate { host: "h".into() },
        R::OsdRegister { osd, boot, address: "a:1".into(), host: "h".into(), capacity: 1 << 40 },
        R::OsdStopping { osd, boot },
        change(PgChange::Remove(osd)),
        change(PgChange::Add(osd)),
        change(PgChange::NextEpoch),
        change(PgChange::Resign),
        R::BarrierPassed { barrier: 5, pgs: vec![pg] },
    ];
    let mut commands: Vec<_> = requests.into_iter().map(Command::Request).collect();
    commands.extend([Command::OsdDown { osd, boot }, Command::OsdUp { osd, boot }]);
    commands.push(Command::Rebalance { pgs: vec![(pg, Epoch(9))] });
    commands
}

fn scrub_commands() -> Vec<Command> {
    use ControlRequest as R;
    let (osd, pg) = (OsdId(3), PgId { pool: PoolId(2), index: 300 });
    let start = |target, deep| R::ScrubStart { target, deep };
    let requests = [
        start(ScrubTarget::All, true),
        start(ScrubTarget::Pool(name("vm-1")), false),
        start(ScrubTarget::Osd(osd), false),
        start(ScrubTarget::Pgs(vec![pg]), true),
        R::ScrubCancel { target: ScrubTarget::All },
        R::ScrubDone { pg, epoch: Epoch(9), from: osd, report: scrubs::report(7, true) },
    ];
    requests.into_iter().map(Command::Request).collect()
}

fn snapshot_commands() -> Vec<Command> {
    use ControlRequest as R;
    let (n, s, gateway) = (|| name("vm-1"), || name("before"), || "gw".to_owned());
    let requests = [
        R::VolumeDelete { name: n(), with_snapshots: true },
        R::SnapshotCreate { volume: n(), name: s(), taken_at: 1_800_000_000, thin: false },
        R::VolumeRevert { volume: n(), snapshot: s(), force: true },
        R::Attach {
            name: disk("vm-1@before"),
            gateway: gateway(),
            mode: AttachMode::Shared,
            read_only: true,
            policy: Box::default(),
        },
        R::Detach { name: disk("vm-1@before"), gateway: None },
        R::OpenAttachment { name: disk("vm-1@before"), gateway: gateway(), boot: BootId(9) },
    ];
    requests.into_iter().map(Command::Request).collect()
}

fn clone_commands() -> Vec<Command> {
    use ControlRequest as R;
    let names = || vec![name("vdi-0001"), name("vdi-0002")];
    let requests = [
        R::VolumeClone { source: disk("vm-1@before"), names: names(), pool: None },
        R::VolumeClone { source: disk("vm-1@before"), names: names(), pool: Some(name("fast")) },
        R::SnapshotDelete { volume: name("vm-1"), name: name("before") },
        R::MergeDone { merge: 300, pgs: vec![PgId { pool: PoolId(2), index: 300 }] },
    ];
    requests.into_iter().map(Command::Request).collect()
}

fn space_commands() -> Vec<Command> {
    use ControlRequest as R;
    let volumes = vec![name("vm-1"), name("vm-2")];
    let requests = [
        R::SnapshotGroupCreate { name: name("nightly"), volumes, taken_at: 1_800_000_000 },
        R::SnapshotGroupDelete { name: name("nightly") },
        R::pool_create(name("fast"), 3, None, Some(OverCommit(250))),
        R::PoolSet { name: name("fast"), over_commit: None },
        R::VolumeCreate {
            name: name("vm-1"),
            size: 10 << 30,
            pool: None,
            provision: Provision::Lazy,
            wipe_freed: false,
        },
        R::VolumeSet { name: name("vm-1"), provision: Provision::Lazy },
        R::VolumeShrink { name: name("vm-1"), size: 5 << 30, gateway: "gw".into() },
        R::SnapshotCreate { volume: name("vm-1"), name: name("before"), taken_at: 1_800_000_000, thin: true },
    ];
    let verdict = Verdict { volume: VolumeId(300), since: Revision(400), is_kept: true };
    requests.into_iter().map(Command::Request).chain([Command::ReserveJudged(verdict)]).collect()
}

fn job_commands() -> Vec<Command> {
    use ControlRequest as R;
    let (job, session) = (JobId(300), SessionId(400));
    let trouble = Some("the pool is full".to_owned());
    let requests = [
        R::VolumeCreate {
            name: name("vm-1"),
            size: 10 << 30,
            pool: None,
            provision: Provision::Eager,
            wipe_freed: false,
        },
        R::VolumeFlatten { name: name("vm-1"), rate: Some(50 << 20) },
        R::JobSet { job, rate: None, paused: true },
        R::JobCancel { job },
        R::JobProgress { job, session, position: 5 << 30, filled: 1 << 30, trouble },
        R::JobProgress { job, session, position: 5 << 30, filled: 1 << 30, trouble: None },
        R::JobDone { job, session },
        R::PoolKeepDeleted { name: name("fast"), retention: 7 * 86_400 },
        R::VolumeToBin { name: name("vm-1"), with_snapshots: true, retention: None, at: 1_800_000_000 },
        R::VolumeToBin { name: name("vm-1"), with_snapshots: false, retention: Some(60), at: 1_800_000_000 },
        R::BinRestore { volume: VolumeId(300), name: None },
        R::BinRestore { volume: VolumeId(300), name: Some(name("vm-2")) },
        R::BinPurge { volume: VolumeId(300) },
    ];
    let boot = BootId(9);
    let takes = [None, Some(session)].map(|replaces| Command::JobTake { job, replaces, gateway: "gw".into(), boot });
    let expire = Command::BinExpire { volumes: vec![VolumeId(3), VolumeId(300)], now: 1_800_000_000 };
    requests.into_iter().map(Command::Request).chain(takes).chain([expire]).collect()
}

fn wipe_commands() -> Vec<Command> {
    use ControlRequest as R;
    let report =
        WipeReport { ended_at: 1_800_000_000, overwritten: 1 << 30, found_zero: 2, unverified: 3, damaged_pages: 4 };
    let requests = [
        R::VolumeWipe { name: name("vm-1"), with_snapshots: true, at: 1_800_000_000 },
        R::BinWipe { volume: VolumeId(300), at: 1_800_000_000 },
        R::WipeDone { osd: OsdId(3), wipes: vec![WipeId(1), WipeId(300)], report },
        R::WipeForget { wipe: WipeId(300), give_up: true },
    ];
    let modes = [DiskMode::Dependent, DiskMode::IndependentPersistent, DiskMode::IndependentNonpersistent];
    let set = |mode| R::VolumeSetMode { names: vec![name("vm-1"), name("vm-2")], mode };
    requests.into_iter().chain(modes.map(set)).map(Command::Request).collect()
}

fn record_commands() -> Vec<Command> {
    use ControlRequest as R;
    let conditions = vec![
        Condition::At { key: records::key("quotas/p"), revision: Revision(300) },
        Condition::Unchanged { prefix: "volumes/".into(), since: Revision(400) },
    ];
    let (size, provision) = (10 << 30, Provision::Thin);
    let command = Some(R::VolumeCreate { name: name("vm-1"), size, pool: None, provision, wipe_freed: false });
    let delete = vec![records::key("volumes/2")];
    let full = RecordsChange { conditions, command, delete, ..records::put("volumes/1", "{}") };
    let records = [full, RecordsChange::default()].map(|change| R::RecordsChange(Box::new(change)));
    let set = |on| R::VolumeSetWipeFreed { names: vec![name("vm-1"), name("vm-2")], on };
    let create = |pool| R::VolumeCreate {
        name: name("vm-1"),
        size: 1 << 30,
        pool,
        provision: Provision::Lazy,
        wipe_freed: true,
    };
    let end = |refusal| R::ShrinkEnd { job: JobId(3), session: SessionId(1 << 40), disk: SessionId(9), refusal };
    let shrinks = [
        R::ShrinkStart { name: name("vm-1"), size: 5 << 30, force: true },
        end(None),
        end(Some("has data".to_owned())),
    ];
    let wiping = [set(true), set(false), create(None), create(Some(name("fast")))];
    records.into_iter().chain(shrinks).chain(wiping).map(Command::Request).collect()
}

fn attachment_commands() -> Vec<Command> {
    let (name, from, to) = (disk("vm-1"), "gw".to_owned(), "gw-2".to_owned());
    vec![Command::Request(ControlRequest::MoveAttachment { name, from, to })]
}

fn layout_commands() -> Vec<Command> {
    use ControlRequest as R;
    let (osd, pg) = (OsdId(300), PgId { pool: PoolId(2), index: 300 });
    let set = |change| R::OsdSet { osd, change };
    let copies = |replicas, min_size, failure_domain| R::PoolSetCopies {
        name: name("fast"),
        replicas,
        min_size,
        failure_domain,
    };
    let domains = [FailureDomain::Osd, FailureDomain::Host, FailureDomain::Rack, FailureDomain::Zone];
    let requests = [
        set(OsdChange::Out(true)),
        set(OsdChange::Weight(50)),
        set(OsdChange::Place { rack: "r1".into(), zone: "z1".into() }),
        R::OsdRemove { osd },
        copies(Some(2), Some(1), None),
        R::BalancePause { paused: true },
    ];
    let requests = requests.into_iter().chain(domains.map(|domain| copies(None, None, Some(domain))));
    let next = |reason| (PgMove { pg, from: Some(osd), to: Some(OsdId(3)), reason }, Epoch(300));
    let reasons = [MoveReason::Copies, MoveReason::Out, MoveReason::Domain, MoveReason::Balance];
    let moves = Command::PgsMove { moves: reasons.map(next).to_vec() };
    requests.map(Command::Request).chain([moves, Command::OsdSilent { osd, boot: BootId(9) }]).collect()
}

/// In an order in which they leave something in each part of the state.
pub(super) fn commands_of_version_11() -> Vec<Command> {
    use ControlRequest as R;
    let (osd, other, scope) = (OsdId(1), OsdId(2), Scope { class: Some(name("ssd")), zone: None });
    let spec = Box::new(PoolSpec::new(name("p"), 1, Some(1), Some(OverCommit(250))));
    let keys =
        KeyRing { number: KeyNumber(1), previous: Secret([1; 32]), current: Secret([2; 32]), next: Secret([3; 32]) };
    let faults = [Fault::Slow, Fault::CutFromGateway, Fault::CutFrom(other)].map(|fault| (osd, fault)).to_vec();
    let drain = Box::new(Command::Request(R::OsdSet { osd, change: OsdChange::Out(true) }));
    vec![
        Command::Request(R::LevelRaise { level: Level(2), force: true }),
        Command::PoolPlaced { spec, code: None, members: vec![vec![osd]; 2] },
        Command::Request(R::OsdSetClass { osd, class: scope.class.clone() }),
        Command::Request(R::PoolSetScope { name: name("p"), scope }),
        Command::Request(R::PoolSetPgs { name: name("p"), pgs: Some(4) }),
        Command::PoolGrow { pool: PoolId(1), pgs: 3 },
        Command::KeysRotate(keys),
        Command::Request(R::DataTlsSet { on: true }),
        Command::FaultsOver { faults: faults.clone() },
        Command::FaultsReported { faults },
        Command::MoveJobsDone { jobs: vec![JobId(300)] },
        Command::Request(R::OsdReplace { osd, with: OsdId(300) }),
        Command::Request(R::OsdAbandon { osd: OsdId(300), accept_data_loss: true }),
        Command::Audited { at: 1_800_000_000, by: "admin:a".into(), what: "drain".into(), command: drain },
    ]
}

/// In an order in which they leave something in each part of the state.
pub(super) fn commands_of_version_12() -> Vec<Command> {
    let (provision, rate) = (Some(Provision::Lazy), Some(1 << 20));
    let migrate = ControlRequest::VolumeMigrate { name: name("m"), pool: name("q"), provision, rate };
    [terms_commands(), vec![Command::Request(migrate)], coded_commands()].concat()
}

fn terms_commands() -> Vec<Command> {
    use ControlRequest as R;
    let total_iops = Rate { per_second: 5000, per_gib: 30, at_least: 100, burst: 9000, burst_seconds: 60 };
    let write_bytes = Rate { per_second: 1 << 20, ..Rate::default() };
    let limits = Limits { total_iops, write_bytes, operation_bytes: 4096, ..Limits::default() };
    let qos = Box::new(Qos { limits, share: Share { weight: 3000, reserved_iops: 200 } });
    let allow = ["10.0.0.0/8", "::1", "cert:h", "uid:7"].map(|text| text.parse().expect("a good entry")).to_vec();
    let first = Box::new(ExportPolicy { vhost_user: true, ..ExportPolicy::default() });
    let policy = Box::new(ExportPolicy { allow, vhost_user: false, resizable: true, limits });
    let (gateway, mode) = ("g".into(), AttachMode::Shared);
    let requests = [
        R::Attach { name: disk("v"), gateway, mode, read_only: false, policy: first },
        R::AttachmentSetPolicy { name: disk("v"), attachment: AttachmentId(1), policy },
        R::VolumeSetQos { names: vec![name("v")], qos },
    ];
    requests.map(Command::Request).to_vec()
}

fn coded_commands() -> Vec<Command> {
    let code: Code = "2+1".parse().expect("a code");
    let members = (0..32).map(|pg| (0..3).map(|member| OsdId(1 + (pg + member) % 3)).collect()).collect();
    vec![Command::PoolPlaced { spec: Box::new(PoolSpec::coded(name("coded"), code, None)), code: Some(code), members }]
}
