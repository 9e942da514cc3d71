//! Pools that are stretched over two sites (docs/internals/replication.md#two-sites). A site is a zone.

use crate::view::ClusterView;
use crate::{Duration, MdsId, Name, OsdId, PoolId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most copies of a stretched pool in each site.
pub const COPIES_MAX: u8 = 2;
/// A connection with TLS and its first request take four round trips, and one of them may have to be repeated.
const ROUND_TRIPS_PER_TIMEOUT: u64 = 8;
const TIMEOUT_SLACK_MAX: Duration = Duration::from_millis(2000);

/// Part of the cluster view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sites {
    /// The two zones, the preferred one first. `None` while no pool is stretched.
    pub zones: Option<[String; 2]>,
    /// Each of these pools keeps half of its `replicas` in each zone.
    pub pools: BTreeMap<PoolId, Stretch>,
    /// The zones of hosts without OSDs.
    pub hosts: BTreeMap<String, String>,
    /// The metadata nodes that belong to neither site.
    pub witnesses: BTreeSet<MdsId>,
    pub round_trips: RoundTrips,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stretch {
    /// The zone that the pool's primaries return to.
    pub primaries: String,
    /// The zones that lack an in-sync copy of some PG, and so could not serve the pool alone (R21).
    pub behind: BTreeSet<String>,
}

/// What the metadata leader has measured, in microseconds and to within a factor of 1.5. 0: not measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RoundTrips {
    pub between_sites: u64,
    /// From the leader's site.
    pub to_witness: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SiteChange {
    /// Stretches a replicated pool, or changes its copies in each site.
    ///
    /// `zones` defaults to the cluster's sites, else to its only two zones, else to its only two hosts with OSDs, each
    /// of which then becomes a zone. `copies` defaults to 2 if each site has two hosts, and to 1 otherwise.
    Stretch {
        pool: Name,
        zones: Option<[String; 2]>,
        copies: Option<u8>,
    },
    /// Makes the pool an ordinary one. With `zone`, all its copies move there.
    Unstretch {
        pool: Name,
        zone: Option<Name>,
        replicas: Option<u8>,
    },
    /// Chooses the site that goes on when the two lose each other.
    Prefer {
        zone: String,
    },
    /// Sets the zone of a host without OSDs. An empty zone removes it.
    PlaceHost {
        host: String,
        zone: String,
    },
    Witness {
        node: MdsId,
        is_witness: bool,
    },
}

impl Sites {
    /// Whether the pool may keep copies in the zone: a stretched pool uses only the two sites.
    pub fn admits(&self, pool: PoolId, zone: &str) -> bool {
        !self.pools.contains_key(&pool) || self.zones.iter().flatten().any(|site| site == zone)
    }

    /// What is added to the timeouts of messages that may cross between the sites.
    pub fn timeout_slack(&self) -> Duration {
        Duration::from_micros(self.round_trips.between_sites.saturating_mul(ROUND_TRIPS_PER_TIMEOUT))
            .min(TIMEOUT_SLACK_MAX)
    }
}

impl ClusterView {
    /// `None` while no pool is stretched.
    pub fn sites(&self) -> Option<&Sites> {
        self.layout.as_ref().map(|layout| &layout.sites).filter(|sites| sites.zones.is_some())
    }

    /// See [`Sites::timeout_slack`].
    pub fn timeout_slack(&self) -> Duration {
        self.sites().map_or(Duration::ZERO, Sites::timeout_slack)
    }

    pub fn stretch(&self, pool: PoolId) -> Option<&Stretch> {
        self.sites()?.pools.get(&pool)
    }

    /// Empty for an OSD without a zone.
    pub fn zone_of(&self, osd: OsdId) -> &str {
        self.layout.as_ref().and_then(|layout| layout.osds.get(&osd)).map_or("", |place| &place.zone)
    }

    /// The zone of the host's newest OSD that has one, or else the one that was set for the host.
    pub fn zone_of_host(&self, host: &str) -> Option<&str> {
        let mut zones = self.osds.values().filter(|osd| osd.host == host).map(|osd| self.zone_of(osd.id));
        zones.rfind(|zone| !zone.is_empty()).or_else(|| self.layout.as_ref()?.sites.hosts.get(host).map(String::as_str))
    }
}
