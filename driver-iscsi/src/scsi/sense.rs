//! Why a command was refused or failed, and the bytes that say so (SPC-4, 4.5).

use super::limits::THRESHOLD_AT;

/// SPC-4, table 48.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SenseKey {
    NoSense = 0x0,
    NotReady = 0x2,
    MediumError = 0x3,
    HardwareError = 0x4,
    IllegalRequest = 0x5,
    UnitAttention = 0x6,
    DataProtect = 0x7,
    CopyAborted = 0xa,
    AbortedCommand = 0xb,
    Miscompare = 0xe,
}

/// Additional sense codes and their qualifiers, `ASC << 8 | ASCQ` (SPC-4, annex F).
pub mod code {
    pub const NO_ADDITIONAL_SENSE: u16 = 0x0000;
    pub const OPERATION_IN_PROGRESS: u16 = 0x0016;
    pub const LOGICAL_UNIT_NOT_READY: u16 = 0x0400;
    pub const ASYMMETRIC_ACCESS_STATE_TRANSITION: u16 = 0x040a;
    pub const TARGET_PORT_IN_STANDBY_STATE: u16 = 0x040b;
    pub const TARGET_PORT_IN_UNAVAILABLE_STATE: u16 = 0x040c;
    pub const LOGICAL_UNIT_COMMUNICATION_FAILURE: u16 = 0x0800;
    pub const UNREACHABLE_COPY_TARGET: u16 = 0x0804;
    pub const THIRD_PARTY_DEVICE_FAILURE: u16 = 0x0d01;
    pub const COPY_TARGET_DEVICE_NOT_REACHABLE: u16 = 0x0d02;
    pub const INVALID_FIELD_IN_COMMAND_INFORMATION_UNIT: u16 = 0x0e03;
    pub const UNRECOVERED_READ_ERROR: u16 = 0x1100;
    pub const PARAMETER_LIST_LENGTH_ERROR: u16 = 0x1a00;
    pub const MISCOMPARE_DURING_VERIFY: u16 = 0x1d00;
    pub const INVALID_COMMAND_OPERATION_CODE: u16 = 0x2000;
    pub const LBA_OUT_OF_RANGE: u16 = 0x2100;
    pub const INVALID_FIELD_IN_CDB: u16 = 0x2400;
    pub const LOGICAL_UNIT_NOT_SUPPORTED: u16 = 0x2500;
    pub const INVALID_FIELD_IN_PARAMETER_LIST: u16 = 0x2600;
    pub const INVALID_RELEASE_OF_PERSISTENT_RESERVATION: u16 = 0x2604;
    pub const TOO_MANY_TARGET_DESCRIPTORS: u16 = 0x2606;
    pub const UNSUPPORTED_TARGET_DESCRIPTOR_TYPE: u16 = 0x2607;
    pub const TOO_MANY_SEGMENT_DESCRIPTORS: u16 = 0x2608;
    pub const UNSUPPORTED_SEGMENT_DESCRIPTOR_TYPE: u16 = 0x2609;
    pub const WRITE_PROTECTED: u16 = 0x2700;
    pub const LOGICAL_UNIT_SOFTWARE_WRITE_PROTECTED: u16 = 0x2702;
    pub const SPACE_ALLOCATION_FAILED_WRITE_PROTECT: u16 = 0x2707;
    pub const POWER_ON_RESET_OR_BUS_DEVICE_RESET: u16 = 0x2900;
    pub const BUS_DEVICE_RESET_FUNCTION_OCCURRED: u16 = 0x2903;
    pub const MODE_PARAMETERS_CHANGED: u16 = 0x2a01;
    pub const RESERVATIONS_PREEMPTED: u16 = 0x2a03;
    pub const RESERVATIONS_RELEASED: u16 = 0x2a04;
    pub const REGISTRATIONS_PREEMPTED: u16 = 0x2a05;
    pub const ASYMMETRIC_ACCESS_STATE_CHANGED: u16 = 0x2a06;
    pub const CAPACITY_DATA_HAS_CHANGED: u16 = 0x2a09;
    pub const COMMANDS_CLEARED_BY_ANOTHER_INITIATOR: u16 = 0x2f00;
    pub const COMMANDS_CLEARED_BY_DEVICE_SERVER: u16 = 0x2f02;
    pub const THIN_PROVISIONING_SOFT_THRESHOLD_REACHED: u16 = 0x3807;
    pub const SAVING_PARAMETERS_NOT_SUPPORTED: u16 = 0x3900;
    pub const INSUFFICIENT_REGISTRATION_RESOURCES: u16 = 0x5504;
}

/// Which byte, and where known which bit of it, was wrong: of the CDB or of the data that came with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    Cdb { byte: u16, bit: Option<u8> },
    Parameter { byte: u16, bit: Option<u8> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sense {
    pub key: SenseKey,
    /// See [`code`].
    pub code: u16,
    /// What it means depends on the command; mostly a logical block address.
    pub information: Option<u64>,
    pub field: Option<Field>,
    /// Of a copy: the segment at which it failed.
    pub segment: Option<u16>,
    /// Whether the initiators want descriptors (D_SENSE of the control mode page). Set by the unit when the command ends.
    pub in_descriptors: bool,
}

impl Sense {
    pub const fn new(key: SenseKey, code: u16) -> Sense {
        Sense { key, code, information: None, field: None, segment: None, in_descriptors: false }
    }

    /// A unit attention. That of a threshold says where the Logical Block Provisioning page has it (SBC-4, 4.7.3.7.6).
    pub fn attention(code: u16) -> Sense {
        let is_threshold = code == code::THIN_PROVISIONING_SOFT_THRESHOLD_REACHED;
        let information = is_threshold.then_some(u64::from(THRESHOLD_AT));
        Sense { information, ..Sense::new(SenseKey::UnitAttention, code) }
    }

    /// INVALID FIELD IN CDB. `bit`: the highest one of the field.
    pub const fn cdb(byte: u16, bit: u8) -> Sense {
        let field = Some(Field::Cdb { byte, bit: Some(bit) });
        Sense { field, ..Sense::new(SenseKey::IllegalRequest, code::INVALID_FIELD_IN_CDB) }
    }

    /// INVALID FIELD IN PARAMETER LIST
    pub const fn parameter(byte: u16) -> Sense {
        let field = Some(Field::Parameter { byte, bit: None });
        Sense { field, ..Sense::new(SenseKey::IllegalRequest, code::INVALID_FIELD_IN_PARAMETER_LIST) }
    }

    /// PARAMETER LIST LENGTH ERROR
    pub const fn too_short() -> Sense {
        Sense::new(SenseKey::IllegalRequest, code::PARAMETER_LIST_LENGTH_ERROR)
    }

    /// More or less data than the CDB speaks of, where that can't be right.
    pub const fn wrong_length() -> Sense {
        Sense::new(SenseKey::IllegalRequest, code::INVALID_FIELD_IN_COMMAND_INFORMATION_UNIT)
    }

    /// The sense data as they are sent.
    pub fn encode(&self) -> Vec<u8> {
        if self.in_descriptors { self.descriptors() } else { self.fixed() }
    }

    /// SPC-4, 4.5.3
    fn fixed(&self) -> Vec<u8> {
        let mut bytes = vec![0; 18];
        bytes[0] = 0x70;
        bytes[2] = self.key as u8;
        // A value that doesn't fit is not valid here.
        if let Some(information) = self.information.and_then(|value| u32::try_from(value).ok()) {
            bytes[0] |= 0x80;
            bytes[3..7].copy_from_slice(&information.to_be_bytes());
        }
        bytes[7] = 10;
        if let Some(segment) = self.segment {
            bytes[10..12].copy_from_slice(&segment.to_be_bytes());
        }
        bytes[12..14].copy_from_slice(&self.code.to_be_bytes());
        if let Some(field) = self.field {
            bytes[15..18].copy_from_slice(&field.pointer());
        }
        bytes
    }

    /// SPC-4, 4.5.2
    fn descriptors(&self) -> Vec<u8> {
        let mut bytes = vec![0x72, self.key as u8, 0, 0, 0, 0, 0, 0];
        bytes[2..4].copy_from_slice(&self.code.to_be_bytes());
        if let Some(information) = self.information {
            bytes.extend_from_slice(&[0x00, 0x0a, 0x80, 0]);
            bytes.extend_from_slice(&information.to_be_bytes());
        }
        if let Some(segment) = self.segment {
            let [high, low] = segment.to_be_bytes();
            bytes.extend_from_slice(&[0x01, 0x0a, 0, 0, 0, 0, high, low, 0, 0, 0, 0]);
        }
        if let Some(field) = self.field {
            bytes.extend_from_slice(&[0x02, 0x06, 0, 0]);
            bytes.extend_from_slice(&field.pointer());
            bytes.push(0);
        }
        bytes[7] = (bytes.len() - 8) as u8;
        bytes
    }
}

impl Field {
    /// SPC-4, 4.5.2.4.2
    fn pointer(self) -> [u8; 3] {
        const SKSV: u8 = 0x80;
        const IN_CDB: u8 = 0x40;
        const BIT_POINTER_VALID: u8 = 0x08;
        let (place, byte, bit) = match self {
            Field::Cdb { byte, bit } => (IN_CDB, byte, bit),
            Field::Parameter { byte, bit } => (0, byte, bit),
        };
        let [high, low] = byte.to_be_bytes();
        [SKSV | place | bit.map_or(0, |bit| BIT_POINTER_VALID | bit), high, low]
    }
}
