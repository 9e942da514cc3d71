//! The samples and helpers that the tests of the control protocol share.

mod answers;
mod checks;
mod requests;
mod schema;
mod streams;

use crate::{AnswerForm, ProtoError, encode_request, proto};
use ashlar_types::Level;
use ashlar_types::capability::{Capability, DataPath, Secret, Signature};
use ashlar_types::control::*;
use ashlar_types::dropped::Dropped;
use ashlar_types::erasure::{Code, Coding};
use ashlar_types::export::{ExportPolicy, Terms};
use ashlar_types::hardware::{DriveKind, Drives, Hardware};
use ashlar_types::history::{DiskEvidence, DiskMark, Era, OsdProcess, Position};
use ashlar_types::job::*;
use ashlar_types::layout::*;
use ashlar_types::monitoring::{DaemonId, DaemonKind, DaemonReport, Load, VolumeLoad};
use ashlar_types::owner::Owner;
use ashlar_types::perf::*;
use ashlar_types::qos::{Limits, Qos, Rate, Share};
use ashlar_types::records::*;
use ashlar_types::scrub::*;
use ashlar_types::source::{Contents, Source};
use ashlar_types::view::*;
use ashlar_types::wipe::{FreedWipes, Wipe, WipeReport};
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

pub(crate) fn group(state: SnapshotState) -> SnapshotGroupInfo {
    let (name, left_out) = (name("g"), vec![name("v"), name("w")]);
    SnapshotGroupInfo { name, taken_at: 1_800_000_000, state, snapshots: vec![snapshot(state)], in_bin: 2, left_out }
}

fn wipe_report() -> WipeReport {
    WipeReport { ended_at: 1, overwritten: 2, found_zero: 3, unverified: 4, damaged_pages: u64::MAX }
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
