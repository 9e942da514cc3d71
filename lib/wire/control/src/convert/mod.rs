//! The messages of proto/streams.proto to plain types and back. Plain to proto never fails; proto to plain checks every
//! field that can be wrong.

pub(crate) mod erasure;
mod error;
pub(crate) mod heartbeat;
pub(crate) mod layout;
mod pending;
pub(crate) mod perf;
mod qos;
pub(crate) mod records;
mod scrub;
mod space;
mod split;
mod view;
mod wipe;

pub use pending::{Announced, Encoded, Interest};
pub(crate) use pending::{Received, Update};
pub use view::view_from_bytes;

use ashlar_types::{ClusterId, Name, PgId, PoolId, tagged};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::proto;

/// What a peer sent is not a message of this protocol. Either side may be newer than the other.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtoError {
    #[error("{0} is missing, or of a kind that this binary does not know")]
    Missing(&'static str),
    #[error(transparent)]
    Decode(prost::DecodeError),
    #[error("{field} has {found} bytes, not {expected}")]
    Length { field: &'static str, found: usize, expected: usize },
    #[error("{field}: {found} is out of range")]
    Range { field: &'static str, found: u64 },
    #[error("{field}: {source}")]
    Name { field: &'static str, source: ashlar_types::NameError },
    #[error("{field}: {source}")]
    Tagged { field: &'static str, source: tagged::TaggedError },
    #[error("ExportPolicy.allow: {0}")]
    Principal(ashlar_types::export::PolicyError),
    #[error("{field}: {source}")]
    RecordKey { field: &'static str, source: ashlar_types::records::RecordKeyError },
}

pub(crate) fn name(field: &'static str, text: &str) -> Result<Name, ProtoError> {
    Name::new(text).map_err(|source| ProtoError::Name { field, source })
}

pub(crate) fn optional_name(field: &'static str, text: Option<String>) -> Result<Option<Name>, ProtoError> {
    text.map(|text| name(field, &text)).transpose()
}

pub(crate) fn byte(field: &'static str, found: u32) -> Result<u8, ProtoError> {
    u8::try_from(found).map_err(|_| ProtoError::Range { field, found: found.into() })
}

pub(crate) fn required<T>(field: &'static str, value: Option<T>) -> Result<T, ProtoError> {
    value.ok_or(ProtoError::Missing(field))
}

/// The identity of a cluster as `bytes`, big-endian, as it is printed.
pub fn cluster_to_bytes(cluster: ClusterId) -> Vec<u8> {
    cluster.0.to_be_bytes().to_vec()
}

pub fn cluster_from_bytes(field: &'static str, bytes: &[u8]) -> Result<ClusterId, ProtoError> {
    let wrong = |_| ProtoError::Length { field, found: bytes.len(), expected: 16 };
    bytes.try_into().map(|b| ClusterId(u128::from_be_bytes(b))).map_err(wrong)
}

pub(crate) fn pg_to_proto(pg: PgId) -> proto::PgId {
    proto::PgId { pool: pg.pool.0, index: pg.index }
}

pub(crate) fn pg_from_proto(pg: proto::PgId) -> PgId {
    PgId { pool: PoolId(pg.pool), index: pg.index }
}

pub(crate) fn pg_required(field: &'static str, pg: Option<proto::PgId>) -> Result<PgId, ProtoError> {
    required(field, pg).map(pg_from_proto)
}

/// A part of a message in the tagged encoding. The default is empty.
pub(crate) fn part_to_proto<T: Serialize + Default + PartialEq>(part: &T) -> Vec<u8> {
    if tagged::is_default(part) { Vec::new() } else { tagged::encode(part) }
}

pub(crate) fn part_from_proto<T: DeserializeOwned + Default>(
    field: &'static str,
    bytes: &[u8],
) -> Result<T, ProtoError> {
    if bytes.is_empty() {
        return Ok(T::default());
    }
    tagged::decode_known(bytes).map_err(|source| ProtoError::Tagged { field, source })
}

/// Converts each element.
pub(crate) fn each<T, U: TryFrom<T, Error = ProtoError>>(items: Vec<T>) -> Result<Vec<U>, ProtoError> {
    items.into_iter().map(U::try_from).collect()
}
