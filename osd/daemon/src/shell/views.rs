//! Paces the views that reach the core. Each view makes every PG look at every pending barrier, so with a thousand
//! barriers an OSD that took them one by one would have no time left to pass any.

use super::{Core, Shell};
use crate::clock;
use ashlar_osd_core::Event;
use ashlar_types::view::ClusterView;
use ashlar_types::{Duration, Tick};

/// A view that takes less time delays no other.
const CHEAP: Duration = Duration::from_millis(20);
/// A costly view is followed by this many times as long without one.
const REST_FACTOR: u64 = 4;
const REST_MAX: Duration = Duration::from_millis(1000);

#[derive(Debug, Default)]
pub(super) struct Views {
    /// The views that the core has not seen, joined. The next heartbeat wakes the thread for them.
    waiting: Option<Box<ClusterView>>,
    rest_until: Tick,
}

impl Views {
    /// Returns the waiting view if the new one does not continue it. Only the core can judge such a pair (R14).
    pub(super) fn add(&mut self, newer: Box<ClusterView>) -> Option<Box<ClusterView>> {
        match &mut self.waiting {
            Some(view) if newer.revision > view.revision && newer.continues(view.position()) => {
                view.apply(*newer);
                None
            }
            waiting => waiting.replace(newer),
        }
    }

    /// A change of PGs or OSDs never waits, because a failover may depend on it.
    pub(super) fn take_due(&mut self, now: Tick) -> Option<Box<ClusterView>> {
        self.waiting.take_if(|view| now >= self.rest_until || !view.pgs.is_empty() || !view.osds.is_empty())
    }

    fn on_followed(&mut self, began: Tick, now: Tick) {
        let took = now - began;
        self.rest_until = if took < CHEAP { Tick(0) } else { now + Duration(took.0 * REST_FACTOR).min(REST_MAX) };
    }
}

impl<C: Core> Shell<C> {
    pub(super) fn follow_view(&mut self, view: ClusterView) {
        let (began, earlier) = (clock::now(), self.actions.len());
        self.follow_sites(&view);
        self.follow_tls(&view);
        self.event(Event::View(view));
        self.keyed_view.on_view(&self.actions[earlier..]);
        self.views.on_followed(began, clock::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::{Epoch, PgId, PoolId, Revision};

    fn view(revision: u32) -> Box<ClusterView> {
        let splits = [(PgId { pool: PoolId(1), index: revision }, Epoch(1))].into();
        Box::new(ClusterView { revision: Revision(revision.into()), splits, ..ClusterView::default() })
    }

    #[test]
    fn the_views_after_a_costly_one_wait_and_are_joined() {
        let mut views = Views::default();
        views.on_followed(Tick(0), Tick(100_000));
        assert!((1..=3).all(|revision| views.add(view(revision)).is_none()));
        assert_eq!(views.take_due(Tick(499_000)), None);
        let joined = views.take_due(Tick(500_000)).expect("the rest is over");
        assert_eq!((joined.revision, joined.splits.len()), (Revision(3), 3));
    }

    #[test]
    fn a_cheap_view_delays_none_and_an_older_one_is_not_joined() {
        let mut views = Views::default();
        views.on_followed(Tick(0), Tick(1000));
        assert_eq!([views.add(view(2)), views.add(view(1))], [None, Some(view(2))]);
        assert_eq!(views.take_due(Tick(1000)), Some(view(1)));
    }
}
