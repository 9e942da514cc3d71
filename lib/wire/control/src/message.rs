//! Requests and answers on the network. Each is its plain type in the [tagged encoding](ashlar_types::tagged), except a
//! view, which has the compact form that watches use.
//!
//! The types check their own names, keys, codes and ranges as they are decoded. This file checks the rest.

use crate::convert::{ProtoError, required};
use crate::proto::control_answer::Answer;
use crate::proto::control_request::Request as Kind;
use crate::{proto, release_0_4};
use ashlar_types::Level;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::export::Principal;
use ashlar_types::history::DiskMark;
use ashlar_types::tagged::{self, TaggedError};
use ashlar_types::view::PoolInfo;

/// A `RecordsChange` around an `Encrypt`. A request that only just passes the reader's limit on depth would exceed it
/// inside its log entry, which no node could then read.
const WRAPPERS_MAX: u64 = 2;

/// Encodes a request for a cluster that is known to have reached the level `cluster`.
pub fn encode_request(request: &ControlRequest, cluster: Level) -> proto::ControlRequest {
    if release_0_4::may_serve(cluster) {
        return release_0_4::encode_request(request.clone());
    }
    proto::ControlRequest { level: Level::NEWEST.0, request: Some(Kind::Tagged(tagged::encode(request))) }
}

impl TryFrom<proto::ControlRequest> for ControlRequest {
    type Error = ProtoError;
    fn try_from(message: proto::ControlRequest) -> Result<Self, ProtoError> {
        let mut request = match required("ControlRequest.request", message.request)? {
            Kind::Tagged(bytes) => decode_tagged(&bytes)?,
            kind => release_0_4::decode_request(kind)?,
        };
        if let ControlRequest::DaemonReport(report) = &mut request {
            release_0_4::reveal_clean_stop(report, Level(message.level));
        }
        check_request(&mut request, 0)?;
        Ok(request)
    }
}

/// Refuses an unknown field, since the request would then do something else than its sender meant. A report only loses
/// a detail, so a daemon that is newer than the leader is still heard.
pub(crate) fn decode_tagged(bytes: &[u8]) -> Result<ControlRequest, ProtoError> {
    let decoded = match tagged::decode(bytes) {
        Err(unknown @ TaggedError::UnknownField(_)) => {
            tagged::decode_known(bytes).ok().filter(is_report).ok_or(unknown)
        }
        decoded => decoded,
    };
    decoded.map_err(|source| ProtoError::Tagged { field: "ControlRequest.tagged", source })
}

/// Whether a daemon describes itself with this request. None of these is written to the log.
fn is_report(request: &ControlRequest) -> bool {
    use ControlRequest as R;
    matches!(
        request,
        R::ActivityReport(_)
            | R::ClientsReport { .. }
            | R::DaemonReport(_)
            | R::GatewayHeartbeat { .. }
            | R::IdleReport(_)
            | R::OsdHeartbeat(_)
            | R::OsdReport(_)
            | R::OsdStart { .. }
            | R::OsdStarting { .. }
            | R::OsdsUnreachable { .. }
            | R::PathReport(_)
            | R::PeersFailing { .. }
            | R::StarvationReport { .. }
    )
}

/// Also brings disk marks into their normal form. `wrappers` is the number of requests that enclose this one.
fn check_request(request: &mut ControlRequest, wrappers: u64) -> Result<(), ProtoError> {
    use ControlRequest as R;
    if wrappers > WRAPPERS_MAX {
        return Err(ProtoError::Range { field: "the nesting of requests", found: wrappers });
    }
    let normalize = |mark: &mut DiskMark| *mark = DiskMark::new(mark.seen, mark.batch);
    match request {
        R::Encrypt(inner) => check_request(inner, wrappers + 1)?,
        R::RecordsChange(change) => {
            change.command.iter_mut().try_for_each(|inner| check_request(inner, wrappers + 1))?
        }
        R::Attach { policy, .. } | R::AttachmentSetPolicy { policy, .. } => {
            for principal in &policy.allow {
                principal.to_string().parse::<Principal>().map_err(ProtoError::Principal)?;
            }
        }
        R::OsdStart { disk, .. } => normalize(&mut disk.mark),
        R::OsdHeartbeat(heartbeat) => normalize(&mut heartbeat.usage.mark),
        _ => {}
    }
    Ok(())
}

impl From<Result<ControlReply, ControlError>> for proto::ControlAnswer {
    fn from(result: Result<ControlReply, ControlError>) -> Self {
        let answer = match result {
            Ok(ControlReply::View(view)) => Answer::View((*view).into()),
            result => Answer::Tagged(tagged::encode(&result)),
        };
        proto::ControlAnswer { answer: Some(answer) }
    }
}

impl TryFrom<proto::ControlAnswer> for Result<ControlReply, ControlError> {
    type Error = ProtoError;
    fn try_from(message: proto::ControlAnswer) -> Result<Self, ProtoError> {
        Ok(match required("ControlAnswer.answer", message.answer)? {
            Answer::Tagged(bytes) => {
                let result: Result<ControlReply, ControlError> = tagged::decode_known(&bytes)
                    .map_err(|source| ProtoError::Tagged { field: "ControlAnswer.tagged", source })?;
                result.as_ref().map_or(Ok(()), check_reply)?;
                result
            }
            Answer::View(view) => Ok(ControlReply::View(Box::new(view.try_into()?))),
            // The form of release 0.4.0.
            Answer::Reply(reply) => Ok(reply.try_into()?),
            Answer::Error(error) => Err(error.try_into()?),
        })
    }
}

fn check_reply(reply: &ControlReply) -> Result<(), ProtoError> {
    use ControlReply as R;
    let check_pool = |pool: &PoolInfo| match pool.pg_count {
        0 => Err(ProtoError::Range { field: "PoolInfo.pg_count", found: 0 }),
        _ => Ok(()),
    };
    match reply {
        R::Encrypted(inner) | R::RecordsChanged { reply: Some(inner), .. } => check_reply(inner),
        R::Page { items, .. } if !matches!(**items, R::Volumes(_) | R::Snapshots(_) | R::Attachments(_)) => {
            Err(ProtoError::Missing("the list of ControlReply.page"))
        }
        R::Pool(pool) => check_pool(pool),
        R::Pools(pools) => pools.iter().try_for_each(check_pool),
        // The tagged encoding leaves out parts of a view.
        R::View(_) => Err(ProtoError::Missing("ControlAnswer.view")),
        _ => Ok(()),
    }
}
