//! Answers a peer. Every lookup names that peer, so it reaches only the mirrors that it shares with this cluster.

use crate::messages::{self, Reply, Request};
use crate::pages::{self, Pages};
use crate::site::Site;
use crate::{MirrorError, list, now_ms, verify};
use ashlar_mirror_core::Listing;
use ashlar_mirror_link::Connection;
use ashlar_types::Name;
use ashlar_types::control::ControlRequest;
use ashlar_types::daemon::LevelReport;
use ashlar_types::error_text::one_line;
use ashlar_types::mirror::{Mirror, MirrorId, MirrorQuery};
use std::time::Duration;

const KEEP_ALIVE: Duration = Duration::from_secs(2);

pub(crate) async fn serve(site: Site, peer: Name, mut connection: Connection) {
    while let Ok(message) = connection.receive().await {
        let last = match answer(&site, &peer, &mut connection, &message).await {
            Ok(reply) => reply,
            Err(MirrorError::Link(_)) => return,
            Err(MirrorError::Gone) => Reply::Gone,
            Err(error) => Reply::Failed(one_line(&error)),
        };
        if messages::send(&mut connection, &last).await.is_err() {
            return;
        }
    }
}

/// Returns the last reply, after it has sent all others.
async fn answer(site: &Site, peer: &Name, connection: &mut Connection, message: &[u8]) -> Result<Reply, MirrorError> {
    match messages::decode(message)? {
        Request::List { since, only } => {
            let query = MirrorQuery { peer: Some(peer.clone()), id: only, name: None, since };
            let mut list = keeping_alive(connection, list(&site.control, query)).await?;
            list.links.clear();
            Ok(Reply::Listing(Listing { now: now_ms(), list }))
        }
        Request::Read { difference, from } => {
            let mirror = shared(site, peer, difference.mirror).await?;
            // A peer whose level is too low may store the replica in plaintext.
            if mirror.members.iter().any(|member| member.settings.encrypted) {
                drop(keeping_alive(connection, site.connect_checked(peer)).await?);
            }
            let mut pages = Pages::read(site, &mirror, difference, from, |page, of| messages::encode_page(&page, of))?;
            while let Some(page) = keeping_alive(connection, pages.next()).await? {
                connection.send_bulk(&page).await?;
            }
            Ok(Reply::End)
        }
        Request::Digest { mirror, point } => {
            let mut digests = verify::digests(site.clone(), shared(site, peer, mirror).await?, point);
            while let Some(digest) = keeping_alive(connection, digests.next()).await? {
                messages::send(connection, &Reply::Digest(digest)).await?;
            }
            Ok(Reply::End)
        }
        Request::Level => {
            Ok(Reply::Level(site.control.call::<LevelReport>(ControlRequest::LevelStatus).await?.cluster))
        }
        Request::Unsent { mirror, since } => {
            let mirror = shared(site, peer, mirror).await?;
            Ok(Reply::Unsent { bytes: keeping_alive(connection, pages::changed_bytes(site, &mirror, since)).await? })
        }
    }
}

async fn shared(site: &Site, peer: &Name, id: MirrorId) -> Result<Mirror, MirrorError> {
    let query = MirrorQuery { peer: Some(peer.clone()), id: Some(id), ..MirrorQuery::default() };
    list(&site.control, query).await?.mirrors.pop().filter(Mirror::has_volumes).ok_or(MirrorError::Gone)
}

/// This also ends the work when the peer has gone away.
async fn keeping_alive<T>(
    connection: &mut Connection,
    work: impl Future<Output = Result<T, MirrorError>>,
) -> Result<T, MirrorError> {
    let mut work = std::pin::pin!(work);
    loop {
        match tokio::time::timeout(KEEP_ALIVE, &mut work).await {
            Ok(result) => return result,
            Err(_) => messages::send(connection, &Reply::Working).await?,
        }
    }
}
