//! Requests and answers in the form of release 0.4.0, which has a protobuf message for most of them. Only a cluster at
//! level 7 needs it, so **the release after 0.5.0 deletes this directory**.
//!
//! That release keeps the envelopes `ControlRequest` and `ControlAnswer` of requests.proto, with only the fields `level`,
//! `tagged` and `view`. It must go on sending the `ashlar-level` header with `INVALID_ARGUMENT`: a client of this version
//! begins in this form, and changes to the tagged one on such a refusal (client/send.rs).

mod audit;
mod bin;
mod capability;
mod daemon;
mod history;
mod job;
mod layout;
mod mode;
mod perf;
mod qos;
mod records;
mod recovery;
mod reply;
mod report;
mod request;
mod scrub;
mod snapshot;
mod space;
#[cfg(test)]
mod tests;
mod wipe;

pub use reply::AnswerForm;
pub(crate) use report::reveal_clean_stop;
pub(crate) use request::{decode_request, encode_request};

use crate::convert::{
    ProtoError, byte, cluster_from_bytes, cluster_to_bytes, each, name, optional_name, part_from_proto, part_to_proto,
    pg_from_proto, pg_required, pg_to_proto, required,
};
use ashlar_types::{DiskName, Level, Name};

/// Whether nodes of release 0.4.0 may run in a cluster that is known to have reached this level.
pub(crate) fn may_serve(cluster: Level) -> bool {
    cluster < Level::EIGHT
}

fn names(field: &'static str, texts: &[String]) -> Result<Vec<Name>, ProtoError> {
    texts.iter().map(|text| name(field, text)).collect()
}

fn disk_name(field: &'static str, text: &str) -> Result<DiskName, ProtoError> {
    text.parse().map_err(|source| ProtoError::Name { field, source })
}
