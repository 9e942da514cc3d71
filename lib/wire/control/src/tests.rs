//! Every request and answer goes through bytes in both forms and comes back the same, and what is wrong is refused.

use crate::{AnswerForm, ProtoError, encode_request, proto};
use ashlar_types::Level;
use ashlar_types::audit::{AuditEntry, AuditPage};
use ashlar_types::capability::{Capability, DataPath, KeyRing, Secret, Signature};
use ashlar_types::control::*;
use ashlar_types::daemon::{GatewayInfo, LevelReport};
use ashlar_types::dropped::Dropped;
use ashlar_types::encryption::{EncryptionReply, EncryptionRequest};
use ashlar_types::erasure::{Code, Coding};
use ashlar_types::export::{ExportPolicy, Principal, Terms};
use ashlar_types::hardware::{DriveKind, Drives, Hardware};
use ashlar_types::history::{DiskEvidence, DiskMark, Era, OsdProcess, Position, Rollback};
use ashlar_types::job::*;
use ashlar_types::layout::*;
use ashlar_types::lock::{LockMode, LockRule};
use ashlar_types::mirror::{MirrorAction, MirrorChange, MirrorContact, MirrorId};
use ashlar_types::monitoring::{
    DaemonId, DaemonKind, DaemonLoad, DaemonReport, EventCursor, Load, MediaErrors, MonitorStatus, PathReport,
    VolumeLoad,
};
use ashlar_types::operations::SettingChange;
use ashlar_types::owner::Owner;
use ashlar_types::perf::*;
use ashlar_types::qos::{Limits, Qos, Rate, Share};
use ashlar_types::records::*;
use ashlar_types::recovery::{Fault, MoveGoal, MoveJob, RecoveryStatus};
use ashlar_types::scrub::*;
use ashlar_types::sites::SiteChange;
use ashlar_types::source::{Contents, Import, Source};
use ashlar_types::view::*;
use ashlar_types::wipe::{FreedWipes, Wipe, WipeInfo, WipePart, WipeReport, WipeState};
use ashlar_types::*;
use prost::Message;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

fn code() -> Code {
    Code::new(4, 2).expect("a code")
}

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).expect("a good name")
}

pub(crate) fn disk(text: &str) -> DiskName {
    text.parse().expect("a good name")
}

pub(crate) fn through_bytes<M: Message + Default>(message: M) -> M {
    M::decode(&message.encode_to_vec()[..]).expect("what was written is read")
}

fn assert_has_every_variant<'a, T: Debug + DeserializeOwned + 'a>(samples: impl Iterator<Item = &'a T>) {
    let variant =
        |sample: &T| format!("{sample:?}").chars().take_while(char::is_ascii_alphanumeric).collect::<String>();
    // It reads "unknown variant `?`, expected one of `A`, `B`".
    let refusal = tagged::decode::<T>(&tagged::encode(&"?")).expect_err("no such variant").to_string();
    let mut missing: BTreeSet<String> = refusal.split('`').skip(3).step_by(2).map(str::to_owned).collect();
    assert!(missing.len() > 10, "{refusal}");
    for sample in samples {
        missing.remove(&variant(sample));
    }
    assert!(missing.is_empty(), "these have no sample: {missing:?}");
}

const PG: PgId = PgId { pool: PoolId(3), index: 70_000 };
pub(crate) const BASE: BaseLayer = BaseLayer { volume: VolumeId(9), layer: LayerId(u64::MAX), size: 1 << 54 };
const MARK: DiskMark = DiskMark { seen: Position { revision: Revision(8), era: 9 }, batch: 10 };
const OLDER_PG: PgId = PgId { pool: PoolId(1), index: 2 };
const HOST: HostSpace = HostSpace { total: 2, available: 1, is_full: true };
const BOOT: BootId = BootId(u64::MAX);
const CLUSTER: ClusterId = ClusterId(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);

fn floor() -> Floor {
    Floor {
        stack_revision: StackRevision(4),
        oldest_attachment: AttachmentId(5),
        generations: BTreeMap::from([(AttachmentId(6), Generation(7)), (AttachmentId(8), Generation(9))]),
        closed: true,
        lineage: Some(ashlar_types::view::Lineage([1, 2, 3].into())),
    }
}

fn view() -> ClusterView {
    let pool = PoolInfo { id: PoolId(3), name: name("p"), replicas: 3, min_size: 2, pg_count: 32 };
    let osd =
        OsdInfo { id: OsdId(1), boot: BOOT, up: true, address: "h:1".into(), host: "h".into(), capacity: u64::MAX };
    let config = |primary| PgConfig {
        pg: PG,
        epoch: Epoch::MAX,
        members: vec![OsdId(2), OsdId(1)],
        in_sync: vec![OsdId(1)],
        primary,
        primary_boot: BOOT,
        min_size: 2,
    };
    let other = PgId { index: 1, ..PG };
    let gone = IdSet::range(VolumeId(1), VolumeId(3));
    let retire = IdSet::range(LayerId(2), LayerId(2));
    let barrier = Barrier { id: 9, volume: VolumeId(1), floor: floor(), gone, retire, pgs: vec![PG] };
    let scrub =
        PgScrub { wish: Some(ScrubWish { number: 9, deep: true }), last: Some(scrub_report()), last_deep: None };
    ClusterView {
        cluster: CLUSTER,
        revision: Revision(77),
        osds: BTreeMap::from([(OsdId(1), osd)]),
        pools: BTreeMap::from([(PoolId(3), pool)]),
        pgs: BTreeMap::from([(PG, config(Some(OsdId(1)))), (other, PgConfig { pg: other, ..config(None) })]),
        barriers: vec![barrier],
        merges: vec![Merge::new(10, VolumeId(1), LayerId(2), LayerId(3), vec![PG])],
        scrubs: BTreeMap::from([
            (PG, scrub),
            (other, PgScrub { last_deep: Some(scrub_report()), ..PgScrub::default() }),
        ]),
        reservations: Some(Reservations {
            chunks: BTreeMap::from([(PG, u64::MAX), (other, 1)]),
            volumes: BTreeMap::from([(VolumeId(1), LayerId(2))]),
        }),
        wipes: vec![Wipe { id: WipeId(3), volume: VolumeId(4), pool: PoolId(5), osds: vec![OsdId(6), OsdId(7)] }],
        wipe_freed: Some(FreedWipes {
            layers: IdSet::range(LayerId(4), LayerId(9)),
            known_below: LayerId(12),
            sweep: 3,
        }),
        layout: Some(Layout {
            deleted_pools: [PoolId(9)].into(),
            operations: Default::default(),
            level: Some(ashlar_types::Level::SEVEN),
            drives: Drives::new(&[(OsdId(1), "h", &hardware()), (OsdId(2), "h", &hardware())]),
            sites: ashlar_types::sites::Sites { zones: Some(["a".into(), "b".into()]), ..Default::default() },
            classes: [(OsdId(1), Name::new("ssd").expect("a name"))].into(),
            scopes: [(PoolId(1), scope())].into(),
            osds: BTreeMap::from([
                (OsdId(1), OsdPlace { rack: "r".into(), zone: "z".into(), weight: 50, out: Some(Out::Silent) }),
                (OsdId(2), OsdPlace::default()),
            ]),
            domains: BTreeMap::from([(PoolId(3), FailureDomain::Rack)]),
            is_paused: true,
            fixed_min_sizes: [PoolId(3)].into(),
            has_expendable: true,
            pg_targets: BTreeMap::from([(PoolId(3), ashlar_types::split::PgTarget { count: 64, is_fixed: true })]),
        }),
        data_path: DataPath {
            tls_between_hosts: true,
            key: Some(KeyNumber(3)),
            tls: true,
            eras: vec![Era::BEFORE_RESTORE, Era { since: Revision(5), id: u64::MAX }],
        },
        splits: BTreeMap::from([(PG, Epoch(4))]),
        terms_revision: Revision(70),
        shares: Some(BTreeMap::from([(VolumeId(1), (PoolId(3), qos().share))])),
        codings: BTreeMap::from([(
            PG,
            Coding { code: code(), positions: [(OsdId(1), 5), (OsdId(9), 0)].into(), is_salvaged: true },
        )]),
        turnovers: BTreeMap::from([(
            PG,
            Turnover { leaving: BTreeSet::from([OsdId(1)]), since: BTreeMap::from([(OsdId(2), Epoch(5))]) },
        )]),
    }
}

fn scrub_report() -> ScrubReport {
    ScrubReport {
        number: 1,
        deep: true,
        ended_at: 2,
        copies: 3,
        chunks: 4,
        mismatches: 5,
        bad_blocks: 6,
        repaired_blocks: u64::MAX,
    }
}

fn perf() -> PerfReport {
    let mut histogram = Histogram::default();
    [0, 1, 1, 17, 1000, 1 << 20, u64::MAX >> 1].iter().for_each(|value| histogram.add(*value));
    Stage::ALL
        .into_iter()
        .map(|stage| (stage, histogram.clone()))
        .chain([(Stage::Read, Histogram::default())])
        .collect()
}

fn attachment() -> AttachmentInfo {
    AttachmentInfo {
        first_id: VolumeId(7),
        id: AttachmentId(1),
        volume: VolumeId(2),
        name: disk("v@s"),
        gateway: "g".into(),
        generation: Generation(3),
        shared: true,
        read_only: true,
        active: true,
        nbd_address: "127.0.0.1:10809".into(),
        nbd_socket: "/run/s".into(),
        terms: terms(),
    }
}

fn qos() -> Box<Qos> {
    let rate = |n: u64| Rate { per_second: n, per_gib: n + 1, at_least: n + 2, burst: n + 3, burst_seconds: 4 };
    let limits = Limits {
        read_iops: rate(10),
        write_iops: rate(20),
        total_iops: rate(30),
        read_bytes: rate(40),
        write_bytes: rate(50),
        total_bytes: rate(60),
        operation_bytes: 4096,
    };
    Box::new(Qos { limits, share: Share { weight: 3, reserved_iops: 5 } })
}

fn policy() -> Box<ExportPolicy> {
    let allow = ["10.0.0.0/8", "::1", "cert:h", "uid:7"].map(|text| text.parse().expect("a good entry")).to_vec();
    let limits = Limits { total_iops: Rate::default(), ..qos().limits };
    Box::new(ExportPolicy { allow, vhost_user: true, resizable: false, limits })
}

fn terms() -> Box<Terms> {
    Box::new(Terms {
        revision: Revision(70),
        policy: *policy(),
        volume_limits: qos().limits,
        other_attachments: 2,
        tenure: 3,
    })
}

pub(crate) fn snapshot(state: SnapshotState) -> SnapshotInfo {
    SnapshotInfo {
        expires_at: Some(9),
        id: SnapshotId(4),
        name: name("s"),
        volume: VolumeId(2),
        volume_name: name("v"),
        size: 1 << 54,
        taken_at: 1_800_000_000,
        state,
        layers: vec![LayerId(2), LayerId(1)],
        group: (state == SnapshotState::Available).then(|| name("g")),
    }
}

const SHRINK: Shrink =
    Shrink { size: 512, force: true, attachment: AttachmentId(7), session: SessionId(8), failed: false };

fn job(kind: JobKind, state: JobState) -> JobInfo {
    let is_running = state == JobState::Running;
    JobInfo {
        id: JobId(1),
        kind,
        volume: VolumeId(2),
        volume_name: name("v"),
        state,
        position: 3,
        total: 4,
        filled: 5,
        rate: is_running.then_some(6),
        gateway: is_running.then(|| "g".to_owned()),
        trouble: (!is_running).then(|| "the pool is full".to_owned()),
        paused: state == JobState::Paused,
        waits_for: (state == JobState::Waiting).then(|| "a gateway".to_owned()),
    }
}

pub(crate) fn group(state: SnapshotState) -> SnapshotGroupInfo {
    let (name, left_out) = (name("g"), vec![name("v"), name("w")]);
    SnapshotGroupInfo { name, taken_at: 1_800_000_000, state, snapshots: vec![snapshot(state)], in_bin: 2, left_out }
}

fn binned() -> BinInfo {
    BinInfo {
        id: VolumeId(7),
        name: name("v"),
        size: 1 << 54,
        pool_name: name("p"),
        deleted_at: 1_800_000_000,
        expires_at: u64::MAX,
        snapshots: 3,
        clones: 4,
        is_default: true,
        volume: Some(Box::new(volume(VolumeState::Available))),
        own: vec![snapshot(SnapshotState::Available)],
    }
}

fn wipe_report() -> WipeReport {
    WipeReport { ended_at: 1, overwritten: 2, found_zero: 3, unverified: 4, damaged_pages: u64::MAX }
}

fn wipe(state: WipeState) -> WipeInfo {
    let report = (state == WipeState::Done).then(wipe_report);
    WipeInfo {
        id: WipeId(7),
        volume: VolumeId(8),
        volume_name: name("v"),
        pool_name: name("p"),
        size: 1 << 54,
        asked_at: 1_800_000_000,
        state,
        clones: 9,
        parts: vec![WipePart { osd: OsdId(1), up: true, report, given_up: report.is_none() }],
    }
}

fn hardware() -> Hardware {
    Hardware::new(Some(DriveKind::Hdd), ["disk".into()], ["cache".into()])
}

fn origin(snapshot: Option<Name>) -> OriginInfo {
    let deleted = snapshot.is_none();
    OriginInfo { base: BASE, volume_name: name("golden"), snapshot, deleted }
}

pub(crate) fn volume(state: VolumeState) -> VolumeInfo {
    VolumeInfo {
        id: VolumeId(1),
        owner: Some(Box::new(Owner { id: "i".into(), project: "p".into(), name: None })),
        properties: Box::new(VolumeProperties {
            identity: Some(ashlar_types::VolumeIdentity(u64::MAX - 1)),
            labels: [("k".into(), "v".into())].into(),
            sector_size: SectorSize::Bytes4096,
            encrypted: true,
        }),
        first_id: VolumeId(7),
        name: name("v"),
        size: 1 << 54,
        pool: PoolId(3),
        pool_name: name("p"),
        state,
        placement_key: u64::MAX,
        stack_revision: StackRevision(1),
        layers: vec![LayerId(1), LayerId(2)],
        attachments: vec![attachment()],
        origin: Some(Box::new(origin(Some(name("s"))))),
        clones: 1_000,
        provision: Provision::Lazy,
        is_reserving: true,
        disk_mode: DiskMode::IndependentPersistent,
        wipe_freed: true,
        qos: qos(),
    }
}

fn key(text: &str) -> RecordKey {
    RecordKey::new(text).expect("a good key")
}

fn at() -> Condition {
    Condition::At { key: key("quotas/p"), revision: Revision(u64::MAX) }
}

pub(crate) fn records_change() -> RecordsChange {
    RecordsChange {
        conditions: vec![at(), Condition::Unchanged { prefix: "volumes/".into(), since: Revision(7) }],
        command: Some(ControlRequest::VolumeDelete { name: name("v"), with_snapshots: true }),
        put: vec![(key("a"), vec![0, 255]), (key("b"), vec![])],
        delete: vec![key("c")],
    }
}

fn scope() -> Scope {
    Scope { class: Name::new("ssd").ok(), zone: Name::new("east").ok() }
}

fn usage() -> OsdUsage {
    OsdUsage {
        mark: MARK,
        blocked: Some((OLDER_PG, OsdId(2))),
        dropped: Dropped([1, 2, 3, 4, 5, 6, 7]),
        total: 1,
        used: 2,
        repaired_blocks: 3,
        lost_blocks: 4,
        free: 5,
        unfilled: 6,
        fixed: 7,
        index: 8,
        data: 9,
        wipe_left: 10,
        unwiped: 11,
        wipe_unverified: 12,
        overlay: 13,
        overlay_max: 14,
        overlay_full_pgs: 15,
        recoded_rows: 16,
        host: Some(HOST),
    }
}

pub(crate) fn grant() -> AttachGrant {
    let [session, stack] = [4, 5].map(|byte| Signature { key: KeyNumber(3), tag: Secret([byte; 32]) });
    AttachGrant {
        shared: true,
        capability: Some(Box::new(Capability { layers_only: true, session, stack })),
        terms: terms(),
        volume: VolumeId(1),
        first_id: VolumeId(1),
        name: disk("v@s"),
        attachment: AttachmentId(2),
        generation: Generation(3),
        session: SessionId(4),
        pool: PoolId(5),
        placement_key: u64::MAX - 1,
        stack_revision: StackRevision(6),
        layers: vec![LayerId(7)],
        size: 512,
        sector_size: SectorSize::Bytes512,
        read_only: true,
        base: None,
    }
}

fn source() -> Source {
    let contents = Contents::Backup("b".into());
    Source { address: "h:1".into(), export: "e".into(), size: 512, contents, uses_tls: true }
}

fn daemon() -> DaemonId {
    DaemonId::new(DaemonKind::Gateway, "g")
}

fn load() -> Load {
    Load { volumes: vec![VolumeLoad::default()], ..Load::default() }
}

pub(crate) fn daemon_report() -> DaemonReport {
    let report = DaemonReport::new(daemon(), BootId(1), Default::default(), 2);
    DaemonReport { load: Some(load()), follows_clean_stop: true, ..report }
}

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

fn space_report() -> SpaceReport {
    let used = SpaceUse { live: 1, snapshots: 2, shared: 3, garbage: 4, reserved: 5 };
    let over_commit = Some(OverCommit(8));
    let pool = PoolSpace { used, provisioned: 6, capacity: 7, over_commit, retention: 9, in_bin: 12 };
    SpaceReport {
        volumes: vec![(VolumeId(9), used)],
        pools: vec![(PoolId(3), pool), (PoolId(4), PoolSpace::default())],
        orphaned: 10,
        osds: vec![(OsdId(1), OsdUsage { unfilled: 11, ..OsdUsage::default() })],
    }
}

#[test]
fn answers_come_back_the_same() {
    use ControlError as E;
    use ControlReply as R;
    let [previous, current, next] = [1, 2, 3].map(|byte| Secret([byte; 32]));
    let grant = grant();
    let of_clone = AttachGrant { base: Some(BASE), ..grant.clone() };
    let of_deleted = VolumeInfo { origin: Some(Box::new(origin(None))), ..volume(VolumeState::Available) };
    let no_clone = VolumeInfo { origin: None, clones: 0, ..volume(VolumeState::Available) };
    let pool = view().pools[&PoolId(3)].clone();
    let text = || "t".to_owned();
    let states = [VolumeState::Creating, VolumeState::Available, VolumeState::Attached, VolumeState::Deleting];
    let delta = RecordsDelta {
        revision: Revision(9),
        whole: true,
        whole_at: Revision(8),
        records: vec![Record { key: key("a"), revision: Revision(7), value: vec![0, 255].into() }],
        gone: vec![key("b"), key("c")],
        more: true,
    };
    let step = |from, to, reason| PgMove { pg: PG, from, to, reason };
    let plan = MovePlan {
        grown: BTreeMap::from([(PoolId(3), 64)]),
        moves: vec![
            step(None, Some(OsdId(1)), MoveReason::Copies),
            step(Some(OsdId(1)), Some(OsdId(2)), MoveReason::Out),
            step(Some(OsdId(1)), Some(OsdId(2)), MoveReason::Domain),
            step(Some(OsdId(1)), None, MoveReason::Balance),
        ],
        unavailable: vec![PG],
        read_only: vec![PG, PG],
        unmet: vec![],
        copies: BTreeMap::from([(OsdId(1), (2, 0)), (OsdId(2), (0, 2))]),
    };
    let node = MdsNode {
        id: MdsId(1),
        address: "h:1".into(),
        votes: true,
        leads: false,
        behind: 5,
        heard: true,
        host: Some(HOST),
    };
    let (osd, with) = (OsdId(1), OsdId(2));
    let goals =
        [MoveGoal::Drain(osd), MoveGoal::Replace { osd, with }, MoveGoal::Reweight(osd), MoveGoal::Replicas(PoolId(3))];
    let move_job = |goal| MoveJob { id: JobId(4), goal, paused: true, done: 5, left: 6, seconds_left: Some(7) };
    let faults = vec![(osd, Fault::Slow), (osd, Fault::CutFromGateway), (osd, Fault::CutFrom(with))];
    let media = [(osd, MediaErrors::default())].into();
    let large_sectors = R::Opened(AttachGrant { sector_size: SectorSize::Bytes4096, ..of_clone.clone() });
    let answers: Vec<Result<ControlReply, ControlError>> = vec![
        Ok(R::Levels(LevelReport {
            cluster: Level::SEVEN,
            daemons: vec![("a".into(), None), ("b".into(), Some(Level::EIGHT))],
        })),
        Ok(R::Audit(AuditPage {
            entries: vec![AuditEntry::after(None, 7, "by".into(), "what".into(), true)],
            newest: 9,
        })),
        Ok(R::MdsBackup(vec![1, 2])),
        Ok(R::Clients(vec![3])),
        Ok(R::Clients(vec![])),
        Ok(R::Gateways(vec![GatewayInfo {
            name: "g".into(),
            host: "h".into(),
            up: true,
            nbd_address: "a".into(),
            attachments: 3,
        }])),
        Ok(R::CapabilityKeys(KeyRing { number: KeyNumber(3), previous, current, next })),
        Ok(R::MovePlan(Box::default())),
        Ok(R::LayerKeys(vec![(LayerId(3), Some(u64::MAX)), (LayerId(4), None)])),
        Ok(R::LocalPools(ashlar_types::locality::LocalPools([(PoolId(1), 300)].into()))),
        Ok(R::Recovery(RecoveryStatus { faults, jobs: goals.map(move_job).into() })),
        Ok(R::Monitor(Box::new(MonitorStatus { media, ..MonitorStatus::default() }))),
        Ok(R::Load(vec![DaemonLoad { id: daemon(), host: "h".into(), load: load() }])),
        Ok(R::Events(Default::default())),
        Ok(R::Mirrors(Box::default())),
        Ok(R::Scheduled(Vec::new())),
        Ok(R::IdleProbe(Box::default())),
        Ok(R::Activity(Box::default())),
        Ok(R::Summary(Default::default())),
        Ok(R::ScrubCursor(OLDER_PG, None)),
        Ok(R::Settings(Default::default())),
        Ok(R::Locks(Default::default())),
        Ok(R::Source(Box::new(source()))),
        Ok(R::Importing(Vec::new())),
        Ok(R::Encryption(Box::new(EncryptionReply::Key(None)))),
        Ok(R::Page { items: Box::new(R::Attachments(vec![attachment()])), next: Some(VolumeId(2)) }),
        Ok(R::RecordsChanged { revision: Revision(1), reply: Some(Box::new(R::Bin(vec![binned()]))) }),
        Ok(R::MovePlan(Box::new(plan))),
        Ok(R::MdsNodes(vec![node])),
        Ok(R::RecordsChanged { revision: Revision(1), reply: None }),
        Ok(R::RecordsChanged { revision: Revision(1), reply: Some(Box::new(R::Done { revision: Revision(1) })) }),
        Ok(R::Records(delta)),
        Ok(R::Records(RecordsDelta::default())),
        Ok(R::Done { revision: Revision(1) }),
        Ok(R::Pool(pool.clone())),
        Ok(R::Pools(vec![pool])),
        Ok(R::Volume(volume(VolumeState::Attached))),
        Ok(R::Volumes(states.map(volume).to_vec())),
        Ok(R::Snapshot(snapshot(SnapshotState::Creating))),
        Ok(R::Snapshots(vec![snapshot(SnapshotState::Available)])),
        Ok(R::SnapshotGroup(group(SnapshotState::Creating))),
        Ok(R::Jobs(
            [None, Some(Provision::Thin), Some(Provision::Eager)]
                .map(|provision| job(JobKind::Migrate(Migration { pool: PoolId(2), provision }), JobState::Running))
                .into(),
        )),
        Ok(R::Job(Box::new(job(JobKind::Zero, JobState::Waiting)))),
        Ok(R::Job(Box::new(job(JobKind::Shrink(SHRINK), JobState::Running)))),
        Ok(R::Job(Box::new(job(JobKind::Shrink(Shrink { failed: true, ..SHRINK }), JobState::Failed)))),
        Ok(R::Jobs(vec![job(JobKind::Flatten, JobState::Paused), job(JobKind::Flatten, JobState::Ending)])),
        Ok(R::JobTaken(None)),
        Ok(R::JobTaken(Some((JobId(1), SessionId(2))))),
        Ok(R::JobWork(Box::new(JobWork { job: job(JobKind::Flatten, JobState::Running), grant: grant.clone() }))),
        Ok(R::SnapshotGroups(vec![group(SnapshotState::Available), group(SnapshotState::Creating)])),
        Ok(R::Bin(vec![])),
        Ok(R::Bin(vec![binned(), BinInfo { volume: None, own: vec![], ..binned() }])),
        Ok(R::Wipes(vec![])),
        Ok(R::Wipes([WipeState::Kept, WipeState::Deleting, WipeState::Wiping, WipeState::Done].map(wipe).to_vec())),
        Ok(R::Attachment(attachment())),
        Ok(R::Attachments(vec![attachment(), attachment()])),
        Ok(R::Volumes(vec![of_deleted, no_clone])),
        Ok(R::Opened(grant.clone())),
        Ok(R::Encrypted(Box::new(large_sectors.clone()))),
        Ok(large_sectors),
        Ok(R::LayerCopy(Box::new(ashlar_types::job::LayerCopy {
            work: JobWork { job: job(JobKind::Flatten, JobState::Running), grant: of_clone.clone() },
            source: grant,
        }))),
        Ok(R::Opened(of_clone)),
        Ok(R::OsdCreated { osd: OsdId(1), cluster: CLUSTER }),
        Ok(R::View(Box::new(view()))),
        Err(ControlError::Rollback("older".into())),
        Ok(R::Status(ServiceStatus {
            rollbacks: vec![
                Rollback::MetadataOlder { osd: OsdId(1) },
                Rollback::NodeOlder { node: MdsId(2) },
                Rollback::Unconfirmed,
                Rollback::DiskRefused { osd: OsdId(3), pgs: 4 },
                Rollback::CopyOlder { osd: OsdId(5), pg: OLDER_PG },
            ],
            leader: MdsId(2),
            address: text(),
            usage: vec![(OsdId(1), usage())],
            volumes_kept: 5,
            volumes_in_bin: 6,
            bin_bytes: u64::MAX,
        })),
        Ok(R::Scrub { number: 3, pgs: vec![PG] }),
        Ok(R::Space(SpaceReport::default())),
        Ok(R::Space(space_report())),
        Ok(R::Perf(vec![])),
        Ok(R::Perf(vec![OsdPerf { osd: OsdId(1), boot: BOOT, stages: perf() }])),
        Err(E::NotFound { what: text(), name: text() }),
        Err(E::Exists { what: text(), name: text() }),
        Err(E::Invalid(text())),
        Err(E::Unavailable(text())),
        Err(E::Limit(text())),
        Err(E::WrongState(text())),
        Err(E::Attached { name: text(), holder: text() }),
        Err(E::Fencing { waiting_for: text() }),
        Err(E::WrongEpoch { pg: PG, request: Epoch(1), current: Epoch(2) }),
        Err(E::NotLeader { leader: None }),
        Err(E::NotLeader { leader: Some(text()) }),
        Err(E::Undecided),
        Err(E::Busy),
        Err(E::Conflict(at())),
    ];
    assert_has_every_variant(answers.iter().flatten());
    assert_has_every_variant(answers.iter().filter_map(|answer| answer.as_ref().err()));
    for answer in answers {
        for form in [AnswerForm::Tagged, AnswerForm::Protobuf { tells_sector_size: true }] {
            let message = through_bytes(form.encode(answer.clone()));
            assert_eq!(Result::<ControlReply, ControlError>::try_from(message).as_ref(), Ok(&answer));
        }
    }
}

fn received(bytes: Vec<u8>) -> Result<ControlRequest, ProtoError> {
    let request = Some(proto::control_request::Request::Tagged(bytes));
    proto::ControlRequest { level: Level::NEWEST.0, request }.try_into()
}

/// Receives the request after `old` was replaced in its tagged form.
fn tampered(request: &ControlRequest, old: &[u8], new: &[u8]) -> Result<ControlRequest, ProtoError> {
    let bytes = tagged::encode(request);
    let at = bytes.windows(old.len()).position(|window| window == old).expect("the bytes to replace");
    received([&bytes[..at], new, &bytes[at + old.len()..]].concat())
}

#[test]
fn a_tagged_request_with_a_bad_name_key_number_or_variant_is_refused() {
    use ControlRequest as R;
    let coded = R::PoolCreate { spec: Box::new(PoolSpec::coded(name("p"), code(), None)), code: Some(code()) };
    let cases: [(R, &[u8], &[u8]); 7] = [
        (R::VolumeShow { name: name("xyz") }, b"xyz", b"x z"),
        (R::Detach { name: disk("v@xyz"), gateway: None }, b"xyz", b"x@z"),
        (R::RecordsOf { prefix: String::new(), after: Some(key("xyz")) }, b"xyz", b"x z"),
        (R::pool_create(name("p"), 3, None, None), b"replicas\x03", b"replicas\xcd\x01\x2c"),
        (coded, b"code\x92\x04", b"code\x92\x01"),
        (R::VolumeSet { name: name("v"), provision: Provision::Thin }, b"Thin", b"Slim"),
        (R::VolumeExtend { name: name("v"), size: 1 }, b"\x82\xa4name\xa1v", b"\x81"),
    ];
    for (request, old, new) in cases {
        assert!(matches!(tampered(&request, old, new), Err(ProtoError::Tagged { .. })), "{request:?}");
    }
    assert!(matches!(received(vec![0xc1]), Err(ProtoError::Tagged { .. })));
}

#[test]
fn both_forms_check_access_lists_nesting_and_disk_marks() {
    use ControlRequest as R;
    let in_records =
        |command| R::RecordsChange(Box::new(RecordsChange { command: Some(command), ..Default::default() }));
    let encrypt = |request| R::Encrypt(Box::new(request));
    let allow = vec![Principal::Network { address: [10, 0, 0, 0].into(), prefix: 33 }];
    let policy = Box::new(ExportPolicy { allow, ..ExportPolicy::default() });
    let set = R::AttachmentSetPolicy { name: disk("v"), attachment: AttachmentId(1), policy: policy.clone() };
    let attach = R::Attach { name: disk("v"), gateway: "g".into(), mode: AttachMode::Force, read_only: true, policy };
    let start = |batch| R::OsdStart {
        process: Box::new(OsdProcess { osd: OsdId(1), boot: BOOT, address: "a".into(), host: "h".into(), capacity: 9 }),
        disk: Box::new(DiskEvidence { mark: DiskMark { batch, ..DiskMark::default() }, ..DiskEvidence::default() }),
        hardware: None,
    };
    for level in [Level::SEVEN, Level::EIGHT] {
        let sent = |request: R| ControlRequest::try_from(encode_request(&request, level));
        for request in [set.clone(), attach.clone(), in_records(attach.clone())] {
            assert!(matches!(sent(request), Err(ProtoError::Principal(_))));
        }
        assert!(sent(in_records(encrypt(R::PoolList))).is_ok());
        assert!(matches!(sent(in_records(encrypt(encrypt(R::PoolList)))), Err(ProtoError::Range { .. })));
        assert_eq!(sent(start(5)), Ok(start(0)));
    }
}

#[test]
fn an_unknown_field_is_skipped_only_in_a_report() {
    let (osd, boot) = (OsdId(1), BOOT);
    let report = ControlRequest::OsdStarting { osd, boot, io_bytes: 2 };
    assert_eq!(tampered(&report, b"\x83\xa3osd", b"\x84\xa3new\x01\xa3osd"), Ok(report));
    let logged = tampered(&ControlRequest::OsdStopping { osd, boot }, b"\x82\xa3osd", b"\x83\xa3new\x01\xa3osd");
    assert!(matches!(logged, Err(ProtoError::Tagged { source: tagged::TaggedError::UnknownField(_), .. })));
}

#[test]
fn a_tagged_answer_is_checked_too() {
    use ControlReply as R;
    let pool = PoolInfo { pg_count: 0, ..view().pools[&PoolId(3)].clone() };
    let page = R::Page { items: Box::new(R::Done { revision: Revision(1) }), next: None };
    for reply in [R::Pool(pool.clone()), R::Pools(vec![pool]), page, R::View(Box::default())] {
        let answer = Some(proto::control_answer::Answer::Tagged(tagged::encode(&Ok::<_, ControlError>(&reply))));
        assert!(Result::<ControlReply, ControlError>::try_from(proto::ControlAnswer { answer }).is_err(), "{reply:?}");
    }
}

#[test]
fn a_heartbeat_comes_back_the_same() {
    let (suspects, layers, usage) = (vec![(OsdId(2), BOOT)], vec![(LayerId(5), 6)], Box::new(usage()));
    let heartbeat =
        OsdHeartbeat { osd: OsdId(1), boot: BOOT, suspects, usage, view: Revision(7), layers, perf: perf() };
    assert_eq!(OsdHeartbeat::from(through_bytes(proto::OsdHeartbeat::from(heartbeat.clone()))), heartbeat);
}

#[test]
fn a_wrong_view_is_refused_by_field() {
    let mut wrong = proto::ClusterView::from(view());
    wrong.cluster.pop();
    let length = ProtoError::Length { field: "ClusterView.cluster", found: 15, expected: 16 };
    assert_eq!(ClusterView::try_from(wrong), Err(length));
    let mut wrong = proto::ClusterView::from(view());
    wrong.pgs[0].epoch = u32::MAX;
    assert!(matches!(ClusterView::try_from(wrong), Err(ProtoError::Range { field: "PgConfig.epoch", .. })));
}

#[test]
fn histograms_of_other_versions_are_taken_as_far_as_they_are_understood() {
    // A heartbeat may have none.
    let old = proto::OsdHeartbeat { osd: 1, boot: 2, ..Default::default() };
    assert_eq!(OsdHeartbeat::from(old).perf, PerfReport::new());
    let of = |stage, steps: &[u32], counts: &[u64]| {
        let (steps, counts) = (steps.to_vec(), counts.to_vec());
        proto::StageHistogram { stage, sum: 5, max: 4, steps, counts }
    };
    let perf = vec![of(u32::MAX, &[1], &[1]), of(0, &[], &[]), of(1, &[u32::MAX, u32::MAX, 9], &[1, u64::MAX])];
    let heartbeat = OsdHeartbeat::from(proto::OsdHeartbeat { perf, ..Default::default() });
    let counts: Vec<_> = heartbeat.perf.iter().map(|(stage, histogram)| (*stage, histogram.count())).collect();
    assert_eq!(counts, [(Stage::Write, u64::MAX)]);
}

/// A change of golden/control-v1.hex is a change of the protocol. docs/internals/protocol.md says how to renew it.
#[test]
fn the_descriptor_is_the_golden_one() {
    let descriptor = include_bytes!(concat!(env!("OUT_DIR"), "/descriptor.bin"));
    let hex: String = descriptor.iter().map(|b| format!("{b:02x}")).collect();
    let lines: Vec<&str> = hex.as_bytes().chunks(120).map(|c| std::str::from_utf8(c).expect("hex")).collect();
    let golden = include_str!("../golden/control-v1.hex");
    assert!(golden.lines().eq(lines.iter().copied()), "the descriptor is not the golden one:\n{}", lines.join("\n"));
}

#[test]
fn no_protobuf_message_is_added_to_those_of_the_releases() {
    let files = [
        include_str!("../proto/control.proto"),
        include_str!("../proto/streams.proto"),
        include_str!("release_0_4/requests.proto"),
    ];
    let messages = files.into_iter().flat_map(str::lines).filter(|line| line.starts_with("message ")).count();
    assert_eq!(messages, 214, "use the tagged encoding for anything new: docs/internals/control-plane.md");
}
