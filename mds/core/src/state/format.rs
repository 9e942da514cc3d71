//! Bytes of log entries and snapshots: an envelope {magic, version, CRC32C of the rest} around postcard.
//! Versioned by the envelope: a change of any type inside is a new version here, and the golden bytes of the old one stay
//! readable. See conventions §3.

mod command_v2;
mod command_v3;
mod command_v4;
pub(super) mod placement_v9;
mod snapshot_v1;
mod snapshot_v2;
mod snapshot_v3;
mod snapshot_v4;
mod snapshot_v5;
mod snapshot_v6;
mod snapshot_v7;

use super::{ClusterState, Command, History, Level2, Level3};
use ashlar_types::control::ControlRequest;
use ashlar_types::layout::FailureDomain;
use ashlar_types::{Level, PgId};
use serde::Serialize;
use serde::de::DeserializeOwned;

const COMMAND_MAGIC: [u8; 2] = *b"AC";
/// 2: scrubs. Requests were added behind those of version 1, whose bytes mean the same. 3: snapshots, and names of disks.
/// 4: clones, and snapshots that are deleted. 5: snapshot groups, reservations, and limits of pools. 6: jobs and the bin, 7: wipes and disk modes, 8: records
/// and volumes that wipe as they free, 9: attachments that move, 10: members of PGs that move, 11 to 13: what levels 2, 3 and 5 have,
/// all behind what there was, whose bytes mean the same.
const COMMAND_VERSION: u16 = 13;
const COMMAND_VERSION_OF_LEVEL_3: u16 = 12;
const COMMAND_VERSION_OF_LEVEL_2: u16 = 11;
const COMMAND_VERSION_OF_LEVEL_1: u16 = 10;
const SNAPSHOT_MAGIC: [u8; 2] = *b"AS";
/// 2: layers are a tree, and snapshots. 3: clones, deleted volumes that are kept for them, and merges. 4: snapshot groups,
/// reservations, and limits of pools. 5: jobs, and the bin. 6: wipes and disk modes. 7: records, and
/// volumes that wipe as they free. 8: where OSDs stand, and members of PGs that come and go. 9: version 8, and behind it what level 2 has.
/// 10: version 9, and behind it what level 3 has. 11: version 10, and behind it the PGs that are salvaged.
/// 12: version 11, and behind it the eras and the marks of disks.
const SNAPSHOT_VERSION: u16 = 12;
const SNAPSHOT_VERSION_OF_LEVEL_4: u16 = 11;
const SNAPSHOT_VERSION_OF_LEVEL_3: u16 = 10;
const SNAPSHOT_VERSION_OF_LEVEL_2: u16 = 9;
const SNAPSHOT_VERSION_OF_LEVEL_1: u16 = 8;
/// magic (2), version (2, LE), CRC32C of the payload (4, LE).
const ENVELOPE_BYTES: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("{what}: {len} bytes are too few")]
    Short { what: &'static str, len: usize },
    #[error("{what}: does not begin with its magic")]
    Magic { what: &'static str },
    #[error("{what}: format version {found} is not known here; this program knows {known}. Use a newer one")]
    Version { what: &'static str, found: u16, known: u16 },
    #[error("{what}: an older program has made it; make it again with this one")]
    Outdated { what: &'static str },
    #[error("{what}: checksum {found:08x}, expected {expected:08x}")]
    Checksum { what: &'static str, expected: u32, found: u32 },
    #[error("{what}: checksum is right but the contents are not readable: {source}")]
    Contents { what: &'static str, source: postcard::Error },
    #[error("{what}: checksum is right but the contents contradict themselves")]
    Contradiction { what: &'static str },
}

impl Command {
    /// In the version of the lowest level that knows it (U1).
    pub fn encode(&self) -> Vec<u8> {
        let version = match self.level() {
            Level::ONE => COMMAND_VERSION_OF_LEVEL_1,
            Level::TWO => COMMAND_VERSION_OF_LEVEL_2,
            Level::THREE => COMMAND_VERSION_OF_LEVEL_3,
            _ => COMMAND_VERSION,
        };
        seal(COMMAND_MAGIC, version, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Command, FormatError> {
        let what = "log entry";
        match open(what, COMMAND_MAGIC, COMMAND_VERSION, bytes)? {
            (1 | 2, payload) => Ok(contents::<command_v2::CommandV2>(what, payload)?.into()),
            (3, payload) => Ok(contents::<command_v3::CommandV3>(what, payload)?.into()),
            (4, payload) => Ok(contents::<command_v4::CommandV4>(what, payload)?.into()),
            (_, payload) => contents(what, payload),
        }
    }
}

/// How many kinds of commands and of requests levels 1 to 3 have. The rest are of level 5; level 4 has added none.
const KINDS: [(Level, u32, u32); 3] = [(Level::ONE, 9, 78), (Level::TWO, 16, 98), (Level::THREE, 17, 105)];

/// The lowest level that has this kind of command, and of all that is in it.
pub(super) fn level_of(command: &Command) -> Level {
    let (own, inner) = match command {
        Command::Request(request) => return level_of_request(request),
        Command::Audited { command: inner, .. } => (kind(command), level_of(inner)),
        _ => (kind(command), Level::ONE),
    };
    KINDS.iter().find(|(_, commands, _)| own < *commands).map_or(Level::FIVE, |known| known.0).max(inner)
}

fn level_of_request(request: &ControlRequest) -> Level {
    if let ControlRequest::RecordsChange(change) = request {
        return change.command.iter().map(level_of_request).max().unwrap_or(Level::ONE);
    }
    let own = kind(request);
    KINDS.iter().find(|(_, _, requests)| own < *requests).map_or(Level::FIVE, |known| known.0)
}

/// The number by which postcard tells the variants of an enum apart.
fn kind(variant: &impl Serialize) -> u32 {
    let bytes = postcard::to_stdvec(variant).expect("maps, strings and numbers in memory always encode");
    postcard::from_bytes(&bytes).expect("an enum begins with the number of its variant")
}

impl ClusterState {
    /// The whole state, for a Raft snapshot.
    pub fn encode(&self) -> Vec<u8> {
        if self.level() == Level::ONE {
            assert!(self.level2 == Level2::default() && self.level3 == Level3::default(), "U1");
            return seal(SNAPSHOT_MAGIC, SNAPSHOT_VERSION_OF_LEVEL_1, self);
        }
        if self.level() == Level::TWO {
            assert!(self.level3 == Level3::default(), "U1");
            return seal(SNAPSHOT_MAGIC, SNAPSHOT_VERSION_OF_LEVEL_2, &(self, &self.level2));
        }
        let salvaged = self.salvaged_pgs();
        if self.level() == Level::THREE {
            assert!(salvaged.is_empty(), "U1");
            return seal(SNAPSHOT_MAGIC, SNAPSHOT_VERSION_OF_LEVEL_3, &(self, &self.level2, &self.level3));
        }
        if self.level() == Level::FOUR {
            assert!(self.history == History::default(), "U1");
            return seal(SNAPSHOT_MAGIC, SNAPSHOT_VERSION_OF_LEVEL_4, &(self, &self.level2, &self.level3, salvaged));
        }
        seal(SNAPSHOT_MAGIC, SNAPSHOT_VERSION, &(self, &self.level2, &self.level3, salvaged, &self.history))
    }

    pub fn decode(bytes: &[u8]) -> Result<ClusterState, FormatError> {
        let (version, payload) = open("snapshot", SNAPSHOT_MAGIC, SNAPSHOT_VERSION, bytes)?;
        let mut state = ClusterState::decode_version(version, payload)?;
        if version < 8 {
            // Nobody could choose one then. This is what a node has that applies the same pools from the log.
            state.pools.values_mut().for_each(|pool| pool.value.failure_domain = FailureDomain::Host);
        }
        state.census = state.recount();
        Ok(state)
    }

    fn decode_version(version: u16, payload: &[u8]) -> Result<ClusterState, FormatError> {
        let what = "snapshot";
        match (version, payload) {
            (1, payload) => snapshot_v1::upgrade(contents(what, payload)?).ok_or(FormatError::Contradiction { what }),
            (2, payload) => Ok(contents::<snapshot_v2::StateV2>(what, payload)?.into()),
            (3, payload) => Ok(contents::<snapshot_v3::StateV3>(what, payload)?.into()),
            (4, payload) => Ok(contents::<snapshot_v4::StateV4>(what, payload)?.into()),
            (5, payload) => Ok(contents::<snapshot_v5::StateV5>(what, payload)?.into()),
            (6, payload) => Ok(contents::<snapshot_v6::StateV6>(what, payload)?.into()),
            (7, payload) => Ok(contents::<snapshot_v7::StateV7>(what, payload)?.into()),
            (8, payload) => contents(what, payload),
            (9, payload) => contents(what, payload).map(|(state, level2)| ClusterState { level2, ..state }),
            (10, payload) => {
                contents(what, payload).map(|(state, level2, level3)| ClusterState { level2, level3, ..state })
            }
            (_, payload) => {
                let ((state, level2, mut level3, salvaged), history): ((_, _, Level3, Vec<PgId>), _) = match version {
                    SNAPSHOT_VERSION_OF_LEVEL_4 => (contents(what, payload)?, History::default()),
                    _ => contents(what, payload)?,
                };
                level3.is_passed = true;
                level3.codings.take_salvaged(&salvaged).ok_or(FormatError::Contradiction { what })?;
                Ok(ClusterState { level2, level3, history, ..state })
            }
        }
    }
}

pub(crate) fn seal(magic: [u8; 2], version: u16, value: &impl Serialize) -> Vec<u8> {
    let payload = postcard::to_stdvec(value).expect("maps, strings and numbers in memory always encode");
    let mut bytes = Vec::with_capacity(ENVELOPE_BYTES + payload.len());
    bytes.extend_from_slice(&magic);
    bytes.extend_from_slice(&version.to_le_bytes());
    bytes.extend_from_slice(&crc32c::crc32c(&payload).to_le_bytes());
    bytes.extend_from_slice(&payload);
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
