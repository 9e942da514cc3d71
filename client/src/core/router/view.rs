//! Following the cluster's view: which OSD leads each PG of the volume's pool, and how many PGs that has.
//!
//! Revisions and epochs only rise (R2), so a late or repeated view does no harm. What was sent under an older epoch is sent again.

use super::Router;
use crate::core::ClientAction;
use crate::core::lane::LaneId;
use crate::core::link::Link;
use ashlar_types::view::{ClusterView, place_chunk};
use ashlar_types::{Epoch, OpNumber, Tick};
use std::collections::BTreeMap;

impl Router {
    pub(in crate::core) fn on_view(&mut self, now: Tick, view: &ClusterView, actions: &mut Vec<ClientAction>) {
        if view.revision <= self.revision {
            return;
        }
        self.revision = view.revision;
        self.cluster = view.cluster;
        self.renewal.on_view(now, view.data_path.key);
        for (osd, info) in &view.osds {
            self.osds.insert(*osd, info.clone());
            let leads_there = |link: &Link| link.boot == info.boot && link.address == info.address;
            if self.links.get(osd).is_some_and(|link| !leads_there(link)) {
                self.close_link(*osd, now);
                self.reach.trust(*osd);
            }
        }
        self.review_replicas(view);
        if let Some(pool) = view.pools.get(&self.grant.pool) {
            self.resize_pool(pool.pg_count);
        }
        for (pg, coding) in view.codings.iter().filter(|(pg, _)| pg.pool == self.grant.pool) {
            self.keepers.on_coding(pg.index, coding);
        }
        for (pg, config) in &view.pgs {
            if pg.pool != self.grant.pool {
                continue;
            }
            // Differences may overlap and be late; epochs only rise (R2).
            let known = self.configs.get(&pg.index).map(|known| known.epoch);
            if known.is_some_and(|known| known >= config.epoch) {
                continue;
            }
            self.configs.insert(pg.index, config.clone());
            self.keepers.on_epoch(pg.index);
            for writes in [false, true] {
                if let Some(lane) = self.lanes.get_mut(&LaneId { pg: pg.index, writes }) {
                    lane.reconfigured(known.is_none());
                }
            }
        }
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
        let epochs: BTreeMap<u32, Epoch> = self.configs.iter().map(|(pg, config)| (*pg, config.epoch)).collect();
        self.unsend_where(|part, sent| epochs.get(&part.lane.pg) != Some(&sent.epoch));
        self.pump_all(now, actions);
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
        self.unsend_where(|part, _| place_chunk(key, part.chunk, pg_count) != part.lane.pg);
    }

    pub(in crate::core) fn want_view(&mut self, now: Tick, actions: &mut Vec<ClientAction>) {
        if now >= self.view_not_before {
            self.view_not_before = now + self.limits.view_interval;
            actions.push(ClientAction::WantView);
        }
        self.wake_by(self.view_not_before);
    }
}
