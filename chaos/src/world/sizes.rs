//! Volumes that grow and shrink while clients use them (docs/decisions/040-shrink-in-use.md): what the operator asks, and how gateways hear of it. How one
//! of them shrinks what it has stands in shrink.rs.
//!
//! For the checker, who is told that a volume has some size has read zeroes in all that lies behind: nothing may be written there, and what was there is
//! gone. So a volume that grows shows what was written after that, or zeroes. What reaches behind the end is refused, and never seen.

use super::client::volume_name;
use super::shrink::Work;
use super::{Phase, Purpose, World};
use crate::net::ProcId;
use crate::run::Reason;
use ashlar_client::core::{ClientEvent, KnownSize, SizeMark};
use ashlar_history::OpRef;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::rng::Rng;
use ashlar_types::{BlockRequest, DiskName, Name, SECTOR_BYTES};

const SECTOR: u64 = SECTOR_BYTES as u64;
const SECTORS_PER_BLOCK: u64 = ashlar_history::SECTORS_PER_BLOCK;

/// What a gateway knows of the size of its volume.
#[derive(Debug)]
pub(super) struct Sizing {
    pub(super) known: KnownSize,
    /// Bytes that its session serves.
    pub(super) served: u64,
    pub(super) held_from: Option<u64>,
    /// A request that has to be refused, since it reaches behind that.
    refuses: Option<u64>,
    /// Of the history: when its process began to ask for the volume.
    began: u64,
    pub(super) work: Option<Work>,
}

impl Sizing {
    pub(super) fn new(size: u64, began: u64) -> Sizing {
        let (known, served) = (KnownSize::new(size), size);
        Sizing { known, served, held_from: None, refuses: None, began, work: None }
    }
}

impl World {
    // ---- the operator

    /// Some volume grows, or shrinks if it has one gateway.
    pub fn resize_a_volume(&mut self, rng: &mut Rng) {
        if !self.is_operator_idle() {
            return;
        }
        let volume = u32::try_from(rng.below(u64::from(self.volume_count()))).expect("few");
        let Some(size) = self.size_of(volume).filter(|_| !self.is_lazy(volume)) else { return };
        let (name, all, end) = (volume_name(volume), self.workload.volume_bytes(), self.some_end(rng));
        self.operator.are_resized = true;
        if size < all && rng.permille(700) {
            let size = if rng.permille(500) { all } else { end.max(size) };
            self.trace(|| format!("volume {volume} is extended to {size} bytes"));
            return self.ask_as_operator(ControlRequest::VolumeExtend { name, size });
        }
        if end >= size {
            return;
        }
        if self.shape.sharers > 1 {
            self.detach_a_sharer(volume);
        }
        let force = rng.permille(850);
        self.trace(|| format!("volume {volume} is to shrink to {end} bytes, forced: {force}"));
        self.ask_as_operator(ControlRequest::ShrinkStart { name, size: end, force });
    }

    /// In the midst of what clients use most: between two blocks, or in one.
    fn some_end(&self, rng: &mut Rng) -> u64 {
        let place = rng.choose(&self.workload.places).expect("a profile has places") + rng.below(4);
        let skip = if rng.permille(300) { rng.below(SECTORS_PER_BLOCK) } else { 0 };
        (place * SECTORS_PER_BLOCK + skip).max(1) * SECTOR
    }

    /// Who is left may not know yet how large the volume has become, and the other one may still have something on its way.
    fn detach_a_sharer(&mut self, volume: u32) {
        let has_it = |c: &&super::ClientProcess| c.volume == volume && c.snapshot.is_none() && c.is_running();
        let sharers: Vec<String> = self.clients.values().filter(has_it).map(|c| c.gateway.clone()).collect();
        if let [_, .., last] = &sharers[..] {
            let (name, gateway) = (DiskName::from(volume_name(volume)), Some(last.clone()));
            self.trace(|| format!("volume {volume} is taken from {last}"));
            self.ask_as_operator(ControlRequest::Detach { name, gateway });
        }
    }

    /// It was done, or is begun; or refused, since a snapshot, another job or another gateway is in the way.
    pub(super) fn on_resize_asked(&mut self, request: &ControlRequest, is_taken: bool) {
        match request {
            ControlRequest::VolumeExtend { name, .. } if is_taken => self.open_connections(name),
            ControlRequest::ShrinkStart { .. } if is_taken => self.operator.jobs.begin(),
            _ => {}
        }
    }

    fn size_of(&self, volume: u32) -> Option<u64> {
        self.volumes_alive().iter().find(|info| info.name == volume_name(volume)).map(|info| info.size)
    }

    /// So that the last reads find what has become of everything behind all ends. Says whether there is still something to wait for.
    pub(super) fn grow_last(&mut self) -> bool {
        if self.phase != Phase::Heal || !self.operator.are_resized {
            return false;
        }
        let all = self.workload.volume_bytes();
        let small: Vec<Name> = self.volumes_alive().into_iter().filter(|v| v.size < all).map(|v| v.name).collect();
        for name in &small {
            self.ask_as_operator(ControlRequest::VolumeExtend { name: name.clone(), size: all });
        }
        let is_behind = |c: &&super::ClientProcess| c.is_running() && c.snapshot.is_none() && c.sizing.served < all;
        let behind: Vec<Name> = self.clients.values().filter(is_behind).map(|c| volume_name(c.volume)).collect();
        behind.iter().for_each(|name| self.open_connections(name));
        !small.is_empty() || !behind.is_empty()
    }

    // ---- gateways

    /// Somebody connects to the gateways that have the volume: each asks the metadata service how large it is.
    pub(super) fn open_connections(&mut self, volume: &Name) {
        let has_it = |c: &super::ClientProcess| volume_name(c.volume) == *volume && c.snapshot.is_none();
        let ids: Vec<u32> =
            self.clients.iter().filter(|(_, c)| has_it(c) && c.is_running()).map(|(id, _)| *id).collect();
        for id in ids {
            // Nobody comes to this one now: it goes on with the size that it knows.
            if self.phase == Phase::Load && self.rng.permille(300) {
                continue;
            }
            let since = self.history.moment();
            let client = &self.clients[&id];
            let purpose = Purpose::Size { asked: client.sizing.known.mark(), since };
            let request = ControlRequest::SessionGrant { name: client.disk_name(), session: client.session };
            self.call(ProcId::Client(id), purpose, request);
        }
    }

    pub(super) fn on_size_told(
        &mut self,
        id: u32,
        (asked, since): (SizeMark, u64),
        result: Result<ControlReply, ControlError>,
    ) {
        let client = self.clients.get_mut(&id).expect("inputs are for processes that exist");
        match result {
            Ok(ControlReply::Opened(grant)) if client.is_running() && client.session == grant.session => {
                if client.sizing.known.learn(grant.size, asked) {
                    self.serve_more(id, grant.size);
                }
                self.see_nothing_behind(id, grant.size, since);
            }
            // Its next request would tell it, but in the end there may be none.
            Err(ControlError::NotFound { .. }) if self.phase == Phase::Heal => self.step_client(id, ClientEvent::Gone),
            _ => {}
        }
    }

    pub(super) fn serve_more(&mut self, id: u32, size: u64) {
        let sizing = &mut self.clients.get_mut(&id).expect("the caller looked it up").sizing;
        if size > sizing.served {
            sizing.served = size;
            self.trace(|| format!("client {id} serves {size} bytes"));
            self.step_client(id, ClientEvent::Resized(size));
        }
    }

    /// A process of a gateway begins to ask for its volume.
    pub(super) fn begin_sizing(&mut self, id: u32) {
        let began = self.history.moment();
        self.clients.get_mut(&id).expect("the caller looked it up").sizing = Sizing::new(0, began);
    }

    /// It was granted, with so many bytes.
    pub(super) fn size_granted(&mut self, id: u32, size: u64) {
        let client = self.clients.get_mut(&id).expect("the caller looked it up");
        let began = client.sizing.began;
        client.sizing = Sizing::new(size, began);
        self.see_nothing_behind(id, size, began);
    }

    /// The gateway was told this size, by an answer to what it asked at `since`.
    pub(super) fn see_nothing_behind(&mut self, id: u32, size: u64, since: u64) {
        let client = &self.clients[&id];
        let all = self.workload.volume_bytes();
        if size < all && client.snapshot.is_none() {
            self.history.see_nothing(client.number, client.register, size / SECTOR..all / SECTOR, since);
        }
    }

    // ---- requests of clients

    /// Whatever reaches behind the end is refused at once, and nothing else is.
    pub(super) fn submit_and_judge(&mut self, id: u32, request: BlockRequest, end: u64) {
        let tag = request.tag;
        let sizing = &mut self.clients.get_mut(&id).expect("the caller looked it up").sizing;
        let reach = sizing.served.min(sizing.held_from.unwrap_or(u64::MAX));
        sizing.refuses = (end > reach).then_some(tag);
        self.step_client(id, ClientEvent::Submit(request));
        if self.clients.get_mut(&id).is_some_and(|client| client.sizing.refuses.take().is_some()) {
            self.fail(Reason::Answers(format!("client {id}: operation {tag} was taken, which reaches behind {reach}")));
        }
    }

    /// Says whether that was right.
    pub(super) fn on_out_of_range(&mut self, id: u32, tag: u64) -> bool {
        self.history.refuse(OpRef(tag));
        self.clients.get_mut(&id).is_some_and(|client| client.sizing.refuses.take() == Some(tag))
    }
}
