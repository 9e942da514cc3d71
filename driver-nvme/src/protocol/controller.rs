//! One host's association with a subsystem: its properties, features and timers.

use super::command::{Command, Fields, Reply, Request};
use super::connect::{Connect, HostId};
use super::events::{Event, Events};
use super::reservations::Notice;
use super::spec::{IO_QUEUES_MAX, QUEUE_ENTRIES_MAX, Status, VERSION};
use super::subsystem::QueueId;
use ashlar_types::nvme::HostKeys;
use std::collections::{BTreeMap, VecDeque};

// The offsets of the properties.
const CAP: u32 = 0x00;
const VS: u32 = 0x08;
const CC: u32 = 0x14;
const CSTS: u32 = 0x1c;

/// The queue size, contiguous queues, a timeout of 15 s, and the NVM command set.
const CAPABILITIES: u64 = (QUEUE_ENTRIES_MAX as u64 - 1) | 1 << 16 | 30 << 24 | 1 << 37;
const CC_ENABLE: u32 = 1;
/// The command set, the page size and the arbitration mechanism, of which only the first values exist.
const CC_SELECTIONS: u32 = 0x3ff0;
const CC_SHUTDOWN: u32 = 0xc000;
const CSTS_SHUTDOWN_COMPLETE: u64 = 8;

// Features.
const NUMBER_OF_QUEUES: u8 = 0x07;
const EVENT_CONFIGURATION: u8 = 0x0b;
const KEEP_ALIVE_TIMER: u8 = 0x0f;
const HOST_IDENTIFIER: u8 = 0x81;
const RESERVATION_MASK: u8 = 0x82;
const RESERVATION_PERSISTENCE: u8 = 0x83;
/// Arbitration, power management, temperature threshold, error recovery and write atomicity are mandatory, and zero.
const FIXED_FEATURES: [u8; 5] = [0x01, 0x02, 0x04, 0x05, 0x0a];

const NOTICES_MAX: usize = 64;

/// Whether a controller's commands may reach the volume. `subsystem/fence.rs` has the rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Standby,
    /// It becomes active when its host answers an event.
    Challenged {
        is_sent: bool,
    },
    Active,
}

#[derive(Debug, Default)]
pub struct Controller {
    pub host: String,
    pub host_id: HostId,
    /// What the host had to prove.
    pub keys: HostKeys,
    /// By QID. The admin queue is always there.
    pub queues: BTreeMap<u16, QueueId>,
    configuration: u32,
    pub keep_alive_ms: u32,
    pub silent_seconds: u32,

    pub role: Role,
    /// The age of an unanswered challenge. It outlasts the role, or an abandoned controller could keep taking the volume.
    pub challenge_seconds: Option<u32>,
    /// The commands that wait for the role `Active`.
    pub held: Vec<(QueueId, Request)>,
    pub is_optimized: bool,
    /// The last ANA log that the host has read called this path optimized.
    pub was_reported_optimized: bool,
    /// For how long that has been wrong.
    pub transition_seconds: u8,
    /// The number of changes to the ANA log or the discovery log.
    pub log_changes: u64,

    pub events: Events,
    pub event_request: Option<Request>,
    /// The host has sent more event requests than it may, so a new one proves nothing.
    pub ignores_event_limit: bool,
    pub has_namespace_changed: bool,
    /// With their serial numbers.
    pub notices: VecDeque<(u64, Notice)>,
    notice_count: u64,
    notice_mask: u32,
}

impl Controller {
    pub fn new(connect: &Connect, keys: HostKeys) -> Controller {
        let (host, host_id, keep_alive_ms) = (connect.host.clone(), connect.host_id(), connect.keep_alive_ms());
        Controller { host, host_id, keys, keep_alive_ms, ..Controller::default() }
    }

    pub fn is_enabled(&self) -> bool {
        self.configuration & CC_ENABLE != 0
    }

    pub fn get_property(&self, command: &Command) -> Result<Reply, Status> {
        let shutdown = if self.configuration & CC_SHUTDOWN == 0 { 0 } else { CSTS_SHUTDOWN_COMPLETE };
        Ok(Reply::result(match (command.dword(11), command.entry[40] & 7) {
            (CAP, 1) => CAPABILITIES,
            (VS, 0) => VERSION.into(),
            (CC, 0) => self.configuration.into(),
            (CSTS, 0) => u64::from(self.is_enabled()) | shutdown,
            _ => return Err(Status::INVALID_FIELD),
        }))
    }

    pub fn set_property(&mut self, command: &Command) -> Status {
        if (command.dword(11), command.entry[40] & 7, command.dword(12) & CC_SELECTIONS) != (CC, 0, 0) {
            return Status::INVALID_FIELD;
        }
        self.configuration = command.dword(12);
        Status::SUCCESS
    }

    pub fn get_feature(&self, command: &Command) -> Result<Reply, Status> {
        let value = match command.entry[40] {
            _ if command.entry[41] & 7 != 0 => return Err(Status::INVALID_FIELD),
            HOST_IDENTIFIER if command.dword(11) & 1 == 1 => {
                command.expect_bytes(16)?;
                return Ok(Reply::page(command, self.host_id.0.into()));
            }
            feature => self.feature(feature)?,
        };
        command.expect_bytes(0)?;
        Ok(Reply::result(value.into()))
    }

    fn feature(&self, feature: u8) -> Result<u32, Status> {
        match feature {
            NUMBER_OF_QUEUES => Ok(u32::from(IO_QUEUES_MAX - 1) * 0x1_0001),
            EVENT_CONFIGURATION => Ok(self.events.configuration),
            KEEP_ALIVE_TIMER => Ok(self.keep_alive_ms),
            RESERVATION_MASK => Ok(self.notice_mask),
            RESERVATION_PERSISTENCE => Ok(1),
            _ if FIXED_FEATURES.contains(&feature) => Ok(0),
            _ => Err(Status::INVALID_FIELD),
        }
    }

    pub fn set_feature(&mut self, command: &Command) -> Result<Reply, Status> {
        let (feature, value) = (command.entry[40], command.dword(11));
        match feature {
            _ if command.dword(10) >> 31 == 1 => return Err(Status::FEATURE_NOT_SAVEABLE),
            NUMBER_OF_QUEUES if [44, 46].map(|at| command.entry.u16_at(at)).contains(&u16::MAX) => {
                return Err(Status::INVALID_FIELD);
            }
            NUMBER_OF_QUEUES if self.queues.len() == 1 => {}
            NUMBER_OF_QUEUES | HOST_IDENTIFIER => return Err(Status::COMMAND_SEQUENCE_ERROR),
            EVENT_CONFIGURATION => self.events.configuration = value,
            KEEP_ALIVE_TIMER => self.keep_alive_ms = value,
            RESERVATION_MASK => self.notice_mask = value,
            _ if self.feature(feature)? == value => {}
            _ => return Err(Status::FEATURE_NOT_CHANGEABLE),
        }
        Ok(Reply::result(self.feature(feature)?.into()))
    }

    pub fn notify(&mut self, notice: Notice) {
        if self.notice_mask & 1 << notice as u8 != 0 {
            return;
        }
        // A gap in the serial numbers tells the host that notices were lost.
        self.notice_count += 1;
        self.notices.truncate(NOTICES_MAX - 1);
        self.notices.push_back((self.notice_count, notice));
        self.events.raise(Event::Reservation);
    }
}
