//! A cluster with the real metadata, and models of the OSDs, the repository and the clock. Each effect yields before
//! and after it happens, so that a test can interleave or drop schedulers there.

use crate::gateways::Gateways;
use ashlar_mds_core::state::{ClusterState, Command};
use ashlar_schedule_core::tiering::Space;
use ashlar_schedule_core::{Backup, Host, Metadata, Repository, RequestError, SaveError, reads, run};
use ashlar_schedule_types::{Action, Member, Outcome, Policy, Retention, Schedule, ScheduleId, Stored, Target, Timing};
use ashlar_types::control::{
    ControlError, ControlReply, ControlRequest as R, Provision, ScheduledSnapshot, SnapshotInfo, VolumeInfo,
};
use ashlar_types::lock::{Lock, LockTime};
use ashlar_types::records::RecordsChange;
use ashlar_types::{BootId, ClusterId, LayerId, Name, OsdId, PoolId, Revision, SnapshotId, VolumeId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

pub const START: u64 = 1_800_000_000;
pub const HOUR: u64 = 3600;

pub struct World {
    pub state: RefCell<ClusterState>,
    pub now: Cell<u64>,
    /// The writes in each layer, by their numbers.
    writes: RefCell<BTreeMap<LayerId, BTreeSet<u64>>>,
    pub backups: RefCell<BTreeMap<SnapshotId, ScheduledSnapshot>>,
    pub backup_locks: RefCell<BTreeMap<SnapshotId, Lock>>,
    /// The volume whose backups fail.
    pub unreadable: Cell<Option<VolumeId>>,
    /// Whether they fail because the repository has no room for them.
    pub is_full: Cell<bool>,
    /// How many backups the repository can hold.
    pub capacity: Cell<usize>,
    /// Whether a damaged backup keeps deletions from freeing data.
    pub is_damaged: Cell<bool>,
    /// The backups that fail a verification.
    pub rotten: RefCell<BTreeSet<SnapshotId>>,
    /// The manifests of tenants' backups.
    pub roots: RefCell<Vec<String>>,
    pub is_unmounted: Cell<bool>,
    /// The volume whose barriers do not pass.
    pub stuck: Cell<Option<VolumeId>>,
    pub gateways: RefCell<Gateways>,
    /// How many volumes of 1 MiB each pool can hold.
    pub pool_sizes: RefCell<BTreeMap<PoolId, u64>>,
    pub loses_next_reply: Cell<bool>,
    pub delays_next_request: Cell<bool>,
    pub delayed: RefCell<Vec<R>>,
    /// A planted bug, which alters the schedulers' changes.
    pub plant: fn(&mut RecordsChange),
}

pub fn of<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

pub fn policy(action: Action, last: u32) -> Policy {
    let keep = Retention { last, ..Retention::default() };
    Policy { action, timing: Timing::Every(HOUR), zone: "UTC".into(), keep, paused: false, verify: None, tiering: None }
}

pub fn pool() -> Target {
    Target::Pool { id: PoolId(1), name: of("p") }
}

pub fn step<T>(future: Pin<&mut (impl Future<Output = T> + ?Sized)>) -> Poll<T> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

pub fn complete<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(result) = step(future.as_mut()) {
            return result;
        }
    }
}

async fn effect<T>(work: impl FnOnce() -> T) -> T {
    let pause = || {
        let mut has_paused = false;
        std::future::poll_fn(
            move |_| if std::mem::replace(&mut has_paused, true) { Poll::Ready(()) } else { Poll::Pending },
        )
    };
    pause().await;
    let result = work();
    pause().await;
    result
}

impl World {
    pub fn new(cluster: u128, volumes: &[&str]) -> World {
        World::of(ClusterState::new(ClusterId(cluster)), volumes)
    }

    pub fn of(state: ClusterState, volumes: &[&str]) -> World {
        let world = World {
            state: state.into(),
            now: START.into(),
            writes: Default::default(),
            backups: Default::default(),
            backup_locks: Default::default(),
            unreadable: None.into(),
            is_full: false.into(),
            capacity: usize::MAX.into(),
            is_damaged: false.into(),
            rotten: Default::default(),
            roots: Default::default(),
            is_unmounted: false.into(),
            stuck: None.into(),
            gateways: Default::default(),
            pool_sizes: Default::default(),
            loses_next_reply: false.into(),
            delays_next_request: false.into(),
            delayed: Default::default(),
            plant: |_| {},
        };
        let host = || "h".to_owned();
        world.ok(R::OsdCreate { host: host() });
        world.ok(R::OsdRegister {
            osd: OsdId(1),
            boot: BootId(1),
            address: "h:1".into(),
            host: host(),
            capacity: 1 << 40,
        });
        world.ok(R::pool_create(of("p"), 1, None, None));
        for name in volumes.iter().copied().map(of) {
            world.ok(R::VolumeCreate {
                name,
                size: 1 << 20,
                pool: None,
                provision: Provision::Thin,
                wipe_freed: false,
            });
        }
        world
    }

    /// Commands pass through the log's format.
    pub fn apply(&self, mut request: R) -> Result<ControlReply, ControlError> {
        let mut state = self.state.borrow_mut();
        if let R::RecordsChange(change) = &mut request
            && let Some(R::SnapshotLock { at, .. }) = &mut change.command
        {
            *at = self.lock_time();
        }
        if request == R::ActivityStatus {
            return Ok(ControlReply::Activity(Box::new(self.gateways.borrow().report(state.activity()))));
        }
        state.query(&request).unwrap_or_else(|| {
            let (index, entry) = (state.applied() + 1, Command::Request(request).encode());
            state.apply(index, Command::decode(&entry).unwrap())
        })
    }

    #[track_caller]
    pub fn ok(&self, request: R) -> ControlReply {
        let reply = self.apply(request).unwrap();
        self.run_osds();
        reply
    }

    /// Records the present time for locks, as the leader does.
    pub fn advance_locks(&self) {
        let mut state = self.state.borrow_mut();
        let index = state.applied() + 1;
        state.apply(index, Command::LockClock { now: self.lock_time() }).unwrap();
    }

    fn lock_time(&self) -> LockTime {
        LockTime { running: self.now.get() - START, unix: self.now.get() }
    }

    fn lock_of(&self, backup: &ScheduledSnapshot) -> Option<Lock> {
        self.backup_locks.borrow().get(&backup.id).copied()
    }

    pub fn run_osds(&self) {
        let view = || self.state.borrow().view_since(Revision(u64::MAX));
        for merge in view().merges {
            let moved = self.writes.borrow_mut().remove(&merge.from).unwrap_or_default();
            self.writes.borrow_mut().entry(merge.into).or_default().extend(moved);
            self.apply(R::MergeDone { merge: merge.id, pgs: merge.pgs }).unwrap();
        }
        for barrier in view().barriers.into_iter().filter(|barrier| Some(barrier.volume) != self.stuck.get()) {
            self.apply(R::BarrierPassed { barrier: barrier.id, pgs: barrier.pgs }).unwrap();
        }
    }

    pub fn volumes(&self) -> Vec<VolumeInfo> {
        let Ok(ControlReply::Volumes(all)) = self.apply(R::VolumeList) else { panic!("no volumes") };
        all
    }

    fn find(&self, name: &Name) -> Result<VolumeInfo, String> {
        match self.apply(R::VolumeShow { name: name.clone() }) {
            Ok(ControlReply::Volume(volume)) => Ok(volume),
            other => Err(format!("{other:?}")),
        }
    }

    pub fn volume(&self, name: &str) -> VolumeInfo {
        self.find(&of(name)).unwrap()
    }

    pub fn snapshots(&self, volume: Option<&str>) -> Vec<SnapshotInfo> {
        let list = self.apply(R::SnapshotList { volume: volume.map(of) });
        let Ok(ControlReply::Snapshots(all)) = list else { panic!("{list:?}") };
        all
    }

    /// The hours since the start at which the volume's snapshots were taken.
    pub fn hours(&self, volume: &str) -> Vec<u64> {
        self.snapshots(Some(volume)).iter().map(|snapshot| (snapshot.taken_at - START) / HOUR).collect()
    }

    pub fn write(&self, volume: &str) {
        let number = self.writes.borrow().values().flatten().max().map_or(0, |last| last + 1);
        self.writes.borrow_mut().entry(self.volume(volume).layers[0]).or_default().insert(number);
    }

    pub fn contents(&self, layers: &[LayerId]) -> BTreeSet<u64> {
        layers.iter().flat_map(|layer| self.writes.borrow().get(layer).cloned().unwrap_or_default()).collect()
    }

    pub fn list(&self, group: Option<&str>, volumes: &[&str]) -> Target {
        let members = volumes
            .iter()
            .map(|name| Member { id: self.volume(name).stable_id(), name: of(name), former: Vec::new() })
            .collect();
        Target::Volumes { group: group.map(of), members }
    }

    pub fn create(&self, name: &str, target: Target, policy: Policy) -> ScheduleId {
        let id = ScheduleId(self.state.borrow().applied());
        self.ok(Schedule::new(id, of(name), target, policy, self.now.get()).unwrap().create());
        id
    }

    pub fn schedules(&self) -> Vec<Stored> {
        complete(reads::schedules(self)).unwrap()
    }

    /// The first schedule.
    pub fn stored(&self) -> Stored {
        self.schedules().remove(0)
    }

    pub fn edit(&self, stored: &Stored, change: impl FnOnce(&mut Policy)) {
        let (mut schedule, mut policy) = (stored.schedule.clone(), stored.schedule.policy.clone());
        change(&mut policy);
        schedule.set_policy(policy, self.now.get()).unwrap();
        self.apply(stored.replace(&schedule)).unwrap();
    }

    /// Writes to the volumes, and runs the first schedule at that hour if it is due.
    pub fn run_at(&self, hour: u64, written: &[&str]) -> Option<Outcome> {
        written.iter().for_each(|volume| self.write(volume));
        self.now.set(START + hour * HOUR);
        complete(run(self, self.stored())).unwrap()
    }
}

impl Metadata for World {
    async fn give_way(&self) {
        effect(|| ()).await;
    }

    async fn request(&self, mut request: R) -> Result<ControlReply, RequestError> {
        if let R::RecordsChange(change) = &mut request {
            (self.plant)(change);
        }
        let lost = || Err(ControlError::Undecided.into());
        let is_change = matches!(request, R::RecordsChange(_));
        if is_change && self.delays_next_request.take() {
            self.delayed.borrow_mut().push(request);
            return lost();
        }
        let reply = effect(|| self.apply(request)).await;
        if is_change && self.loses_next_reply.take() { lost() } else { Ok(reply?) }
    }
}

impl Host for World {
    fn now(&self) -> u64 {
        self.now.get()
    }

    async fn sleep(&self, _: u64) {
        effect(|| (self.run_osds(), self.work())).await;
    }

    async fn unwritten_since(&self, snapshots: &[&ScheduledSnapshot]) -> Option<Vec<bool>> {
        let is_unwritten = |snapshot: &&ScheduledSnapshot| {
            self.find(&snapshot.volume_name).is_ok_and(|mut volume| {
                volume.layers.retain(|layer| *layer > snapshot.layer);
                volume.id == snapshot.volume && self.contents(&volume.layers).is_empty()
            })
        };
        Some(effect(|| snapshots.iter().map(is_unwritten).collect()).await)
    }

    fn repository(&self) -> Option<&impl Repository> {
        Some(self)
    }

    /// A move's data takes its room only when the move has ended.
    async fn space(&self) -> Result<Space, RequestError> {
        let measure = || {
            let (volumes, mut space) =
                (self.volumes(), Space { room: self.pool_sizes.borrow().clone(), ..Space::default() });
            space.room.values_mut().for_each(|room| *room <<= 20);
            for volume in volumes {
                space
                    .volumes
                    .insert(volume.origin.as_ref().map_or(volume.id, |origin| origin.base.volume), volume.size);
                if volume.origin.is_none() {
                    space.room.entry(volume.pool).and_modify(|room| *room = room.saturating_sub(volume.size));
                }
            }
            space
        };
        Ok(effect(measure).await)
    }
}

impl Repository for World {
    type Handle = SnapshotId;

    async fn save(&self, schedule: &Schedule, snapshot: &ScheduledSnapshot) -> Result<bool, SaveError> {
        let save = || {
            if self.unreadable.get() == Some(snapshot.volume) {
                return Err(SaveError { reason: "the backup failed".into(), is_full: self.is_full.get() });
            }
            if self.backups.borrow().keys().filter(|id| **id != snapshot.id).count() >= self.capacity.get() {
                return Err(SaveError { reason: "the repository is full".into(), is_full: true });
            }
            let grant = R::SnapshotGrant { volume: snapshot.volume, snapshot: snapshot.id };
            self.apply(grant).map_err(|error| SaveError { reason: error.to_string(), is_full: false })?;
            let lock = schedule.policy.keep.lock.map(|it| Lock { mode: it.mode, until: self.now.get() + it.seconds });
            self.backup_locks.borrow_mut().extend(lock.map(|lock| (snapshot.id, lock)));
            Ok(self.backups.borrow_mut().insert(snapshot.id, snapshot.clone()).is_none())
        };
        effect(save).await
    }

    async fn list(&self, schedule: &Schedule, volume: &Name) -> Result<Vec<Backup<SnapshotId>>, String> {
        let list = || {
            let (volume, all) = (self.find(volume)?.id, self.backups.borrow());
            let own = all.values().filter(|backup| backup.volume == volume && backup.run.schedule == schedule.id);
            Ok(own
                .map(|backup| Backup { handle: backup.id, taken_at: backup.taken_at, lock: self.lock_of(backup) })
                .collect())
        };
        effect(list).await
    }

    async fn delete(&self, backup: &SnapshotId) -> Result<(), String> {
        if self.backup_locks.borrow().get(backup).is_some_and(|lock| self.now.get() < lock.until) {
            return Err("the backup is locked".into());
        }
        effect(|| self.backups.borrow_mut().remove(backup)).await;
        Ok(())
    }

    async fn verify(&self, backup: &SnapshotId) -> Result<Option<String>, String> {
        Ok(effect(|| self.rotten.borrow().contains(backup)).await.then(|| "a piece is missing".to_owned()))
    }

    async fn times(&self, volume: &VolumeInfo) -> Result<Vec<(u64, Option<Lock>)>, String> {
        let all = self.backups.borrow();
        Ok(all.values().filter(|backup| backup.volume == volume.id).map(|it| (it.taken_at, self.lock_of(it))).collect())
    }

    async fn tenant_roots(&self, _: &str) -> Result<Vec<String>, String> {
        Ok(effect(|| self.roots.borrow().clone()).await)
    }

    async fn is_lost(&self) -> Result<bool, String> {
        Ok(self.is_unmounted.get())
    }

    async fn reclaim(&self, _: &Name) -> Result<(), String> {
        if self.is_damaged.get() { Err("a record is damaged".into()) } else { Ok(()) }
    }
}
