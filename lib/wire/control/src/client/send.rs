//! Sends one request over one connection, in the form that the cluster's level calls for.

use super::nodes::stub;
use crate::{ProtoError, encode_request, release_0_4};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::{BoxFuture, Level};
use std::sync::atomic::{AtomicU32, Ordering};
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// The cluster's level, as far as the node that answers has applied the log. Release 0.4.0 does not send it.
pub const LEVEL_HEADER: &str = "ashlar-level";

/// The highest level that has come with a reply; zero at first.
#[derive(Debug, Default)]
pub(super) struct KnownLevel(AtomicU32);

impl KnownLevel {
    pub(super) fn get(&self) -> Level {
        Level(self.0.load(Ordering::Relaxed))
    }

    pub(super) fn raise(&self, level: Level) {
        self.0.fetch_max(level.0, Ordering::Relaxed);
    }
}

fn level_of(headers: &MetadataMap) -> Option<Level> {
    headers.get(LEVEL_HEADER)?.to_str().ok()?.parse().ok().map(Level)
}

/// What one node has answered.
#[derive(Debug)]
pub struct Response {
    /// From [`LEVEL_HEADER`].
    pub level: Option<Level>,
    pub answer: Result<Result<ControlReply, ControlError>, ProtoError>,
}

/// Makes one attempt on the caller's own connection, and follows no redirect.
pub async fn request_on(channel: &Channel, request: &ControlRequest) -> Result<Response, Status> {
    let known = KnownLevel::default();
    send(channel, &known, request, MetadataMap::new()).await
}

/// A node that cannot read the request has done nothing, and gets it once more if its header calls for the other form.
/// It may be of 0.4.0 and have missed the raise, or of a later release that reads only the tagged form.
pub(super) fn send<'a>(
    channel: &'a Channel,
    known: &'a KnownLevel,
    request: &'a ControlRequest,
    headers: MetadataMap,
) -> BoxFuture<'a, Result<Response, Status>> {
    Box::pin(async move {
        let (mut stub, mut level, mut is_repeated) = (stub(channel), known.get(), false);
        loop {
            let mut message = Request::new(encode_request(request, level));
            *message.metadata_mut() = headers.clone();
            let status = match stub.request(message).await {
                Ok(response) => {
                    let level = level_of(response.metadata());
                    let response = Response { level, answer: response.into_inner().try_into() };
                    // A node that refuses may be new, and have nothing of the cluster's state yet.
                    if let (Some(level), Ok(Ok(_))) = (level, &response.answer) {
                        known.raise(level);
                    }
                    return Ok(response);
                }
                Err(status) => status,
            };
            let told = level_of(status.metadata()).unwrap_or(Level::OLDEST);
            let is_other_form = release_0_4::may_serve(told) != release_0_4::may_serve(level);
            if status.code() != Code::InvalidArgument || !is_other_form || is_repeated {
                return Err(status);
            }
            (level, is_repeated) = (told, true);
        }
    })
}
