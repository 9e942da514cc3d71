//! Differences of the view for watchers. Nearly all of them ask for the same one, so it is worked out and encoded once, and the node's
//! thread hears of one of them.

use crate::node_thread::NodeHandle;
use ashlar_types::Revision;
use ashlar_wire_control::proto::watch_item::Item;
use std::collections::VecDeque;
use tokio::sync::Mutex;

const KEPT_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Views(Mutex<VecDeque<Difference>>);

#[derive(Clone, Debug)]
pub(crate) struct Difference {
    since: Revision,
    pub(crate) revision: Revision,
    pub(crate) item: Item,
}

impl Views {
    /// What changed after `since`, up to `newest` at least. `None` when the node has stopped, or has too much to do.
    pub(crate) async fn since(&self, node: &NodeHandle, since: Revision, newest: Revision) -> Option<Difference> {
        let mut kept = self.0.lock().await;
        kept.retain(|difference| difference.revision >= newest);
        if let Some(difference) = kept.iter().find(|difference| difference.since == since) {
            return Some(difference.clone());
        }
        let view = node.view_since(since).await?;
        let difference = Difference { since, revision: view.revision, item: view.into() };
        kept.push_front(difference.clone());
        kept.truncate(KEPT_MAX);
        Some(difference)
    }
}
