//! Watching the view: one task that follows the leader for as long as somebody listens.

use super::Backoff;
use super::nodes::{Link, Nodes};
use crate::proto;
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

pub(super) fn start(nodes: Arc<Nodes>, from: Revision) -> mpsc::Receiver<ClusterView> {
    let (sender, receiver) = mpsc::channel(VIEWS_WAITING_MAX);
    tokio::spawn(async move {
        let (mut from, mut seen, mut backoff) = (from, Position::default(), Backoff::default());
        while !sender.is_closed() {
            let began = Instant::now();
            tokio::select! {
                _ = follow(&nodes, &mut from, &mut seen, &sender) => {}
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
async fn follow(nodes: &Arc<Nodes>, from: &mut Revision, seen: &mut Position, sender: &mpsc::Sender<ClusterView>) {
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
        () = receive(nodes, &address, &link, from, seen, sender) => {}
        () = abandoned => {}
    }
}

async fn receive(
    nodes: &Arc<Nodes>,
    address: &str,
    link: &Link,
    from: &mut Revision,
    seen: &mut Position,
    sender: &mpsc::Sender<ClusterView>,
) {
    let mut client = link.stub();
    let mut stream = match client.watch(proto::WatchRequest { revision: from.0 }).await {
        Ok(stream) => stream.into_inner(),
        Err(_) => return nodes.forget(address),
    };
    nodes.list(&client);
    loop {
        let item = match stream.message().await {
            Ok(Some(proto::WatchItem { item: Some(item) })) => item,
            Ok(_) => return nodes.try_next(address),
            Err(_) => return nodes.forget(address),
        };
        let view = match item {
            proto::watch_item::Item::View(view) => crate::convert::view_from_bytes(&view),
            proto::watch_item::Item::Error(error) => {
                let leader = match ControlError::try_from(error) {
                    Ok(ControlError::NotLeader { leader }) => leader,
                    _ => None,
                };
                return nodes.follow(address, leader);
            }
        };
        // A view that is not readable comes from a newer program; another node may be of our age.
        let Ok(view) = view else {
            return nodes.try_next(address);
        };
        // R14. Asking from the revision of such a view would skip changes once the current metadata is back.
        if !view.continues(*seen) {
            return nodes.try_next(address);
        }
        // This future may be dropped while it waits for room, so the view counts only once it has some.
        let Ok(room) = sender.reserve().await else { return };
        *seen = view.position();
        *from = view.revision.max(*from);
        room.send(view);
    }
}
