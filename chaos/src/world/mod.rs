//! A cluster in one thread: every process, disk and wire of it, moved by one queue of events and one seed.
//!
//! W1: nothing here depends on anything but the seed and the options: no hash order, no clock, no address.
//! W2: a process hears of nothing while it is paused, and of nothing that was meant for an earlier life of it.
//! The shells here do what the daemons' shells do, and have no more opinion about the protocol than those.

mod addresses;
mod bad_disk;
mod ballast;
mod base;
mod bin;
mod boots;
mod client;
mod clones;
mod coded;
mod control;
#[cfg(test)]
mod drills;
mod handover;
mod hybrid;
mod imports;
mod jobs;
mod keys;
mod liveness;
mod locality;
mod locks;
mod lost_blocks;
mod lost_shards;
mod mds;
mod migrations;
mod min_size;
mod mirrors;
mod modes;
mod moves;
mod operator;
mod osd;
mod phases;
mod placement;
mod planted;
mod process;
pub mod racks;
mod raise;
mod rehearsal;
mod replica_reads;
mod rollbacks;
mod scrub;
mod seeking;
mod shape;
mod shares;
mod shrink;
mod sites;
mod sizes;
mod splits;
pub mod steps;
mod teardown;
mod together;
mod trace;
mod undo;
mod verify;
mod volume_keys;
mod wipe_freed;
mod worker;

pub use bad_disk::DiskFault;
pub use client::ClientProcess;
pub use process::{Input, Process, Purpose, Throttle, Try, Withheld};
pub use rollbacks::Copies;
pub use shape::Shape;

use crate::clock::{Clock, Instant, MS, SECOND};
use crate::faults::Faults;
use crate::features::{Feature, Features};
use crate::net::{Impairment, Net, NetProfile, NetTimer, ProcId};
use crate::plant::Plant;
use crate::queue::Queue;
use crate::run::{Options, Reason};
use crate::workload::WorkloadProfile;
use ashlar_history::{ClientNumber, History};
use ashlar_types::rng::{Rng, mix};
use ashlar_types::view::{ClusterView, PgConfig};
use ashlar_types::{ClusterId, Epoch, MdsId, OsdId, PgId, Tick};
use mds::MdsProcess;
use operator::Operator;
use osd::OsdProcess;
use std::collections::{BTreeMap, BTreeSet};
use trace::Trace;

/// A hundred times what a seed takes: something makes more and more of itself.
const EVENTS_MAX: u64 = 20_000_000;

/// What happens next.
#[derive(Debug)]
enum Happening {
    Net(NetTimer),
    Input {
        to: ProcId,
        life: u32,
        input: Input,
    },
    /// A pause ends.
    Resume(ProcId),
    Fault,
    Heal {
        from: ProcId,
        to: ProcId,
    },
    /// A rotating disk has served a request.
    Served(OsdId),
    StartOsd(OsdId),
    StartMds(MdsId),
    /// A gateway process starts again, or for the first time.
    StartClient(u32),
    StartWorker(u32),
    /// A supervisor tells what it saw.
    Testify(OsdId, u32),
    Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Setup,
    /// Clients work, faults happen.
    Load,
    /// No more faults, everything runs; what was asked is answered.
    Heal,
    /// Everything is read once more.
    LastReads,
    /// All copies are compared and their medium is read.
    Scrub,
    /// Nobody asks for anything; what is under way ends.
    Settle,
    /// The volumes are deleted; their space comes back.
    Delete,
    /// Instead of that, volumes and pools are renamed and deleted under faults.
    Teardown,
    Done,
}

#[derive(Debug)]
pub struct World {
    pub now: Instant,
    queue: Queue<Happening>,
    pub rng: Rng,
    plant: Option<Plant>,
    mistaken: planted::MistakenGateways,
    untold: planted::UntoldMoves,
    cluster: ClusterId,
    pub net: Net,
    pub mds: BTreeMap<MdsId, MdsProcess>,
    pub osds: BTreeMap<OsdId, OsdProcess>,
    pub clients: BTreeMap<u32, ClientProcess>,
    bases: BTreeMap<u32, base::BaseProcess>,
    workers: BTreeMap<u32, worker::WorkerProcess>,
    operator: Operator,
    pub history: History,
    last_client_number: u32,
    pub workload: WorkloadProfile,
    pub shape: Shape,
    pub phase: Phase,
    phase_until: Instant,
    /// The members are compared from then on.
    settled_at: Instant,
    /// By when a checkpoint has ended that is under way then.
    stores_until: Instant,
    faults: Option<Faults>,
    trace: Trace,
    pub stats: Stats,
    failure: Option<Reason>,
    /// What the metadata service has decided, as far as any of its nodes has applied it.
    pub truth: ClusterView,
    /// Every configuration that there ever was.
    pub configs: BTreeMap<(PgId, Epoch), PgConfig>,
    given_keys: volume_keys::GivenKeys,
    imports: imports::Imports,
    locks: Vec<locks::Promise>,
    undo: undo::Undo,
    raise: raise::Raise,
    noted: verify::Noted,
    /// OSDs that may have bad blocks: their disks were damaged.
    damaged: BTreeSet<OsdId>,
    scrubs: scrub::Scrubs,
    /// Space was made on full disks.
    is_freed: bool,
    loss: lost_shards::Loss,
    liveness: liveness::Liveness,
    moved_aside: rollbacks::MovedAside,
    host_changes: addresses::HostChanges,
    metadata_backups: Vec<ashlar_mds_core::state::ClusterState>,
    boot: Option<boots::Boot>,
    steps: steps::Steps,
    /// The next parity that is sent is wrong, with a checksum that fits it.
    spoils_parity: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    pub events: u64,
    pub requests: u64,
    pub answered: u64,
    pub refused_for_space: u64,
    pub crashes: u64,
    pub handovers: u64,
    pub epochs: u64,
    /// Complete members that have taken over a PG (R26).
    pub elections: u64,
    /// What recovery has sent, and how many of its chunks were acknowledged.
    pub pushed_bytes: u64,
    pub pushes_answered: u64,
    /// Prepares of merges in PGs with a member out of sync, and those of them while such a member was up.
    pub degraded_merges: u64,
    pub joining_merges: u64,
    /// Blocks and shards that members have joined without.
    pub placeholders: u64,
    /// PGs that went on with too few shards.
    pub salvaged: u64,
    /// Disks and metadata directories that were replaced.
    pub rollbacks: u64,
    /// Caches that were added, drained or replaced, and lost cache drives that had several OSDs.
    pub cache_changes: u64,
    pub shared_caches_lost: u64,
    /// Heartbeats of OSDs that had throttled their writers, and that had found damage on their flash.
    pub throttled_reports: u64,
    pub flash_damage_reports: u64,
    /// Volumes whose layers a rehearsed restore has taken from the disks.
    pub rebuilt_stacks: u64,
    /// Rehearsals that were left out because a disk or the metadata was outdated, and restores that were rightly refused.
    pub skipped_restores: u64,
    /// The features that have taken effect.
    pub used: Features,
    /// Gateways that have followed the snapshot that they read to another pool.
    pub moved_snapshots: u64,
    /// Cutovers of sessions to a new key, and searches of all disks for plaintext.
    pub new_keys: u64,
    pub searches_for_plaintext: u64,
    /// A bit for each kind of blow at each step that has come (`steps`).
    pub ambushes: u64,
    pub shard_requests: u64,
    /// The reports of OSDs that blame large packets, a slow link and a slow disk.
    pub mtu_reports: u64,
    pub slow_link_reports: u64,
    pub slow_disk_reports: u64,
    /// Reads that gateways have sent to a replica other than the primary: on their own host, and on another.
    pub local_reads: u64,
    pub spread_reads: u64,
    /// The data that gateways have received, and the part of it that came from other hosts.
    pub read_bytes: u64,
    pub remote_read_bytes: u64,
    /// How often a slow process has stopped.
    pub throttled_pauses: u64,
    pub registers: u64,
    pub unknown: u64,
    /// Two runs of one seed give the same number.
    pub hash: u64,
}

impl World {
    pub fn new(seed: u64, options: Options) -> World {
        let options = together::complete(seed, options);
        let is_together = options.aim == Some(crate::aim::Aim::Together);
        World::shaped(seed, if is_together { options } else { hybrid::complete(seed, options) }, |_, _| {})
    }

    /// With changes to what the seed has drawn.
    fn shaped(seed: u64, options: Options, change: impl FnOnce(&mut Shape, &mut WorkloadProfile)) -> World {
        let mut rng = Rng::new(seed);
        let aim = options.aim.unwrap_or_else(|| draw_aim(&mut rng, options.plant.or(options.aim_as_if)));
        let is_free = options.is_coded && options.aim.is_none();
        let aim = if is_free && coded::aims_at_steps(&rng) { crate::aim::Aim::Stripes } else { aim };
        let mut shape = Shape::draw(&mut rng, aim);
        let is_together = aim == crate::aim::Aim::Together;
        if is_together {
            shape.combine(together::draw_features(seed, options), &mut rng);
        }
        let mut workload = WorkloadProfile::draw(&mut rng);
        if shape.sites.is_some() {
            // A write takes milliseconds here, so requests overlap at a lower rate.
            workload.pause += 4 * MS;
        }
        if aim == crate::aim::Aim::FullDisk {
            workload.filling_permille = 300;
            workload.chunks = 4;
        }
        if matches!(aim, crate::aim::Aim::Splits | crate::aim::Aim::Cluster) && !shape.has_lazy {
            workload.spread(&mut rng);
        }
        let is_coded = options.is_coded || matches!(aim, crate::aim::Aim::LostShards | crate::aim::Aim::Stripes);
        let is_coded = is_coded || shape.features.has(Feature::Coding);
        if shape.sites.is_none() && (is_coded || options.plant.or(options.aim_as_if).is_some_and(Plant::needs_code)) {
            coded::draw(&mut rng, aim, &mut shape, &mut workload);
        }
        if options.plant.or(options.aim_as_if) == Some(Plant::NoMemberLease) {
            coded::favor_member_reads(&mut shape, &mut workload);
        }
        shape.reader_host = replica_reads::draw_host(&rng, options, &shape);
        shape.drive = seeking::drive_of(seed, options);
        shape.is_rotational = shape.drive.is_some() && seed % 40 != 9;
        shape.interrupts_barriers = seed % 4 == 3 && options.plant.or(options.aim_as_if).is_none();
        shape.has_reader = aim != crate::aim::Aim::Gentle && options.plant.or(options.aim_as_if).is_none();
        if options.is_hybrid == Some(true) || aim == crate::aim::Aim::Flash || shape.features.has(Feature::Caches) {
            hybrid::draw(&mut rng, aim, &mut shape, &mut workload);
        }
        if is_together {
            shape.size_disks();
        }
        change(&mut shape, &mut workload);
        let profile = NetProfile {
            delay: *rng.choose(&[30, 100, 100, 400]).expect("not empty"),
            late_rest_permille: *rng.choose(&[0, 200, 600]).expect("not empty"),
            patience: *rng.choose(&[300 * MS, 800 * MS, 2 * SECOND]).expect("not empty"),
            flips_per_million: 0,
        };
        let cluster = ClusterId(u128::from(mix(seed)));
        let mut net = Net::new(rng.fork(1), cluster, profile);
        net.distances = shape.sites.map(|sites| sites.distances).unwrap_or_default();
        let faults = Faults::new(rng.fork(2), aim, shape.features);
        let mut world = World {
            now: 0,
            queue: Queue::default(),
            plant: options.plant,
            mistaken: planted::MistakenGateways::default(),
            untold: planted::UntoldMoves::default(),
            trace: Trace::new(options.trace),
            cluster,
            net,
            mds: BTreeMap::new(),
            osds: BTreeMap::new(),
            clients: BTreeMap::new(),
            bases: BTreeMap::new(),
            workers: BTreeMap::new(),
            operator: Operator::new(),
            history: History::default(),
            last_client_number: 0,
            workload,
            shape,
            phase: Phase::Setup,
            phase_until: 10 * SECOND,
            settled_at: 0,
            stores_until: 0,
            faults: Some(faults),
            stats: Stats::default(),
            failure: None,
            truth: ClusterView::default(),
            configs: BTreeMap::new(),
            given_keys: Default::default(),
            imports: imports::Imports::default(),
            locks: Vec::new(),
            undo: undo::Undo::default(),
            raise: raise::Raise::new(seed),
            noted: verify::Noted::default(),
            damaged: BTreeSet::new(),
            is_freed: false,
            loss: lost_shards::Loss::default(),
            liveness: Default::default(),
            moved_aside: Default::default(),
            host_changes: Default::default(),
            metadata_backups: Vec::new(),
            boot: None,
            steps: steps::Steps::default(),
            spoils_parity: false,
            scrubs: scrub::Scrubs::new(rng.fork(3), aim),
            rng,
        };
        world.trace.line(0, || format!("seed {seed}: {aim}, {:?}", world.shape));
        world.make_mds();
        world.begin_operator();
        world
    }

    /// Runs to the end, or to the first thing found wrong.
    ///
    /// # Errors
    /// What was found.
    pub fn run(&mut self) -> Result<(), Reason> {
        self.run_with(|_| {})
    }

    fn run_with(&mut self, mut after_event: impl FnMut(&mut World)) -> Result<(), Reason> {
        while self.phase != Phase::Done {
            let Some((at, happening)) = self.queue.take() else {
                return Err(Reason::Stuck("nothing is going to happen any more".to_owned()));
            };
            self.now = at;
            self.handle(happening);
            after_event(self);
            if self.stats.events > EVENTS_MAX {
                return Err(Reason::Stuck(format!("no end after {EVENTS_MAX} events")));
            }
            if let Some(reason) = self.failure.take() {
                return Err(reason);
            }
            if at >= self.phase_until {
                self.on_phase_end()?;
            }
            if let Some(reason) = self.failure.take() {
                return Err(reason);
            }
        }
        self.check_history()
    }

    pub fn trace(&mut self, line: impl FnOnce() -> String) {
        self.trace.line(self.now, line);
    }

    pub fn fail(&mut self, reason: Reason) {
        self.failure.get_or_insert(reason);
    }

    fn handle(&mut self, happening: Happening) {
        self.stats.events += 1;
        match happening {
            Happening::Net(timer) => {
                let osds = &self.osds;
                self.net.on_timer(self.now, timer, |osd| osds.get(&osd).is_some_and(|o| o.process.is_up));
                self.deliver_net();
            }
            Happening::Input { to, life, input } => self.on_input(to, life, input),
            Happening::Resume(process) => self.on_resume(process),
            Happening::Fault => {
                self.back_up_metadata_if_due();
                self.on_fault_tick();
            }
            Happening::Heal { from, to } => {
                self.trace(|| format!("cut {from:?} -> {to:?} heals"));
                self.net.heal(self.now, from, to);
                self.schedule_net();
            }
            Happening::Served(osd) => self.on_served(osd),
            Happening::StartOsd(osd) => self.start_osd(osd),
            Happening::StartMds(node) => self.start_mds(node),
            Happening::StartClient(client) => self.start_client(client),
            Happening::StartWorker(worker) => self.start_worker(worker),
            Happening::Testify(osd, life) => self.testify(osd, life),
            Happening::Phase => self.check_progress(),
        }
    }

    fn deliver_net(&mut self) {
        for note in std::mem::take(&mut self.net.notes) {
            self.trace(|| note);
        }
        for (to, event) in std::mem::take(&mut self.net.told) {
            self.give(to, Input::Net(event));
        }
        self.schedule_net();
    }

    fn schedule_net(&mut self) {
        self.net.schedule(&mut self.queue, Happening::Net);
        // Opening or breaking may tell somebody at once.
        for (to, event) in std::mem::take(&mut self.net.told) {
            self.give(to, Input::Net(event));
        }
    }

    /// All but the operator.
    fn processes(&self) -> Vec<ProcId> {
        self.mds
            .keys()
            .map(|n| ProcId::Mds(*n))
            .chain(self.osds.keys().map(|o| ProcId::Osd(*o)))
            .chain(self.clients.keys().map(|c| ProcId::Client(*c)))
            .chain(self.bases.keys().map(|b| ProcId::Base(*b)))
            .chain(self.workers.keys().map(|w| ProcId::Worker(*w)))
            .collect()
    }

    pub fn process(&mut self, id: ProcId) -> Option<&mut Process> {
        match id {
            ProcId::Mds(node) => self.mds.get_mut(&node).map(|p| &mut p.process),
            ProcId::Osd(osd) => self.osds.get_mut(&osd).map(|p| &mut p.process),
            ProcId::Client(client) => self.clients.get_mut(&client).map(|p| &mut p.process),
            ProcId::Base(base) => self.bases.get_mut(&base).map(|p| &mut p.process),
            ProcId::Worker(worker) => self.workers.get_mut(&worker).map(|p| &mut p.process),
            ProcId::Operator => Some(&mut self.operator.process),
        }
    }

    /// Something reaches the present life of a process, later.
    fn put(&mut self, at: Instant, to: ProcId, input: Input) {
        let Some(life) = self.process(to).map(|p| p.life) else { return };
        self.queue.put(at, Happening::Input { to, life, input });
    }

    /// Something reaches the present life of a process, now.
    fn give(&mut self, to: ProcId, input: Input) {
        let Some(life) = self.process(to).map(|p| p.life) else { return };
        self.on_input(to, life, input);
    }

    fn on_input(&mut self, to: ProcId, life: u32, input: Input) {
        let now = self.now;
        let Some(process) = self.process(to) else { return };
        if process.life != life || !process.is_up {
            return;
        }
        // An input that arrives at the very end of a pause must not overtake those that wait: a connection keeps its order.
        if now < process.paused_until || !process.held.is_empty() {
            process.held.push_back(input);
            return;
        }
        self.dispatch(to, input);
    }

    fn dispatch(&mut self, to: ProcId, input: Input) {
        let now = self.now;
        let Some(process) = self.process(to) else { return };
        if let Input::Wake(number) = input {
            if number != process.wake_number {
                return;
            }
            process.wake_at = None;
        }
        self.hash(to, &input);
        match to {
            ProcId::Mds(node) => self.on_mds_input(node, input),
            ProcId::Osd(osd) => self.on_osd_input(osd, input),
            ProcId::Client(client) => self.on_client_input(client, input),
            ProcId::Base(base) => self.on_base_input(base, input),
            ProcId::Worker(worker) => self.on_worker_input(worker, input),
            ProcId::Operator => self.on_operator_input(input),
        }
        if let Some(span) = self.process(to).and_then(|process| process.charge(now)) {
            self.stats.throttled_pauses += 1;
            self.pause(to, span);
        }
        self.schedule_net();
    }

    fn hash(&mut self, to: ProcId, input: &Input) {
        let kind = match input {
            Input::Net(_) => 1,
            Input::Wake(_) => 2,
            Input::Poll => 3,
            Input::Disk(id) => 4 ^ id.0 << 8,
            Input::Raft { bytes, .. } => 5 ^ (bytes.len() as u64) << 8,
            Input::Persisted { token } => 6 ^ token << 8,
            Input::Request { call, .. } => 7 ^ call << 8,
            Input::Answer { call, .. } => 8 ^ call << 8,
            Input::CallTimeout(of) | Input::CallAgain(of) => 9 ^ of.call << 8,
            Input::WatchAgain => 10,
            Input::Submit => 11,
            Input::Heartbeat => 12,
            Input::Work => 13,
            Input::Probe => 14,
            Input::ReaderDone => 15,
        };
        let place = match to {
            ProcId::Mds(node) => node.0,
            ProcId::Osd(osd) => 100 + u64::from(osd.0),
            ProcId::Client(client) => 200 + u64::from(client),
            ProcId::Operator => 300,
            ProcId::Base(base) => 400 + u64::from(base),
            ProcId::Worker(worker) => 300 + u64::from(worker),
        };
        self.stats.hash = mix(self.stats.hash ^ mix(self.now) ^ mix(kind << 16 ^ place));
    }

    fn on_resume(&mut self, id: ProcId) {
        let now = self.now;
        while let Some(input) =
            self.process(id).filter(|process| process.paused_until <= now).and_then(|process| process.held.pop_front())
        {
            self.dispatch(id, input);
        }
    }

    /// A process stands still; what comes for it waits.
    pub fn pause(&mut self, id: ProcId, span: Instant) {
        self.trace(|| format!("{id:?} is paused for {} ms", span / MS));
        let until = self.now + span;
        if let Some(process) = self.process(id) {
            process.paused_until = process.paused_until.max(until);
            self.queue.put(until, Happening::Resume(id));
        }
    }

    /// Ends with the load at the latest.
    pub fn throttle(&mut self, id: ProcId, throttle: Throttle) {
        self.trace(|| format!("{id:?} is slow: {throttle:?}"));
        let until = throttle.until.min(self.phase_until);
        if let Some(process) = self.process(id) {
            process.throttle = Throttle { until, ..throttle };
        }
    }

    pub fn cut(&mut self, from: ProcId, to: ProcId, span: Instant) {
        self.net.cut(from, to);
        self.queue.put(self.now + span, Happening::Heal { from, to });
    }

    pub fn cut_both(&mut self, a: ProcId, b: ProcId, span: Instant) {
        self.cut(a, b, span);
        self.cut(b, a, span);
    }

    /// Ends with the load at the latest.
    pub fn impair(&mut self, from: ProcId, to: ProcId, impairment: Impairment, span: Instant) {
        self.trace(|| format!("link {from:?} -> {to:?} is impaired for {} ms: {impairment:?}", span / MS));
        self.net.impair(from, to, impairment, (self.now + span).min(self.phase_until));
    }

    pub fn tick_of(&mut self, id: ProcId) -> Tick {
        let now = self.now;
        self.process(id).map_or(Tick(0), |p| p.clock.read(now))
    }

    /// The process wants to be woken at this time of its own clock.
    fn wake_at(&mut self, id: ProcId, tick: Tick) {
        let now = self.now;
        let Some(process) = self.process(id) else { return };
        if process.wake_at == Some(tick) {
            return;
        }
        process.wake_number += 1;
        process.wake_at = Some(tick);
        let (number, at) = (process.wake_number, process.clock.when(now, tick));
        let late = self.rng.between(1, 50)
            + if self.rng.permille(self.shape.late_timer_permille) { self.rng.below(20 * MS) } else { 0 };
        self.put(at + late, id, Input::Wake(number));
    }

    /// A clock jumps forward.
    pub fn jump_clock(&mut self, id: ProcId, forward: u64) {
        let now = self.now;
        let Some(process) = self.process(id) else { return };
        process.clock.jump(now, forward);
        if let Some(tick) = process.wake_at.take() {
            self.wake_at(id, tick);
        }
    }

    fn new_clock(&mut self) -> Clock {
        let drift = i64::try_from(self.rng.below(401)).expect("small") - 200;
        Clock::new(SECOND + self.rng.below(1000 * SECOND), drift)
    }

    fn next_client_number(&mut self) -> ClientNumber {
        self.last_client_number += 1;
        ClientNumber(self.last_client_number)
    }
}

fn draw_aim(rng: &mut Rng, plant: Option<Plant>) -> crate::aim::Aim {
    let drawn = crate::aim::Aim::draw(rng);
    match plant {
        // Where a bug is planted, three of four seeds aim at it.
        Some(plant) if rng.permille(750) => *rng.choose(crate::aim::aims_for(plant)).expect("each has an aim"),
        _ => drawn,
    }
}
