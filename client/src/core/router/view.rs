//! Following the cluster's view: which OSD leads each PG of the volume's pool, and how many PGs that has.
//!
//! Revisions and epochs only rise (R2), so a late or repeated view does no harm. What was sent under an older epoch is sent again.

use super::Router;
use crate::core::ClientAction;
use crate::core::lane::LaneId;
use crate::core::link::Link;
use crate::core::routes::{self, Routes};
use ashlar_types::view::{ClusterView, place_chunk};
use ashlar_types::{OpNumber, Tick};
use std::sync::Arc;

impl Router {
    pub(in crate::core) fn offer_routes(&mut self, routes: Arc<Routes>) {
        self.offered = Some(routes);
    }

    pub(in crate::core) fn on_view(&mut self, now: Tick, view: &ClusterView, actions: &mut Vec<ClientAction>) {
        let offered = self.offered.take().filter(|routes| routes.revision == view.revision && !self.has_own_routes);
        if view.revision <= self.revision {
            return;
        }
        self.revision = view.revision;
        self.cluster = view.cluster;
        self.renewal.on_view(now, view.data_path.key);
        for (osd, info) in &view.osds {
            let leads_there = |link: &Link| link.boot == info.boot && link.address == info.address;
            if self.links.get(osd).is_some_and(|link| !leads_there(link)) {
                self.close_link(*osd, now);
                self.reach.trust(*osd);
            }
        }
        if let Some(pool) = view.pools.get(&self.grant.pool) {
            self.resize_pool(pool.pg_count);
        }
        for (pg, config) in routes::of_pool(&view.pgs, self.grant.pool) {
            if !routes::is_newer(&self.configs, pg, config) {
                continue;
            }
            self.direct_reads.on_epoch(pg);
            for writes in [false, true] {
                if let Some(lane) = self.lanes.get_mut(&LaneId { pg, writes }) {
                    lane.reconfigured(!self.configs.contains_key(&pg));
                }
            }
        }
        self.update_routes(view, offered.as_deref());
        self.review_replicas(view);
        let mut is_barrier_pending = false;
        for barrier in view.barriers.iter().filter(|b| b.volume == self.grant.volume) {
            is_barrier_pending = true;
            if self.stacks.want(barrier.floor.stack_revision) {
                self.stack_not_before = Tick(0);
            }
        }
        if !is_barrier_pending {
            // The stack of a shared volume is told when its barrier has passed everywhere.
            self.stack_not_before = Tick(0);
        }
        self.want_stack(now, actions);
        // What was sent under an older configuration may be lost, and is refused if it is late: send it again.
        let configs = self.configs.clone();
        self.requeue_where(|part, sent| configs.get(&part.lane.pg).is_none_or(|config| config.epoch != sent.epoch));
        self.pump_all(now, actions);
    }

    fn update_routes(&mut self, view: &ClusterView, offered: Option<&Routes>) {
        let Some(offered) = offered else {
            self.has_own_routes = true;
            routes::update_osds(&mut self.osds, view);
            return routes::update_pool(&mut self.configs, &mut self.direct_reads.codings, self.grant.pool, view);
        };
        self.osds = offered.osds.clone();
        if let Some(pool) = offered.pools.get(&self.grant.pool) {
            (self.configs, self.direct_reads.codings) = pool.clone();
        }
    }

    /// Linear hashing moves chunks from a PG to its new half: what waits is sorted again, what is sent is sent again.
    fn resize_pool(&mut self, pg_count: u32) {
        if self.pg_count == Some(pg_count) || pg_count == 0 {
            return;
        }
        self.pg_count = Some(pg_count);
        let waiting: Vec<OpNumber> =
            self.lanes.values_mut().flat_map(|lane| std::mem::take(&mut lane.waiting)).collect();
        for number in waiting {
            self.enqueue(number);
        }
        let key = self.grant.placement_key;
        self.requeue_where(|part, _| place_chunk(key, part.chunk, pg_count) != part.lane.pg);
    }

    pub(in crate::core) fn want_view(&mut self, now: Tick, actions: &mut Vec<ClientAction>) {
        if now >= self.view_not_before {
            self.view_not_before = now + self.limits.view_interval;
            actions.push(ClientAction::WantView);
        }
        self.wake_by(self.view_not_before);
    }
}
