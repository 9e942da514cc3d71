//! The order in which a restart in place brings clients to rest. Whoever is at rest waits for all the others, so the slow ones go first,
//! while the others are still served (docs/decisions/083-slow-volumes-rest-first.md).

use crate::daemon::clients::Clients;
use crate::daemon::vhost::{Left, Sockets};
use ashlar_driver_nbd::{Handover, Server};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// A volume is slow if what it has under way takes longer: a quarter of the pause that a guest may see.
const QUICK: Duration = Duration::from_millis(50);
const LOOK_INTERVAL: Duration = Duration::from_millis(2);

/// `iscsi` ends those sessions, which can't be handed over.
pub async fn all(
    clients: &Clients,
    nbd: &Server,
    vhost: &mut Sockets,
    iscsi: impl Future<Output = ()>,
) -> (Handover, Vec<Left>) {
    nbd.prepare_hand_over().await;
    let (mut left, ()) = tokio::join!(slow_ones(clients, nbd, vhost), iscsi);
    // That may have taken seconds, in which others have met the same hung disk. No more rounds, since the first are waiting.
    left.extend(slow_ones(clients, nbd, vhost).await);
    let (handover, rest) = tokio::join!(nbd.hand_over(), vhost.hand_over());
    left.extend(rest);
    (handover, left)
}

async fn slow_ones(clients: &Clients, nbd: &Server, vhost: &mut Sockets) -> Vec<Left> {
    let slow = find_slow(clients).await;
    if slow.is_empty() {
        return Vec::new();
    }
    tracing::info!(volumes = ?slow, "the restart waits for requests of these first; the others are served meanwhile");
    tokio::join!(vhost.hand_over_some(|name| slow.contains(&name.to_string())), nbd.park_exports(&slow)).0
}

async fn find_slow(clients: &Clients) -> BTreeSet<String> {
    let began = Instant::now();
    loop {
        let waiting = clients.waiting_since(began);
        if waiting.is_empty() || began.elapsed() >= QUICK {
            return waiting;
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}
