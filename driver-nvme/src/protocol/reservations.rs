//! The reservations of a namespace (NVMe 1.4, 8.8). The cluster stores them as JSON, so they always persist.

use super::command::{Command, Fields, Reply};
use super::connect::HostId;
use super::spec::Status;
use super::spec::nvm::{RESERVATION_ACQUIRE, RESERVATION_REGISTER, RESERVATION_RELEASE};
use ReservationKind::*;
use serde::{Deserialize, Serialize};
use std::fmt;

/// So many fit into a record, whatever their names.
const REGISTRANTS_MAX: usize = 128;
const IGNORE_KEY: u8 = 1 << 3;
const REPORT_ENTRY_BYTES: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservations {
    /// Rises with every stored change.
    pub revision: u64,
    /// The counter that hosts see.
    pub generation: u32,
    pub kind: Option<ReservationKind>,
    /// `None` also for the kinds that all registrants hold.
    pub holder: Option<HostId>,
    pub registrants: Vec<Registrant>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registrant {
    pub host: HostId,
    pub nqn: String,
    pub key: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReservationKind {
    WriteExclusive = 1,
    ExclusiveAccess,
    WriteExclusiveRegistrantsOnly,
    ExclusiveAccessRegistrantsOnly,
    WriteExclusiveAllRegistrants,
    ExclusiveAccessAllRegistrants,
}

const KINDS: [(ReservationKind, &str); 6] = [
    (WriteExclusive, "write exclusive"),
    (ExclusiveAccess, "exclusive access"),
    (WriteExclusiveRegistrantsOnly, "write exclusive, registrants only"),
    (ExclusiveAccessRegistrantsOnly, "exclusive access, registrants only"),
    (WriteExclusiveAllRegistrants, "write exclusive, all registrants"),
    (ExclusiveAccessAllRegistrants, "exclusive access, all registrants"),
];

impl ReservationKind {
    fn admits_registrants(self) -> bool {
        !matches!(self, WriteExclusive | ExclusiveAccess)
    }

    fn is_held_by_all(self) -> bool {
        matches!(self, WriteExclusiveAllRegistrants | ExclusiveAccessAllRegistrants)
    }

    fn lets_all_read(self) -> bool {
        matches!(self, WriteExclusive | WriteExclusiveRegistrantsOnly | WriteExclusiveAllRegistrants)
    }
}

impl fmt::Display for ReservationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(KINDS[*self as usize - 1].1)
    }
}

/// The types of the Reservation Notification log page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    RegistrationPreempted = 1,
    ReservationReleased,
    ReservationPreempted,
}

impl Reservations {
    fn key_of(&self, host: HostId) -> Option<u64> {
        self.registrants.iter().find(|it| it.host == host).map(|it| it.key)
    }

    pub fn holds(&self, host: HostId) -> bool {
        self.holder == Some(host)
            || (self.kind.is_some_and(|kind| kind.is_held_by_all()) && self.key_of(host).is_some())
    }

    pub(super) fn permits(&self, host: HostId, is_write: bool) -> bool {
        self.kind.is_none_or(|kind| {
            self.holder == Some(host)
                || (kind.lets_all_read() && !is_write)
                || (kind.admits_registrants() && self.key_of(host).is_some())
        })
    }

    /// Returns the state after a Register, Acquire or Release command.
    pub(super) fn after(&self, command: &Command, host: HostId, nqn: &str) -> Result<Reservations, Status> {
        let (opcode, action, ignores_key) =
            (command.opcode(), command.entry[40] & 7, command.entry[40] & IGNORE_KEY != 0);
        command.expect_bytes(if opcode == RESERVATION_RELEASE { 8 } else { 16 })?;
        if host == HostId::default() {
            return Err(Status::HOST_ID_NOT_INITIALIZED);
        }
        if action > 2 || (opcode, action) == (RESERVATION_RELEASE, 2) || (ignores_key && opcode != RESERVATION_REGISTER)
        {
            return Err(Status::INVALID_FIELD);
        }
        let has_key = self.key_of(host).is_some_and(|key| ignores_key || key == command.data.u64_at(0));
        let kind =
            KINDS.get(usize::from(command.entry[41]).wrapping_sub(1)).map(|it| it.0).ok_or(Status::INVALID_FIELD);
        let second_key = || command.data.u64_at(8);
        let mut next = Reservations { revision: self.revision + 1, ..self.clone() };
        match (opcode, action) {
            (RESERVATION_REGISTER, 0) => next.register(Registrant { host, nqn: nqn.to_owned(), key: second_key() })?,
            _ if !has_key => return Err(Status::RESERVATION_CONFLICT),
            (RESERVATION_REGISTER, 1) => next.unregister(|it| it.host == host),
            (RESERVATION_REGISTER, _) => {
                next.registrants.iter_mut().filter(|it| it.host == host).for_each(|it| it.key = second_key());
            }
            (RESERVATION_ACQUIRE, 0) if self.kind.is_none() => next.reserve(host, kind?),
            (RESERVATION_ACQUIRE, 0) if self.kind == Some(kind?) && self.holds(host) => {}
            (RESERVATION_ACQUIRE, 0) => return Err(Status::RESERVATION_CONFLICT),
            (RESERVATION_ACQUIRE, _) => next.preempt(host, second_key(), kind?)?,
            (_, 0) if !self.holds(host) => {}
            (_, 0) if self.kind == Some(kind?) => (next.kind, next.holder) = (None, None),
            (_, 0) => return Err(Status::INVALID_FIELD),
            _ => next.unregister(|_| true),
        }
        if opcode == RESERVATION_REGISTER || action != 0 {
            next.generation = next.generation.wrapping_add(1);
        }
        Ok(next)
    }

    fn register(&mut self, registrant: Registrant) -> Result<(), Status> {
        match self.key_of(registrant.host) {
            Some(key) if key == registrant.key => {}
            Some(_) => return Err(Status::RESERVATION_CONFLICT),
            None if self.registrants.len() >= REGISTRANTS_MAX => return Err(Status::INTERNAL_ERROR),
            None => self.registrants.push(registrant),
        }
        Ok(())
    }

    fn unregister(&mut self, is_removed: impl Fn(&Registrant) -> bool) {
        self.registrants.retain(|it| !is_removed(it));
        if !self.registrants.iter().any(|it| self.holds(it.host)) {
            (self.kind, self.holder) = (None, None);
        }
    }

    fn reserve(&mut self, host: HostId, kind: ReservationKind) {
        (self.kind, self.holder) = (Some(kind), (!kind.is_held_by_all()).then_some(host));
    }

    fn preempt(&mut self, host: HostId, key: u64, kind: ReservationKind) -> Result<(), Status> {
        let preempts_all = key == 0 && self.kind.is_some_and(|kind| kind.is_held_by_all());
        if preempts_all || self.holder.and_then(|holder| self.key_of(holder)) == Some(key) {
            self.unregister(|it| it.host != host && (preempts_all || it.key == key));
            self.reserve(host, kind);
        } else if key == 0 && self.kind.is_some() {
            return Err(Status::INVALID_FIELD);
        } else if self.registrants.iter().any(|it| it.key == key) {
            self.unregister(|it| it.key == key);
        } else {
            return Err(Status::RESERVATION_CONFLICT);
        }
        Ok(())
    }

    /// What `host` is told when another host's command with this opcode has led to `next`.
    pub(super) fn notice(&self, next: &Reservations, opcode: u8, host: HostId) -> Option<Notice> {
        self.key_of(host)?;
        match (next.key_of(host), self.kind) {
            (None, _) if opcode == RESERVATION_RELEASE => Some(Notice::ReservationPreempted),
            (None, _) => Some(Notice::RegistrationPreempted),
            (_, Some(kind)) if next.kind != self.kind && (kind.admits_registrants() || next.kind.is_some()) => {
                Some(Notice::ReservationReleased)
            }
            _ => None,
        }
    }

    pub(super) fn report(
        &self,
        command: &Command,
        controller_of: impl Fn(HostId) -> Option<u16>,
    ) -> Result<Reply, Status> {
        command.expect_bytes(4 * (u64::from(command.dword(10)) + 1))?;
        if command.dword(11) & 1 == 0 {
            return Err(Status::HOST_ID_INCONSISTENT);
        }
        let mut page = vec![0; REPORT_ENTRY_BYTES * (1 + self.registrants.len())];
        page.set(0, self.generation.to_le_bytes());
        page[4] = self.kind.map_or(0, |kind| kind as u8);
        page.set(5, (self.registrants.len() as u16).to_le_bytes());
        page[9] = 1; // PTPLS
        for (registrant, entry) in self.registrants.iter().zip(page.chunks_mut(REPORT_ENTRY_BYTES).skip(1)) {
            entry.set(0, controller_of(registrant.host).unwrap_or(u16::MAX).to_le_bytes());
            entry[2] = self.holds(registrant.host).into();
            entry.set(8, registrant.key.to_le_bytes());
            entry.set(16, registrant.host.0);
        }
        Ok(Reply::page(command, page))
    }
}
