use super::*;
use ControlRequest as R;
use ashlar_mds_core::state::Command;
use ashlar_types::control::{AttachGrant, AttachMode, ControlReply, PgChange, Provision};
use ashlar_types::iscsi::{IscsiGateway, IscsiInitiator, IscsiLogin, IscsiTarget};
use ashlar_types::monitoring::{DaemonInfo, DaemonReport, EventCursor};
use ashlar_types::records::{Condition, RecordsChange};
use ashlar_types::{ClusterId, Epoch, PgId, Revision, VolumeId};
use serde::Serialize;

fn of<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().expect("well formed")
}

fn who(text: &str) -> Identity {
    let (role, name) = text.split_once(':').expect("ROLE:NAME");
    Identity::new(ClusterId(1), of(role), of(name))
}

fn register(osd: u32, host: &str) -> R {
    R::OsdRegister { osd: OsdId(osd), boot: BootId(1), address: "a:1".into(), host: host.into(), capacity: 1 << 40 }
}

fn attach(volume: &str, gateway: &str) -> R {
    R::Attach {
        name: of(volume),
        gateway: gateway.into(),
        mode: AttachMode::Force,
        read_only: false,
        policy: Box::default(),
    }
}

fn put(key: &str, value: &impl Serialize) -> RecordsChange {
    RecordsChange { put: vec![(of(key), serde_json::to_vec(value).expect("JSON"))], ..RecordsChange::default() }
}

fn change(change: RecordsChange) -> R {
    R::RecordsChange(Box::new(change))
}

/// osd.1 on h1, osd.2 on h2, and the volume v.
struct World(ClusterState);

impl World {
    fn new() -> World {
        let mut world = World(ClusterState::new(ClusterId(1)));
        for (osd, host) in [(1, "h1"), (2, "h2")] {
            world.apply(R::OsdCreate { host: host.into() });
            world.apply(register(osd, host));
        }
        world.apply(R::pool_create(of("default"), 1, None, None));
        world.apply(R::VolumeCreate {
            name: of("v"),
            size: 1 << 20,
            pool: None,
            provision: Provision::Thin,
            wipe_freed: false,
        });
        world
    }

    fn run(&mut self, command: Command) -> ControlReply {
        self.0.apply(self.0.applied() + 1, command).expect("accepted")
    }

    fn apply(&mut self, request: R) -> ControlReply {
        let reply = self.run(Command::Request(request));
        for barrier in self.0.view_since(Revision(0)).barriers {
            self.run(Command::Request(R::BarrierPassed { barrier: barrier.id, pgs: self.pgs() }));
        }
        reply
    }

    fn pgs(&self) -> Vec<PgId> {
        self.0.view_since(Revision(0)).pgs.into_keys().collect()
    }

    fn open(&mut self, volume: &str, gateway: &str) -> AttachGrant {
        self.apply(attach(volume, gateway));
        match self.apply(R::OpenAttachment { name: of(volume), gateway: gateway.into(), boot: BootId(1) }) {
            ControlReply::Opened(grant) => grant,
            other => panic!("{other:?}"),
        }
    }

    /// Returns the request for the clone's base.
    fn clone_of(&mut self, volume: &str, clone: &str) -> R {
        self.apply(R::SnapshotCreate { volume: of(volume), name: of("s"), taken_at: 0, thin: false });
        let made =
            self.apply(R::VolumeClone { source: of(&format!("{volume}@s")), names: vec![of(clone)], pool: None });
        let ControlReply::Volumes(made) = made else { panic!("{made:?}") };
        let base = made[0].origin.as_ref().expect("a clone").base;
        R::BaseGrant { volume: base.volume, layer: base.layer }
    }

    /// Who may ask this as it stands.
    fn allowed(&self, request: &R) -> String {
        let all = ["admin:h1", "api:h1", "mds:h1", "osd:h1", "osd:h2", "gateway:h1", "gateway:h2"];
        let may = |caller: &&str| {
            let mut narrowed = request.clone();
            authorise(&who(caller), &mut narrowed, &self.0, &Default::default()).is_ok() && narrowed == *request
        };
        all.into_iter().filter(may).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn an_osd_speaks_for_the_osds_and_pgs_of_its_own_host_only() {
    let mut world = World::new();
    let (pg, config) = world.0.view_since(Revision(0)).pgs.pop_first().expect("a PG");
    let passed = R::BarrierPassed { barrier: 1, pgs: vec![pg] };
    assert_eq!(world.allowed(&passed), format!("osd:h{}", config.members[0].0));
    let pass = || ashlar_types::control::Pass::group([(1, vec![pg])]);
    for (barriers, merges) in [(pass(), Vec::new()), (Vec::new(), pass())] {
        let passed = R::Passed(Box::new(ashlar_types::control::PassReport { barriers, merges }));
        assert_eq!(world.allowed(&passed), format!("osd:h{}", config.members[0].0));
    }
    assert_eq!(world.allowed(&R::PgChange { pg, epoch: Epoch(1), from: OsdId(2), change: PgChange::Resign }), "osd:h2");
    assert_eq!(world.allowed(&R::OsdCreate { host: "h2".into() }), "admin:h1 osd:h2");
    assert_eq!(world.allowed(&R::OsdRemove { osd: OsdId(1) }), "admin:h1");
    assert_eq!([1, 2, 3].map(|osd| world.allowed(&register(osd, "h1"))), ["osd:h1", "", ""]);
    world.apply(change(put("trust-osd/osd.2", &"h1")));
    assert_eq!(["h1", "h2"].map(|host| world.allowed(&register(2, host))), ["osd:h1", ""]);
}

#[test]
fn a_gateway_gets_grants_only_for_what_is_attached_to_it() {
    let mut world = World::new();
    let bases = [world.clone_of("v", "child"), world.clone_of("child", "grandchild")];
    assert_eq!(world.allowed(&attach("v", "h1")), "admin:h1 api:h1");
    assert_eq!(world.allowed(&bases[0]), "admin:h1 api:h1");
    let AttachGrant { name, session, .. } = world.open("grandchild", "h2");
    let open = R::OpenAttachment { name: name.clone(), gateway: "h2".into(), boot: BootId(2) };
    for request in bases.into_iter().chain([open, R::SessionGrant { name, session }]) {
        assert_eq!(world.allowed(&request), "admin:h1 api:h1 gateway:h2", "{request:?}");
    }
}

#[test]
fn a_gateway_extends_only_what_is_attached_to_it_as_resizable() {
    let mut world = World::new();
    let extend = R::VolumeExtend { name: of("v"), size: 2 << 20 };
    let AttachGrant { name, attachment, .. } = world.open("v", "h2");
    assert_eq!(world.allowed(&extend), "admin:h1 api:h1");
    let policy = Box::new(ashlar_types::export::ExportPolicy { resizable: true, ..Default::default() });
    world.apply(R::AttachmentSetPolicy { name, attachment, policy });
    assert_eq!(world.allowed(&extend), "admin:h1 api:h1 gateway:h2");
    assert_eq!(world.allowed(&R::SnapshotList { volume: None }), "admin:h1 api:h1");
    assert_eq!(world.allowed(&R::SnapshotList { volume: Some(of("v")) }), "admin:h1 api:h1 gateway:h1 gateway:h2");
}

#[test]
fn a_gateway_works_on_other_volumes_only_if_its_host_takes_jobs() {
    let mut world = World::new();
    let base = world.clone_of("v", "child");
    let take = R::JobTake { gateway: "h2".into(), boot: BootId(1), shrinks_only: false };
    for takes_jobs in [false, true] {
        world.apply(change(put("trust-host/h2", &Host { takes_jobs, ..Host::new(of("h2")) })));
        assert_eq!(world.allowed(&take).contains("gateway:h2"), takes_jobs);
    }
    let ControlReply::Job(job) = world.apply(R::VolumeFlatten { name: of("child"), rate: None }) else { panic!() };
    let taken = world.run(Command::JobTake { job: job.id, replaces: None, gateway: "h2".into(), boot: BootId(1) });
    let ControlReply::JobTaken(Some((job, session))) = taken else { panic!("{taken:?}") };
    for request in [base, R::JobGrant { job, session }, R::JobDone { job, session }] {
        assert_eq!(world.allowed(&request), "admin:h1 api:h1 gateway:h2", "{request:?}");
    }
}

#[test]
fn a_gateway_tells_of_its_own_clients_and_no_gateway_reads_that() {
    let world = World::new();
    assert_eq!(world.allowed(&R::ClientsReport { gateway: "h2".into(), report: vec![] }), "admin:h1 api:h1 gateway:h2");
    assert_eq!(world.allowed(&R::ClientsOf { gateway: "h2".into() }), "admin:h1 api:h1");
}

#[test]
fn records_are_no_way_around_the_roles() {
    let world = World::new();
    let carrying = |command| change(RecordsChange { command: Some(command), ..RecordsChange::default() });
    let reads = ["", "i", "secret/"].map(|prefix| R::RecordsOf { prefix: prefix.into(), after: None });
    let all = R::RecordsSince { revision: Revision(0), whole_at: Revision(0) };
    for request in reads.into_iter().chain([all, change(put("user/x", &1)), carrying(attach("v", "h1"))]) {
        assert_eq!(world.allowed(&request), "admin:h1 api:h1", "{request:?}");
    }
    let pardon = change(RecordsChange { delete: vec![of("trust-revoked/h2")], ..RecordsChange::default() });
    let pool = carrying(R::PoolSet { name: of("default"), over_commit: None });
    for request in [pardon, pool, change(put("trust-host/x", &1))] {
        assert_eq!(world.allowed(&request), "admin:h1", "{request:?}");
    }
}

#[test]
fn a_gateway_reads_all_nvme_ports_and_registers_only_its_own() {
    let world = World::new();
    let port =
        |name: &str| IscsiGateway { name: name.into(), boot: Default::default(), address: "h:4420".into(), group: 1 };
    let list = R::RecordsOf { prefix: "nvme-gateway/".into(), after: None };
    assert_eq!(world.allowed(&list), "admin:h1 api:h1 gateway:h1 gateway:h2");
    assert_eq!(world.allowed(&change(put("nvme-gateway/h2", &port("h2")))), "admin:h1 api:h1 gateway:h2");
    assert_eq!(world.allowed(&change(put("nvme-gateway/h2", &port("h1")))), "admin:h1 api:h1");
}

#[test]
fn only_a_path_of_a_target_takes_its_volume_and_reads_its_secrets() {
    const KEY: &str = "iscsi-target/t";
    let mut world = World::new();
    let login = Some(IscsiLogin { user: "u".into(), secret: "s3cret".into() });
    let target = IscsiTarget {
        name: "t".into(),
        volume: ashlar_types::StableId(1),
        volume_name: of("v"),
        gateways: vec!["h3".into(), "h2".into()],
        tenure: 0,
        initiators: vec![IscsiInitiator { login, ..IscsiInitiator::default() }],
    };
    world.apply(change(put(KEY, &target)));
    let switch = |volume: &str, to: &str, target: &IscsiTarget| RecordsChange {
        conditions: vec![Condition::At { key: of(KEY), revision: world.0.record(KEY).expect("put").revision }],
        command: Some(R::MoveAttachment { name: of(volume), from: "h3".into(), to: to.into() }),
        ..put(KEY, &target.moved_to(to))
    };
    for good in [switch("v", "h2", &target), put("iscsi-reservations/t", &1)] {
        assert_eq!(world.allowed(&change(good)), "admin:h1 api:h1 gateway:h2");
    }
    for bad in [
        switch("v", "h1", &target),
        switch("other", "h2", &target),
        switch("v", "h2", &IscsiTarget { volume_name: of("other"), ..target.clone() }),
        RecordsChange { conditions: Vec::new(), ..switch("v", "h2", &target) },
        put(KEY, &target),
    ] {
        assert_eq!(world.allowed(&change(bad)), "admin:h1 api:h1");
    }
    for (gateway, is_told) in [("gateway:h1", false), ("gateway:h2", true)] {
        let mut reply = world.apply(R::RecordsOf { prefix: KEY.into(), after: None });
        redact(&who(gateway), &mut reply);
        assert_eq!(format!("{reply:?}").contains("s3cret"), is_told);
    }
}

#[test]
fn only_osds_get_keys_and_no_gateway_looks_at_layers() {
    let world = World::new();
    assert_eq!(world.allowed(&R::CapabilityKeys), "osd:h1 osd:h2");
    assert_eq!(world.allowed(&R::LayersGrant { volume: VolumeId(1), snapshot: None }), "admin:h1 api:h1");
    for request in [R::KeysRotate, R::DataTlsSet { on: false }, R::DataTlsReset] {
        assert_eq!(world.allowed(&request), "admin:h1");
    }
}

#[test]
fn a_gateway_cannot_fill_the_log_with_long_texts() {
    let register = |bytes| R::RegisterGateway {
        gateway: "h1".into(),
        boot: BootId(1),
        nbd_address: "a".repeat(bytes),
        nbd_socket: String::new(),
    };
    assert_eq!([255, 1 << 20].map(|bytes| World::new().allowed(&register(bytes))), ["admin:h1 api:h1 gateway:h1", ""]);
}

#[test]
fn only_an_administrator_stops_the_replacement_of_an_osd() {
    let mut world = World::new();
    world.apply(R::OsdCreate { host: "h1".into() });
    world.apply(register(3, "h1"));
    world.apply(R::OsdReplace { osd: OsdId(1), with: OsdId(3) });
    let cancel = |job| R::JobCancel { job: ashlar_types::JobId(job) };
    assert_eq!([1, 2].map(|job| world.allowed(&cancel(job))), ["admin:h1", "admin:h1 api:h1"]);
}

#[test]
fn a_daemon_reports_only_for_itself() {
    let world = World::new();
    let allowed = ["mds.1", "osd.2", "osd.02", "gateway.h2", "api.x"].map(|id| {
        let report = DaemonReport::new(of(id), BootId(1), DaemonInfo::default(), 0);
        let allowed = world.allowed(&R::DaemonReport(Box::new(report)));
        assert_eq!(world.allowed(&R::StarvationReport { from: of(id), delay_ms: 50 }), allowed);
        allowed
    });
    assert_eq!(allowed, ["mds:h1", "osd:h2", "", "admin:h1 api:h1 gateway:h2", "admin:h1 api:h1"]);
}

#[test]
fn a_gateway_reports_only_its_own_activity() {
    let report = ashlar_types::monitoring::ActivityReport { gateway: "h2".into(), ..Default::default() };
    assert_eq!(World::new().allowed(&R::ActivityReport(Box::new(report))), "admin:h1 api:h1 gateway:h2");
}

#[test]
fn the_api_monitors_and_drains_but_cannot_remove_an_osd_or_erase_evidence() {
    let (mut world, osd) = (World::new(), OsdId(1));
    let events = R::EventList { cursor: EventCursor::NEWEST, limit: 1 };
    for request in [R::MonitorStatus, R::LoadStatus { volumes_max: 1, volume: None }, events, R::RecoveryStatus] {
        assert_eq!(world.allowed(&request), "admin:h1 api:h1 mds:h1", "{request:?}");
    }
    let (drain, job) = (R::OsdSet { osd, change: OsdChange::Out(true) }, ashlar_types::JobId(1));
    world.apply(drain.clone());
    assert!(world.0.is_move_job(job));
    let unmute = R::HealthUnmute { code: "X".into(), subject: None };
    for request in [drain, R::JobCancel { job }, R::MaintenanceExit { host: "h1".into() }, unmute] {
        assert_eq!(world.allowed(&request), "admin:h1 api:h1", "{request:?}");
    }
    for request in [
        R::OsdSet { osd, change: OsdChange::Weight(1) },
        R::OsdRemove { osd },
        R::MediaErrorsClear { osd },
        R::DaemonForget { daemon: of("api.x") },
        R::GatewayRemove { gateway: "h1".into() },
        R::MdsBackup,
        R::MdsBackupDone { at: 0 },
    ] {
        assert_eq!(world.allowed(&request), "admin:h1", "{request:?}");
    }
}

#[test]
fn only_an_administrator_says_where_the_metadata_is_backed_up() {
    let world = World::new();
    assert_eq!(world.allowed(&change(put("schedule/volumes/hourly", &0))), "admin:h1 api:h1");
    assert_eq!(world.allowed(&change(put("schedule/metadata/hourly", &0))), "admin:h1");
    let delete = RecordsChange { delete: vec![of("schedule/metadata/hourly")], ..RecordsChange::default() };
    assert_eq!(world.allowed(&change(delete)), "admin:h1");
    let read = |prefix: &str| world.allowed(&R::RecordsOf { prefix: prefix.into(), after: None });
    assert_eq!([read("schedule/"), read("s")], ["admin:h1 api:h1 mds:h1", "admin:h1 api:h1"]);
}

#[test]
fn only_an_administrator_says_where_notifications_go() {
    let world = World::new();
    for key in ["trust-notify/target/ops", "trust-notify/trial/1"] {
        assert_eq!(world.allowed(&change(put(key, &0))), "admin:h1");
        assert_eq!(world.allowed(&R::RecordsOf { prefix: key.into(), after: None }), "admin:h1 api:h1");
        assert!(crate::sealing::records::is_exposed(&of(key), b"{}"));
    }
    let finding = put("trust-health/notify/ops", &0);
    assert_eq!(world.allowed(&change(finding.clone())), "admin:h1 api:h1");
    assert_eq!(
        world.allowed(&change(RecordsChange { delete: vec![of("trust-notify/target/ops")], ..finding })),
        "admin:h1"
    );
}

#[test]
fn a_gateway_lists_the_changes_only_of_its_attached_volumes() {
    let mut world = World::new();
    let volume = world.open("v", "h1").volume;
    let changes = R::ChangesGrant { volume, snapshot: None, above: ashlar_types::LayerId(0) };
    assert_eq!(world.allowed(&changes), "admin:h1 api:h1 gateway:h1");
}

fn create(volume: &str, pool: &str) -> R {
    R::VolumeCreate {
        name: of(volume),
        size: 1 << 20,
        pool: Some(of(pool)),
        provision: Provision::Thin,
        wipe_freed: false,
    }
}

impl World {
    /// Makes h2 a hypervisor of the new pool `guests`.
    fn with_hypervisor() -> World {
        let mut world = World::new();
        world.apply(R::pool_create(of("guests"), 1, None, None));
        let pool = world.0.id_of_pool("guests").expect("created");
        let hypervisor = Some(ashlar_trust::hosts::Hypervisor { pool, pool_name: of("guests") });
        let host = Host { hypervisor, roles: [Gateway].into(), ..Host::new(of("h2")) };
        world.apply(change(put("trust-host/h2", &host)));
        world
    }

    fn hypervisor_may(&self, request: &R) -> bool {
        self.allowed(request).contains("gateway:h2")
    }
}

fn changes_of(volume: &str) -> Vec<R> {
    let detach = R::Detach { name: of(volume), gateway: Some("h1".into()) };
    vec![
        R::VolumeRename { name: of(volume), to: of("guests.new") },
        R::VolumeClone { source: of(&format!("{volume}@s")), names: vec![of("guests.new")], pool: Some(of("guests")) },
        R::VolumeExtend { name: of(volume), size: 2 << 20 },
        R::VolumeRevert { volume: of(volume), snapshot: of("s"), force: false },
        R::VolumeToBin { name: of(volume), with_snapshots: true, retention: None, at: 0 },
        R::SnapshotCreate { volume: of(volume), name: of("s"), taken_at: 0, thin: false },
        R::SnapshotDelete { volume: of(volume), name: of("s") },
        attach(volume, "h2"),
        change(RecordsChange { command: Some(detach.clone()), ..RecordsChange::default() }),
        detach,
    ]
}

#[test]
fn a_hypervisor_changes_only_its_own_volumes() {
    let mut world = World::with_hypervisor();
    for (volume, pool, is_own) in [("guests.a", "guests", true), ("guests.b", "default", false), ("c", "guests", false)]
    {
        assert_eq!(world.hypervisor_may(&create(volume, pool)), is_own);
        world.apply(create(volume, pool));
        for request in changes_of(volume) {
            assert_eq!(world.hypervisor_may(&request), is_own, "{request:?}");
        }
    }
    let portal = IscsiGateway { name: "h2".into(), boot: BootId(1), address: "a:1".into(), group: 1 };
    for request in [
        attach("guests.a", "h1"),
        world.clone_of("v", "child"),
        EncryptionRequest::VolumeKey { volume: VolumeId(1) }.into(),
        R::LayersGrant { volume: VolumeId(1), snapshot: None },
        R::JobTake { gateway: "h2".into(), boot: BootId(1), shrinks_only: false },
        R::CapabilityKeys,
        R::RecordsOf { prefix: HOSTS.into(), after: None },
        change(put(&format!("{}h2", ashlar_types::iscsi::GATEWAYS), &portal)),
    ] {
        assert!(!world.hypervisor_may(&request), "{request:?}");
    }
    assert_eq!(world.allowed(&R::MoveAttachment { name: of("v"), from: "h1".into(), to: "h2".into() }), "");
}

#[test]
fn a_name_that_passes_to_another_volume_gives_a_hypervisor_nothing() {
    let mut world = World::with_hypervisor();
    let rename = |volume: &str| Some(vec![R::VolumeRename { name: of(volume), to: of("old") }]);
    for request in changes_of("guests.a") {
        assert!(has_unsettled_name(&request, || rename("guests.a")), "{request:?}");
        assert!(!has_unsettled_name(&request, || rename("guests.b")), "{request:?}");
    }
    assert!(has_unsettled_name(&create("guests.a", "guests"), || Some(vec![R::PoolDelete { name: of("guests") }])));

    let foreign = world.apply(create("guests.b", "default"));
    let confinement = Confinement::of(&who("gateway:h2"), &world.0).expect("a hypervisor");
    assert!(confinement.filter(foreign, &world.0).is_err());
}
