//! Bytes of log entries and snapshots: an envelope {magic, version, CRC32C of the rest} around the payload.
//! The payload is in the [`tagged`] encoding. The positional formats of 0.1.0 are only read, in `released`.

pub(super) mod compact;
pub(super) mod fields;
pub(super) mod placement_v9;
mod released;
pub(super) mod volume;

use super::{ClusterState, Command};
use ashlar_types::Level;
use ashlar_types::tagged::{self, TaggedError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::convert::Infallible;

const COMMAND_MAGIC: [u8; 2] = *b"AC";
const COMMAND_VERSION: u16 = 13;
const SNAPSHOT_MAGIC: [u8; 2] = *b"AS";
const SNAPSHOT_VERSION: u16 = 12;
/// magic (2), version (2, LE), CRC32C of the payload (4, LE).
const ENVELOPE_BYTES: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("{what}: too short ({len} bytes)")]
    Short { what: &'static str, len: usize },
    #[error("{what}: wrong magic number")]
    Magic { what: &'static str },
    #[error("{what}: format version {found} is not supported; this binary supports {known}. Use a newer one")]
    Version { what: &'static str, found: u16, known: u16 },
    #[error("snapshot: the cluster is at {0}, which this binary does not support; use a newer one")]
    Level(Level),
    #[error("{what}: created by an older version; create it again with this binary")]
    Outdated { what: &'static str },
    #[error("{what}: checksum {found:08x}, expected {expected:08x}")]
    Checksum { what: &'static str, expected: u32, found: u32 },
    #[error("{what}: checksum is correct but the contents are not readable: {source}")]
    Contents { what: &'static str, source: postcard::DeserializerError<postcard::UnexpectedEnd, Infallible> },
    #[error("{what}: checksum is correct but the contents are not readable: {source}")]
    Tagged { what: &'static str, source: TaggedError },
    #[error("{what}: checksum is correct but the contents are inconsistent")]
    Contradiction { what: &'static str },
}

impl Command {
    pub fn encode(&self) -> Vec<u8> {
        seal_tagged(COMMAND_MAGIC, COMMAND_VERSION, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Command, FormatError> {
        let what = "log entry";
        match open(what, COMMAND_MAGIC, COMMAND_VERSION, bytes)? {
            (COMMAND_VERSION, payload) => {
                tagged::decode(payload).map_err(|source| FormatError::Tagged { what, source })
            }
            (version, payload) if released::COMMAND_VERSIONS.contains(&version) => released::read_command(payload),
            _ => Err(FormatError::Outdated { what }),
        }
    }
}

impl ClusterState {
    /// The whole state, for a Raft snapshot.
    pub fn encode(&self) -> Vec<u8> {
        seal_tagged(SNAPSHOT_MAGIC, SNAPSHOT_VERSION, self)
    }

    /// Like [`ClusterState::encode`]. A state that contradicts itself must not replace the log that could explain it.
    pub(crate) fn encode_checked(&self) -> Vec<u8> {
        self.assert_invariants();
        self.encode()
    }

    pub fn decode(bytes: &[u8]) -> Result<ClusterState, FormatError> {
        let what = "snapshot";
        let mut state = match open(what, SNAPSHOT_MAGIC, SNAPSHOT_VERSION, bytes)? {
            (SNAPSHOT_VERSION, payload) => ClusterState::decode_tagged(payload)?,
            (released::SNAPSHOT_VERSION, payload) => released::read_state(payload)?,
            _ => return Err(FormatError::Outdated { what }),
        };
        state.index_volumes();
        Ok(state)
    }

    fn decode_tagged(payload: &[u8]) -> Result<ClusterState, FormatError> {
        let state: ClusterState =
            tagged::decode(payload).map_err(|source| FormatError::Tagged { what: "snapshot", source })?;
        // Later levels keep the format version, and may not have used any of their fields yet.
        if state.level > Level::NEWEST {
            return Err(FormatError::Level(state.level));
        }
        Ok(state)
    }
}

pub(crate) fn seal(magic: [u8; 2], version: u16, value: &impl Serialize) -> Vec<u8> {
    let payload = postcard::to_vec(value).expect("maps, strings and numbers in memory always encode");
    fill_envelope(magic, version, [&[0; ENVELOPE_BYTES], &payload[..]].concat())
}

fn seal_tagged(magic: [u8; 2], version: u16, value: &impl Serialize) -> Vec<u8> {
    fill_envelope(magic, version, tagged::append(vec![0; ENVELOPE_BYTES], value))
}

/// `bytes` is room for the envelope, followed by the payload.
fn fill_envelope(magic: [u8; 2], version: u16, mut bytes: Vec<u8>) -> Vec<u8> {
    let (head, payload) = bytes.split_at_mut(ENVELOPE_BYTES);
    head[..2].copy_from_slice(&magic);
    head[2..4].copy_from_slice(&version.to_le_bytes());
    head[4..].copy_from_slice(&crc32c::crc32c(payload).to_le_bytes());
    bytes
}

/// The version, which is known, and the payload, which is whole.
pub(crate) fn open<'a>(
    what: &'static str,
    magic: [u8; 2],
    known: u16,
    bytes: &'a [u8],
) -> Result<(u16, &'a [u8]), FormatError> {
    let Some(([m0, m1, v0, v1, c0, c1, c2, c3], payload)) = bytes.split_first_chunk::<ENVELOPE_BYTES>() else {
        return Err(FormatError::Short { what, len: bytes.len() });
    };
    if [*m0, *m1] != magic {
        return Err(FormatError::Magic { what });
    }
    let version = u16::from_le_bytes([*v0, *v1]);
    if !(1..=known).contains(&version) {
        return Err(FormatError::Version { what, found: version, known });
    }
    let expected = u32::from_le_bytes([*c0, *c1, *c2, *c3]);
    let found = crc32c::crc32c(payload);
    if found != expected {
        return Err(FormatError::Checksum { what, expected, found });
    }
    Ok((version, payload))
}

pub(crate) fn contents<T: DeserializeOwned>(what: &'static str, payload: &[u8]) -> Result<T, FormatError> {
    postcard::from_bytes(payload).map_err(|source| FormatError::Contents { what, source })
}
