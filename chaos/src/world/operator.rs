//! Who makes the cluster and attaches its volumes: what `ashlar up` and an administrator do.

use super::ballast::ballast_name;
use super::client::volume_name;
use super::clones::Clone;
use super::jobs::Jobs;
use super::migrations::other_pool_name;
use super::mirrors::{as_snapshot_request, point_of, snapshot_create, snapshot_delete};
use super::modes::Modes;
use super::{Happening, Input, Phase, Process, Purpose, World};
use crate::clock::{Instant, MS};
use crate::features::Feature;
use crate::net::ProcId;
use crate::run::Reason;
use ashlar_history::{ClientNumber, SnapshotRef};
use ashlar_types::control::{
    AttachMode, ControlError, ControlReply, ControlRequest, PropertyChange, Provision, SnapshotState,
};
use ashlar_types::encryption::EncryptionRequest;
use ashlar_types::rng::Rng;
use ashlar_types::{AttachmentId, DiskName, Name, SectorSize, SessionId, VolumeId};
use std::collections::VecDeque;

/// [`ControlError::is_failed_check`] as a pattern.
macro_rules! failed_check {
    () => {
        ControlError::Invalid(_) | ControlError::Unavailable(_) | ControlError::Limit(_) | ControlError::WrongState(_)
    };
}

#[derive(Debug)]
pub struct Operator {
    pub process: Process,
    /// What it is going to ask; the first is being asked.
    pub(super) script: VecDeque<ControlRequest>,
    /// Sessions that were opened: client, volume, gateway, attachment, session.
    pub sessions: Vec<(ClientNumber, u32, String, AttachmentId, SessionId)>,
    /// Where the leader was last told that each gateway is.
    pub(super) gateway_hosts: std::collections::BTreeMap<String, String>,
    last_gateway: u32,
    last_scratch: u32,
    last_snapshot: u32,
    /// Volumes that were made and deleted again.
    pub deleted: Vec<VolumeId>,
    /// The scratch volume that exists.
    scratch: Option<VolumeId>,
    pub snapshots: Vec<Snapshot>,
    pub(super) clones: Vec<Clone>,
    pub(super) jobs: Jobs,
    pub(super) modes: Modes,
    /// Not all volumes have the size that they were made with.
    pub(super) are_resized: bool,
    /// When snapshots under way are asked after again.
    look_at: Instant,
}

#[derive(Clone, Debug)]
pub struct Snapshot {
    volume: u32,
    name: Name,
    of: SnapshotRef,
    state: SnapshotProgress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SnapshotProgress {
    Asked,
    /// The metadata service has it; its barrier is under way.
    Creating,
    /// It is there, and a gateway is to read it.
    Made,
    Attached,
    /// It is taken from its reader and deleted.
    Deleting,
}

/// Snapshots of one simulation: each is read by a gateway of its own.
const SNAPSHOTS_MAX: usize = 6;
const SNAPSHOT_LOOK: Instant = 5 * MS;

pub(super) fn pool_name() -> Name {
    Name::new("pool").expect("a good name")
}

impl Snapshot {
    fn disk_name(&self) -> DiskName {
        DiskName { volume: volume_name(self.volume), snapshot: Some(self.name.clone()) }
    }
}

impl Operator {
    pub fn new() -> Operator {
        let process = Process::new(crate::clock::Clock::new(0, 0));
        Operator {
            process,
            script: VecDeque::new(),
            sessions: Vec::new(),
            gateway_hosts: Default::default(),
            last_gateway: 0,
            last_scratch: 0,
            last_snapshot: 0,
            deleted: Vec::new(),
            scratch: None,
            snapshots: Vec::new(),
            clones: Vec::new(),
            jobs: Jobs::default(),
            modes: Modes::default(),
            are_resized: false,
            look_at: 0,
        }
    }

    pub(super) fn next_gateway(&mut self) -> String {
        self.last_gateway += 1;
        format!("gateway-{}", self.last_gateway)
    }
}

impl World {
    pub(super) fn begin_operator(&mut self) {
        self.operator.process.begin();
        for osd in 0..self.shape.osds {
            self.operator.script.push_back(ControlRequest::OsdCreate { host: format!("host-{osd}") });
        }
        self.put(self.now + 50 * MS, ProcId::Operator, Input::WatchAgain);
    }

    /// The OSDs are registered: pool, volumes, attachments.
    pub(super) fn make_volumes(&mut self) {
        self.push_racks();
        let min_size = if self.shape.replicas == 2 { Some(1) } else { None };
        for name in std::iter::once(pool_name()).chain(self.shape.has_other_pool.then(other_pool_name)) {
            let coded = self.coded_pool().filter(|_| name == pool_name());
            let replicas = if self.shape.code.is_some() { 3 } else { self.shape.replicas };
            self.operator.script.push_back(coded.unwrap_or(ControlRequest::pool_create(
                name.clone(),
                replicas,
                if self.plant == Some(crate::plant::Plant::StaleCopyElected) { Some(replicas) } else { min_size },
                None,
            )));
            self.operator
                .script
                .extend(self.shape.fixed_pgs().map(|pgs| ControlRequest::PoolSetPgs { name, pgs: Some(pgs) }));
        }
        self.push_failure_domain();
        self.push_sites();
        self.push_locality(false);
        if self.has_volume_keys() && self.rng.permille(400) {
            let pool = if self.rng.permille(700) { pool_name() } else { other_pool_name() };
            self.operator.script.push_back(EncryptionRequest::PoolEncrypt { pool, on: true }.into());
        }
        for volume in 0..self.shape.volumes {
            let size = self.workload.volume_bytes();
            let name = volume_name(volume);
            let provision = if self.is_lazy(volume) { Provision::Lazy } else { Provision::Thin };
            let create = self.import_of(volume).unwrap_or(ControlRequest::VolumeCreate {
                name: name.clone(),
                size,
                pool: Some(pool_name()),
                provision,
                wipe_freed: false,
            });
            self.operator.script.push_back(create);
            if self.shape.sector_size != SectorSize::Bytes512 {
                let changes = vec![PropertyChange::SetSectorSize(self.shape.sector_size)];
                self.operator.script.push_back(ControlRequest::VolumeUpdate { name: name.clone(), changes });
            }
            self.wipe_what_it_frees(name.clone());
            self.give_share(name.clone());
            if provision == Provision::Lazy {
                self.operator.script.push_back(ControlRequest::VolumeShow { name });
            }
            self.push_first_mode(volume);
            let mode = if self.shape.sharers > 1 { AttachMode::Shared } else { AttachMode::Exclusive };
            for _ in 0..self.shape.sharers {
                self.push_attach(volume, mode);
            }
        }
        self.push_locality(true);
        self.ask_next();
    }

    /// Whether a volume has its space reserved, so that no write to it may find none.
    pub(super) fn is_lazy(&self, volume: u32) -> bool {
        self.shape.has_lazy && volume == 0
    }

    pub(super) fn push_attach(&mut self, volume: u32, mode: AttachMode) {
        let gateway = self.operator.next_gateway();
        let request = ControlRequest::Attach {
            name: volume_name(volume).into(),
            gateway,
            mode,
            read_only: false,
            policy: Box::default(),
        };
        self.operator.script.push_back(request);
    }

    /// Another gateway takes the volume over, whoever has it.
    pub fn take_over(&mut self, volume: u32) {
        self.trace(|| format!("volume {volume} is taken over"));
        self.push_attach(volume, AttachMode::Force);
        if self.operator.script.len() == 1 {
            self.ask_next();
        }
    }

    /// Every volume is detached from whoever has it, and deleted.
    pub(super) fn delete_volumes(&mut self) {
        self.operator.script.extend(self.end_mirrors());
        // Those that clones stand on go first, and are kept until the clones have gone.
        for volume in 0..self.volume_count() {
            let name = volume_name(volume);
            self.operator.script.push_back(ControlRequest::Detach { name: name.clone().into(), gateway: None });
            for snapshot in self.operator.snapshots.iter().filter(|s| s.volume == volume) {
                let name = snapshot.disk_name();
                self.operator.script.push_back(ControlRequest::Detach { name, gateway: None });
            }
            let delete = self.delete_request(name, true);
            self.operator.script.push_back(delete);
        }
        self.ask_next();
    }

    /// A snapshot is made, whatever the volume's clients do.
    pub fn snapshot(&mut self, volume: u32) {
        self.snapshot_named(volume, |number| Name::new(&format!("snapshot-{number}")).expect("a good name"));
    }

    pub(super) fn snapshot_named(&mut self, volume: u32, name_of: fn(u32) -> Name) {
        // After a snapshot as much would have to be reserved again, for which there is no room here.
        let is_full = self.operator.snapshots.len() == SNAPSHOTS_MAX || self.is_lazy(volume);
        if is_full || !self.is_operator_idle() {
            return;
        }
        self.operator.last_snapshot += 1;
        let name = name_of(self.operator.last_snapshot);
        let of = self.history.begin_snapshot(volume);
        self.trace(|| format!("volume {volume}: {name} is asked for"));
        let state = SnapshotProgress::Asked;
        self.operator.snapshots.push(Snapshot { volume, name: name.clone(), of, state });
        self.ask_as_operator(snapshot_create(volume, name));
    }

    /// Snapshots of several volumes are made at one moment.
    pub fn snapshot_group(&mut self, volumes: &[u32]) {
        if self.operator.snapshots.len() + volumes.len() > SNAPSHOTS_MAX || !self.is_operator_idle() {
            return;
        }
        self.operator.last_snapshot += 1;
        let name = Name::new(&format!("snapshot-{}", self.operator.last_snapshot)).expect("a good name");
        self.trace(|| format!("volumes {volumes:?}: {name} is asked for"));
        let dependent: Vec<u32> = volumes.iter().copied().filter(|v| !self.operator.modes.is_independent(*v)).collect();
        if dependent.is_empty() {
            return;
        }
        let refs = self.history.begin_snapshots(&dependent);
        let state = SnapshotProgress::Asked;
        let snapshots =
            dependent.iter().zip(refs).map(|(v, of)| Snapshot { volume: *v, name: name.clone(), of, state });
        self.operator.snapshots.extend(snapshots);
        let volumes = volumes.iter().map(|volume| volume_name(*volume)).collect();
        self.ask_as_operator(ControlRequest::SnapshotGroupCreate { name, volumes, taken_at: 0 });
    }

    /// Goes on with the snapshots that are not read yet.
    pub(super) fn drive_snapshots(&mut self) {
        if !self.is_operator_idle() || self.now < self.operator.look_at {
            return;
        }
        // Soon after it is made it has to be known: what is written later must not be in it.
        self.operator.look_at = self.now + SNAPSHOT_LOOK;
        let next = self.operator.snapshots.iter().find(|s| s.state != SnapshotProgress::Attached).cloned();
        let Some(snapshot) = next else { return };
        match snapshot.state {
            SnapshotProgress::Creating => {
                let (volume, name) = (volume_name(snapshot.volume), snapshot.name);
                self.ask_as_operator(ControlRequest::SnapshotShow { volume, name });
            }
            SnapshotProgress::Made => {
                let gateway = self.operator.next_gateway();
                let (name, mode) = (snapshot.disk_name(), AttachMode::Shared);
                self.ask_as_operator(ControlRequest::Attach {
                    name,
                    gateway,
                    mode,
                    read_only: true,
                    policy: Box::default(),
                });
            }
            SnapshotProgress::Asked | SnapshotProgress::Attached | SnapshotProgress::Deleting => {}
        }
    }

    /// Returns the attached snapshots of a volume, which the caller detaches. They get new gateways afterwards.
    pub(super) fn release_snapshots(&mut self, volume: u32) -> Vec<DiskName> {
        let mut released = Vec::new();
        for snapshot in self.operator.snapshots.iter_mut().filter(|it| it.volume == volume) {
            if snapshot.state == SnapshotProgress::Attached {
                snapshot.state = SnapshotProgress::Made;
                released.push(snapshot.disk_name());
            }
        }
        released
    }

    pub(super) fn snapshots_that_are_there(&self) -> Vec<(DiskName, SnapshotRef)> {
        let is_there = |s: &&Snapshot| matches!(s.state, SnapshotProgress::Made | SnapshotProgress::Attached);
        self.operator.snapshots.iter().filter(is_there).map(|s| (s.disk_name(), s.of)).collect()
    }

    /// Some snapshot is deleted, in whatever order they were made.
    pub fn delete_snapshot(&mut self, rng: &mut Rng) {
        let is_there = |s: &Snapshot| matches!(s.state, SnapshotProgress::Made | SnapshotProgress::Attached);
        let all = &self.operator.snapshots;
        // A mirror keeps its newest point.
        let can_go = |n: usize| {
            let is_later_point = |s: &Snapshot| s.volume == all[n].volume && point_of(&s.name).is_some();
            point_of(&all[n].name).is_none() || all[n + 1..].iter().any(is_later_point)
        };
        // A member that leaves its group is released from the cut, and the checker would still compare it with the others.
        let is_cut = |n: usize| all.iter().all(|s| s.name != all[n].name || s.state != SnapshotProgress::Creating);
        let there: Vec<usize> = (0..all.len()).filter(|n| is_there(&all[*n]) && can_go(*n) && is_cut(*n)).collect();
        if there.is_empty() || !self.is_operator_idle() {
            return;
        }
        let nth = *rng.choose(&there).expect("not empty");
        let snapshot = &mut self.operator.snapshots[nth];
        snapshot.state = SnapshotProgress::Deleting;
        let (name, volume) = (snapshot.name.clone(), snapshot.volume);
        self.trace(|| format!("volume {volume}: {name} is deleted"));
        self.ask_to_delete(volume, &name);
    }

    fn ask_to_delete(&mut self, volume: u32, name: &Name) {
        let disk = DiskName { volume: volume_name(volume), snapshot: Some(name.clone()) };
        self.ask_as_operator(ControlRequest::Detach { name: disk, gateway: None });
        self.ask_as_operator(snapshot_delete(volume, name.clone()));
    }

    pub fn snapshots_ever(&self) -> usize {
        // A group has one number, and a layer in each of its volumes.
        (self.operator.last_snapshot as usize).max(self.operator.snapshots.len())
    }

    pub(super) fn are_snapshots_read(&self) -> bool {
        self.operator.snapshots.iter().all(|s| s.state == SnapshotProgress::Attached)
    }

    fn snapshot_mut(&mut self, volume: &Name, name: &Name) -> &mut Snapshot {
        let is_it = |s: &&mut Snapshot| volume_name(s.volume) == *volume && s.name == *name;
        self.operator.snapshots.iter_mut().find(is_it).expect("one of ours")
    }

    /// A gateway has got what it asked for.
    fn on_attached(&mut self, name: &DiskName, gateway: &str, attachment: Option<AttachmentId>) {
        self.on_clone_attached(&name.volume);
        if let Some(id) = self.clients.iter().rfind(|(_, c)| c.gateway == gateway).map(|(id, _)| *id) {
            return self.attached_again(id, attachment);
        }
        let volume = (0..self.volume_count()).find(|v| volume_name(*v) == name.volume).expect("one of ours");
        let snapshot = name.snapshot.as_ref().map(|snapshot| {
            let it = self.snapshot_mut(&name.volume, snapshot);
            it.state = SnapshotProgress::Attached;
            (it.name.clone(), it.of)
        });
        let register = if snapshot.is_some() { (volume, None) } else { self.new_register(volume) };
        self.add_client(gateway.to_owned(), volume, snapshot, attachment, register);
    }

    /// A volume is made and deleted at once; its ids are never seen again.
    pub fn churn(&mut self) {
        self.operator.last_scratch += 1;
        let name = Name::new(&format!("scratch-{}", self.operator.last_scratch)).expect("a good name");
        let size = self.workload.volume_bytes();
        let create = ControlRequest::VolumeCreate {
            name: name.clone(),
            size,
            pool: Some(pool_name()),
            provision: Provision::Thin,
            wipe_freed: false,
        };
        let delete = match self.operator.last_scratch.is_multiple_of(3) {
            true => self.delete_request(name, false),
            false => ControlRequest::VolumeDelete { name, with_snapshots: false },
        };
        self.operator.script.extend([create, delete]);
        if self.operator.script.len() == 2 {
            self.ask_next();
        }
    }

    fn delete_request(&self, name: Name, with_snapshots: bool) -> ControlRequest {
        match self.shape.wipes {
            true => ControlRequest::VolumeWipe { name, with_snapshots, at: 0 },
            false => ControlRequest::VolumeDelete { name, with_snapshots },
        }
    }

    /// Asks when everything before it is answered.
    pub(super) fn ask_as_operator(&mut self, request: ControlRequest) {
        self.operator.script.push_back(request);
        if self.operator.script.len() == 1 {
            self.ask_next();
        }
    }

    pub(super) fn ask_next(&mut self) {
        if let Some(request) = self.operator.script.front().cloned() {
            self.before_mode(&request);
            self.call(ProcId::Operator, Purpose::Shell, request);
        }
    }

    pub(super) fn on_operator_input(&mut self, input: Input) {
        match input {
            Input::Answer { call, result } => {
                if let Some((_, request, result)) = self.on_answer(ProcId::Operator, call, *result) {
                    match self.phase {
                        Phase::Teardown => self.on_teardown_answer(&request, result),
                        _ => self.on_operator_answer(&request, result),
                    }
                }
            }
            Input::CallTimeout(of) => self.on_call_timeout(ProcId::Operator, of),
            Input::CallAgain(of) => self.on_call_again(ProcId::Operator, of),
            Input::WatchAgain => self.ask_next(),
            _ => {}
        }
    }

    fn on_operator_answer(&mut self, request: &ControlRequest, result: Result<ControlReply, ControlError>) {
        if result.is_ok() {
            self.note_use(request);
        }
        if self.on_undo_answer(request, &result) {
            return;
        }
        self.watch_locks(request, &result);
        let of_point = as_snapshot_request(request);
        let request = of_point.as_ref().unwrap_or(request);
        let is_missing = matches!(result, Err(ControlError::NotFound { .. }));
        let is_of_bin = matches!(request, ControlRequest::VolumeToBin { .. } | ControlRequest::BinRestore { .. });
        if is_missing && !is_of_bin && self.shape.features.has(Feature::Bin) && self.restore_from_bin() {
            return;
        }
        match (request, result) {
            (_, Err(ControlError::Busy)) => {
                return self.put(self.now + 20 * MS, ProcId::Operator, Input::WatchAgain);
            }
            // Asked twice, or a late copy of a request has attached it again.
            (_, Ok(_) | Err(ControlError::NotFound { .. } | ControlError::Attached { .. } | failed_check!()))
                if is_of_bin => {}
            (ControlRequest::VolumeCreate { name, size, .. }, result) if *name == ballast_name() => {
                self.on_ballast_answered(*size, !result.is_err_and(|error| error.is_failed_check()));
            }
            (ControlRequest::OsdCreate { .. }, Ok(ControlReply::OsdCreated { osd, .. })) => {
                self.make_osd(osd);
                if self.osds.len() == self.shape.osds as usize {
                    // Set-up is without losses, so each OSD was created once.
                    self.queue.put(self.now + 10 * MS, Happening::Phase);
                }
            }
            (ControlRequest::Attach { name, gateway, .. }, Ok(ControlReply::Attachment(info))) => {
                self.on_attached(name, gateway, Some(info.id));
            }
            // Asked twice, because the first answer was lost.
            (ControlRequest::Attach { name, gateway, .. }, Err(ControlError::Attached { holder, .. }))
                if holder.contains(gateway.as_str()) =>
            {
                self.on_attached(name, gateway, None);
            }
            // A late copy of a request has attached it again.
            (ControlRequest::Attach { name, gateway, .. }, Err(ControlError::Attached { .. })) if self.reattaches() => {
                let (name, gateway, mode) = (name.clone(), gateway.clone(), AttachMode::Force);
                let by_force = ControlRequest::Attach { name, gateway, mode, read_only: false, policy: Box::default() };
                self.operator.script.insert(1, by_force);
            }
            (ControlRequest::MoveAttachment { name, to, .. }, Ok(ControlReply::Attachment(info))) => {
                self.on_moved(name, to, info.id);
            }
            // A late copy of a request has moved it, or detached it.
            (
                ControlRequest::MoveAttachment { .. },
                Err(ControlError::NotFound { .. } | ControlError::Attached { .. }),
            ) => {}
            // A late copy of a request has unstretched the pool, or the OSDs that would take its copies are down.
            (ControlRequest::SiteChange(_), Err(ControlError::WrongState(_))) if self.phase != Phase::Setup => {}
            (ControlRequest::VolumeSetMode { names, mode }, Ok(_)) => self.on_mode_set(names, *mode),
            // A late copy of a request has attached it; or a PG has no primary.
            (ControlRequest::VolumeSetMode { names, .. }, Err(failed_check!())) => self.on_mode_refused(names),
            // Asked twice, because the first answer was lost.
            (ControlRequest::SnapshotCreate { volume, name, .. }, Ok(_) | Err(ControlError::Exists { .. })) => {
                self.snapshot_mut(volume, name).state = SnapshotProgress::Creating;
            }
            // Asked twice, because the first answer was lost.
            (ControlRequest::VolumeClone { names, .. }, Ok(_) | Err(ControlError::Exists { .. })) => {
                self.on_cloned(names);
            }
            (ControlRequest::VolumeClone { names, .. }, Err(failed_check!())) => self.on_not_cloned(names),
            // A PG has no primary.
            (ControlRequest::SnapshotCreate { volume, name, .. }, Err(failed_check!())) => {
                let is_it = |s: &Snapshot| volume_name(s.volume) == *volume && s.name == *name;
                self.operator.snapshots.retain(|s| !is_it(s));
            }
            // Asked twice, because the first answer was lost.
            (
                ControlRequest::SnapshotGroupCreate { name, volumes, .. },
                result @ (Ok(_) | Err(ControlError::Exists { .. })),
            ) => {
                if let Ok(ControlReply::SnapshotGroup(info)) = result {
                    self.judge_left_out(volumes, &info.left_out);
                }
                let of_it = self.operator.snapshots.iter_mut().filter(|s| s.name == *name);
                of_it.for_each(|s| s.state = SnapshotProgress::Creating);
            }
            // A PG has no primary.
            (ControlRequest::SnapshotGroupCreate { name, .. }, Err(failed_check!())) => {
                self.operator.snapshots.retain(|s| s.name != *name);
            }
            // Asked twice, because the first answer was lost.
            (ControlRequest::SnapshotDelete { volume, name }, Ok(_) | Err(ControlError::NotFound { .. })) => {
                let is_it = |s: &Snapshot| volume_name(s.volume) == *volume && s.name == *name;
                self.operator.snapshots.retain(|s| !is_it(s));
            }
            // It is locked, or a late copy of a request has attached it again.
            (ControlRequest::SnapshotDelete { volume, name }, Err(failed_check!())) => {
                let volume = self.snapshot_mut(volume, name).volume;
                self.ask_to_delete(volume, name);
            }
            (ControlRequest::SnapshotShow { volume, name }, Ok(ControlReply::Snapshot(info))) => {
                if info.state == SnapshotState::Available {
                    let it = self.snapshot_mut(volume, name);
                    it.state = SnapshotProgress::Made;
                    let (of, volume) = (it.of, it.volume);
                    self.trace(|| format!("volume {volume}: {name} is there"));
                    self.history.end_snapshot(of);
                }
            }
            // M7: a new leader has given the unsettled point another id.
            (ControlRequest::SnapshotShow { name, .. }, Err(ControlError::NotFound { .. }))
                if point_of(name).is_some() =>
            {
                self.operator.snapshots.retain(|s| s.name != *name);
            }
            (ControlRequest::VolumeShow { .. }, Ok(ControlReply::Volume(info))) => {
                if info.is_reserving {
                    return self.put(self.now + 20 * MS, ProcId::Operator, Input::WatchAgain);
                }
            }
            (ControlRequest::VolumeCreate { name, .. }, Ok(ControlReply::Volume(info)))
                if name.to_string().starts_with("scratch") =>
            {
                self.operator.scratch = Some(info.id);
            }
            // Asked twice and already gone, because the first answer was lost.
            (
                ControlRequest::VolumeDelete { .. } | ControlRequest::VolumeWipe { .. },
                Ok(_) | Err(ControlError::NotFound { .. }),
            ) => {
                self.operator.deleted.extend(self.operator.scratch.take());
            }
            (
                ControlRequest::VolumeExtend { .. } | ControlRequest::ShrinkStart { .. },
                result @ (Ok(_) | Err(failed_check!())),
            ) => self.on_resize_asked(request, result.is_ok()),
            // Done meanwhile, or before it was asked for again; or the one before it is still ending; or there is no room.
            (
                ControlRequest::VolumeFlatten { .. }
                | ControlRequest::VolumeSet { .. }
                | ControlRequest::VolumeMigrate { .. }
                | ControlRequest::Encrypt(_),
                Ok(_) | Err(failed_check!()),
            ) => {}
            (ControlRequest::JobCancel { .. }, Ok(_) | Err(ControlError::NotFound { .. } | failed_check!())) => {}
            // Asked twice; or the volume's mode or job allows no mirror.
            (
                ControlRequest::MirrorChange(_),
                Ok(_) | Err(ControlError::Exists { .. } | ControlError::NotFound { .. } | failed_check!()),
            ) => {}
            // Asked twice; or the volume is importing, or the lock cannot be lifted.
            (ControlRequest::SourceImport(_), Ok(_) | Err(ControlError::Exists { .. }))
            | (
                ControlRequest::SnapshotLock { .. } | ControlRequest::SnapshotUnlock { .. },
                Ok(_) | Err(failed_check!()),
            ) => {}
            (ControlRequest::LevelRaise { .. }, Ok(_)) if !self.awaits_raise() => {}
            // A daemon is down, or a new leader has not heard it yet.
            (ControlRequest::LevelRaise { .. }, Err(ControlError::WrongState(why))) => self.trace(|| why),
            (ControlRequest::JobList, Ok(ControlReply::Jobs(jobs))) => self.on_jobs(&jobs),
            (ControlRequest::ScrubStart { .. }, Ok(ControlReply::Scrub { number, .. })) => self.on_scrub_wished(number),
            (ControlRequest::ScrubCancel { .. }, Ok(ControlReply::Scrub { .. })) => {}
            (ControlRequest::PoolCreate { .. } | ControlRequest::VolumeCreate { .. }, Ok(_)) => {}
            (
                ControlRequest::VolumeUpdate { .. } | ControlRequest::Encryption(_) | ControlRequest::SiteChange(_),
                Ok(_),
            ) => {}
            // A copy has left a site while the pool was not stretched, and has no room to return.
            (ControlRequest::SiteChange(_), Err(ControlError::Limit(_)))
                if self.phase != Phase::Setup && self.shape.features.has(Feature::NearlyFull) => {}
            (ControlRequest::VolumeSetWipeFreed { .. }, Ok(ControlReply::Volumes(_))) => {}
            (ControlRequest::VolumeSetQos { .. }, Ok(ControlReply::Done { .. })) => {}
            (
                ControlRequest::OsdSet { .. }
                | ControlRequest::PoolSetPgs { .. }
                | ControlRequest::PoolSetLocal { .. }
                | ControlRequest::PoolSetCopies { .. },
                Ok(_),
            ) => {}
            // Too few members are in sync for that `min_size`, or the pool has changed since it was drawn.
            (ControlRequest::PoolSetCopies { .. } | ControlRequest::PoolSetPgs { .. }, Err(failed_check!()))
                if self.phase != Phase::Setup && self.shape.features.has(Feature::MinSize) => {}
            // Asked twice, because the first answer was lost.
            (ControlRequest::OsdAbandon { osd, .. }, Ok(_) | Err(ControlError::NotFound { .. })) => {
                self.on_abandoned(*osd)
            }
            // A late heartbeat has made it seem up.
            (ControlRequest::OsdAbandon { .. }, Err(failed_check!())) => {}
            // Nobody had it; or it was asked twice.
            (ControlRequest::Detach { .. }, Ok(_) | Err(ControlError::NotFound { .. })) => {}
            (
                ControlRequest::PoolCreate { .. } | ControlRequest::VolumeCreate { .. },
                Err(ControlError::Exists { .. }),
            ) => {}
            (request, result) => {
                return self.fail(Reason::Setup(format!("{request:?} was answered {result:?}")));
            }
        }
        self.operator.script.pop_front();
        self.ask_next();
        if self.phase == Phase::Setup && self.operator.script.is_empty() && !self.clients.is_empty() {
            self.begin_load();
        }
    }

    pub fn is_operator_idle(&self) -> bool {
        self.operator.script.is_empty()
    }
}
