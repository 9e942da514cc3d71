//! Chooses the copy that serves a read in a replicated pool (R19). The choice affects only speed: a replica refuses
//! what it cannot serve, and `direct_reads` then turns to the primary.

use super::Router;
use super::load::{Loads, SLOW};
use crate::core::lane::Gate;
use crate::core::part::Part;
use ashlar_types::qos::Share;
use ashlar_types::view::ClusterView;
use ashlar_types::{Duration, OpNumber, OsdId, Tick};

/// An OSD on this host saves the network, so it counts as slow only beyond this latency,
const LOCAL_SLOW: Duration = Duration::from_millis(5);
/// plus the time that a modest SSD needs for the session's own queue.
const MICROS_PER_REQUEST: u64 = 100;
const BYTES_PER_MICRO: u64 = 200;

/// Which copies serve reads in replicated pools. Reads return the same data under every policy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadPolicy {
    /// Only the primary.
    Primary,
    /// The copy on this host, or else the primary. Faster copies take part of the reads while that OSD is busy.
    /// In a stretched pool, only the copies in this host's site are chosen, and writes go to them directly.
    Local {
        /// The reader's host name, as in the configuration of the OSDs.
        host: String,
    },
}

#[derive(Debug, Default)]
pub(super) struct Replicas {
    /// The reader's host. `None` under [`ReadPolicy::Primary`].
    host: Option<String>,
    /// The OSDs on that host, in order.
    local: Vec<OsdId>,
    /// In a stretched pool, the OSDs in that host's site, in order.
    site: Vec<OsdId>,
    share: Option<Share>,
    loads: Loads,
}

impl Replicas {
    fn is_local(&self, osd: OsdId) -> bool {
        self.local.binary_search(&osd).is_ok()
    }

    pub(super) fn is_in_site(&self, osd: OsdId) -> bool {
        self.site.is_empty() || self.site.binary_search(&osd).is_ok()
    }

    /// OSDs divide a reservation by the PGs that they lead, so it holds only at the primaries.
    fn is_enabled(&self) -> bool {
        self.host.is_some() && self.share.is_none_or(|share| share.reserved_iops == 0)
    }
}

impl Router {
    pub(in crate::core) fn set_read_policy(&mut self, policy: ReadPolicy) {
        self.replicas.host = match policy {
            ReadPolicy::Primary => None,
            ReadPolicy::Local { host } => Some(host),
        };
        self.find_local_osds();
    }

    /// Called after the view's OSDs have been recorded.
    pub(super) fn review_replicas(&mut self, view: &ClusterView) {
        if let Some(shares) = &view.shares {
            self.replicas.share = shares.get(&self.grant.volume).map(|(_, share)| *share);
        }
        if !view.osds.is_empty() {
            self.find_local_osds();
        }
        if view.layout.is_some() {
            self.replicas.site = self.osds_of_site(view).unwrap_or_default();
        }
    }

    /// `view` may be a difference, so the local OSDs come from the session.
    fn osds_of_site(&self, view: &ClusterView) -> Option<Vec<OsdId>> {
        view.stretch(self.grant.pool)?;
        let zone = self.replicas.local.iter().map(|osd| view.zone_of(*osd)).rfind(|zone| !zone.is_empty());
        let zone = zone.or_else(|| view.zone_of_host(self.replicas.host.as_ref()?))?;
        Some(self.osds.keys().copied().filter(|osd| view.zone_of(*osd) == zone).collect())
    }

    fn find_local_osds(&mut self) {
        let local = self.osds.values().filter(|info| self.replicas.host.as_ref() == Some(&info.host));
        self.replicas.local = local.map(|info| info.id).collect();
    }

    /// Returns the replica that should serve a read, unless that is the primary.
    pub(super) fn replica_for(&self, part: &Part, number: OpNumber, primary: OsdId, now: Tick) -> Option<OsdId> {
        let (replicas, pg) = (&self.replicas, part.lane.pg);
        let is_primary_nearest =
            (replicas.local.is_empty() && replicas.is_in_site(primary)) || replicas.is_local(primary);
        if !replicas.is_enabled() || (is_primary_nearest && !replicas.loads.is_busy(primary, now)) {
            return None;
        }
        // Replicas serve only a complete PG with an active primary, and a probe has to find out whether there is one.
        let config = self.configs.get(&pg).filter(|config| config.in_sync.len() == config.members.len())?;
        if self.lanes.get(&part.lane).is_some_and(|lane| lane.gate != Gate::Open) {
            return None;
        }
        let copies = config.in_sync.iter().copied().filter(|osd| replicas.is_in_site(*osd));
        let is_usable = |osd: &OsdId| *osd == primary || self.may_try_member(pg, *osd, now);
        let mut local = copies.clone().filter(|osd| !is_primary_nearest && replicas.is_local(*osd));
        let in_site = || copies.clone().find(is_usable).filter(|_| !replicas.is_in_site(primary));
        let nearest = local.find(is_usable).or_else(in_site).unwrap_or(primary);
        let leaves_host = |osd| replicas.is_local(nearest) && !replicas.is_local(osd);
        let chosen = replicas.loads.spread(nearest, copies.filter(is_usable), leaves_host, number, now);
        (chosen != primary).then_some(chosen)
    }

    pub(super) fn note_read_latency(&mut self, now: Tick, osd: OsdId, latency: Duration) {
        let replicas = &mut self.replicas;
        // A volume with a share waits because of its weight, and must not evade that.
        if !replicas.loads.is_of_interest(latency) || !replicas.is_enabled() || replicas.share.is_some() {
            return;
        }
        let queue = self.window.unanswered() as u64 * MICROS_PER_REQUEST + self.window.read_bytes() / BYTES_PER_MICRO;
        let limit = if replicas.is_local(osd) { Duration(LOCAL_SLOW.0 + queue) } else { SLOW };
        replicas.loads.add(now, osd, latency, limit);
    }
}
