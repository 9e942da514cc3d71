//! What one gateway knows of a disk and of who uses it. Behind the lock of `unit::Unit`.

use super::copy_results::Copies;
use super::mode::Modes;
use super::opcode::{Command, Needs};
use super::reserve::Rights;
use super::sense::{Sense, SenseKey, code};
use super::{Access, Identity, LastReset, Nexus, NexusId, Reservations, Reset, Response, Status, TargetPort};
use ashlar_types::DeviceInfo;
use std::collections::BTreeMap;

#[derive(Debug)]
pub(super) struct State {
    pub identity: Identity,
    /// How many logical blocks the disk has.
    pub blocks: u64,
    pub read_only: bool,
    /// See [`super::LogicalUnit::set_here`].
    pub is_here: bool,
    /// Whether hosts were warned that there is little space left.
    pub is_scarce: bool,
    pub modes: Modes,
    pub copies: Copies,
    reservations: Reservations,
    /// Whose RESERVE ended with its session or a reset; that isn't durable yet.
    ended: Option<Nexus>,
    /// A reset that came here and isn't durable yet.
    untold: Option<LastReset>,
    /// Through which hosts come to this gateway, and to no other.
    port: Option<TargetPort>,
    seats: BTreeMap<NexusId, Seat>,
    joined: u64,
}

/// What is known of a nexus while its session lasts.
#[derive(Debug)]
struct Seat {
    nexus: Nexus,
    rights: Rights,
    /// Additional sense codes of the unit attentions that it has to be told of, each at most once.
    attentions: Vec<u16>,
}

impl State {
    pub fn new(identity: Identity, reservations: Reservations, info: &DeviceInfo, block_bytes: u32) -> State {
        State {
            identity,
            blocks: info.size / u64::from(block_bytes),
            read_only: info.read_only,
            is_here: true,
            is_scarce: false,
            modes: Modes::default(),
            copies: Copies::default(),
            reservations,
            ended: None,
            untold: None,
            port: None,
            seats: BTreeMap::new(),
            joined: 0,
        }
    }

    pub fn join(&mut self, nexus: Nexus) -> NexusId {
        // This gateway serves the port, so a holder that isn't here has lost its session, maybe with an earlier life of the gateway.
        let is_abandoned = self
            .reservations
            .reserved_by
            .as_ref()
            .is_some_and(|by| by.port == nexus.port && self.seats.values().all(|seat| seat.nexus != *by));
        if is_abandoned {
            self.end_reserve();
        }
        self.port = Some(nexus.port);
        self.joined += 1;
        let id = NexusId(self.joined);
        let rights = self.reservations.rights(&nexus);
        self.seats.insert(id, Seat { nexus, rights, attentions: vec![code::POWER_ON_RESET_OR_BUS_DEVICE_RESET] });
        id
    }

    pub fn leave(&mut self, id: NexusId) {
        self.copies.forget(id);
        if let Some(seat) = self.seats.remove(&id)
            && self.reservations.reserved_by.as_ref() == Some(&seat.nexus)
        {
            self.end_reserve();
        }
    }

    /// Everything that a reset ends; persistent reservations outlive it (SPC-4, 5.13.1).
    pub fn reset(&mut self, kind: Reset) {
        if self.reservations.reserved_by.is_some() {
            self.end_reserve();
        }
        self.begin_anew(kind);
    }

    /// A reset has come to this gateway.
    pub fn announce(&mut self, kind: Reset) {
        if self.reservations.reserved_by.is_some() {
            self.end_reserve();
        }
        self.untold = self.port.map(|port| LastReset { kind, port, revision: 0 });
    }

    /// The reset that these tell of, if it came to another gateway and nobody knows of it here.
    pub fn news(&self, next: &Reservations) -> Option<Reset> {
        let reset = next.reset.filter(|_| next.reset != self.reservations.reset)?;
        (Some(reset.port) != self.port).then_some(reset.kind)
    }

    /// Who has reserved the disk is known from the reservations.
    pub fn begin_anew(&mut self, kind: Reset) {
        let attention = match kind {
            Reset::LogicalUnit => code::BUS_DEVICE_RESET_FUNCTION_OCCURRED,
            Reset::Target => code::POWER_ON_RESET_OR_BUS_DEVICE_RESET,
        };
        self.modes = Modes::default();
        self.copies = Copies::default();
        for seat in self.seats.values_mut() {
            seat.attentions = vec![attention];
        }
    }

    fn end_reserve(&mut self) {
        self.ended = self.reservations.reserved_by.take();
        for seat in self.seats.values_mut() {
            seat.rights = self.reservations.rights(&seat.nexus);
        }
    }

    pub fn reservations(&self) -> &Reservations {
        &self.reservations
    }

    /// What is to be kept because a RESERVE has ended, or a reset has come.
    pub fn lapsed(&mut self) -> Option<Reservations> {
        if self.ended.is_none() && self.untold.is_none() {
            return None;
        }
        let mut next = self.reservations.clone();
        next.revision += 1;
        if let Some(reset) = &mut self.untold {
            reset.revision = next.revision;
            next.reset = Some(*reset);
        }
        Some(next)
    }

    /// These are durable now. `by`: whose command made them, if it came here. Returns the others who may do less than before.
    pub fn install(&mut self, mut next: Reservations, by: Option<NexusId>) -> Vec<NexusId> {
        if by.is_none() && self.ended.is_some() && next.reserved_by == self.ended {
            next.reserved_by = None;
        } else {
            self.ended = None;
        }
        // Another one that has come since is yet to be told.
        self.untold.take_if(|untold| next.reset == Some(*untold));
        let old = std::mem::replace(&mut self.reservations, next);
        let mut losers = Vec::new();
        for (id, seat) in self.seats.iter_mut() {
            let rights = self.reservations.rights(&seat.nexus);
            if Some(*id) != by {
                if let Some(code) = old.notice(&self.reservations, &seat.nexus) {
                    seat.attention(code);
                }
                if seat.rights.exceed(&rights) {
                    losers.push(*id);
                }
            }
            seat.rights = rights;
        }
        losers
    }

    /// All who may not do everything, but for one.
    pub fn kept_out(&self, but: Option<NexusId>) -> Vec<NexusId> {
        let is_kept_out = |seat: &Seat| !(seat.rights.reads && seat.rights.writes);
        self.seats.iter().filter(|(id, seat)| Some(**id) != but && is_kept_out(seat)).map(|(id, _)| *id).collect()
    }

    /// Whether a command gets as far as being looked at. SAM-5, 5.3.3, has the order: resets, reservations, everything else.
    pub fn admit(&mut self, id: NexusId, command: Option<&Command>) -> Result<(), Response> {
        let inactive = match command {
            Some(command) if command.works_while_inactive() => None,
            _ => self.seats.get(&id).and_then(|seat| self.inactive(seat.nexus.port)),
        };
        let seat = self.seats.get_mut(&id).ok_or(Response::bare(Status::TaskAborted))?;
        let needs = command.map_or(Needs::Own, |command| command.needs);
        if needs == Needs::Nothing {
            return Ok(());
        }
        if let Some(at) = seat.attentions.iter().position(|code| code >> 8 == 0x29) {
            return Err(Sense::attention(seat.attentions.remove(at)).into());
        }
        if self.is_here && seat.rights.conflict(needs) {
            return Err(Response::bare(Status::ReservationConflict));
        }
        if !seat.attentions.is_empty() {
            return Err(Sense::attention(seat.attentions.remove(0)).into());
        }
        inactive.map_or(Ok(()), |code| Err(Sense::new(SenseKey::NotReady, code).into()))
    }

    pub fn conflicts(&self, id: NexusId, needs: Needs) -> bool {
        self.seats.get(&id).is_none_or(|seat| seat.rights.conflict(needs))
    }

    pub fn nexus(&self, id: NexusId) -> Option<&Nexus> {
        self.seats.get(&id).map(|seat| &seat.nexus)
    }

    pub fn ids_of(&self, nexuses: &[Nexus]) -> Vec<NexusId> {
        self.seats.iter().filter(|(_, seat)| nexuses.contains(&seat.nexus)).map(|(id, _)| *id).collect()
    }

    pub fn sessions_of(&self, initiator: &str) -> Vec<NexusId> {
        self.seats.iter().filter(|(_, seat)| seat.nexus.initiator.name == initiator).map(|(id, _)| *id).collect()
    }

    pub fn write_protection(&self) -> Option<u16> {
        if self.read_only {
            return Some(code::WRITE_PROTECTED);
        }
        self.modes.write_protected.then_some(code::LOGICAL_UNIT_SOFTWARE_WRITE_PROTECTED)
    }

    pub fn ports(&self) -> impl Iterator<Item = TargetPort> {
        self.identity.groups.iter().flat_map(|group| group.ports.iter().copied())
    }

    /// Why a port does not serve the medium (SPC-4, 5.15.2.4).
    fn inactive(&self, port: TargetPort) -> Option<u16> {
        match self.identity.groups.iter().find(|group| group.ports.contains(&port))?.access {
            Access::ActiveOptimized | Access::ActiveNonOptimized => None,
            Access::Standby => Some(code::TARGET_PORT_IN_STANDBY_STATE),
            Access::Unavailable => Some(code::TARGET_PORT_IN_UNAVAILABLE_STATE),
            Access::Transitioning => Some(code::ASYMMETRIC_ACCESS_STATE_TRANSITION),
        }
    }

    /// The oldest unit attention of a nexus, which has been told of it then.
    pub fn take_attention(&mut self, id: NexusId) -> Option<u16> {
        let attentions = &mut self.seats.get_mut(&id)?.attentions;
        (!attentions.is_empty()).then(|| attentions.remove(0))
    }

    /// A unit attention for all but one.
    pub fn tell_others(&mut self, but: Option<NexusId>, code: u16) {
        for (id, seat) in self.seats.iter_mut() {
            if Some(*id) != but {
                seat.attention(code);
            }
        }
    }

    pub fn tell(&mut self, id: NexusId, code: u16) {
        if let Some(seat) = self.seats.get_mut(&id) {
            seat.attention(code);
        }
    }
}

impl Seat {
    fn attention(&mut self, code: u16) {
        if !self.attentions.contains(&code) {
            self.attentions.push(code);
        }
    }
}
