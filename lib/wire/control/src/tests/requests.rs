//! Every request goes through bytes in both forms and comes back the same.

use super::*;
use ashlar_types::encryption::EncryptionRequest;
use ashlar_types::lock::{LockMode, LockRule};
use ashlar_types::mirror::{MirrorAction, MirrorChange, MirrorContact, MirrorId};
use ashlar_types::monitoring::{EventCursor, PathReport};
use ashlar_types::operations::SettingChange;
use ashlar_types::sites::SiteChange;
use ashlar_types::source::Import;

/// The requests that are tagged at every level.
fn requests_without_a_message() -> Vec<ControlRequest> {
    use ControlRequest as R;
    let (v, p, text) = (|| name("v"), || name("p"), || "t".to_owned());
    let (osd, volume, snapshot, epoch) = (OsdId(7), VolumeId(1), SnapshotId(2), Epoch(3));
    let (schedule, rule) = (ScheduleId(4), LockRule { mode: LockMode::Governance, seconds: 5 });
    let run = || RunId { schedule, started_at: 6 };
    let import = Import {
        name: v(),
        pool: None,
        source: source(),
        rate: Some(1),
        encrypt: true,
        sector_size: SectorSize::Bytes4096,
        wipe_freed: true,
    };
    let mirror = MirrorChange { id: MirrorId(1), name: v(), expected: None, at: 2, action: MirrorAction::Sync };
    let paths = PathReport { from: daemon(), drops_large_packets: vec![osd], slow: vec![], stuck: vec![] };
    vec![
        R::ActivityReport(Box::default()),
        R::ActivityStatus,
        R::ChangesGrant { volume, snapshot: None, above: LayerId(1) },
        R::CopyOffer(Box::new(CopyOffer::new(osd, BOOT, vec![OfferedCopy::new(PG, epoch, epoch, true)]))),
        R::DaemonForget { daemon: daemon() },
        R::DaemonReport(Box::new(daemon_report())),
        R::DaemonReport(Box::new(DaemonReport::new(osd.into(), BOOT, Default::default(), 2))),
        R::DataTlsReset,
        R::DutyTake { duty: v(), holder: text(), seconds: 1 },
        R::Encrypt(Box::new(R::VolumeClone { source: disk("v@s"), names: vec![v()], pool: None })),
        R::Encryption(Box::new(EncryptionRequest::VolumeKey { volume })),
        R::EpochConfirm { pg: PG, epoch },
        R::EventList { cursor: EventCursor::NEWEST, limit: 3 },
        R::GatewayRemove { gateway: text() },
        R::HealthMute { code: text(), subject: None, reason: text(), error: true, seconds: 1, at: 2 },
        R::HealthUnmute { code: text(), subject: Some(text()) },
        R::IdleReport(Box::default()),
        R::ListPage(Box::new(ListQuery::new(ListKind::Volumes))),
        R::LoadStatus { volumes_max: 1, volume: Some(volume) },
        R::LockList { volume: None, after: Some(volume) },
        R::MaintenanceEnter { host: text(), seconds: 1, at: 2 },
        R::MaintenanceExit { host: text() },
        R::MdsBackupDone { at: 1 },
        R::MediaErrorsClear { osd },
        R::MirrorChange(Box::new(mirror)),
        R::MirrorContact { peer: p(), contact: Box::new(MirrorContact::Failed { trouble: text() }) },
        R::MirrorList(Box::default()),
        R::MonitorStatus,
        R::OsdReport(Box::new(OsdReport::new(osd, Fragmentation::default()))),
        R::OsdStarting { osd, boot: BOOT, io_bytes: 1 },
        R::OverwriteBegin { name: v(), gateway: text() },
        R::Passed(Box::default()),
        R::PathReport(Box::new(paths)),
        R::PoolPlan { name: p(), change: Box::default() },
        R::PoolRename { name: p(), to: v() },
        R::ScheduledCreate { run: run(), name: v(), volumes: vec![volume], taken_at: 1 },
        R::ScheduledCreateEach { run: run(), name: v(), volumes: vec![volume], taken_at: 1 },
        R::ScheduledExpire { schedule, snapshots: vec![(volume, snapshot)] },
        R::ScheduledList { schedule, volumes: None },
        R::ScrubCursor { pg: PG },
        R::ScrubProgress { pg: PG, epoch, from: osd, cursor: None },
        R::SettingList,
        R::SettingSet { change: SettingChange::OsdOutAfter(None) },
        R::SiteChange(Box::new(SiteChange::Stretch { pool: p(), zones: Some([text(), text()]), copies: None })),
        R::SnapshotGrant { volume, snapshot },
        R::SnapshotKeep { volume: v(), before: Replacement::Restore },
        R::SnapshotLock { snapshots: vec![disk("v@s")], rule, at: Default::default() },
        R::SnapshotRename { volume: v(), name: name("s"), to: name("t") },
        R::SnapshotUnlock { snapshot: disk("v@s") },
        R::SourceImport(Box::new(import)),
        R::SourceList,
        R::SourceSet { name: v(), source: Box::new(source()), accept_change: true },
        R::SpaceUseOfAll,
        R::StarvationReport { from: daemon(), delay_ms: 1 },
        R::Summary,
        R::VolumeDeleteUnused { volume },
        R::VolumeUpdate { name: v(), changes: vec![PropertyChange::SetSectorSize(SectorSize::Bytes4096)] },
    ]
}

#[test]
fn requests_come_back_the_same() {
    use ControlRequest as R;
    let gateway = || "g".to_owned();
    let osd = OsdId(7);
    let usage = Box::new(usage());
    let suspects = vec![(OsdId(1), BOOT), (OsdId(2), BootId(1))];
    let mut requests = vec![
        R::pool_create(name("p"), 3, None, None),
        R::pool_create(name("p"), 3, Some(1), None),
        R::PoolList,
        R::VolumeCreate { name: name("v"), size: 512, pool: None, provision: Provision::Thin, wipe_freed: false },
        R::VolumeCreate {
            name: name("v"),
            size: 512,
            pool: Some(name("p")),
            provision: Provision::Thin,
            wipe_freed: false,
        },
        R::VolumeList,
        R::VolumeShow { name: name("v") },
        R::VolumeDelete { name: name("v"), with_snapshots: false },
        R::VolumeDelete { name: name("v"), with_snapshots: true },
        R::SnapshotCreate { volume: name("v"), name: name("s"), taken_at: u64::MAX, thin: false },
        R::SnapshotList { volume: None },
        R::SnapshotList { volume: Some(name("v")) },
        R::SnapshotShow { volume: name("v"), name: name("s") },
        R::VolumeRevert { volume: name("v"), snapshot: name("s"), force: false },
        R::VolumeRevert { volume: name("v"), snapshot: name("s"), force: true },
        R::VolumeClone { source: disk("v@s"), names: vec![name("a"), name("b")], pool: None },
        R::VolumeClone { source: disk("v"), names: vec![], pool: Some(name("p")) },
        R::BaseGrant { volume: VolumeId(3), layer: LayerId(u64::MAX) },
        R::VolumeExtend { name: name("v"), size: u64::MAX },
        R::Detach { name: disk("v"), gateway: None },
        R::Detach { name: disk("v@s"), gateway: Some(gateway()) },
        R::OpenAttachment { name: disk("v"), gateway: gateway(), boot: BOOT },
        R::OpenAttachment { name: disk("v@s"), gateway: gateway(), boot: BOOT },
        R::Attach { name: disk("v"), gateway: gateway(), mode: AttachMode::Force, read_only: true, policy: policy() },
        R::AttachmentSetPolicy { name: disk("v@s"), attachment: AttachmentId(4), policy: policy() },
        R::AttachmentSetPolicy { name: disk("v"), attachment: AttachmentId(4), policy: Box::default() },
        R::VolumeSetQos { names: vec![name("v"), name("w")], qos: qos() },
        R::VolumeSetQos { names: vec![name("v")], qos: Box::default() },
        R::MoveAttachment { name: disk("v"), from: gateway(), to: "h".into() },
        R::SessionGrant { name: disk("v@s"), session: SessionId(5) },
        R::SnapshotDelete { volume: name("v"), name: name("s") },
        R::MergeDone { merge: 4, pgs: vec![PG] },
        R::SnapshotGroupCreate { name: name("g"), volumes: vec![name("a"), name("b")], taken_at: u64::MAX },
        R::SnapshotGroupCreate { name: name("g"), volumes: vec![], taken_at: 0 },
        R::SnapshotGroupList,
        R::SnapshotGroupShow { name: name("g") },
        R::SnapshotGroupDelete { name: name("g") },
        R::PoolSetLocal { name: name("p"), delay: Some(0) },
        R::LocalPools,
        R::PoolKeepDeleted { name: name("p"), retention: u64::MAX },
        R::VolumeToBin { name: name("v"), with_snapshots: true, retention: None, at: u64::MAX },
        R::VolumeToBin { name: name("v"), with_snapshots: false, retention: Some(0), at: 0 },
        R::BinList,
        R::BinRestore { volume: VolumeId(7), name: None },
        R::BinRestore { volume: VolumeId(u64::MAX), name: Some(name("w")) },
        R::BinPurge { volume: VolumeId(7) },
        R::BinPurgeExpired { volume: VolumeId(7), secure: false },
        R::BinPurgeExpired { volume: VolumeId(7), secure: true },
        R::VolumeWipe { name: name("v"), with_snapshots: true, at: u64::MAX },
        R::BinWipe { volume: VolumeId(7), at: 1 },
        R::WipeList,
        R::WipeDone { osd, wipes: vec![WipeId(1), WipeId(u64::MAX)], report: wipe_report() },
        R::WipeForget { wipe: WipeId(1), give_up: true },
        R::VolumeCreate {
            name: name("v"),
            size: 512,
            pool: Some(name("p")),
            provision: Provision::Lazy,
            wipe_freed: true,
        },
        R::VolumeSetWipeFreed { names: vec![name("v"), name("w")], on: true },
        R::AttachmentList { gateway: None },
        R::AttachmentList { gateway: Some(String::new()) },
        R::RegisterGateway { gateway: gateway(), boot: BOOT, nbd_address: "a".into(), nbd_socket: "s".into() },
        R::OsdCreate { host: "h".into() },
        R::OsdRegister { osd, boot: BOOT, address: "a".into(), host: "h".into(), capacity: 9 },
        R::OsdHeartbeat(OsdHeartbeat {
            osd,
            boot: BOOT,
            suspects: suspects.clone(),
            usage: usage.clone(),
            view: Revision(7),
            layers: vec![(LayerId(5), 6), (LayerId(u64::MAX), 0)],
            perf: perf(),
        }),
        R::OsdHeartbeat(OsdHeartbeat {
            osd,
            boot: BOOT,
            suspects,
            usage,
            view: Revision(0),
            layers: vec![],
            perf: PerfReport::new(),
        }),
        R::VolumeCreate { name: name("v"), size: 512, pool: None, provision: Provision::Lazy, wipe_freed: false },
        R::VolumeSet { name: name("v"), provision: Provision::Lazy },
        R::VolumeSet { name: name("v"), provision: Provision::Thin },
        R::VolumeShrink { name: name("v"), size: 512, gateway: gateway() },
        R::pool_create(name("p"), 3, None, Some(OverCommit(150))),
        R::PoolSet { name: name("p"), over_commit: Some(OverCommit(u32::MAX)) },
        R::PoolSet { name: name("p"), over_commit: None },
        R::VolumeCreate { name: name("v"), size: 512, pool: None, provision: Provision::Eager, wipe_freed: false },
        R::VolumeFlatten { name: name("v"), rate: None },
        R::VolumeFlatten { name: name("v"), rate: Some(u64::MAX) },
        R::VolumeMigrate { name: name("v"), pool: name("p"), provision: None, rate: None },
        R::VolumeMigrate { name: name("v"), pool: name("p"), provision: Some(Provision::Thin), rate: Some(5) },
        R::JobList,
        R::JobSet { job: JobId(1), rate: None, paused: true },
        R::JobSet { job: JobId(u64::MAX), rate: Some(5), paused: false },
        R::JobCancel { job: JobId(2) },
        R::JobTake { gateway: "g".into(), boot: BootId(3), shrinks_only: false },
        R::JobGrant { job: JobId(2), session: SessionId(4) },
        R::JobProgress { job: JobId(2), session: SessionId(4), position: 5, filled: 6, trouble: None },
        R::JobProgress { job: JobId(2), session: SessionId(4), position: 5, filled: 6, trouble: Some("full".into()) },
        R::JobDone { job: JobId(2), session: SessionId(4) },
        R::JobTake { gateway: "g".into(), boot: BootId(3), shrinks_only: true },
        R::ShrinkStart { name: name("v"), size: 512, force: true },
        R::ShrinkStart { name: name("v"), size: u64::MAX, force: false },
        R::ShrinkEnd { job: JobId(2), session: SessionId(4), disk: SessionId(5), refusal: None },
        R::ShrinkEnd { job: JobId(2), session: SessionId(4), disk: SessionId(0), refusal: Some("data".into()) },
        R::SpaceUse { volume: None },
        R::SpaceUse { volume: Some(name("v")) },
        R::SnapshotCreate { volume: name("v"), name: name("s"), taken_at: 1, thin: true },
        R::PerfStatus,
        R::OsdStart {
            process: Box::new(OsdProcess { osd, boot: BOOT, address: "a".into(), host: "h".into(), capacity: 9 }),
            disk: Box::new(DiskEvidence {
                mark: MARK,
                is_damaged: true,
                highest_layer: LayerId(4),
                highest_session: SessionId(5),
                promises: vec![(OLDER_PG, Epoch(6))],
            }),
            hardware: None,
        },
        R::OsdStart {
            process: Box::new(OsdProcess { osd, boot: BOOT, address: "a".into(), host: "h".into(), capacity: 9 }),
            disk: Box::default(),
            hardware: Some(Box::new(hardware())),
        },
        R::OsdResync { osd, pg: None },
        R::OsdResync { osd, pg: Some(OLDER_PG) },
        R::OsdStopping { osd, boot: BOOT },
        R::BarrierPassed { barrier: 4, pgs: vec![PG] },
        R::ViewSince { revision: Revision(5) },
        R::ServiceStatus,
        R::RecordsChange(Box::new(records_change())),
        R::RecordsChange(Box::default()),
        R::RecordsSince { revision: Revision(5), whole_at: Revision(u64::MAX) },
        R::RecordsOf { prefix: "volumes/".into(), after: None },
        R::RecordsOf { prefix: String::new(), after: Some(key("volumes/1")) },
        R::ScrubCancel { target: ScrubTarget::All },
        R::ScrubDone { pg: PG, epoch: Epoch(8), from: osd, report: scrub_report() },
    ];
    for mode in [DiskMode::Dependent, DiskMode::IndependentPersistent, DiskMode::IndependentNonpersistent] {
        requests.push(R::VolumeSetMode { names: vec![name("v"), name("w")], mode });
    }
    for target in [
        ScrubTarget::All,
        ScrubTarget::Pool(name("p")),
        ScrubTarget::Osd(osd),
        ScrubTarget::Pgs(vec![]),
        ScrubTarget::Pgs(vec![PG]),
    ] {
        requests.push(R::ScrubStart { target, deep: true });
    }
    for mode in [AttachMode::Exclusive, AttachMode::Shared, AttachMode::Force] {
        requests.push(R::Attach {
            name: disk("v@s"),
            gateway: gateway(),
            mode,
            read_only: true,
            policy: Box::default(),
        });
    }
    for change in [PgChange::Remove(OsdId(0)), PgChange::Add(osd), PgChange::NextEpoch, PgChange::Resign] {
        requests.push(R::PgChange { pg: PG, epoch: Epoch(8), from: osd, change });
    }
    let place = || OsdChange::Place { rack: "r".into(), zone: String::new() };
    for change in [OsdChange::Out(true), OsdChange::Out(false), OsdChange::Weight(0), place()] {
        requests.push(R::OsdSet { osd, change });
    }
    for domain in [FailureDomain::Osd, FailureDomain::Host, FailureDomain::Rack, FailureDomain::Zone] {
        let (replicas, min_size) = (Some(3), None);
        requests.push(R::PoolSetCopies { name: name("p"), replicas, min_size, failure_domain: Some(domain) });
    }
    requests.extend([
        R::PoolSetCopies { name: name("p"), replicas: None, min_size: Some(2), failure_domain: None },
        R::OsdRemove { osd },
        R::PoolSetPgs { name: name("p"), pgs: Some(64) },
        R::PoolSetPgs { name: name("p"), pgs: None },
        R::LayerVolumes { layers: vec![LayerId(3)] },
        R::BalancePause { paused: true },
        R::MovePlan { suppose: vec![] },
        R::MovePlan {
            suppose: vec![
                Supposition::Change(osd, place()),
                Supposition::LoseHost("h".into()),
                Supposition::LoseOsds(vec![osd]),
                Supposition::Add {
                    host: "h".into(),
                    rack: "r".into(),
                    zone: String::new(),
                    class: scope().class,
                    capacity: u64::MAX,
                },
            ],
        },
        R::OsdsUnreachable { osds: vec![OsdId(1), OsdId(2)], revision: Revision(3) },
        R::PeersFailing { from: OsdId(1), slow: vec![OsdId(2)], unreachable: vec![OsdId(3)] },
        R::RecoveryStatus,
        R::OsdReplace { osd: OsdId(1), with: OsdId(2) },
        R::OsdAbandon { osd: OsdId(1), accept_data_loss: true },
        R::MdsList,
        R::LevelStatus,
        R::LevelRaise { level: Level::EIGHT, force: true },
        R::AuditList { after: 9 },
        R::MdsBackup,
        R::GatewayHeartbeat { gateway: "g".into(), host: "h".into(), level: Level::EIGHT },
        R::GatewayList,
        R::ClientsReport { gateway: "g".into(), report: vec![1, 2] },
        R::ClientsOf { gateway: "g".into() },
        R::PoolCreate { spec: Box::new(PoolSpec::coded(name("p"), code(), None)), code: Some(code()) },
        R::PoolCreate {
            spec: Box::new(PoolSpec {
                scope: scope(),
                ..PoolSpec::new(Name::new("p").expect("a name"), 3, Some(2), None)
            }),
            code: None,
        },
        R::PoolSetScope { name: Name::new("p").expect("a name"), scope: scope() },
        R::OsdSetClass { osd: OsdId(2), class: scope().class },
        R::MdsAdd { node: MdsId(4), address: "h:1".into() },
        R::CapabilityKeys,
        R::KeysRotate,
        R::VolumeRename { name: name("v"), to: name("w") },
        R::PoolDelete { name: name("p") },
        R::DataTlsSet { on: true },
        R::LayersGrant { volume: VolumeId(1), snapshot: Some(SnapshotId(2)) },
        R::MdsRemove { node: MdsId(4) },
        R::MdsLead { node: MdsId(4) },
    ]);
    requests.extend(requests_without_a_message());
    assert_has_every_variant(requests.iter());
    for request in requests {
        let tagged = encode_request(&request, Level::EIGHT);
        assert_eq!(AnswerForm::of(&tagged), AnswerForm::Tagged);
        for message in [tagged, encode_request(&request, Level::SEVEN)] {
            assert_eq!(ControlRequest::try_from(through_bytes(message)).as_ref(), Ok(&request));
        }
    }
}
