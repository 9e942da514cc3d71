//! Keeps callers away from clusters below [`Level::OLDEST`], so that no code behind the client knows such a level.
//!
//! A node of this version refuses by itself, and names the cluster's level in a header of each answer. An older node
//! would serve, so before its first request a client reads the level from that node's view.

use super::nodes::{Link, Nodes};
use crate::proto;
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::view::ClusterView;
use ashlar_types::{Level, Revision};
use std::sync::atomic::Ordering;
use tonic::Response;

/// The cluster's level, as far as the node that answers has applied the log.
pub const LEVEL_HEADER: &str = "ashlar-level";

pub(super) const OLD_RELEASE: &str = "an older release runs this cluster below level 7, and this version serves from \
    level 7; finish the upgrade with 0.4.0 first, or stop the cluster, install this version everywhere and run \
    `ashlar upgrade finish`";

/// A view without a layout is a difference, which says nothing about the level.
pub(super) fn is_too_old(view: &ClusterView) -> bool {
    view.layout.is_some() && !view.has_level(Level::OLDEST)
}

pub(super) fn level_of<T>(response: &Response<T>) -> Option<Level> {
    response.metadata().get(LEVEL_HEADER)?.to_str().ok()?.parse().ok().map(Level)
}

/// Logs a cause once, however often a stream that retries meets it. `logged` is the last one.
pub(super) fn log_wait(logged: &mut String, cause: &str) {
    if logged.as_str() != cause {
        tracing::warn!(cause, "waiting for the metadata service");
        cause.clone_into(logged);
    }
}

/// Why a request is not to be sent.
pub(super) enum Obstacle {
    OldRelease,
    /// The node cannot tell the level yet, and might serve the request a moment later.
    NotYet(ControlError),
}

/// Asks nothing once the level is known to be high enough, since a level never falls.
pub(super) async fn check(nodes: &Nodes, link: &Link) -> Result<(), Obstacle> {
    if nodes.is_level_checked.load(Ordering::Relaxed) {
        return Ok(());
    }
    // Every role may ask for both. The first is cheap in a cluster of any size.
    let is_served = match ask(link, ControlRequest::MdsList).await? {
        None => false,
        Some((Some(level), _)) => level >= Level::OLDEST,
        Some((None, _)) => match ask(link, ControlRequest::ViewSince { revision: Revision(0) }).await? {
            Some((_, ControlReply::View(view))) if is_too_old(&view) => return Err(Obstacle::OldRelease),
            answer => answer.is_some(),
        },
    };
    nodes.is_level_checked.fetch_or(is_served, Ordering::Relaxed);
    Ok(())
}

/// Returns `None` after a failure that the caller's own request will meet too, or that must not hold it up: a halted
/// leader gives no view, and waits for OSDs to register (R14).
async fn ask(link: &Link, request: ControlRequest) -> Result<Option<(Option<Level>, ControlReply)>, Obstacle> {
    let mut client = link.stub();
    let Ok(response) = client.request(proto::ControlRequest::from(request)).await else { return Ok(None) };
    let level = level_of(&response);
    match Result::<ControlReply, ControlError>::try_from(response.into_inner()) {
        Ok(Ok(reply)) => Ok(Some((level, reply))),
        Ok(Err(refusal @ ControlError::NotLeader { .. })) => Err(Obstacle::NotYet(refusal)),
        Ok(Err(ControlError::Busy | ControlError::Undecided)) => Err(Obstacle::NotYet(ControlError::Busy)),
        Ok(Err(_)) | Err(_) => Ok(None),
    }
}
