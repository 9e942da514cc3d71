//! Where the copies of each pool are, and which failure domains separate them, from the cluster view.

use crate::sites;
use ashlar_types::erasure::Code;
use ashlar_types::layout::{FailureDomain, OsdPlace, Out, PoolSpec, Scope};
use ashlar_types::view::{ClusterView, OsdInfo, PgConfig};
use ashlar_types::{OsdId, PgId, PoolId};
use std::collections::BTreeSet;

/// OSDs that were removed stay in the metadata service, so that none comes back by itself. They are nobody else's business.
pub fn forget_removed(view: &mut ClusterView) {
    if let Some(layout) = &view.layout {
        view.osds.retain(|osd, _| layout.osds.get(osd).is_none_or(|place| place.out != Some(Out::Removed)));
    }
}

pub fn place(view: &ClusterView, osd: OsdId) -> OsdPlace {
    view.layout.as_ref().map(|layout| layout.place(osd)).unwrap_or_default()
}

/// Empty where it has none.
pub fn class(view: &ClusterView, osd: OsdId) -> String {
    view.layout.as_ref().and_then(|layout| layout.classes.get(&osd)).map(ToString::to_string).unwrap_or_default()
}

pub fn scope(view: &ClusterView, pool: PoolId) -> Scope {
    view.layout.as_ref().map(|layout| layout.scope(pool)).unwrap_or_default()
}

/// Members but for those that go.
pub fn staying(view: &ClusterView, config: &PgConfig) -> Vec<OsdId> {
    let leaving = leaving(view, config.pg);
    config.members.iter().copied().filter(|osd| !leaving.contains(osd)).collect()
}

pub fn leaving(view: &ClusterView, pg: PgId) -> BTreeSet<OsdId> {
    view.turnovers.get(&pg).map(|turnover| turnover.leaving.clone()).unwrap_or_default()
}

/// How many copies an OSD has or is getting.
pub fn copies_on(view: &ClusterView, osd: OsdId) -> usize {
    view.pgs.values().filter(|config| config.is_member(osd)).count()
}

/// How far apart a pool's copies are to be, and are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Apart {
    pub wanted: FailureDomain,
    /// What no two copies of a PG share.
    pub now: FailureDomain,
    /// So many hosts, racks or zones, whichever is wanted, have OSDs that take copies.
    pub parts: usize,
    pub replicas: usize,
    /// `None`: its members keep copies, not shards.
    pub code: Option<Code>,
    /// Whether each of two sites keeps half of the copies. `parts` then counts no more of a site than it can use.
    pub is_stretched: bool,
}

impl Apart {
    pub fn is_met(&self) -> bool {
        self.now >= self.wanted
    }

    /// There are too few for it.
    pub fn is_impossible(&self) -> bool {
        self.parts < self.replicas
    }

    /// What the members of a PG keep.
    pub fn members(&self) -> String {
        self.code.map_or_else(|| format!("{} copies", self.replicas), |code| format!("{code} shards"))
    }

    pub fn describe(&self) -> String {
        let (copies, now, wanted) = (self.members(), plural(self.now), plural(self.wanted));
        match self.replicas {
            0 | 1 => "1 copy".to_owned(),
            2 if self.is_stretched => "1+1 copies in two sites".to_owned(),
            all if self.is_stretched => {
                format!("{0}+{0} copies in two sites, on different {1}", all / 2, plural(self.now.min(self.wanted)))
            }
            _ if self.is_met() && (self.code.is_none() || !self.is_impossible()) => {
                format!("{copies} on different {wanted}")
            }
            _ if self.is_impossible() => {
                let there_are =
                    if self.parts == 1 { "there is only 1" } else { &format!("there are only {}", self.parts) };
                let those = if self.parts == 1 { self.wanted.word() } else { wanted };
                format!("{copies} on different {now}, since {there_are} {those}")
            }
            _ => format!("{copies} on different {now}, moving to different {wanted}"),
        }
    }
}

pub fn plural(domain: FailureDomain) -> &'static str {
    match domain {
        FailureDomain::Osd => "OSDs",
        FailureDomain::Host => "hosts",
        FailureDomain::Rack => "racks",
        FailureDomain::Zone => "zones",
    }
}

/// Names what [`parts`] counts. The smallest failure domain is the drive, which matters once OSDs share one.
pub fn parts_name(view: &ClusterView, domain: FailureDomain) -> &'static str {
    if domain == FailureDomain::Osd && view.drives().has_shared_disks() { "drives" } else { plural(domain) }
}

pub(crate) const DOMAINS: [FailureDomain; 4] =
    [FailureDomain::Osd, FailureDomain::Host, FailureDomain::Rack, FailureDomain::Zone];

pub fn apart(view: &ClusterView, pool: PoolId) -> Apart {
    let domains = view.layout.as_ref().map(|layout| &layout.domains);
    let wanted = domains.and_then(|domains| domains.get(&pool)).copied().unwrap_or(FailureDomain::Host);
    let members: Vec<Vec<OsdId>> =
        view.pgs.values().filter(|config| config.pg.pool == pool).map(|config| staying(view, config)).collect();
    let is_apart = |domain: &FailureDomain| members.iter().all(|osds| !is_shared(view, osds, *domain));
    let now = DOMAINS.into_iter().take_while(is_apart).last().unwrap_or(FailureDomain::Osd);
    let replicas: usize = view.pools.get(&pool).map_or(0, |pool| pool.replicas.into());
    let is_stretched = view.stretch(pool).is_some();
    let parts = match is_stretched {
        true => sites::names(view).map(|zone| parts_in_site(view, pool, zone, wanted).min(replicas / 2)).sum(),
        false => parts(view, &scope(view, pool), wanted),
    };
    Apart { wanted, now, parts, replicas, code: view.code_of(pool), is_stretched }
}

/// Like [`parts`], for one site of a stretched pool.
pub(crate) fn parts_in_site(view: &ClusterView, pool: PoolId, zone: &str, domain: FailureDomain) -> usize {
    let takes = |osd: &&OsdInfo| osd.boot.0 != 0 && !place(view, osd.id).takes_nothing() && admits(view, pool, osd.id);
    let osds = view.osds.values().filter(|osd| view.zone_of(osd.id) == zone).filter(takes);
    osds.map(|osd| part(view, osd, domain)).collect::<BTreeSet<_>>().len()
}

/// How many of these failure domains have OSDs that take copies within the scope.
pub fn parts(view: &ClusterView, scope: &Scope, domain: FailureDomain) -> usize {
    let takes = |osd: &&OsdInfo| {
        let (class, place) = (view.layout.as_ref().and_then(|layout| layout.classes.get(&osd.id)), place(view, osd.id));
        osd.boot.0 != 0 && !place.takes_nothing() && scope.admits(class, &place.zone)
    };
    view.osds.values().filter(takes).map(|osd| part(view, osd, domain)).collect::<BTreeSet<_>>().len()
}

/// Says what a new erasure-coded pool lacks to give each shard a failure domain of its own. The domains of a cluster of
/// one host are its OSDs, unless the spec's domain `is_explicit`.
pub fn missing_domains(view: &ClusterView, spec: &PoolSpec, code: Code, is_explicit: bool) -> Option<String> {
    let count = |domain| parts(view, &spec.scope, domain);
    let domain = if !is_explicit && count(FailureDomain::Host) <= 1 { FailureDomain::Osd } else { spec.failure_domain };
    let (have, need) = (count(domain), usize::from(code.shards()));
    let within = if spec.scope == Scope::default() { "" } else { " in the requested class and zone" };
    (have < need)
        .then(|| format!("{code} needs {need} {}, and the cluster has {have}{within}", parts_name(view, domain)))
}

/// The domain by which the planner separates a pool's copies: the wanted one, or the largest smaller one of which there
/// are enough. Like the planner, it also counts OSDs that are down or out.
pub(crate) fn enforced_domain(view: &ClusterView, pool: PoolId, site: Option<&str>) -> FailureDomain {
    let Apart { wanted, replicas, .. } = apart(view, pool);
    let replicas = if site.is_some() { replicas / 2 } else { replicas };
    let is_in_site = |osd| site.is_none_or(|zone| view.zone_of(osd) == zone);
    let usable =
        || view.osds.values().filter(|osd| osd.boot.0 != 0 && admits(view, pool, osd.id) && is_in_site(osd.id));
    let has_enough = |domain| usable().map(|osd| part(view, osd, domain)).collect::<BTreeSet<_>>().len() >= replicas;
    DOMAINS.into_iter().rfind(|domain| *domain <= wanted && has_enough(*domain)).unwrap_or(FailureDomain::Osd)
}

/// Whether the OSD is within the pool's scope.
pub(crate) fn admits(view: &ClusterView, pool: PoolId, osd: OsdId) -> bool {
    view.layout.as_ref().is_none_or(|layout| layout.admits(pool, osd))
}

/// Whether two of these OSDs share one.
pub fn is_shared(view: &ClusterView, osds: &[OsdId], domain: FailureDomain) -> bool {
    let mut seen = BTreeSet::new();
    osds.iter().filter_map(|osd| view.osds.get(osd)).any(|osd| !seen.insert(part(view, osd, domain)))
}

/// Which drive, host, rack or zone it is in, by a name that no other one has.
pub(crate) fn part(view: &ClusterView, osd: &OsdInfo, domain: FailureDomain) -> (String, String) {
    let OsdPlace { rack, zone, .. } = place(view, osd.id);
    match domain {
        FailureDomain::Osd => (view.drives().disk_group(osd.id).to_string(), String::new()),
        FailureDomain::Host => (osd.host.clone(), String::new()),
        FailureDomain::Rack => (zone, rack),
        FailureDomain::Zone => (zone, String::new()),
    }
}
