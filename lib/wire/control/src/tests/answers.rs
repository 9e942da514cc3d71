//! Every answer goes through bytes in both forms and comes back the same.

use super::*;
use ashlar_types::audit::{AuditEntry, AuditPage};
use ashlar_types::capability::KeyRing;
use ashlar_types::daemon::{GatewayInfo, LevelReport};
use ashlar_types::encryption::EncryptionReply;
use ashlar_types::history::Rollback;
use ashlar_types::monitoring::{DaemonLoad, MediaErrors, MonitorStatus};
use ashlar_types::recovery::{Fault, MoveGoal, MoveJob, RecoveryStatus};
use ashlar_types::wipe::{WipeInfo, WipePart, WipeState};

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
