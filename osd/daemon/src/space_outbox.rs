//! What is used, and by which layers, on its way to the metadata service. Of layers its leader is told what has changed; a leader that may be
//! another one is told all.

use ashlar_osd_core::SpaceUpdate;
use ashlar_types::control::{CacheStats, Fragmentation};
use ashlar_types::history::DiskMark;
use ashlar_types::{LayerId, Revision};
use std::collections::{BTreeMap, BTreeSet};

/// That go with one heartbeat.
const LAYERS_MAX: usize = 2048;

#[derive(Debug, Default)]
pub(crate) struct SpaceOutbox {
    newest: SpaceUpdate,
    /// Those that have something.
    layers: BTreeMap<LayerId, u64>,
    unsent: BTreeSet<LayerId>,
    /// The layers from this one on are to be sent again. Listing them would stall heartbeats on a disk with millions.
    resend_from: Option<LayerId>,
    /// What went with the last heartbeat.
    sent: Vec<LayerId>,
}

impl SpaceOutbox {
    /// The data thread has told these.
    pub(crate) fn add(&mut self, news: SpaceUpdate) {
        for (layer, blocks) in &news.layers {
            self.unsent.insert(*layer);
            match blocks {
                0 => self.layers.remove(layer),
                _ => self.layers.insert(*layer, *blocks),
            };
        }
        self.newest = SpaceUpdate { layers: Vec::new(), ..news };
    }

    pub(crate) fn mark(&self) -> DiskMark {
        self.newest.usage.mark
    }

    /// `None` until the core has a view.
    pub(crate) fn fragmentation(&self) -> Option<Fragmentation> {
        (self.newest.view > Revision(0)).then_some(self.newest.fragmentation)
    }

    pub(crate) fn cache(&self) -> Option<CacheStats> {
        self.newest.cache
    }

    /// What goes with the next heartbeat.
    pub(crate) fn take(&mut self) -> SpaceUpdate {
        let mut news = self.newest.clone();
        self.sent.clear();
        if let Some(from) = self.resend_from.filter(|_| self.unsent.len() < LAYERS_MAX) {
            let mut rest = self.layers.range(from..).map(|(layer, _)| *layer);
            self.unsent.extend(rest.by_ref().take(LAYERS_MAX));
            self.resend_from = rest.next();
        }
        while news.layers.len() < LAYERS_MAX
            && let Some(layer) = self.unsent.pop_first()
        {
            self.sent.push(layer);
            news.layers.push((layer, self.layers.get(&layer).copied().unwrap_or(0)));
        }
        news
    }

    /// The last heartbeat was lost, or whoever hears the next one may have heard none.
    pub(crate) fn send_all(&mut self) {
        self.unsent.extend(self.sent.drain(..));
        self.resend_from = Some(LayerId(0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn news(layers: &[(u64, u64)]) -> SpaceUpdate {
        let layers = layers.iter().map(|(layer, blocks)| (LayerId(*layer), *blocks)).collect();
        SpaceUpdate { layers, ..SpaceUpdate::default() }
    }

    #[test]
    fn after_a_loss_many_layers_are_sent_in_portions() {
        let all = news(&(1..=5000).map(|layer| (layer, 1)).collect::<Vec<_>>());
        let mut outbox = SpaceOutbox::default();
        outbox.add(all.clone());
        while !outbox.take().layers.is_empty() {}
        outbox.send_all();
        assert!(outbox.unsent.is_empty());
        assert_eq!([(); 4].map(|()| outbox.take().layers).concat(), all.layers);
    }

    #[test]
    fn only_what_has_changed_is_sent_and_everything_after_a_loss() {
        let mut outbox = SpaceOutbox::default();
        outbox.add(news(&[(1, 5), (2, 6)]));
        outbox.add(news(&[(2, 0), (3, 7)]));
        assert_eq!(outbox.take().layers, news(&[(1, 5), (2, 0), (3, 7)]).layers);
        assert_eq!(outbox.take().layers, []);
        outbox.send_all();
        assert_eq!(outbox.take().layers, news(&[(1, 5), (3, 7)]).layers);
        outbox.add(news(&[(3, 0)]));
        outbox.take();
        outbox.send_all();
        assert_eq!(outbox.take().layers, news(&[(1, 5), (3, 0)]).layers, "that it is gone may be lost, too");
    }
}
