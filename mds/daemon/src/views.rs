//! Differences of the view for watchers. Nearly all of them ask for the same one, so it is worked out and encoded once, and the node's
//! thread hears of one of them. Changes in quick succession are announced together.

use crate::node_thread::{NodeHandle, Published};
use ashlar_types::Revision;
use ashlar_wire_control::proto::watch_item::Item;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::{Mutex, watch};

const KEPT_MAX: usize = 16;

/// Several times what it takes to send a difference, so that views leave most of the network's thread to other work.
const PAUSE_PER_WATCHER: Duration = Duration::from_micros(500);
const PAUSE_MAX: Duration = Duration::from_millis(1000);
/// So few watchers cause no pause.
const WATCHERS_UNPACED: usize = 32;
/// Larger differences, such as the first views of daemons that start together, take turns at 50 MB/s.
const BYTES_UNPACED: usize = 64 << 10;
const TIME_PER_BYTE: Duration = Duration::from_nanos(20);

#[derive(Debug)]
pub(crate) struct Views {
    kept: Mutex<VecDeque<Difference>>,
    announced: watch::Receiver<Published>,
    large_turn: Mutex<()>,
}

#[derive(Clone, Debug)]
pub(crate) struct Difference {
    since: Revision,
    pub(crate) revision: Revision,
    pub(crate) item: Item,
}

impl Views {
    pub(crate) fn start(published: watch::Receiver<Published>) -> Views {
        let (announce, announced) = watch::channel(published.borrow().clone());
        tokio::spawn(pace(published, announce));
        Views { kept: Mutex::default(), announced, large_turn: Mutex::default() }
    }

    /// What the node has published, at the pace that the number of watchers allows.
    pub(crate) fn announced(&self) -> watch::Receiver<Published> {
        self.announced.clone()
    }

    /// What changed after `since`, up to `newest` at least. `None` when the node has stopped, or has too much to do.
    pub(crate) async fn since(&self, node: &NodeHandle, since: Revision, newest: Revision) -> Option<Difference> {
        let difference = self.difference(node, since, newest).await?;
        if let Item::View(bytes) = &difference.item
            && bytes.len() > BYTES_UNPACED
        {
            let _turn = self.large_turn.lock().await;
            tokio::time::sleep(TIME_PER_BYTE * bytes.len() as u32).await;
        }
        Some(difference)
    }

    async fn difference(&self, node: &NodeHandle, since: Revision, newest: Revision) -> Option<Difference> {
        let mut kept = self.kept.lock().await;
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

/// Passes a change on at once after a quiet time, and otherwise after a pause. It ends when the source does.
async fn pace<T: Clone>(mut source: watch::Receiver<T>, target: watch::Sender<T>) {
    while source.changed().await.is_ok() {
        target.send_replace(source.borrow_and_update().clone());
        if let watchers @ 1.. = target.receiver_count().saturating_sub(WATCHERS_UNPACED) {
            tokio::time::sleep((PAUSE_PER_WATCHER * watchers as u32).min(PAUSE_MAX)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn many_watchers_get_a_burst_of_changes_as_one() {
        let ((source, changes), (target, mut watcher)) = (watch::channel(0), watch::channel(0));
        let _others = vec![watcher.clone(); 2000];
        tokio::spawn(pace(changes, target));
        let mut seen = Vec::new();
        for change in 1..=5 {
            source.send_replace(change);
            tokio::task::yield_now().await;
            seen.push(*watcher.borrow_and_update());
        }
        drop(source);
        while watcher.changed().await.is_ok() {
            seen.push(*watcher.borrow_and_update());
        }
        assert_eq!(seen, [1, 1, 1, 1, 1, 5]);
    }
}
