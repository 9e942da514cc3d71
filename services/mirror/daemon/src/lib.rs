//! The shell of the mirroring protocol (docs/internals/mirroring.md). It serves this cluster's points to its peers,
//! receives theirs, and gives commands the operations that need both clusters.

#![forbid(unsafe_code)]

mod endpoint;
mod error;
mod messages;
mod metadata;
mod pages;
mod receive;
mod runner;
mod site;
mod space;
mod task;
mod verify;

pub use error::MirrorError;
pub use metadata::{change, list, now_ms, random_id};
pub use verify::{Mismatch, Verification, verify};

use ashlar_mirror_link::Links;
use ashlar_types::mirror::Mirror;
use ashlar_wire_control::ControlClient;
use messages::{Reply, Request};
use site::Site;
use std::net::TcpListener;
use tokio::sync::oneshot;

/// Runs mirrors until the process ends, which is safe at any moment. `instance` must be unique in the cluster, and the
/// same after a restart. Peers are served once `listener` has arrived, if it ever does.
pub fn start(
    control: ControlClient,
    instance: String,
    listener: oneshot::Receiver<TcpListener>,
) -> std::io::Result<()> {
    let runtime = ashlar_runner::runtime()?;
    let _context = runtime.enter();
    let site = Site::new(control);
    runtime.spawn(serve_peers(site.clone(), listener));
    runtime.spawn(ashlar_runner::run(runner::Peers::new(site, instance)));
    Ok(())
}

async fn serve_peers(site: Site, listener: oneshot::Receiver<TcpListener>) {
    let Ok(listener) = listener.await else { return };
    let listener = match listener.set_nonblocking(true).and_then(|()| tokio::net::TcpListener::from_std(listener)) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "cannot serve the mirror endpoint; restart the API");
            return;
        }
    };
    let links = site.links.clone();
    links.serve(listener, move |peer, connection| endpoint::serve(site.clone(), peer, connection)).await;
}

/// Asks the peer how many bytes of its volumes have changed since the newest point that both sides have.
pub async fn unsent_bytes(control: &ControlClient, mirror: &Mirror) -> Result<u64, MirrorError> {
    let since = mirror.common_point().ok_or_else(|| MirrorError::NoCommonPoint(mirror.name.clone()))?.id;
    let mut connection = Links::new(control.clone()).connect(&mirror.peer).await?;
    match messages::ask(&mut connection, &Request::Unsent { mirror: mirror.id, since }).await? {
        Reply::Unsent { bytes } => Ok(bytes),
        _ => Err(MirrorError::UnexpectedMessage),
    }
}

/// Asks the peer for its side of the mirror as it is now.
pub async fn peer_side(control: &ControlClient, mirror: &Mirror) -> Result<Option<Mirror>, MirrorError> {
    let mut connection = Links::new(control.clone()).connect(&mirror.peer).await?;
    match messages::ask(&mut connection, &Request::List { since: Default::default(), only: Some(mirror.id) }).await? {
        Reply::Listing(listing) => Ok(listing.list.mirrors.into_iter().find(|other| other.id == mirror.id)),
        _ => Err(MirrorError::UnexpectedMessage),
    }
}
