//! What the store's tests share: a store on a simulated disk, a model of it, and random operations for both.
#![allow(dead_code, reason = "each test program uses a part of it")]

pub mod model;
pub mod node;
pub mod tags;
pub mod volume;
pub mod workload;

use ashlar_osd_core::store::api::{
    FlashConfig, MergeRefusal, MountReport, ReadKind, ReadOutcome, StoreConfig, StoreError, StoreEvent, StoreOp, Token,
};
use ashlar_osd_core::store::pair::{self, Medium};
use ashlar_osd_core::store::{RewriteLimits, ScrubScope, Store, WipeReport};
use ashlar_osd_core::{Action, DiskOp, IoId};
use ashlar_sim_disk::SimDisk;
use ashlar_types::rng::Rng;
use ashlar_types::{BlockRange, ChunkId, ClusterId, OsdId, PgId, Tick, Version};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub const MIB: u64 = 1 << 20;

pub fn config(capacity: u64, log_bytes: u64, volatile_cache: bool) -> StoreConfig {
    let (cluster, osd) = (ClusterId(0xc1), OsdId(7));
    StoreConfig {
        cluster,
        osd,
        capacity,
        log_bytes,
        index_cache_bytes: MIB,
        volatile_cache,
        write_through: false,
        is_rotational: false,
        flash: None,
    }
}

/// Adds a cache device, whose size and kind vary with the seed. Seed 0 gives the smallest size.
pub fn with_flash(config: StoreConfig, seed: u64) -> StoreConfig {
    let capacity = pair::flash_bytes_min(config.capacity, config.log_bytes) + seed % 2 * 8 * MIB;
    let flash = FlashConfig { capacity, volatile_cache: seed % 5 != 4, write_through: seed % 3 == 1 };
    StoreConfig { flash: Some(flash), ..config }
}

/// An empty disk of format 2.
pub fn formatted(config: &StoreConfig) -> SimDisk {
    let mut rig = Rig::mount(config.clone(), formatted_as_released(config), 0);
    rig.submit(StoreOp::Upgrade);
    rig.run();
    rig.disk
}

/// An empty disk of format 1.
pub fn formatted_as_released(config: &StoreConfig) -> SimDisk {
    let mut disk = SimDisk::new(config.capacity, config.volatile_cache);
    disk.perform(Store::format(config).expect("the configuration is good"));
    if let Some(flash) = config.flash {
        disk.flash = Some(Box::new(SimDisk::new(flash.capacity, flash.volatile_cache)));
        pair::attach(config, 1, &mut |medium, op| disk.perform_on(medium, op)).expect("the cache is large enough");
    }
    disk
}

/// A store, its disk, and what it has reported.
pub struct Rig {
    pub store: Store,
    pub config: StoreConfig,
    pub disk: SimDisk,
    pub rng: Rng,
    /// In the order in which they came.
    pub stored: VecDeque<Token>,
    /// Commits that nobody waits for: durable when a later operation is.
    lazy: BTreeSet<Token>,
    pub reads: BTreeMap<Token, ReadOutcome>,
    pub mounted: Option<MountReport>,
    pub failed: Option<StoreError>,
    pub wiped: Option<WipeReport>,
    pub damaged_pages: Vec<String>,
    /// The pages that each finished scrub has repaired.
    pub scrubbed: BTreeMap<Token, u16>,
    /// Records refused merges while it is set. Otherwise a refusal fails the test.
    pub refusals: Option<Vec<MergeRefusal>>,
    pub next_token: u64,
    /// Disk operations so far.
    pub actions: u64,
    /// Records the operations while it is set.
    pub trace: Option<Vec<(Medium, DiskOp)>>,
    /// Stands still, except in [`Rig::rest`].
    pub now: Tick,
}

impl Rig {
    pub fn new(config: StoreConfig, disk: SimDisk, seed: u64) -> Rig {
        Rig {
            store: Store::new(config.clone()),
            config,
            disk,
            rng: Rng::new(seed),
            stored: VecDeque::new(),
            lazy: BTreeSet::new(),
            reads: BTreeMap::new(),
            mounted: None,
            failed: None,
            wiped: None,
            damaged_pages: Vec::new(),
            scrubbed: BTreeMap::new(),
            refusals: None,
            next_token: 1,
            actions: 0,
            trace: None,
            now: Tick(0),
        }
    }

    /// Mounted; panics if it fails.
    pub fn mount(config: StoreConfig, disk: SimDisk, seed: u64) -> Rig {
        let mut rig = Rig::new(config, disk, seed);
        rig.run();
        assert!(rig.mounted.is_some(), "mount: {:?}", rig.failed);
        rig
    }

    pub fn poll(&mut self) {
        let mut actions = Vec::new();
        self.store.poll(&mut actions);
        for action in actions {
            let (medium, io, op) = match action {
                Action::Disk(io, op) => (Medium::Disk, io, op),
                Action::Flash(io, op) => (Medium::Flash, io, op),
                _ => panic!("a store only asks for disk operations"),
            };
            if let Some(trace) = &mut self.trace {
                trace.push((medium, op.clone()));
            }
            self.disk.device_mut(medium).submit(io, op);
            self.actions += 1;
        }
        let mut events = Vec::new();
        self.store.take_events(&mut events);
        for event in events {
            match event {
                StoreEvent::Mounted(report) => self.mounted = Some(report),
                StoreEvent::Stored(token) => {
                    self.lazy_are_stored(token);
                    self.stored.push_back(token);
                }
                StoreEvent::Read(token, outcome) => {
                    self.reads.insert(token, outcome);
                }
                StoreEvent::MergeRefused(token, why) => match &mut self.refusals {
                    Some(refusals) => refusals.push(why),
                    None => panic!("merge {token:?} is refused: {why:?}"),
                },
                StoreEvent::Scrubbed { token, repaired_pages } => {
                    self.scrubbed.insert(token, repaired_pages);
                }
                StoreEvent::DamagedPage(text) => self.damaged_pages.push(text),
                StoreEvent::Wiped(report) => self.wiped = Some(report),
                StoreEvent::Failed(error) => self.failed = Some(error),
            }
        }
    }

    fn lazy_are_stored(&mut self, before: Token) {
        let later = self.lazy.split_off(&before);
        self.stored.extend(std::mem::replace(&mut self.lazy, later));
    }

    pub fn pick(&mut self) -> Option<IoId> {
        let pending = self.disk.pending().count() as u64;
        if pending == 0 {
            return None;
        }
        let nth = self.rng.below(pending) as usize;
        self.disk.pending().nth(nth).map(|(io, _)| io)
    }

    /// Completes one operation of the disk, any; false if none is under way.
    pub fn step(&mut self) -> bool {
        let Some(io) = self.pick() else { return false };
        self.complete(io);
        true
    }

    pub fn complete(&mut self, io: IoId) {
        self.store.on_disk(io, self.disk.complete(io));
        self.poll();
    }

    pub fn traced(&self, medium: Medium) -> impl Iterator<Item = &DiskOp> {
        self.trace.as_ref().expect("it was set").iter().filter(move |(of, _)| *of == medium).map(|(_, op)| op)
    }

    /// Lets time pass until a hybrid store has emptied its buffer and needs no more timers.
    pub fn rest(&mut self) {
        for _ in 0..100 {
            self.run();
            let Some(at) = self.store.wake_at() else { return };
            self.now = at;
            self.store.set_time(at);
        }
        panic!("the mover never comes to rest");
    }

    /// Until nothing is under way.
    pub fn run(&mut self) {
        self.poll();
        for _ in 0..10_000_000 {
            if self.step() {
                continue;
            }
            if !self.store.has_unsettled() {
                self.lazy_are_stored(Token(u64::MAX));
                return;
            }
            self.store.settle();
            self.poll();
        }
        panic!("the store never comes to rest");
    }

    pub fn token(&mut self) -> Token {
        self.next_token += 1;
        Token(self.next_token - 1)
    }

    pub fn submit(&mut self, op: StoreOp) -> Token {
        let token = self.token();
        let merge = match &op {
            StoreOp::Prepare { pg, write, .. } if write.change.is_merge() => Some((*pg, write.chunk, write.version)),
            _ => None,
        };
        self.store.submit(token, op);
        if let Some((pg, chunk, version)) = merge {
            self.run_until_merged(pg, chunk, version);
        }
        token
    }

    /// A merge takes effect when its pages are here; what is submitted next would be before it in the log.
    fn run_until_merged(&mut self, pg: PgId, chunk: ChunkId, version: Version) {
        for _ in 0..1_000_000 {
            if !self.store.awaits_merge(pg, chunk, version) {
                return;
            }
            self.poll();
            if self.store.awaits_merge(pg, chunk, version) && !self.step() {
                self.store.settle();
            }
        }
        panic!("the merge into {chunk} never begins");
    }

    /// The same, but half of the commits are such as nobody waits for.
    pub fn submit_some_lazily(&mut self, op: StoreOp) -> Token {
        match &op {
            StoreOp::Resolve { pg, commit, rollback, rolled_back }
                if rollback.is_empty() && rolled_back.is_empty() && self.rng.one_in(2) =>
            {
                self.store.commit(*pg, commit);
                let token = self.token();
                self.lazy.insert(token);
                token
            }
            _ => self.submit(op),
        }
    }

    pub fn read(&mut self, pg: PgId, chunk: ChunkId, range: BlockRange, kind: ReadKind) -> ReadOutcome {
        let token = self.token();
        self.store.read(token, pg, chunk, range, kind);
        self.outcome_of(token, chunk)
    }

    pub fn read_runs(&mut self, pg: PgId, chunk: ChunkId, runs: &[BlockRange]) -> ReadOutcome {
        let token = self.token();
        self.store.read_runs(ashlar_osd_core::store::IoClass::Client, token, pg, chunk, runs);
        self.outcome_of(token, chunk)
    }

    fn outcome_of(&mut self, token: Token, chunk: ChunkId) -> ReadOutcome {
        self.poll();
        loop {
            if let Some(outcome) = self.reads.remove(&token) {
                return outcome;
            }
            assert!(self.step(), "the read of {chunk} never ends; {:?}", self.failed);
        }
    }

    /// Takes a step of the rewrite, for which any page with two extents is scattered.
    pub fn rewrite_some(&mut self) {
        let blocks = (self.store.space().free / 2).min(600);
        self.store.rewrite(RewriteLimits { blocks, extents_max: 1, yields: self.rng.one_in(4) });
    }

    /// Starts a scrub of the store's own pages.
    pub fn begin_scrub(&mut self, pg: PgId, scope: ScrubScope) -> Token {
        let token = self.token();
        self.store.scrub(token, pg, scope);
        token
    }

    /// Returns the number of pages that the scrub has repaired.
    pub fn scrub(&mut self, pg: PgId, scope: ScrubScope) -> u16 {
        let token = self.begin_scrub(pg, scope);
        self.run();
        self.scrubbed.remove(&token).expect("the scrub ends")
    }

    /// Another process on the same disk.
    pub fn restarted(self, seed: u64) -> Rig {
        Rig::mount(self.config, self.disk, seed)
    }
}
