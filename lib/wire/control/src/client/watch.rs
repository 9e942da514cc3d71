//! Watching the view: one task that follows the leader for as long as somebody listens.

use super::Backoff;
use super::level::{OLD_RELEASE, is_too_old, log_wait};
use super::nodes::{Link, Nodes, stub};
use crate::convert::{Received, Update};
use crate::{Interest, proto};
use ashlar_types::Revision;
use ashlar_types::control::ControlError;
use ashlar_types::history::Position;
use ashlar_types::view::ClusterView;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Differences on their way to the listener. A slow listener makes the leader gather several into one.
const VIEWS_WAITING_MAX: usize = 16;
/// A stream that has lasted this long was served, so its end begins a new outage.
const STABLE_AFTER: Duration = Duration::from_millis(1200);

/// What the listener has been given so far.
struct Progress {
    from: Revision,
    seen: Position,
    received: Received,
    /// The last cause of a wait that was logged.
    logged: String,
}

pub(super) fn start(nodes: Arc<Nodes>, from: Revision, interest: Interest) -> mpsc::Receiver<ClusterView> {
    let (sender, receiver) = mpsc::channel(VIEWS_WAITING_MAX);
    // A watch learns an OSD's PGs only if it sees all of them.
    let interest = if from > Revision(0) && matches!(interest, Interest::Osd(_)) { Interest::All } else { interest };
    tokio::spawn(async move {
        let mut progress =
            Progress { from, seen: Position::default(), received: Received::new(interest), logged: String::new() };
        let mut backoff = Backoff::default();
        while !sender.is_closed() {
            let began = Instant::now();
            tokio::select! {
                _ = follow(&nodes, &mut progress, &sender) => {}
                _ = sender.closed() => return,
            }
            if began.elapsed() >= STABLE_AFTER {
                backoff = Backoff::default();
            }
            tokio::time::sleep(backoff.pause()).await;
        }
    });
    receiver
}

/// One stream of one node, until it ends, or until that node is silent and another may have replaced it.
async fn follow(nodes: &Arc<Nodes>, progress: &mut Progress, sender: &mpsc::Sender<ClusterView>) {
    let (address, connected) = nodes.connect().await;
    let Ok(link) = connected else {
        return nodes.try_next(&address);
    };
    let abandoned = async {
        loop {
            link.liveness.silence().await;
            if nodes.has_several() {
                return nodes.try_next(&address);
            }
            tokio::time::sleep(STABLE_AFTER).await;
        }
    };
    tokio::select! {
        () = receive(nodes, &address, &link, progress, sender) => {}
        () = abandoned => {}
    }
}

async fn receive(
    nodes: &Arc<Nodes>,
    address: &str,
    link: &Link,
    Progress { from, seen, received, logged }: &mut Progress,
    sender: &mpsc::Sender<ClusterView>,
) {
    let mut client = stub(&link.channel);
    let osd = if let Interest::Osd(osd) = received.interest { Some(osd.0) } else { None };
    let mut stream = match client.watch(proto::WatchRequest { revision: from.0, takes_changes: true, osd }).await {
        Ok(stream) => stream.into_inner(),
        Err(_) => return nodes.forget(address),
    };
    nodes.list(link);
    loop {
        let item = match stream.message().await {
            Ok(Some(proto::WatchItem { item: Some(item) })) => item,
            Ok(_) => return nodes.try_next(address),
            Err(_) => return nodes.forget(address),
        };
        let update = match item {
            proto::watch_item::Item::View(view) => Update::decode(&view),
            proto::watch_item::Item::Error(error) => {
                let leader = match ControlError::try_from(error) {
                    Ok(ControlError::NotLeader { leader }) => leader,
                    Ok(refusal) => {
                        log_wait(logged, &refusal.to_string());
                        // This node leads, so the next attempt goes to it too.
                        return;
                    }
                    Err(_) => None,
                };
                return nodes.follow(address, leader);
            }
        };
        // A view that is not readable comes from a newer program; another node may be of our age.
        let Ok(update) = update else {
            return nodes.try_next(address);
        };
        if is_too_old(&update.view) {
            return log_wait(logged, OLD_RELEASE);
        }
        // R14. Asking from the revision of such a view would skip changes once the current metadata is back.
        if !update.view.continues(*seen) {
            return nodes.try_next(address);
        }
        // This future may be dropped while it waits for room, so the view counts only once it has some.
        let Ok(room) = sender.reserve().await else { return };
        let view = received.apply(update);
        *seen = view.position();
        *from = view.revision.max(*from);
        room.send(view);
    }
}
