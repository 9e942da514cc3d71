//! The numbers of the specifications, and this target's limits.

/// The most data of one command (MDTS), and of one H2CData PDU.
pub const TRANSFER_BYTES_MAX: usize = 1 << 20;
pub const IN_CAPSULE_BYTES_MAX: usize = 16 << 10;
pub const QUEUE_ENTRIES_MAX: u16 = 128;
/// A volume has one thread, so more queues would only cost sockets.
pub const IO_QUEUES_MAX: u16 = 4;
/// For one subsystem at one gateway.
pub const CONTROLLERS_MAX: u16 = 64;
/// For how long commands may fail with [`Status::ANA_TRANSITION`] (ANATT).
pub const ANA_TRANSITION_SECONDS: u8 = 10;

pub const VERSION: u32 = 0x0001_0400;
pub const NSID: u32 = 1;
pub const NSID_ALL: u32 = u32::MAX;
pub const ANA_GROUP: u32 = 1;

pub mod admin {
    pub const GET_LOG_PAGE: u8 = 0x02;
    pub const IDENTIFY: u8 = 0x06;
    pub const ABORT: u8 = 0x08;
    pub const SET_FEATURES: u8 = 0x09;
    pub const GET_FEATURES: u8 = 0x0a;
    pub const ASYNC_EVENT_REQUEST: u8 = 0x0c;
    pub const KEEP_ALIVE: u8 = 0x18;
}

pub mod fabrics {
    pub const OPCODE: u8 = 0x7f;
    pub const PROPERTY_SET: u8 = 0x00;
    pub const CONNECT: u8 = 0x01;
    pub const PROPERTY_GET: u8 = 0x04;
    pub const AUTHENTICATION_SEND: u8 = 0x05;
    pub const AUTHENTICATION_RECEIVE: u8 = 0x06;
}

pub mod nvm {
    pub const FLUSH: u8 = 0x00;
    pub const WRITE: u8 = 0x01;
    pub const READ: u8 = 0x02;
    pub const COMPARE: u8 = 0x05;
    pub const WRITE_ZEROES: u8 = 0x08;
    pub const DATASET_MANAGEMENT: u8 = 0x09;
    pub const RESERVATION_REGISTER: u8 = 0x0d;
    pub const RESERVATION_REPORT: u8 = 0x0e;
    pub const RESERVATION_ACQUIRE: u8 = 0x11;
    pub const RESERVATION_RELEASE: u8 = 0x15;
}

pub mod log {
    pub const ERRORS: u8 = 0x01;
    pub const HEALTH: u8 = 0x02;
    pub const FIRMWARE: u8 = 0x03;
    pub const CHANGED_NAMESPACES: u8 = 0x04;
    pub const COMMAND_EFFECTS: u8 = 0x05;
    pub const ANA: u8 = 0x0c;
    pub const DISCOVERY: u8 = 0x70;
    pub const RESERVATION_NOTIFICATION: u8 = 0x80;
}

/// The status field of a completion, without the phase bit: Do Not Retry, the code's type, and the code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status(pub u16);

const DO_NOT_RETRY: u16 = 0x4000;

impl Status {
    pub const SUCCESS: Status = Status(0);

    pub const TRANSIENT_TRANSPORT_ERROR: Status = Status(0x022);
    pub const NAMESPACE_NOT_READY: Status = Status(0x082);
    pub const CONTROLLER_BUSY: Status = Status(0x181);
    pub const ANA_TRANSITION: Status = Status(0x303);
    pub const FAILED_FUSED_COMMAND: Status = Status(0x009);

    pub const INVALID_OPCODE: Status = Status(DO_NOT_RETRY | 0x001);
    pub const INVALID_FIELD: Status = Status(DO_NOT_RETRY | 0x002);
    pub const INTERNAL_ERROR: Status = Status(DO_NOT_RETRY | 0x006);
    pub const MISSING_FUSED_COMMAND: Status = Status(DO_NOT_RETRY | 0x00a);
    pub const INVALID_NAMESPACE: Status = Status(DO_NOT_RETRY | 0x00b);
    pub const COMMAND_SEQUENCE_ERROR: Status = Status(DO_NOT_RETRY | 0x00c);
    pub const SGL_LENGTH_INVALID: Status = Status(DO_NOT_RETRY | 0x00f);
    pub const SGL_TYPE_INVALID: Status = Status(DO_NOT_RETRY | 0x011);
    pub const ATOMIC_WRITE_UNIT_EXCEEDED: Status = Status(DO_NOT_RETRY | 0x014);
    pub const SGL_OFFSET_INVALID: Status = Status(DO_NOT_RETRY | 0x016);
    pub const HOST_ID_INCONSISTENT: Status = Status(DO_NOT_RETRY | 0x018);
    pub const WRITE_PROTECTED: Status = Status(DO_NOT_RETRY | 0x020);
    pub const HOST_ID_NOT_INITIALIZED: Status = Status(DO_NOT_RETRY | 0x027);
    pub const LBA_OUT_OF_RANGE: Status = Status(DO_NOT_RETRY | 0x080);
    pub const CAPACITY_EXCEEDED: Status = Status(DO_NOT_RETRY | 0x081);
    pub const RESERVATION_CONFLICT: Status = Status(DO_NOT_RETRY | 0x083);
    pub const EVENT_LIMIT_EXCEEDED: Status = Status(DO_NOT_RETRY | 0x105);
    pub const FEATURE_NOT_SAVEABLE: Status = Status(DO_NOT_RETRY | 0x10d);
    pub const FEATURE_NOT_CHANGEABLE: Status = Status(DO_NOT_RETRY | 0x10e);
    pub const CONNECT_INCOMPATIBLE_FORMAT: Status = Status(DO_NOT_RETRY | 0x180);
    pub const CONNECT_INVALID_PARAMETERS: Status = Status(DO_NOT_RETRY | 0x182);
    pub const CONNECT_INVALID_HOST: Status = Status(DO_NOT_RETRY | 0x184);
    pub const AUTHENTICATION_REQUIRED: Status = Status(DO_NOT_RETRY | 0x191);
    pub const WRITE_FAULT: Status = Status(DO_NOT_RETRY | 0x280);
    pub const UNRECOVERED_READ_ERROR: Status = Status(DO_NOT_RETRY | 0x281);
    pub const COMPARE_FAILURE: Status = Status(DO_NOT_RETRY | 0x285);

    /// Linux gives a path up for good after a Connect that fails with Do Not Retry.
    pub const fn retryable(self) -> Status {
        Status(self.0 & !DO_NOT_RETRY)
    }
}
