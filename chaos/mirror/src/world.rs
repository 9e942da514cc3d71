//! The two sites, and the unreliable ways in which tasks reach their metadata and disks.

use crate::cluster::{Answer, Cluster, Group, name};
use crate::disks::Refusal;
use crate::faults::Conditions;
use crate::locks::Locks;
use crate::oracle::{Consent, Expected, Truth};
use crate::plant::Plant;
use crate::report::{Check, Checked, Coverage, Failure};
use crate::tasks::{Scope, Tasks};
use ashlar_mds_core::state::Command;
use ashlar_types::control::{AttachGrant, ControlError, ControlReply, ControlRequest};
use ashlar_types::mirror::Mirror;
use ashlar_types::rng::Rng;
use ashlar_types::{BootId, ClusterId, JobId, Name, SessionId, VolumeIdentity};
use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;
use std::rc::Rc;

const TIMEOUT_MS: u64 = 1500;

pub struct World {
    pub tasks: Tasks,
    pub groups: Vec<Rc<Group>>,
    pub truth: Vec<RefCell<Truth>>,
    pub plant: Option<Plant>,
    pub conditions: Cell<Conditions>,
    /// The sum of all steps of both clocks, by which `current_at` may be wrong.
    pub clock_error: Cell<u64>,
    pub coverage: RefCell<Coverage>,
    pub failure: RefCell<Option<Failure>>,
    pub trace: Option<RefCell<Vec<String>>>,
    pub has_locks: bool,
    /// The time from which jobs can read the source, or `None` if the seed imports nothing.
    pub imports_resume_at: Option<u64>,
    rng: RefCell<Rng>,
    extra_rng: RefCell<Rng>,
    sites: [SiteState; 2],
}

pub struct SiteState {
    pub name: Name,
    pub stored: RefCell<Cluster>,
    /// One for each group.
    pub expected: RefCell<Vec<Expected>>,
    pub locks: RefCell<Locks>,
    /// Everything that runs at the site, with its requests in flight. It is dead while the site is down.
    pub scope: RefCell<Scope>,
    pub daemon: RefCell<Scope>,
    /// The last barrier and the last merge that the OSDs have started.
    pub started: Cell<(u64, u64)>,
    pub clock_offset: Cell<u64>,
    /// Until then, this site cannot connect to its peer.
    pub cut_until: Cell<u64>,
    pub full_until: Cell<u64>,
    /// Until then, the applications at this site start no session.
    pub idle_until: Cell<u64>,
    /// A step of the daemon was refused with `ControlError::Limit`, and the operator has not reacted yet.
    pub has_hit_limit: Cell<bool>,
    pub restored_at: Cell<Option<u64>>,
    /// All that the site has ever had, because a restore can bring one back.
    pub workers: RefCell<Vec<(JobId, SessionId)>>,
    /// Those of all volumes that the site has created, even in histories that it has lost.
    identities: RefCell<BTreeSet<VolumeIdentity>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    Operator,
    /// A procedure that an operator has started.
    Procedure(Consent),
    System,
}

/// A task's handle to its site.
#[derive(Clone)]
pub struct Site {
    pub world: Rc<World>,
    index: usize,
}

impl Deref for Site {
    type Target = SiteState;

    fn deref(&self) -> &SiteState {
        &self.world.sites[self.index]
    }
}

impl Site {
    /// Creates a world, and returns its first site.
    pub fn first(seed: u64, plant: Option<Plant>, is_traced: bool) -> Site {
        let (mut rng, mut extra_rng) = (Rng::new(seed), Rng::new(seed).fork(1));
        let count = 1 + usize::from(rng.one_in(5));
        let group = |index| {
            let members = [1, 1, 2, 2, 3][rng.index(5)];
            let volumes = (0..members).map(|member| name(&format!("g{index}v{member}"))).collect();
            Rc::new(Group { index, name: name(&format!("g{index}")), volumes })
        };
        let groups = (0..count).map(group).collect();
        let sites = [(1, "east"), (2, "west")].map(|(id, text)| SiteState {
            name: name(text),
            stored: RefCell::new(Cluster::new(ClusterId(id), 2 + rng.index(2))),
            expected: RefCell::new(vec![Expected::default(); count]),
            locks: RefCell::default(),
            scope: RefCell::default(),
            daemon: RefCell::default(),
            started: Cell::default(),
            clock_offset: Cell::new(1_800_000_000_000 + rng.below(3) * 3_600_000 + rng.below(10_000)),
            cut_until: Cell::default(),
            full_until: Cell::default(),
            idle_until: Cell::default(),
            has_hit_limit: Cell::default(),
            restored_at: Cell::default(),
            workers: RefCell::default(),
            identities: RefCell::default(),
        });
        let world = World {
            tasks: Tasks::default(),
            groups,
            truth: (0..count).map(|_| RefCell::default()).collect(),
            plant,
            conditions: Cell::default(),
            clock_error: Cell::default(),
            coverage: RefCell::default(),
            failure: RefCell::default(),
            trace: is_traced.then(RefCell::default),
            has_locks: extra_rng.one_in(2),
            imports_resume_at: extra_rng.one_in(3).then(|| extra_rng.between(0, 48_000)),
            rng: RefCell::new(rng),
            extra_rng: RefCell::new(extra_rng),
            sites,
        };
        Site { world: Rc::new(world), index: 0 }
    }

    pub fn peer(&self) -> Site {
        Site { world: self.world.clone(), index: 1 - self.index }
    }

    pub fn is_first(&self) -> bool {
        self.index == 0
    }

    pub fn both(&self) -> [Site; 2] {
        [self.clone(), self.peer()]
    }

    pub fn either(&self) -> Site {
        if self.one_in(2) { self.clone() } else { self.peer() }
    }

    /// The random stream of locks and imports. A seed that has neither does not depend on it.
    pub fn extra(&self) -> RefMut<'_, Rng> {
        self.world.extra_rng.borrow_mut()
    }

    pub fn random(&self) -> u64 {
        self.world.rng.borrow_mut().next_u64()
    }

    pub fn between(&self, low: u64, high: u64) -> u64 {
        self.world.rng.borrow_mut().between(low, high)
    }

    /// Never true for 0.
    pub fn one_in(&self, n: u64) -> bool {
        n > 0 && self.world.rng.borrow_mut().one_in(n)
    }

    pub fn choose<'a, T>(&self, items: &'a [T]) -> Option<&'a T> {
        self.world.rng.borrow_mut().choose(items)
    }

    pub fn pick<T: Clone>(&self, items: &[T]) -> T {
        self.choose(items).expect("there is a choice").clone()
    }

    /// The true time.
    pub fn now(&self) -> u64 {
        self.world.tasks.now()
    }

    pub fn clock(&self) -> u64 {
        self.now() + self.clock_offset.get()
    }

    pub async fn sleep(&self, low: u64, high: u64) {
        self.world.tasks.sleep(self.between(low, high)).await;
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.world.tasks.spawn(&self.scope.borrow(), task);
    }

    pub fn is_up(&self) -> bool {
        self.scope.borrow().is_alive()
    }

    pub fn conditions(&self) -> Conditions {
        self.world.conditions.get()
    }

    pub fn has_plant(&self, plant: Plant) -> bool {
        self.world.plant == Some(plant)
    }

    pub fn log(&self, text: fmt::Arguments) {
        if let Some(trace) = &self.world.trace {
            trace.borrow_mut().push(format!("{:>6} {} {text}", self.now(), self.name));
        }
    }

    pub fn count(&self, scenario: &str) {
        self.log(format_args!("[{scenario}]"));
        self.world.coverage.borrow_mut().add(scenario, 1);
    }

    pub fn count_if(&self, has_occurred: bool, scenario: &str) {
        if has_occurred {
            self.count(scenario);
        }
    }

    /// The first failure ends the run.
    pub fn report(&self, checked: Checked) {
        if let Err(Failure { check, text }) = checked {
            let text = format!("{} at {} ms: {text}", self.name, self.now());
            self.world.failure.borrow_mut().get_or_insert(Failure { check, text });
        }
    }

    pub fn cluster(&self) -> Ref<'_, Cluster> {
        self.stored.borrow()
    }

    pub fn mirror(&self, group: &Group) -> Option<Mirror> {
        self.cluster().mirror(group).cloned()
    }

    /// Commits a log entry, and checks its effect.
    pub fn apply(&self, sender: Sender, command: Command) -> Answer {
        let change = match &command {
            Command::Request(ControlRequest::MirrorChange(change)) => Some(change),
            _ => None,
        };
        let before = change.and_then(|change| self.cluster().state.mirror(change.id).cloned());
        let contents = before.as_ref().map(|mirror| self.data_without_point(mirror)).unwrap_or_default();
        self.log(format_args!("{sender:?} {command:?}"));
        let is_creation = matches!(
            command,
            Command::Request(
                ControlRequest::VolumeCreate { .. }
                    | ControlRequest::VolumeClone { .. }
                    | ControlRequest::SourceImport(_)
            )
        );
        // A site that is down has no leader, whose era would renew the seed.
        let identities = (self.is_up() && (is_creation || change.is_some())).then(|| self.cluster().identities());
        let answer = self.stored.borrow_mut().apply(&command);
        if let Some(identities) = identities {
            self.report(self.check_new_identities(&identities));
        }
        if let Some((change, before)) = change.zip(before.as_ref()) {
            self.report(self.check_locks_after(&change.action, before, &answer));
        }
        if let Err(refusal) = &answer {
            self.log(format_args!("  refused: {refusal}"));
            return answer;
        }
        if let Some(change) = change {
            self.report(self.check_data_without_point(&change.action, &contents));
            self.report(self.check_change(sender, change, before));
            self.maybe_fill_after(&change.action);
            self.maybe_crash_after(&change.action);
        }
        self.report(self.check_records());
        self.start_osd_work();
        answer
    }

    /// A rollback or a restore repeats ids, but must never repeat an identity.
    fn check_new_identities(&self, before: &BTreeSet<VolumeIdentity>) -> Checked {
        let after = self.cluster().identities();
        for identity in after.difference(before) {
            let is_new = self.identities.borrow_mut().insert(*identity);
            Check::Identity.require(is_new, || format!("a second volume has got the identity {identity}"))?;
        }
        Ok(())
    }

    /// An operator's request that takes effect at once.
    pub fn order(&self, request: impl Into<ControlRequest>) -> Answer {
        self.apply(Sender::Operator, Command::Request(request.into()))
    }

    /// Delivers a request, even if its sender dies or gives up first. `None` means that the outcome is unknown.
    async fn deliver<T: 'static>(&self, effect: impl FnOnce(&Site) -> T + 'static) -> Option<T> {
        let is_delayed = self.one_in(self.conditions().bad_message);
        self.count_if(is_delayed, "fault: delayed request");
        let delay = if is_delayed { self.between(100, 8000) } else { self.between(1, 20) };
        let reply = Rc::new(Cell::new(None));
        let (site, slot) = (self.clone(), reply.clone());
        self.spawn(async move {
            site.world.tasks.sleep(delay).await;
            slot.set(Some(effect(&site)));
        });
        self.world.tasks.sleep(TIMEOUT_MS.min(delay + self.between(1, 20))).await;
        let is_lost = self.one_in(self.conditions().bad_message);
        self.count_if(is_lost, "fault: lost reply");
        reply.take().filter(|_| !is_lost)
    }

    pub async fn call(&self, sender: Sender, request: impl Into<ControlRequest>) -> Answer {
        let command = Command::Request(request.into());
        self.deliver(move |site| site.apply(sender, command)).await.unwrap_or(Err(ControlError::Undecided))
    }

    pub async fn open(&self, volume: &Name, gateway: &str) -> Result<AttachGrant, ControlError> {
        let (name, boot) = (volume.clone().into(), BootId(self.random()));
        let request = ControlRequest::OpenAttachment { name, gateway: gateway.into(), boot };
        match self.call(Sender::System, request.clone()).await {
            Ok(_) | Err(ControlError::Fencing { .. }) => self.await_grant(&request).await,
            Err(error) => Err(error),
        }
    }

    async fn await_grant(&self, request: &ControlRequest) -> Result<AttachGrant, ControlError> {
        loop {
            let answer = self.cluster().state.query(request).unwrap_or(Err(ControlError::Undecided));
            match answer.map(|reply| reply.split_encrypted().0) {
                Ok(ControlReply::Opened(grant)) => return Ok(grant),
                Ok(other) => panic!("{other:?} is not a grant"),
                Err(ControlError::Fencing { .. }) => self.sleep(20, 100).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Follows changes of the stack as the client does. After `Err(None)`, the write may still land.
    pub async fn write(
        &self,
        grant: &mut AttachGrant,
        store: impl Fn(&Site, &AttachGrant) -> Result<(), Refusal> + Clone + 'static,
    ) -> Result<(), Option<Refusal>> {
        loop {
            let (sent, store) = (grant.clone(), store.clone());
            match self.deliver(move |site| store(site, &sent)).await.ok_or(None)? {
                Err(Refusal::Early) => self.sleep(20, 100).await,
                Err(Refusal::StaleStack) => {
                    let request = ControlRequest::SessionGrant { name: grant.name.clone(), session: grant.session };
                    *grant = self.await_grant(&request).await.map_err(|_| Refusal::Fenced)?;
                }
                result => return result.map_err(Some),
            }
        }
    }
}
