//! Targets that are open, and what their sessions do to each other: aborts, resets, reservations.

use super::Ended;
use super::elsewhere::{Neighbours, Visits};
use super::mailbox::{Guard, Letter, Order};
use super::memory::{Memory, Part};
use super::registry::Record;
use super::targets::{Targets, Tenure};
use crate::protocol::{Refusal, TaskId, spec};
use crate::scsi::{Abort, KeepError, LogicalUnit, Nexus, NexusId, Reservations, Reset};
use ashlar_types::BlockDevice;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio::time::Instant;

/// How often a device is asked for its size, so that a resize is told of soon.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// What counts at most of how long it takes to get a disk from another gateway.
const TAKING_MAX: Duration = Duration::from_millis(500);
/// For the other gateways to learn of a reset, before it is answered all the same.
const TELLING_MAX: Duration = Duration::from_secs(5);
/// How long a reset waits for its access check. Resets must also work while the cluster does not respond.
const RESET_CHECK_MAX: Duration = Duration::from_secs(1);
/// Before reservations that could not be kept are tried again.
const KEEP_PAUSE: Duration = Duration::from_secs(1);

/// One target, while it has sessions or its device has something of theirs.
pub(super) struct OpenTarget {
    pub name: String,
    disk: Mutex<Disk>,
    /// Held while the disk is being taken from another gateway: how long that took last time.
    taking: tokio::sync::Mutex<Duration>,
    /// When another gateway was last found to have taken it.
    lost_at: Mutex<Option<Instant>>,
    pub unit: Arc<LogicalUnit>,
    /// Memory for data of its sessions.
    pub part: Part,
    pub targets: Arc<dyn Targets>,
    /// Sessions, and ended ones of which the device still has requests.
    members: Mutex<BTreeMap<NexusId, Arc<Record>>>,
    /// What copies that other targets were given have here.
    pub visits: Visits,
    pub neighbours: Arc<Neighbours>,
    /// The volume was detached or taken over since it was opened. Whoever comes now opens it anew.
    is_lost: AtomicBool,
}

/// The disk itself, as sessions use it.
#[derive(Clone)]
pub(super) struct Disk {
    pub device: Arc<dyn BlockDevice>,
    /// See [`super::Opened::tenure`].
    pub tenure: Option<Tenure>,
}

impl Disk {
    /// The number of its tenure; 0 where there is but one gateway.
    pub fn number(&self) -> u64 {
        self.tenure.map_or(0, |tenure| tenure.number)
    }

    pub fn is_here(&self) -> bool {
        self.tenure.is_none_or(|tenure| tenure.is_here)
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disk").field("tenure", &self.tenure).finish_non_exhaustive()
    }
}

impl fmt::Debug for OpenTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenTarget").field("name", &self.name).finish_non_exhaustive()
    }
}

impl OpenTarget {
    fn members(&self) -> MutexGuard<'_, BTreeMap<NexusId, Arc<Record>>> {
        self.members.lock().expect("nobody panics with it")
    }

    pub fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock().expect("nobody panics with it")
    }

    /// Has the disk come here, for a session whose last tenure was `known`, unless another one has had it come meanwhile.
    pub async fn take(&self, known: u64) -> Result<Disk, Refusal> {
        let mut took = self.taking.lock().await;
        let disk = self.disk().clone();
        if disk.is_here() && disk.number() != known {
            return Ok(disk);
        }
        // Who is at the other gateway gets to use it before it goes back, or nobody would get on.
        let lost_at = *self.lost_at.lock().expect("nobody panics with it");
        if let Some(lost_at) = lost_at {
            tokio::time::sleep_until(lost_at + 2 * *took).await;
        }
        let revision = self.unit.reservations().revision;
        let begun = Instant::now();
        let opened = self.targets.take(&self.name).await?;
        *took = begun.elapsed().min(TAKING_MAX);
        // Nobody else has had it, or so it seems: it was detached, and attached anew. That may be for other hosts, so all log in again.
        let is_attached_anew = opened.tenure.is_none_or(|tenure| tenure.number <= disk.number());
        if is_attached_anew || opened.reservations.revision < revision {
            self.lose();
            return Err(Refusal::NotFound);
        }
        // Whom they keep out has nothing at this device yet.
        self.unit.obey(opened.reservations);
        self.unit.observe(&opened.device.info());
        self.unit.set_here(true);
        let disk = Disk { device: opened.device, tenure: opened.tenure };
        *self.disk() = disk.clone();
        Ok(disk)
    }

    /// Checks that a session's login would still succeed. Its name is not enough: a fenced host that gets the volume
    /// back has the same name and a new secret.
    pub async fn lets_in(&self, session: &Record) -> Result<(), Refusal> {
        let required = self.targets.access(&session.names).await?;
        required.is_met_by(&session.proved).then_some(()).ok_or(Refusal::NotAuthorized)?;
        match &session.pass {
            Some(pass) => pass.check().await,
            None => Ok(()),
        }
    }

    /// Checks that an initiator has a session here whose login would still succeed.
    pub async fn lets_in_initiator(&self, initiator: &str) -> Result<(), Refusal> {
        let sessions: Vec<Arc<Record>> =
            self.members().values().filter(|session| session.names.initiator == initiator).cloned().collect();
        for session in sessions {
            match self.lets_in(&session).await {
                Err(Refusal::NotAuthorized) => {}
                verdict => return verdict,
            }
        }
        Err(Refusal::NotAuthorized)
    }

    /// False if the session is known to have lost access.
    pub async fn may_reset(&self, session: &Record) -> bool {
        tokio::time::timeout(RESET_CHECK_MAX, self.lets_in(session)).await != Ok(Err(Refusal::NotAuthorized))
    }

    /// Another gateway has taken the disk in this tenure.
    pub fn on_taken_away(&self, tenure: u64) {
        let mut disk = self.disk();
        if let Some(own) = disk.tenure.as_mut().filter(|own| own.number == tenure) {
            own.is_here = false;
            self.unit.set_here(false);
            *self.lost_at.lock().expect("nobody panics with it") = Some(Instant::now());
        }
    }

    /// Whether the disk is still here. Then the reservations are those that hold.
    pub async fn confirm(&self, tenure: u64) -> Result<bool, Refusal> {
        let revision = self.unit.reservations().revision;
        let Some(reservations) = self.targets.confirm(&self.name, tenure).await? else { return Ok(false) };
        if reservations.revision < revision {
            self.lose(); // see `keep`
            return Err(Refusal::NotFound);
        }
        let others = self.unit.obey(reservations);
        self.drain(&others, Abort::No, None).await;
        Ok(true)
    }

    /// `disk` must have been read before the session's access was last checked.
    pub fn join(self: &Arc<Self>, nexus: Nexus, session: &Arc<Record>, disk: Disk) -> Seat {
        let nexus = self.unit.join(nexus);
        self.members().insert(nexus, session.clone());
        if self.is_lost.load(Ordering::SeqCst) {
            // That was while this one logged in.
            session.mailbox.post(Letter::Order(Order::End { why: Ended::DeviceLost, guard: None }));
        }
        Seat { target: self.clone(), disk, nexus, has_left: false }
    }

    /// Waits until the device has answered all that these sessions have asked of it until now. Gives those that had commands aborted.
    pub async fn drain(&self, of: &[NexusId], abort: Abort, except: Option<(NexusId, TaskId)>) -> Vec<NexusId> {
        let (guard, mut done) = mpsc::unbounded_channel();
        for (nexus, session) in self.members().iter().filter(|(nexus, _)| of.contains(nexus)) {
            let except = except.filter(|(of, _)| of == nexus).map(|(_, task)| task);
            session.mailbox.post(Letter::Order(Order::Drain { abort, except, guard: guard.clone() }));
        }
        self.visits.guard(|host| of.contains(&host), &guard);
        drop(guard);
        let mut aborted = Vec::new();
        while let Some(nexus) = done.recv().await {
            aborted.push(nexus);
        }
        aborted
    }

    /// Carries out a task management function that concerns more than one task; gives the response to it. Whoever asked for it has aborted his own: `own` ends when
    /// the device has answered what they had there.
    pub async fn manage(self: &Arc<Self>, by: NexusId, function: u8, mut own: UnboundedReceiver<NexusId>) -> u8 {
        let reset = match function {
            spec::LOGICAL_UNIT_RESET => Some(Reset::LogicalUnit),
            spec::TARGET_WARM_RESET | spec::TARGET_COLD_RESET => Some(Reset::Target),
            _ => None,
        };
        if let Some(reset) = reset {
            // First, so that whoever takes the disk from here learns of it.
            self.unit.announce(reset);
            self.settle_soon().await;
        }
        if function != spec::ABORT_TASK_SET {
            if let Err(refusal) = self.fetch().await {
                tracing::warn!(
                    target_name = %self.name,
                    reason = %refusal,
                    "rejected an iSCSI reset: cannot take over the volume from its current gateway"
                );
                return spec::FUNCTION_REJECTED;
            }
            let others: Vec<NexusId> = self.members().keys().copied().filter(|nexus| *nexus != by).collect();
            let cleared = self.drain(&others, Abort::Yes, None).await;
            if function == spec::CLEAR_TASK_SET {
                self.unit.tasks_cleared(by, &cleared);
            }
        }
        while own.recv().await.is_some() {}
        self.visits.end().await;
        if let Some(reset) = reset {
            self.unit.reset(reset);
            self.settle_soon().await;
        }
        spec::FUNCTION_COMPLETE
    }

    /// What others have at another gateway ends with its tenure.
    async fn fetch(&self) -> Result<(), Refusal> {
        let disk = self.disk().clone();
        if disk.tenure.is_none() {
            return Ok(());
        }
        if disk.is_here() {
            match self.confirm(disk.number()).await {
                Ok(false) => self.on_taken_away(disk.number()),
                // A cluster that doesn't answer gives it to nobody else either.
                Ok(true) | Err(_) => return Ok(()),
            }
        }
        self.take(disk.number()).await.map(drop)
    }

    /// See [`Targets::keep`]. If what is kept is older than what holds here, it was deleted when the volume was detached; a target that has its name now begins
    /// without any, and this one is over.
    pub async fn keep(&self, tenure: Option<u64>, reservations: Reservations) -> Result<(), KeepError> {
        let revision = reservations.revision;
        let kept = self.targets.keep(&self.name, tenure, reservations).await;
        if matches!(&kept, Err(KeepError::Stale(current)) if current.revision < revision) {
            self.lose();
        }
        kept
    }

    /// Keeps that a reservation has ended with its session, or that a reset has come.
    async fn settle(&self) {
        while let Some(reservations) = self.unit.lapsed() {
            let holds = match self.keep(None, reservations.clone()).await {
                Ok(()) => reservations,
                Err(KeepError::Stale(current)) if current.revision < reservations.revision => return, // they were deleted
                Err(KeepError::Stale(current)) => *current,
                Err(error @ KeepError::Unavailable) => {
                    tracing::warn!(
                        target_name = %self.name,
                        %error,
                        "cannot store a reservation release or a reset; retrying"
                    );
                    tokio::time::sleep(KEEP_PAUSE).await;
                    continue;
                }
            };
            let others = self.unit.obey(holds);
            self.drain(&others, Abort::No, None).await;
        }
    }

    /// The same, but nobody waits for a cluster that doesn't answer.
    async fn settle_soon(self: &Arc<Self>) {
        let target = self.clone();
        let settling = tokio::spawn(async move { target.settle().await });
        let _ = tokio::time::timeout(TELLING_MAX, settling).await;
    }

    /// Ends all sessions. What they still have at the device can do nothing to the volume, so nobody who opens it anew has to wait for it.
    pub fn lose(&self) {
        self.is_lost.store(true, Ordering::SeqCst);
        self.end_sessions(Ended::DeviceLost, None);
    }

    /// The guard is held until none of them asks anything more of the device.
    pub fn end_sessions(&self, why: Ended, guard: Option<&Guard>) {
        for session in self.members().values() {
            session.mailbox.post(Letter::Order(Order::End { why, guard: guard.cloned() }));
        }
    }
}

/// A session's part in a target. Dropped when the device has nothing more of it.
#[derive(Debug)]
pub(super) struct Seat {
    pub target: Arc<OpenTarget>,
    /// As the session may use it.
    pub disk: Disk,
    pub nexus: NexusId,
    has_left: bool,
}

impl Seat {
    /// The session has ended; its last requests may still be at the device.
    pub fn leave(&mut self) {
        if std::mem::replace(&mut self.has_left, true) {
            return;
        }
        self.target.unit.leave(self.nexus);
        let target = self.target.clone();
        // Without a runtime nobody is left to keep anything either.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { target.settle().await });
        }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.leave();
        self.target.members().remove(&self.nexus);
    }
}

/// Where open targets are found.
pub(super) struct Shelf {
    targets: Arc<dyn Targets>,
    memory: Arc<Memory>,
    neighbours: Arc<Neighbours>,
    /// A lock for each, held while it is opened: a slow one holds up nobody else.
    places: Mutex<BTreeMap<String, Arc<Place>>>,
}

type Place = tokio::sync::Mutex<Weak<OpenTarget>>;

impl Shelf {
    pub fn new(targets: Arc<dyn Targets>, memory: Arc<Memory>) -> Shelf {
        Shelf { targets, memory, neighbours: Arc::default(), places: Mutex::default() }
    }

    fn places(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Place>>> {
        self.places.lock().expect("nobody panics with it")
    }

    /// The target, opened by whoever comes first.
    pub async fn open(&self, name: &str) -> Result<Arc<OpenTarget>, Refusal> {
        let place = {
            let mut places = self.places();
            // Those that nobody has or opens any more.
            places.retain(|_, place| {
                Arc::strong_count(place) > 1 || place.try_lock().is_ok_and(|open| open.strong_count() > 0)
            });
            places.entry(name.to_owned()).or_default().clone()
        };
        let mut open = place.lock().await;
        if let Some(target) = open.upgrade().filter(|target| !target.is_lost.load(Ordering::SeqCst)) {
            return Ok(target);
        }
        let opened = self.targets.open(name).await?;
        let naa = opened.identity.naa;
        let unit = LogicalUnit::new(opened.identity, opened.reservations, &opened.device.info());
        let disk = Disk { device: opened.device, tenure: opened.tenure };
        unit.set_here(disk.is_here());
        let target = Arc::new(OpenTarget {
            name: name.to_owned(),
            disk: Mutex::new(disk),
            taking: tokio::sync::Mutex::default(),
            lost_at: Mutex::default(),
            unit: Arc::new(unit),
            part: self.memory.target(),
            targets: self.targets.clone(),
            members: Mutex::default(),
            visits: Visits::default(),
            neighbours: self.neighbours.clone(),
            is_lost: AtomicBool::new(false),
        });
        *open = Arc::downgrade(&target);
        self.neighbours.add(naa, &target);
        tokio::spawn(watch(Arc::downgrade(&target)));
        Ok(target)
    }

    /// The target, if it is open. Waits for whoever is opening it: that one may have been told of reservations that no longer hold.
    pub async fn find(&self, name: &str) -> Option<Arc<OpenTarget>> {
        let place = self.places().get(name)?.clone();
        let open = place.lock().await;
        open.upgrade()
    }
}

/// Tells the unit how its device is, while there is one.
async fn watch(target: Weak<OpenTarget>) {
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let Some(target) = target.upgrade() else { return };
        let device = target.disk().device.clone();
        target.unit.observe(&device.info());
    }
}
