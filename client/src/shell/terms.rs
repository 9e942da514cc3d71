//! Keeps the [`Terms`](ashlar_types::export::Terms) of a gateway's open volumes up to date. The view only says that those of some attachment have
//! changed; one question then brings all of this gateway's. While the metadata service can't be reached, the known ones stay in force.

use super::gateway::WeakGateway;
use ashlar_types::Revision;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Between two questions: every gateway of the cluster hears of every change.
const PAUSE: Duration = Duration::from_millis(200);

/// Ends with the gateway. `opened`: a volume has come whose grant may be older than the view.
pub(super) async fn follow(gateway: WeakGateway, mut revisions: watch::Receiver<Revision>, opened: Arc<Notify>) {
    loop {
        tokio::select! {
            changed = revisions.changed() => if changed.is_err() { return },
            () = opened.notified() => {}
        }
        let Some(gateway) = gateway.upgrade() else { return };
        let wanted = *revisions.borrow_and_update();
        let mut stale = gateway.open_volumes();
        stale.retain(|volume| !volume.is_fenced() && volume.terms().borrow().revision < wanted);
        if stale.is_empty() {
            continue;
        }
        match gateway.list().await {
            Ok(attachments) => {
                let mut stale: BTreeMap<_, _> = stale.iter().map(|v| (v.attachment(), v)).collect();
                for attachment in attachments {
                    if let Some(volume) = stale.remove(&attachment.id) {
                        volume.update_terms(*attachment.terms);
                    }
                }
            }
            Err(error) => {
                tracing::debug!(%error, "cannot refresh export policies and QoS limits");
                opened.notify_one();
            }
        }
        drop((stale, gateway));
        tokio::time::sleep(PAUSE).await;
    }
}
