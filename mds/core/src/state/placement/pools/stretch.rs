//! The operator's changes to sites and stretched pools. sites.rs has the rules that then apply to their PGs.

use super::pool::check_copies;
use crate::state::{ClusterState, Outcome, check_text, invalid, limit, wrong_state};
use ashlar_types::control::ControlError;
use ashlar_types::layout::{FailureDomain, OsdPlace, Scope};
use ashlar_types::sites::{COPIES_MAX, SiteChange, Stretch};
use ashlar_types::view::OsdInfo;
use ashlar_types::{Name, OsdId, PoolId};
use std::collections::{BTreeMap, BTreeSet};

/// Every daemon receives these lists.
const HOSTS_MAX: usize = 1024;
const WITNESSES_MAX: usize = 16;
const UNSTRETCHED_REPLICAS: u8 = 3;

/// The zones of a stretched pool, each with the OSDs that it may use there.
type SiteOsds<'a> = ([String; 2], [Vec<&'a OsdInfo>; 2]);

impl ClusterState {
    pub(in crate::state) fn site_change(&mut self, change: SiteChange) -> Outcome {
        match change {
            SiteChange::Stretch { pool, zones, copies } => self.stretch(&pool, zones, copies)?,
            SiteChange::Unstretch { pool, zone, replicas } => self.unstretch(&pool, zone, replicas)?,
            SiteChange::Prefer { zone } => self.prefer(&zone)?,
            SiteChange::PlaceHost { host, zone } => self.place_host(host, zone)?,
            SiteChange::Witness { node, is_witness: false } => _ = self.placement.sites.witnesses.remove(&node),
            SiteChange::Witness { .. } if self.placement.sites.witnesses.len() >= WITNESSES_MAX => {
                return Err(limit(format!("at most {WITNESSES_MAX} witnesses can be recorded")));
            }
            SiteChange::Witness { node, .. } => _ = self.placement.sites.witnesses.insert(node),
            _ => return Err(invalid("the request has no handler")),
        }
        self.layout_changes();
        self.done()
    }

    /// Fills in the defaults, and returns the pool, its copies in each site, and the sites.
    pub(in crate::state) fn plan_stretch(
        &self,
        name: &Name,
        zones: Option<[String; 2]>,
        copies: Option<u8>,
    ) -> Result<(PoolId, u8, SiteOsds<'_>), ControlError> {
        let id = self.pool_for_volume(Some(name))?;
        if self.code_of(id).is_some() {
            return Err(invalid(format!(
                "pool {name} is erasure coded, and only replicated pools can be stretched; migrate its volumes to one"
            )));
        }
        if self.placement.pools[&id].value.local_after.is_some() {
            return Err(invalid(format!(
                "pool {name} is local, so it cannot be stretched; run `ashlar pool set {name} --local off` first"
            )));
        }
        let scope = Scope { zone: None, ..self.scope_of(id) };
        let candidates = self.candidate_sites();
        let zones = self.choose_zones(zones, &candidates)?;
        let osds = zones.each_ref().map(|zone| -> Vec<&OsdInfo> {
            self.osds_for(&scope).filter(|osd| candidates.get(&osd.id) == Some(zone)).collect()
        });
        let has_two_hosts = osds.iter().all(|osds| osds.iter().any(|osd| osd.host != osds[0].host));
        let copies = copies.or(self.copies_per_site(id)).unwrap_or(1 + u8::from(has_two_hosts));
        if !(1..=COPIES_MAX).contains(&copies) {
            return Err(invalid(format!("a stretched pool has 1 or {COPIES_MAX} copies in each site, not {copies}")));
        }
        let (drives, mut counted) = (self.drives(), BTreeSet::new());
        for (zone, osds) in zones.iter().zip(&osds) {
            let count = osds.iter().filter(|osd| counted.insert(drives.disk_group(osd.id))).count();
            if count < copies.into() {
                return Err(wrong_state(format!(
                    "{copies}+{copies} copies need {copies} separate drives in each site, but pool {name} can use \
                     {count} in zone {zone}; add OSDs there, or set their zone with `ashlar osd place`"
                )));
            }
        }
        Ok((id, copies, (zones, osds)))
    }

    pub(in crate::state) fn copies_per_site(&self, pool: PoolId) -> Option<u8> {
        self.is_stretched(pool).then(|| self.placement.pools[&pool].value.info.replicas / 2)
    }

    fn stretch(&mut self, name: &Name, zones: Option<[String; 2]>, copies: Option<u8>) -> Result<(), ControlError> {
        let (id, copies, (zones, _)) = self.plan_stretch(name, zones, copies)?;
        let (pool, present) = (self.placement.pools[&id].value.clone(), self.copies_per_site(id));
        for (osd, zone) in self.candidate_sites().into_iter().filter(|(_, zone)| zones.contains(zone)) {
            self.set_place(osd, OsdPlace { zone, ..self.place(osd) });
        }
        // One site must be able to take writes alone, and stretching must not stop the writes of a degraded pool.
        let is_writable = self.placement.pgs.of_pool(id).all(|config| config.in_sync.len() >= copies.into());
        let min_size = if is_writable && present != Some(copies) { copies } else { pool.info.min_size.min(copies) };
        let min_size = (!self.has_automatic_redundancy()).then_some(min_size);
        let domain = if pool.failure_domain == FailureDomain::Zone { FailureDomain::Host } else { pool.failure_domain };
        self.set_scope(id, Scope { zone: None, ..pool.scope });
        self.set_copies(name, Some(2 * copies), min_size, Some(domain), true)?;
        self.placement
            .sites
            .pools
            .entry(id)
            .or_insert_with(|| Stretch { primaries: zones[0].clone(), ..Stretch::default() });
        self.placement.sites.zones = Some(zones);
        Ok(())
    }

    /// The site that each OSD would be in. In a cluster without zones, each host is one.
    fn candidate_sites(&self) -> BTreeMap<OsdId, String> {
        let has_zones = self.osds_known().any(|osd| !self.zone_of(osd.id).is_empty());
        let site = |osd: &OsdInfo| if has_zones { self.zone_of(osd.id).to_owned() } else { osd.host.clone() };
        self.osds_known().map(|osd| (osd.id, site(osd))).filter(|(_, site)| !site.is_empty()).collect()
    }

    fn choose_zones(
        &self,
        asked: Option<[String; 2]>,
        candidates: &BTreeMap<OsdId, String>,
    ) -> Result<[String; 2], ControlError> {
        asked.iter().flatten().try_for_each(|zone| check_text("the zone's name", zone, false))?;
        match (asked, &self.placement.sites.zones) {
            (Some([a, b]), _) if a == b => Err(invalid(format!("the two sites must differ, but both are {a}"))),
            (Some(asked), Some(sites @ [a, b])) if !asked.iter().all(|zone| sites.contains(zone)) => {
                Err(wrong_state(format!("the cluster's sites are {a} and {b}, and all stretched pools must use them")))
            }
            (_, Some(sites)) => Ok(sites.clone()),
            (Some(asked), None) => Ok(asked),
            (None, None) => {
                let found: Vec<String> = candidates.values().cloned().collect::<BTreeSet<_>>().into_iter().collect();
                <[String; 2]>::try_from(found).map_err(|found| {
                    wrong_state(format!(
                        "stretching needs two zones, or exactly two hosts with OSDs, and the cluster has {}; name two \
                         zones, or set them with `ashlar osd place`",
                        found.len()
                    ))
                })
            }
        }
    }

    pub(in crate::state) fn plan_unstretch(
        &self,
        id: PoolId,
        zone: Option<Name>,
        replicas: Option<u8>,
    ) -> Result<(Scope, u8), ControlError> {
        if let Some(zone) = zone.as_ref().filter(|zone| self.is_site_down(zone.as_str())) {
            let sites = Vec::from_iter(self.site_names()).join(" and ");
            return Err(wrong_state(format!("no OSD is up in zone {zone}; the sites are {sites}")));
        }
        let scope = Scope { zone, ..self.scope_of(id) };
        // The default never leaves a single copy.
        let replicas = replicas.unwrap_or(self.placement.pools[&id].value.info.replicas.min(UNSTRETCHED_REPLICAS));
        self.check_scope(&scope, replicas, self.placement.pools[&id].value.failure_domain)?;
        check_copies(replicas, 1, self.osds_for(&scope).count())?;
        self.check_drives(&scope, replicas, "copies")?;
        Ok((scope, replicas))
    }

    fn unstretch(&mut self, name: &Name, zone: Option<Name>, replicas: Option<u8>) -> Result<(), ControlError> {
        let id = self.pool_for_volume(Some(name))?;
        if !self.is_stretched(id) {
            return Ok(());
        }
        let (scope, replicas) = self.plan_unstretch(id, zone, replicas)?;
        self.forget_stretch(id);
        self.resume_waiting_pgs(id);
        self.set_scope(id, scope);
        self.set_copies(name, Some(replicas), None, None, false).map(drop)
    }

    pub(super) fn forget_stretch(&mut self, pool: PoolId) {
        self.placement.sites.pools.remove(&pool);
        if self.placement.sites.pools.is_empty() {
            self.placement.sites.zones = None;
        }
    }

    fn prefer(&mut self, zone: &str) -> Result<(), ControlError> {
        match &mut self.placement.sites.zones {
            None => Err(wrong_state("the cluster has no sites; run `ashlar pool stretch` first")),
            Some([first, _]) if first == zone => Ok(()),
            Some([first, second]) if second == zone => {
                std::mem::swap(first, second);
                Ok(())
            }
            Some([a, b]) => Err(invalid(format!("{zone:.255} is not a site; the sites are {a} and {b}"))),
        }
    }

    fn place_host(&mut self, host: String, zone: String) -> Result<(), ControlError> {
        check_text("the host's name", &host, false)?;
        check_text("the zone's name", &zone, true)?;
        if zone.is_empty() {
            self.placement.sites.hosts.remove(&host);
            return Ok(());
        }
        if let Some(other) = self.zone_of_osds_on(&host).filter(|other| *other != zone) {
            return Err(wrong_state(format!(
                "the OSDs of {host} are in zone {other}; move them with `ashlar osd place`"
            )));
        }
        if self.placement.sites.hosts.len() >= HOSTS_MAX && !self.placement.sites.hosts.contains_key(&host) {
            return Err(limit(format!("at most {HOSTS_MAX} hosts without OSDs can have a zone")));
        }
        self.placement.sites.hosts.insert(host, zone);
        Ok(())
    }

    /// A site's host keeps its zone when its last OSD is removed, so that the next disk gets it too.
    pub(in crate::state) fn keep_zone_of_host(&mut self, removed: OsdId) {
        let (host, zone) = (self.placement.osds[&removed].value.info.host.clone(), self.zone_of(removed).to_owned());
        if self.site_names().any(|site| site == zone) && self.zone_of_osds_on(&host).is_none() {
            // A full list must not prevent the removal. Health then reports the OSD without a zone.
            let _ = self.place_host(host, zone);
        }
    }

    pub(super) fn check_scope_of_sites(&self, name: &Name, scope: &Scope) -> Result<(), ControlError> {
        self.check_stays_stretched(name, |_| scope.zone.is_some())?;
        let Some(copies) = self.copies_per_site(self.pool_for_volume(Some(name))?) else { return Ok(()) };
        for zone in self.site_names() {
            let count = self.osds_for(scope).filter(|osd| self.zone_of(osd.id) == zone).count();
            if count < copies.into() {
                return Err(wrong_state(format!(
                    "pool {name} keeps {copies}+{copies} copies, but of {scope}, site {zone} has {count}"
                )));
            }
        }
        Ok(())
    }

    /// A stretched pool is full when its smaller site is. `None` for other pools, and while a site has no OSD.
    pub(in crate::state) fn stretched_capacity(&self, pool: PoolId) -> Option<u64> {
        self.copies_per_site(pool)?;
        let scope = self.scope_of(pool);
        let capacity = |zone: &str| {
            let osds = self.osds_for(&scope).filter(|osd| self.zone_of(osd.id) == zone);
            osds.map(|osd| osd.capacity).fold(0, u64::saturating_add)
        };
        self.site_names().map(capacity).min().filter(|bytes| *bytes > 0).map(|bytes| bytes.saturating_mul(2))
    }

    /// Refuses a change that `breaks` the rule of a stretched pool, given its copies in each site.
    pub(in crate::state) fn check_stays_stretched(
        &self,
        name: &Name,
        breaks: impl Fn(u8) -> bool,
    ) -> Result<(), ControlError> {
        let id = self.pool_for_volume(Some(name))?;
        if let Some(copies) = self.copies_per_site(id).filter(|copies| breaks(*copies)) {
            return Err(wrong_state(format!(
                "pool {name} is stretched with {copies}+{copies} copies, and each site must be able to take writes \
                 alone; change that with `ashlar pool stretch` or `ashlar pool unstretch`"
            )));
        }
        Ok(())
    }
}
