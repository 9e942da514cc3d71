//! Checks the headers of the PDUs that a host sends.

use super::command::Fields;
use super::spec::{IN_CAPSULE_BYTES_MAX, TRANSFER_BYTES_MAX};
use ashlar_types::Crc;

pub const IC_REQ: u8 = 0;
pub const IC_RESP: u8 = 1;
pub const H2C_TERM_REQ: u8 = 2;
pub const C2H_TERM_REQ: u8 = 3;
pub const CAPSULE_CMD: u8 = 4;
pub const CAPSULE_RESP: u8 = 5;
pub const H2C_DATA: u8 = 6;
pub const C2H_DATA: u8 = 7;
pub const R2T: u8 = 9;

pub const HEADER_DIGEST: u8 = 1;
pub const DATA_DIGEST: u8 = 2;
pub const LAST_PDU: u8 = 4;

pub const IC_BYTES: usize = 128;
pub const DIGEST_BYTES: usize = 4;

/// An error that ends the connection with a C2HTermReq.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fatal {
    #[error("a PDU has an invalid header field at offset {0}")]
    HeaderField(u32),
    #[error("a PDU is out of sequence")]
    Sequence,
    #[error("a PDU has the wrong header digest {0:#010x}")]
    HeaderDigest(u32),
    #[error("a PDU has data outside the requested range")]
    OutOfRange,
    #[error("a PDU has more data than is allowed")]
    LimitExceeded,
    #[error("the parameter at offset {0} of the connection request is not supported")]
    Unsupported(u32),
}

impl Fatal {
    /// The fields FES and FEI.
    pub fn status(self) -> (u16, u32) {
        match self {
            Fatal::HeaderField(offset) => (1, offset),
            Fatal::Sequence => (2, 0),
            Fatal::HeaderDigest(digest) => (3, digest),
            Fatal::OutOfRange => (4, 0),
            Fatal::LimitExceeded => (5, 0),
            Fatal::Unsupported(offset) => (6, offset),
        }
    }
}

/// What ICReq and ICResp negotiate.
#[derive(Clone, Copy, Debug, Default)]
pub struct Parameters {
    /// [`HEADER_DIGEST`] and [`DATA_DIGEST`].
    pub digests: u8,
    /// The alignment of data that the host wants, in dwords less one.
    pub hpda: u8,
}

impl Parameters {
    pub fn parse(request: &[u8]) -> Result<Parameters, Fatal> {
        match (request.u16_at(8), request[10]) {
            (1.., _) => Err(Fatal::Unsupported(8)),
            (_, 32..) => Err(Fatal::HeaderField(10)),
            (_, hpda) => Ok(Parameters { digests: request[11] & (HEADER_DIGEST | DATA_DIGEST), hpda }),
        }
    }

    pub fn digest_bytes(self, digest: u8) -> usize {
        if self.digests & digest == 0 { 0 } else { DIGEST_BYTES }
    }
}

#[derive(Debug)]
pub struct Header {
    pub kind: u8,
    pub total_bytes: usize,
    /// Where the data is in the PDU. What follows it is the data digest.
    pub data: std::ops::Range<usize>,
}

impl Header {
    /// Returns `None` until the whole header has arrived. `parameters` is `None` before the ICReq.
    pub fn parse(input: &[u8], parameters: Option<Parameters>) -> Result<Option<Header>, Fatal> {
        let &[kind, flags, hlen, pdo, _, _, _, _, ..] = input else { return Ok(None) };
        let (header_bytes, data_max) = match (kind, parameters) {
            (IC_REQ, None) => (IC_BYTES, 0),
            (CAPSULE_CMD, Some(_)) => (72, IN_CAPSULE_BYTES_MAX),
            (H2C_DATA, Some(_)) => (24, TRANSFER_BYTES_MAX),
            (IC_REQ | CAPSULE_CMD | H2C_DATA, _) => return Err(Fatal::Sequence),
            _ => return Err(Fatal::HeaderField(0)),
        };
        let parameters = parameters.unwrap_or_default();
        if usize::from(hlen) != header_bytes {
            return Err(Fatal::HeaderField(2));
        }
        if (flags ^ parameters.digests) & HEADER_DIGEST != 0 {
            return Err(Fatal::HeaderField(1));
        }
        let header_end = header_bytes + parameters.digest_bytes(HEADER_DIGEST);
        if input.len() < header_end {
            return Ok(None);
        }
        if header_end > header_bytes && input.u32_at(header_bytes) != Crc::of(&input[..header_bytes]).0 {
            return Err(Fatal::HeaderDigest(input.u32_at(header_bytes)));
        }
        let total_bytes = input.u32_at(4) as usize;
        if total_bytes == header_end && kind != H2C_DATA {
            return Ok(Some(Header { kind, total_bytes, data: total_bytes..total_bytes }));
        }
        let data = usize::from(pdo)..total_bytes.saturating_sub(parameters.digest_bytes(DATA_DIGEST));
        if kind == IC_REQ || total_bytes <= header_end || data.is_empty() {
            Err(Fatal::HeaderField(4))
        } else if data.start < header_end || data.start % 4 != 0 {
            Err(Fatal::HeaderField(3))
        } else if (flags ^ parameters.digests) & DATA_DIGEST != 0 {
            Err(Fatal::HeaderField(1))
        } else if data.len() > data_max {
            Err(Fatal::LimitExceeded)
        } else {
            Ok(Some(Header { kind, total_bytes, data }))
        }
    }

    pub fn is_data_intact(&self, pdu: &[u8]) -> bool {
        self.data.end == self.total_bytes || pdu.u32_at(self.data.end) == Crc::of(&pdu[self.data.clone()]).0
    }
}
