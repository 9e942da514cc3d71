//! How evenly copies are spread, and which are moving, from the cluster view.

pub use ashlar_health::placement::*;
use ashlar_types::layout::OsdPlace;
use ashlar_types::view::{ClusterView, OsdInfo};
use ashlar_types::{Name, OsdId, PgId, PoolId};
use std::collections::{BTreeMap, BTreeSet};

/// What is under way between OSDs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Moving {
    /// PGs of which a member goes once another one has all of it.
    pub pgs: Vec<PgId>,
    /// Copies that OSDs are getting, also those that they only bring up to date.
    pub arriving: BTreeMap<OsdId, usize>,
    pub leaving: BTreeMap<OsdId, usize>,
}

/// [`copies_on`] of every OSD that has any, in one pass over the PGs.
pub fn copies_by_osd(view: &ClusterView) -> BTreeMap<OsdId, usize> {
    let mut copies = BTreeMap::new();
    view.pgs.values().flat_map(|config| &config.members).for_each(|osd| *copies.entry(*osd).or_default() += 1);
    copies
}

pub fn moving(view: &ClusterView) -> Moving {
    let mut moving = Moving::default();
    for config in view.pgs.values() {
        let leaving = leaving(view, config.pg);
        if !leaving.is_empty() {
            moving.pgs.push(config.pg);
        }
        for osd in leaving {
            *moving.leaving.entry(osd).or_default() += 1;
        }
        for osd in config.joining().filter(|osd| view.osds.get(osd).is_some_and(|info| info.up)) {
            *moving.arriving.entry(osd).or_default() += 1;
        }
    }
    moving
}

/// What an OSD is to hold counts by this; 0: nothing.
pub fn size(capacity: u64, place: &OsdPlace) -> u128 {
    if place.takes_nothing() { 0 } else { u128::from(capacity) * u128::from(place.weight) }
}

/// What decides how many copies an OSD is to have.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub host: String,
    /// Bytes.
    pub capacity: u64,
    pub place: OsdPlace,
    pub class: Option<Name>,
}

pub fn candidates(view: &ClusterView) -> BTreeMap<OsdId, Candidate> {
    let candidate = |osd: &OsdInfo| Candidate {
        host: osd.host.clone(),
        capacity: osd.capacity,
        place: place(view, osd.id),
        class: view.layout.as_ref().and_then(|layout| layout.classes.get(&osd.id)).cloned(),
    };
    view.osds.values().map(|osd| (osd.id, candidate(osd))).collect()
}

/// How many copies each OSD would have if every pool were spread by size over the OSDs of its scope; those that would have none are left out.
/// At most one of each PG: what a large disk can't have for that the others share. `grown`: pools with more PGs than the view tells.
pub fn shares(
    view: &ClusterView,
    osds: &BTreeMap<OsdId, Candidate>,
    grown: &BTreeMap<PoolId, u32>,
) -> BTreeMap<OsdId, f64> {
    let mut shares = BTreeMap::new();
    for pool in view.pools.values() {
        let (scope, pgs) = (scope(view, pool.id), f64::from(*grown.get(&pool.id).unwrap_or(&pool.pg_count)));
        let admitted = osds.iter().filter(|(_, osd)| scope.admits(osd.class.as_ref(), &osd.place.zone));
        let by_size: BTreeSet<(u128, OsdId)> =
            admitted.map(|(id, osd)| (size(osd.capacity, &osd.place), *id)).collect();
        let mut copies = pgs * f64::from(pool.replicas);
        let mut rest: u128 = by_size.iter().map(|(size, _)| size).sum();
        for (size, osd) in by_size.into_iter().rev().filter(|(size, _)| *size > 0) {
            let share = (copies * size as f64 / rest as f64).min(pgs);
            *shares.entry(osd).or_default() += share;
            copies -= share;
            rest -= size;
        }
    }
    shares
}

/// How full the fullest OSD is, against its share: 1 where all are equally full. `None` where there is nothing to compare.
pub fn balance(shares: &BTreeMap<OsdId, f64>, copies_on: impl Fn(OsdId) -> u32) -> Option<f64> {
    shares.iter().map(|(osd, share)| f64::from(copies_on(*osd)) / share).reduce(f64::max)
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use ashlar_types::layout::{FailureDomain, Layout, Out, Scope, Turnover};
    use ashlar_types::view::{PgConfig, PoolInfo};
    use ashlar_types::{BootId, Epoch};

    pub const POOL: PoolId = PoolId(1);
    pub const PG: PgId = PgId { pool: POOL, index: 0 };

    /// An OSD on each of these hosts; one PG with its copies on the first ones, all in sync.
    pub fn view(hosts: &[&str], replicas: u8, wanted: FailureDomain) -> ClusterView {
        let mut view = ClusterView::default();
        for (id, host) in (1..).map(OsdId).zip(hosts) {
            let (address, host) = (String::new(), (*host).to_owned());
            view.osds.insert(id, OsdInfo { id, boot: BootId(7), up: true, address, host, capacity: 1 << 30 });
        }
        let name = Name::new("default").expect("a name");
        view.pools.insert(POOL, PoolInfo { id: POOL, name, replicas, min_size: 1, pg_count: 1 });
        let members: Vec<OsdId> = (1..=u32::from(replicas)).map(OsdId).collect();
        let config = PgConfig {
            pg: PG,
            epoch: Epoch(1),
            in_sync: members.clone(),
            primary: members.first().copied(),
            members,
            primary_boot: BootId(7),
            min_size: 1,
        };
        view.pgs.insert(PG, config);
        view.layout = Some(Layout { domains: BTreeMap::from([(POOL, wanted)]), ..Layout::default() });
        view
    }

    pub fn set_place(view: &mut ClusterView, osd: u32, change: impl FnOnce(&mut OsdPlace)) {
        change(view.layout.as_mut().expect("made with one").osds.entry(OsdId(osd)).or_default());
    }

    #[test]
    fn a_domain_is_met_or_could_be_or_never_can() {
        let of = |hosts: &[&str], wanted| {
            let apart = apart(&view(hosts, 2, wanted), POOL);
            (apart.now, apart.is_met(), apart.is_impossible())
        };
        // Nobody has said of racks.
        assert_eq!(of(&["a", "b"], FailureDomain::Host), (FailureDomain::Host, true, false));
        assert_eq!(of(&["a", "a", "b"], FailureDomain::Host), (FailureDomain::Osd, false, false));
        assert_eq!(of(&["a", "a"], FailureDomain::Host), (FailureDomain::Osd, false, true));
        assert_eq!(of(&["a", "a"], FailureDomain::Osd), (FailureDomain::Osd, true, false));
        assert_eq!(of(&["a", "b", "c"], FailureDomain::Rack), (FailureDomain::Host, false, true));
        let mut racks = view(&["a", "b", "c"], 2, FailureDomain::Rack);
        set_place(&mut racks, 1, |place| place.rack = "r".into());
        assert!(apart(&racks, POOL).is_met());
        set_place(&mut racks, 1, |place| place.out = Some(Out::Asked));
        assert!(apart(&racks, POOL).is_impossible(), "an OSD that is out gives no place");
    }

    #[test]
    fn what_moves_is_told_by_who_leaves_and_who_joins() {
        let mut view = view(&["a", "b", "c"], 2, FailureDomain::Host);
        assert_eq!(moving(&view), Moving::default());
        view.pgs.get_mut(&PG).expect("there").members.push(OsdId(3));
        let since = BTreeMap::from([(OsdId(3), Epoch(1))]);
        view.turnovers.insert(PG, Turnover { leaving: BTreeSet::from([OsdId(1)]), since });
        let moving = moving(&view);
        assert_eq!(moving.pgs, [PG]);
        assert_eq!(moving.arriving, BTreeMap::from([(OsdId(3), 1)]));
        assert_eq!(moving.leaving, BTreeMap::from([(OsdId(1), 1)]));
    }

    #[test]
    fn a_removed_osd_is_in_no_view() {
        let mut view = view(&["a", "b", "c"], 2, FailureDomain::Host);
        set_place(&mut view, 2, |place| place.out = Some(Out::Silent));
        set_place(&mut view, 3, |place| place.out = Some(Out::Removed));
        forget_removed(&mut view);
        assert!(view.osds.keys().eq(&[OsdId(1), OsdId(2)]));
    }

    /// A pool of 100 PGs on OSDs of these sizes.
    fn sized(replicas: u8, sizes: &[u64]) -> ClusterView {
        let mut view = view(&vec!["a"; sizes.len()], replicas, FailureDomain::Osd);
        view.pools.values_mut().for_each(|pool| pool.pg_count = 100);
        view.osds.values_mut().zip(sizes).for_each(|(osd, size)| osd.capacity = size << 30);
        view
    }

    fn shares_in(view: &ClusterView) -> BTreeMap<OsdId, f64> {
        shares(view, &candidates(view), &BTreeMap::new())
    }

    #[test]
    fn an_osd_has_no_share_of_a_pool_of_another_zone() {
        let mut view = sized(1, &[1, 1, 1]);
        (1..=2).for_each(|osd| set_place(&mut view, osd, |place| place.zone = "east".into()));
        let east = Scope { class: None, zone: Name::new("east").ok() };
        view.layout.as_mut().expect("made with one").scopes.insert(POOL, east);
        assert_eq!(shares_in(&view), [(OsdId(1), 50.0), (OsdId(2), 50.0)].into());
    }

    #[test]
    fn balance_goes_by_size_and_leaves_out_who_holds_nothing() {
        let of =
            |sizes: &[u64], copies: &[u32]| balance(&shares_in(&sized(1, sizes)), |osd| copies[osd.0 as usize - 1]);
        assert_eq!(of(&[1, 3], &[25, 75]), Some(1.0));
        assert_eq!(of(&[1, 1], &[75, 25]), Some(1.5));
        assert_eq!(of(&[1, 1, 0], &[50, 50, 7]), Some(1.0));
        assert_eq!(of(&[0], &[0]), None);
        let uneven: Vec<f64> = shares_in(&sized(2, &[1, 1, 1000])).into_values().collect();
        assert_eq!(uneven, [50.0, 50.0, 100.0], "one of each PG is the most");
        let weighed = OsdPlace { weight: 50, ..OsdPlace::default() };
        assert_eq!(size(10, &weighed) * 2, size(10, &OsdPlace::default()));
    }
}
