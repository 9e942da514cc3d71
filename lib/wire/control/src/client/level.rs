//! Keeps callers away from clusters below [`Level::OLDEST`], so that no code behind the client knows such a level.
//!
//! A node of this version refuses by itself, and names the cluster's level in a header of each answer. An older node
//! would serve, so before its first request a client reads the level from that node's view.

use super::nodes::{Link, Nodes};
use ashlar_types::control::{ControlError, ControlReply, ControlRequest};
use ashlar_types::view::ClusterView;
use ashlar_types::{Level, Revision};

pub(super) const OLD_RELEASE: &str = "an older release runs this cluster below level 7, and this version serves from \
    level 7; finish the upgrade with 0.4.0 first, or stop the cluster, install this version everywhere and run \
    `ashlar upgrade finish`";

/// A view without a layout is a difference, which says nothing about the level.
pub(super) fn is_too_old(view: &ClusterView) -> bool {
    view.layout.is_some() && !view.has_level(Level::OLDEST)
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
    if nodes.level.get() >= Level::OLDEST {
        return Ok(());
    }
    // Every role may ask for both. The first is cheap in a cluster of any size.
    if !matches!(ask(nodes, link, ControlRequest::MdsList).await?, Some((None, _))) {
        return Ok(());
    }
    match ask(nodes, link, ControlRequest::ViewSince { revision: Revision(0) }).await? {
        Some((_, ControlReply::View(view))) if is_too_old(&view) => return Err(Obstacle::OldRelease),
        Some(_) => nodes.level.raise(Level::OLDEST),
        None => {}
    }
    Ok(())
}

/// Returns the reply with the level in its header, or `None` after a failure that the caller's own request will meet too,
/// or that must not hold it up: a halted leader gives no view, and waits for OSDs to register (R14).
async fn ask(
    nodes: &Nodes,
    link: &Link,
    request: ControlRequest,
) -> Result<Option<(Option<Level>, ControlReply)>, Obstacle> {
    let Ok(response) = nodes.send(link, &request).await else { return Ok(None) };
    match response.answer {
        Ok(Ok(reply)) => Ok(Some((response.level, reply))),
        Ok(Err(refusal @ ControlError::NotLeader { .. })) => Err(Obstacle::NotYet(refusal)),
        Ok(Err(ControlError::Busy | ControlError::Undecided)) => Err(Obstacle::NotYet(ControlError::Busy)),
        Ok(Err(_)) | Err(_) => Ok(None),
    }
}
