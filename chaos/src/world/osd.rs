//! OSD processes: the core, its disk, and the shell between them.

use super::bad_disk::Trouble;
use super::hybrid::Caches;
use super::{Happening, Input, Process, Purpose, Withheld, World};
use crate::clock::{Instant, MS};
use crate::net::{NetEvent, ProcId};
use crate::plant::Plant;
use crate::run::Reason;
use ashlar_osd_core::format::log_batch::BatchHeader;
use ashlar_osd_core::format::{Identity, superblock};
use ashlar_osd_core::store::Store;
use ashlar_osd_core::store::api::{StoreConfig, StoreError};
use ashlar_osd_core::store::pair::Medium;
use ashlar_osd_core::{Action, ConnId, DiskOp, Event, IoId, Osd, OsdConfig, SpaceUpdate};
use ashlar_sim_disk::SimDisk;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest, OsdHeartbeat};
use ashlar_types::history::{self, DiskEvidence};
use ashlar_types::monitoring::Bottleneck;
use ashlar_types::perf::PerfReport;
use ashlar_types::rng::Rng;
use ashlar_types::{BootId, OsdId};
use ashlar_wire::Message;
use std::collections::BTreeMap;

const HEARTBEAT: Instant = 100 * MS;
/// Checking all PGs after every event would take longer than the events do.
const INVARIANTS_EVERY: u64 = 16;
const BLOCK: usize = ashlar_types::BLOCK_BYTES as usize;

#[derive(Debug)]
pub struct OsdProcess {
    pub process: Process,
    pub machine: Option<Box<Osd>>,
    pub disk: SimDisk,
    pub(super) boot: BootId,
    pub(super) is_mounted: bool,
    /// Peers whose connection broke, with the process that was meant.
    suspects: BTreeMap<OsdId, BootId>,
    linked: BTreeMap<OsdId, BootId>,
    slow_until: Instant,
    slow_factor: u64,
    /// When the last slowed operation ends, which can be long after the disk is fast again.
    pub(super) slowed_ends_at: Instant,
    slow_reads_until: Instant,
    /// Until when the disk transfers what was submitted so far.
    busy_until: Instant,
    pub(super) hdd: Option<super::seeking::SeekingDisk>,
    pub(super) trouble: Trouble,
}

impl World {
    pub(super) fn store_config(&self, osd: OsdId, disk: &SimDisk) -> StoreConfig {
        StoreConfig {
            cluster: self.cluster,
            osd,
            capacity: self.shape.disk_bytes,
            log_bytes: self.shape.log_bytes,
            index_cache_bytes: self.shape.index_cache_bytes,
            volatile_cache: true,
            write_through: self.shape.write_through,
            is_rotational: self.shape.is_rotational,
            flash: disk.flash_config(self.shape.write_through),
        }
    }

    /// A new OSD on a new disk.
    pub(super) fn make_osd(&mut self, osd: OsdId) {
        if self.osds.contains_key(&osd) {
            return;
        }
        let disk = match self.format_disk(osd) {
            Ok(disk) => disk,
            Err(error) => return self.fail(Reason::Setup(format!("{osd}: mkfs: {error}"))),
        };
        let process = Process::new(self.new_clock());
        let boot = BootId(0);
        let new = OsdProcess {
            process,
            machine: None,
            disk,
            boot,
            is_mounted: false,
            suspects: BTreeMap::new(),
            linked: BTreeMap::new(),
            slow_until: 0,
            slow_factor: 1,
            slowed_ends_at: 0,
            slow_reads_until: 0,
            busy_until: 0,
            hdd: None,
            trouble: Trouble::default(),
        };
        self.osds.insert(osd, new);
        self.queue.put(self.now, Happening::StartOsd(osd));
    }

    /// Simulated PGs are small, so half of the OSDs scan them in tiny pages. Drills and plants keep the real size.
    fn scan_page(&self, boot: BootId) -> usize {
        match (boot.0 >> 1) % 4 {
            draw @ (1 | 2) if self.plant.is_none() && self.aim() != Some(crate::aim::Aim::Gentle) => draw as usize,
            _ => OsdConfig::SCAN_PAGE_DEFAULT,
        }
    }

    pub(super) fn start_osd(&mut self, osd: OsdId) {
        if self.is_lost(osd) || self.liveness.is_held(osd) {
            return;
        }
        let boot = BootId(self.rng.next_u64() | 1);
        let destage_after = ashlar_types::Duration::from_micros(self.shape.destage_after);
        self.maybe_change_cache(osd);
        let Some(store) = self.osds.get(&osd).map(|o| self.store_config(osd, &o.disk)) else { return };
        let config = OsdConfig {
            store,
            boot,
            unix_at_tick_0: 0,
            share_depth: super::shares::DEPTH,
            destage_after,
            lost_after: super::lost_blocks::lost_after(self.aim()),
            scan_page: self.scan_page(boot),
        };
        let now = self.tick_of(ProcId::Osd(osd));
        let Some(o) = self.osds.get_mut(&osd).filter(|o| !o.process.is_up) else { return };
        o.process.begin();
        o.boot = boot;
        o.is_mounted = false;
        o.suspects.clear();
        o.linked.clear();
        o.trouble.on_start();
        o.machine = Some(Box::new(Osd::new(config, now)));
        self.trace(|| format!("{osd} starts as {boot}"));
        self.step_osd(osd, Event::Start);
    }

    /// Its process is killed or its machine loses power; it starts again later. Its supervisor may tell the metadata service.
    pub fn crash_osd_for(&mut self, osd: OsdId, power: bool, down: Instant) {
        if self.crash_osd(osd, power) && !power && self.rng.permille(500) {
            let life = self.osds[&osd].process.life;
            self.queue.put(self.now + self.rng.between(1, 20) * MS, Happening::Testify(osd, life));
        }
        self.queue.put(self.now + down, Happening::StartOsd(osd));
    }

    /// The same without testimony.
    pub fn crash_osd_silently(&mut self, osd: OsdId, power: bool, down: Instant) {
        self.crash_osd(osd, power);
        self.queue.put(self.now + down, Happening::StartOsd(osd));
    }

    fn crash_osd(&mut self, osd: OsdId, power: bool) -> bool {
        let disk_seed = self.rng.next_u64();
        let Some(o) = self.osds.get_mut(&osd).filter(|o| o.process.is_up) else { return false };
        o.process.end();
        (o.machine, o.hdd) = (None, None);
        let mut disk_rng = Rng::new(disk_seed);
        if power {
            o.disk.crash(&mut disk_rng)
        } else {
            o.disk.kill(&mut disk_rng)
        }
        self.stats.crashes += 1;
        self.trace(|| format!("{osd} {}", if power { "loses power" } else { "is killed" }));
        let is_silent = power && self.rng.permille(600);
        self.net.on_process_end(self.now, ProcId::Osd(osd), is_silent);
        self.schedule_net();
        true
    }

    /// The supervisor saw this life of the process end.
    pub(super) fn testify(&mut self, osd: OsdId, life: u32) {
        let Some(o) = self.osds.get(&osd).filter(|o| o.process.life == life) else { return };
        let request = ControlRequest::OsdStopping { osd, boot: o.boot };
        // Whoever watches the process has its connection to the metadata service; nobody waits for the answer.
        let target = o.process.target;
        if !self.net.is_cut(ProcId::Osd(osd), ProcId::Mds(target)) {
            self.trace(|| format!("{osd}: its supervisor saw it end"));
            let request = Box::new(request);
            let input = Input::Request { from: ProcId::Osd(osd), life: u32::MAX, call: 0, request };
            let at = self.now + self.net.delay(ProcId::Osd(osd), ProcId::Mds(target));
            self.put(at, ProcId::Mds(target), input);
        }
    }

    pub(super) fn on_osd_input(&mut self, osd: OsdId, input: Input) {
        let me = ProcId::Osd(osd);
        match input {
            Input::Net(event) => {
                let event = self.osd_net_event(osd, event);
                self.step_osd(osd, event);
            }
            Input::Wake(_) => self.step_osd(osd, Event::Timer),
            Input::Poll => self.poll_osd(osd),
            Input::Disk(io) => {
                let is_fatal = self.is_fatal(osd, io);
                let o = self.osds.get_mut(&osd).expect("inputs are for processes that exist");
                let result = o.disk.complete(io);
                self.step_osd(osd, Event::Disk(io, result));
                if is_fatal {
                    self.check_stopped(osd);
                }
            }
            Input::Answer { call, result } => {
                if let Some((purpose, request, result)) = self.on_answer(me, call, *result) {
                    self.on_osd_answer(osd, purpose, &request, result);
                }
            }
            Input::CallTimeout(of) => self.on_call_timeout(me, of),
            Input::CallAgain(of) => self.on_call_again(me, of),
            Input::WatchAgain => self.watch(me),
            Input::Heartbeat => self.heartbeat(osd),
            Input::Probe => self.send_heartbeat(osd),
            _ => {}
        }
    }

    fn osd_net_event(&mut self, osd: OsdId, event: NetEvent) -> Event {
        use super::trace::brief;
        match event {
            NetEvent::LinkUp(peer) => {
                self.osds.get_mut(&osd).expect("it exists").suspects.remove(&peer);
                Event::LinkUp(peer)
            }
            NetEvent::LinkDown(peer) => {
                let o = self.osds.get_mut(&osd).expect("it exists");
                if let Some(boot) = o.linked.get(&peer) {
                    o.suspects.insert(peer, *boot);
                }
                self.trace(|| format!("{osd}: link to {peer} is down"));
                Event::LinkDown(peer)
            }
            NetEvent::LinkReceived(peer, message) => {
                self.trace(|| format!("{osd} <- {peer} {}", brief(&message)));
                Event::LinkReceived(peer, message)
            }
            NetEvent::Received(conn, message) => {
                self.trace(|| format!("{osd} <- conn {conn} {}", brief(&message)));
                self.note_request(conn, &message);
                if let Message::JoinStart(start) = &message {
                    self.liveness.on_join_start(start.pg, osd);
                    self.end_withheld_news(ProcId::Osd(osd));
                }
                Event::Received(ConnId(conn), message)
            }
            NetEvent::Closed(conn) => Event::Closed(ConnId(conn)),
        }
    }

    fn on_osd_answer(
        &mut self,
        osd: OsdId,
        purpose: Purpose,
        request: &ControlRequest,
        result: Result<ControlReply, ControlError>,
    ) {
        let o = self.osds.get_mut(&osd).expect("inputs are for processes that exist");
        match purpose {
            Purpose::Core(number) => {
                self.trace(|| format!("{osd} <- mds: {request:?}: {result:?}"));
                self.step_osd(osd, Event::ControlResult(number, result));
            }
            Purpose::Watch => {
                if let Ok(ControlReply::View(view)) = result
                    && view.revision > o.process.revision
                {
                    o.process.revision = view.revision;
                    self.trace(|| {
                        format!("{osd} sees {:?}", view.pgs.values().map(|c| (c.pg, c.epoch)).collect::<Vec<_>>())
                    });
                    self.step_osd(osd, Event::View(*view));
                }
            }
            // The last two are for gateways.
            Purpose::Heartbeat | Purpose::Work | Purpose::Size { .. } => {}
            Purpose::ToBeRefused => {
                if let Ok(reply) = result {
                    self.fail(Reason::Answers(format!("{request:?} had to be refused, and was answered {reply:?}")));
                }
            }
            Purpose::Shell => match result {
                Ok(_) => {
                    self.on_disk_accepted(osd);
                    if self.plant != Some(Plant::BootIdIgnored) {
                        self.on_registered(osd);
                    }
                }
                Err(error) => self.fail(Reason::Stopped(format!("{osd} is refused: {error}"))),
            },
        }
    }

    pub(super) fn step_osd(&mut self, osd: OsdId, event: Event) {
        let now = self.tick_of(ProcId::Osd(osd));
        let Some(machine) = self.osds.get_mut(&osd).and_then(|o| o.machine.as_mut()) else { return };
        let mut actions = Vec::new();
        machine.step(now, event, &mut actions);
        self.perform_osd_actions(osd, actions);
        // A batch of events is followed by one poll, as in the daemon.
        let batch = self.rng.permille(self.shape.batch_permille);
        let Some(o) = self.osds.get_mut(&osd) else { return };
        if o.process.is_poll_coming {
            return;
        }
        if batch {
            o.process.is_poll_coming = true;
            let at = self.now + self.rng.between(1, 40);
            self.put(at, ProcId::Osd(osd), Input::Poll);
        } else {
            self.poll_osd(osd);
        }
    }

    fn poll_osd(&mut self, osd: OsdId) {
        let now = self.tick_of(ProcId::Osd(osd));
        let Some(o) = self.osds.get_mut(&osd) else { return };
        o.process.is_poll_coming = false;
        let Some(machine) = o.machine.as_mut() else { return };
        let mut actions = Vec::new();
        machine.poll(now, &mut actions);
        machine.perf().on_turn_end(now);
        if self.stats.events.is_multiple_of(INVARIANTS_EVERY) {
            machine.assert_invariants();
        }
        self.perform_osd_actions(osd, actions);
    }

    fn perform_osd_actions(&mut self, osd: OsdId, actions: Vec<Action>) {
        for action in actions {
            if self.osds.get(&osd).is_none_or(|o| o.machine.is_none()) {
                return;
            }
            self.on_osd_action(osd, action);
        }
    }

    fn on_osd_action(&mut self, osd: OsdId, action: Action) {
        use super::trace::brief;
        let me = ProcId::Osd(osd);
        match action {
            Action::Disk(io, op) => self.submit_disk(osd, Medium::Disk, io, op),
            Action::Flash(io, op) => self.submit_disk(osd, Medium::Flash, io, op),
            Action::Send(conn, message) => {
                self.trace(|| format!("{osd} -> conn {} {}", conn.0, brief(&message)));
                self.check_reply(osd, conn.0, &message);
                self.stats.pushes_answered += u64::from(matches!(message, Message::Pushed(_)));
                self.net.send_on_conn(self.now, conn.0, &message);
                self.spring_ambush(osd, &message);
            }
            Action::Close(conn) => self.net.close(self.now, conn.0),
            Action::Link { osd: peer, boot, address } => {
                self.osds.get_mut(&osd).expect("it has just acted").linked.insert(peer, boot);
                self.dial(me, peer, &address);
            }
            Action::LinkSend(peer, mut message) => {
                if self.spoils_parity {
                    self.spoil_parity(peer, &mut message);
                }
                self.stats.shard_requests += u64::from(matches!(message, Message::ShardRequest(_)));
                self.trace(|| format!("{osd} -> {peer} {}", brief(&message)));
                self.note_link_send(&message);
                if let Message::Push(push) | Message::CodedPush(ashlar_wire::CodedPush { push, .. }) = &message {
                    self.stats.pushed_bytes += push.payload.len() as u64;
                    self.stats.placeholders += super::lost_blocks::placeholders_in(&message);
                }
                self.net.send_on_link(self.now, me, peer, &message);
                self.spring_ambush(osd, &message);
            }
            Action::Control(number, request) => {
                self.trace(|| format!("{osd} -> mds: {request:?}"));
                if let ControlRequest::PathReport(report) = &request {
                    let blames = |cause: Bottleneck| u64::from(report.slow.iter().any(|(_, found)| *found == cause));
                    self.stats.mtu_reports += u64::from(!report.drops_large_packets.is_empty());
                    self.stats.slow_link_reports += blames(Bottleneck::Link);
                    self.stats.slow_disk_reports += blames(Bottleneck::Disk);
                }
                self.call(me, Purpose::Core(number), request);
            }
            Action::WakeAt(tick) => self.wake_at(me, tick),
            Action::Mounted { damaged, evidence } => {
                self.trace(|| format!("{osd} is mounted{}", if damaged { ", damaged" } else { "" }));
                let o = self.osds.get_mut(&osd).expect("it has just acted");
                o.is_mounted = true;
                self.on_mounted(osd, evidence);
            }
            Action::Fail(text) => self.on_core_failed(osd, &text),
            Action::Warn(text) => {
                self.trace(|| format!("{osd} warns: {text}"));
                self.check_no_copy_is_outdated(osd, &text);
                // No fault damages a space map, and the rebuild would hide a wrong one.
                if text.contains("space map") {
                    self.fail(Reason::Stores(format!("SM1: {osd} warns: {text}")));
                }
            }
        }
    }

    pub(super) fn osd_process(&self, osd: OsdId, boot: BootId) -> history::OsdProcess {
        let (address, host) = (self.address_of(osd), self.host_name_of(osd));
        history::OsdProcess { osd, boot, address, host, capacity: self.shape.disk_bytes }
    }

    fn on_mounted(&mut self, osd: OsdId, disk: Box<DiskEvidence>) {
        let process = Box::new(self.osd_process(osd, self.osds[&osd].boot));
        let hardware = (!matches!(self.shape.caches, Caches::None)).then(|| Box::new(self.hardware_of(osd)));
        let request = ControlRequest::OsdStart { process, disk, hardware };
        self.call(ProcId::Osd(osd), Purpose::Shell, request);
        if self.plant == Some(Plant::BootIdIgnored) {
            self.on_registered(osd);
        }
    }

    fn on_registered(&mut self, osd: OsdId) {
        self.watch(ProcId::Osd(osd));
        self.heartbeat(osd);
    }

    /// Sends one heartbeat, and plans the next for the time that the node asks.
    fn heartbeat(&mut self, osd: OsdId) {
        self.send_heartbeat(osd);
        let node = self.mds.get(&self.osds[&osd].process.target).and_then(|mds| mds.node.as_ref());
        let period = node.and_then(|node| node.heartbeat_period()).map_or(HEARTBEAT, |period| period.0);
        self.put(self.now + period, ProcId::Osd(osd), Input::Heartbeat);
    }

    fn send_heartbeat(&mut self, osd: OsdId) {
        let o = self.osds.get_mut(&osd).expect("it was made");
        let suspects = o.suspects.iter().map(|(osd, boot)| (*osd, *boot)).collect();
        let SpaceUpdate { view, usage, layers, cache, .. } =
            o.machine.as_mut().map(|m| m.take_space_update()).unwrap_or_default();
        self.stats.throttled_reports += u64::from(cache.is_some_and(|cache| cache.delayed_micros > 0));
        self.stats.flash_damage_reports += u64::from(cache.is_some_and(|cache| cache.damaged_blocks > 0));
        let (usage, perf) = (Box::new(usage), PerfReport::new());
        let heartbeat = OsdHeartbeat { osd, boot: o.boot, suspects, usage, view, layers, perf };
        let request = ControlRequest::OsdHeartbeat(heartbeat);
        self.call(ProcId::Osd(osd), Purpose::Heartbeat, request);
    }

    fn submit_disk(&mut self, osd: OsdId, medium: Medium, io: IoId, op: DiskOp) {
        let typical = match &op {
            DiskOp::Write { .. } => self.shape.disk_write,
            DiskOp::Read { .. } => self.shape.disk_write,
            DiskOp::Flush => self.shape.disk_flush,
            DiskOp::Discard { .. } => 50,
        };
        let mut delay = self.rng.delay(typical);
        if matches!(op, DiskOp::Read { .. }) {
            delay += self.busy_read_delay(osd);
        }
        self.trouble_for(osd, medium, io, &op);
        let o = self.osds.get_mut(&osd).expect("it has just acted");
        if self.now < o.slow_until {
            delay *= o.slow_factor;
            o.slowed_ends_at = o.slowed_ends_at.max(self.now + delay);
        }
        if self.now < o.slow_reads_until && matches!(op, DiskOp::Read { .. }) && self.rng.permille(300) {
            delay += self.rng.below(60 * MS);
        }
        if let Some(rate) = self.shape.disk_bytes_per_micro {
            let bytes = match &op {
                DiskOp::Write { data, .. } => data.iter().map(|piece| piece.len() as u64).sum(),
                DiskOp::Read { len, .. } => u64::from(*len),
                DiskOp::Flush | DiskOp::Discard { .. } => 0,
            };
            o.busy_until = o.busy_until.max(self.now) + bytes / rate;
            delay += o.busy_until - self.now;
        }
        self.schedule_disk(osd, medium, io, &op, delay);
        self.osds.get_mut(&osd).expect("it has just acted").disk.device_mut(medium).submit(io, op);
    }

    pub fn slow_disk(&mut self, osd: OsdId, factor: u64, span: Instant) {
        let until = self.now + span;
        if let Some(o) = self.osds.get_mut(&osd) {
            (o.slow_factor, o.slow_until) = (factor, until);
        }
        self.trace(|| format!("{osd}: its disk is {factor} times slower for {} ms", span / MS));
    }

    /// Some reads take so long that writes and merges overtake them.
    pub fn slow_reads(&mut self, span: Instant) {
        let until = self.now + span;
        self.osds.values_mut().for_each(|o| o.slow_reads_until = until);
        self.trace(|| format!("some reads of all disks are slow for {} ms", span / MS));
    }

    /// The view of this process stays as it is.
    pub fn blind(&mut self, id: ProcId, span: Instant) {
        self.trace(|| format!("{id:?} gets no news for {} ms", span / MS));
        let until = self.now + span;
        if let Some(process) = self.process(id) {
            process.blind_until = until;
        }
    }

    /// The next news that this process hears of comes right after a primary has made it join.
    pub fn withhold_news(&mut self, id: ProcId, withheld: Withheld) {
        self.trace(|| format!("{id:?}: {withheld:?}"));
        if let Some(process) = self.process(id) {
            process.withheld = Some(withheld);
        }
    }

    fn end_withheld_news(&mut self, id: ProcId) {
        let Some(withheld) = self.process(id).and_then(|p| p.withheld.take()) else { return };
        self.blind(id, withheld.after);
        // One more watch beside the usual one, so that the news comes at that very time.
        self.put(self.now + withheld.after, id, Input::WatchAgain);
    }

    /// What this process asks the metadata service, or the answer, is lost with these chances.
    pub fn mute(&mut self, id: ProcId, permille: u64, span: Instant) {
        self.trace(|| format!("{id:?} loses {permille} in 1000 of its calls for {} ms", span / MS));
        let until = self.now + span;
        if let Some(process) = self.process(id) {
            (process.mute_until, process.mute_permille) = (until, permille);
        }
    }

    /// One of the last batches of the log that the log itself knows to have been durable: of later ones nobody could tell
    /// whether they are damaged or torn.
    pub fn damage_log_tail(&mut self, osd: OsdId, rng: &mut Rng) {
        let identity = Identity { cluster: self.cluster, osd };
        let Some(o) = self.osds.get_mut(&osd) else { return };
        let medium = if o.disk.flash.is_some() { Medium::Flash } else { Medium::Disk };
        let device = o.disk.device_mut(medium);
        let in_log = (log_at(medium)..log_at(medium) + self.shape.log_bytes).step_by(BLOCK);
        let mut batches: Vec<(u64, BatchHeader)> =
            in_log.filter_map(|at| Some((at, batch_at(device, at, identity)?))).collect();
        batches.sort_by_key(|(_, header)| header.seq);
        let known = batches.iter().map(|(_, header)| header.flushed).max().unwrap_or_default();
        let durable: Vec<u64> = batches.iter().filter(|(_, h)| h.seq <= known).map(|(at, _)| *at).collect();
        let Some(at) = rng.choose(&durable[durable.len().saturating_sub(6)..]).copied() else { return };
        device.rot(at + rng.below(96), 3);
        self.trace(|| format!("{osd}: its log is damaged at {at}"));
    }

    /// Some blocks of clients' data are not any more what was written.
    pub fn rot(&mut self, osd: OsdId, rng: &mut Rng) {
        let data = self.places_that(osd, is_data);
        let Some(o) = self.osds.get_mut(&osd) else { return };
        let count = rng.between(1, 3);
        for _ in 0..count {
            let Some((medium, at)) = rng.choose(&data).copied() else { return };
            o.disk.device_mut(medium).rot(at + rng.below(BLOCK as u64), 5);
            self.damaged.insert(osd);
        }
        self.trace(|| format!("{osd}: {count} blocks rot"));
    }
}

/// On flash, the labels come before the superblocks.
pub(super) fn log_at(medium: Medium) -> u64 {
    if medium == Medium::Flash { 2 * superblock::LOG_AT } else { superblock::LOG_AT }
}

fn batch_at(disk: &SimDisk, at: u64, identity: Identity) -> Option<BatchHeader> {
    let len = BatchHeader::peek_len(&disk.read_now(at, BLOCK as u32).ok()?)?;
    let bytes = disk.read_now(at, u32::try_from(len.next_multiple_of(BLOCK)).ok()?).ok()?;
    BatchHeader::decode(bytes.get(..len)?, identity).ok().map(|(header, _)| header)
}

/// Whether a block holds what the workload writes: in each sector the words after the first are all alike, and in
/// one they are not zero. Without the latter, a log batch that ends in a block's first word would pass for data.
pub(super) fn is_data(block: &[u8]) -> bool {
    block.as_chunks::<512>().0.iter().all(|s| s[8..504] == s[16..])
        && block.as_chunks::<512>().0.iter().any(|s| s[8..16] != [0; 8])
}

impl World {
    pub(super) fn format_disk(&mut self, osd: OsdId) -> Result<SimDisk, StoreError> {
        let mut disk = SimDisk::new(self.shape.disk_bytes, true);
        disk.perform(Store::format(&self.store_config(osd, &disk))?);
        if self.shape.caches != Caches::None {
            self.attach_cache(osd, &mut disk)?;
        }
        Ok(disk)
    }
}
