//! Capacity and its forecast.

use crate::fixture::{Cluster, DAY, GIB, NOW, PG, POOL, symptoms};
use ashlar_health::{Code, Severity, evaluate};
use ashlar_types::control::{HostSpace, OverCommit, PoolSpace};
use ashlar_types::erasure::Coding;
use ashlar_types::monitoring::{Capacity, CapacitySample};
use ashlar_types::view::PgConfig;
use ashlar_types::{OsdId, PgId};

#[test]
fn one_full_osd_is_named_and_several_are_symptoms_of_their_pool() {
    let mut cluster = Cluster::of_three();
    cluster.usage(1).free = 100 * GIB;
    cluster.usage(2).free = 99 * GIB;
    assert_eq!(cluster.only(Code::OsdNearlyFull).subject, "osd.2");
    cluster.usage(1).free = 99 * GIB;
    assert_eq!(symptoms(&cluster.only(Code::PoolNearlyFull)), [Code::OsdNearlyFull; 2]);
    cluster.usage(1).free = 0;
    assert_eq!(cluster.only(Code::PoolFull).severity, Severity::Error);
}

#[test]
fn over_commit_and_reservations_warn_at_their_limits() {
    let with = |provisioned, over_commit, unfilled| {
        let mut cluster = Cluster::of_three();
        cluster
            .0
            .space
            .pools
            .push((POOL, PoolSpace { capacity: 1000, provisioned, over_commit, ..PoolSpace::default() }));
        cluster.usage(1).unfilled = unfilled;
        cluster.codes()
    };
    assert_eq!(with(1599, Some(OverCommit(200)), 399 * GIB), []);
    assert_eq!(with(1599, None, 400 * GIB), [Code::OsdFull], "no space is left for thin volumes");
    assert_eq!(with(1600, Some(OverCommit(200)), 0), [Code::PoolOverCommitted]);
    let short = with(9999, None, 401 * GIB);
    assert!(short.len() == 2 && short.contains(&Code::ReservationShort) && short.contains(&Code::OsdFull), "{short:?}");
}

#[test]
fn osds_are_named_by_host_before_their_file_system_is_full() {
    let mut cluster = Cluster::on(&["a", "a", "b", "c"]);
    for (osd, available) in [(1, 19), (2, 19), (3, 0), (4, 20)] {
        cluster.usage(osd).host =
            Some(HostSpace { total: 1000 * GIB, available: available * GIB, is_full: available == 0 });
    }
    assert_eq!(cluster.codes(), [Code::HostSpaceLow; 2]);
    assert!(cluster.problems()[0].what.contains("osd.3 on host b is full"));
    assert!(cluster.problems()[1].what.contains("osd.1, osd.2 on host a is nearly full: 19GiB of"));
}

/// A cluster with 1,200 GiB free, which used so many GiB on the last days.
fn with_history(daily: &[u64]) -> Cluster {
    let mut cluster = Cluster::of_three();
    for (age, used) in (0..daily.len() as u64).rev().zip(daily) {
        let all = Capacity { used: used * GIB, total: 2400 * GIB };
        cluster.0.monitor.samples.push(CapacitySample {
            at: NOW - age * DAY,
            cluster: all,
            pools: [(POOL, all)].into(),
        });
    }
    cluster
}

#[test]
fn steady_growth_is_forecast_by_the_fullest_osd() {
    let mut cluster = with_history(&[1020, 1080, 1140, 1200]);
    assert_eq!((cluster.codes(), evaluate(&cluster.0).pools[0].full_in_days), (vec![], Some(20.0)));
    cluster.usage(2).free = 200 * GIB;
    assert_eq!(cluster.only(Code::PoolFilling).what, "pool default will be full in 10 days");
    cluster.usage(2).free = 20 * GIB;
    assert_eq!(symptoms(&cluster.only(Code::OsdNearlyFull)), [Code::PoolFilling]);
}

#[test]
fn a_single_import_or_shrinking_usage_raises_no_warning() {
    for history in [&[0, 1200][..], &[0, 0, 0, 1200], &[0, 1200, 1200, 1201]] {
        assert_eq!(with_history(history).codes(), [], "{history:?}");
    }
    for history in [&[][..], &[1200], &[1400, 1300, 1200]] {
        assert_eq!(evaluate(&with_history(history).0).pools[0].full_in_days, None, "{history:?}");
    }
}

/// In whole GiB, with the OSD that sets the limit. The index takes just under 1 %.
fn available(cluster: &Cluster) -> Option<(u64, u32)> {
    ashlar_health::space::available(&cluster.0.view, &cluster.0.usage, POOL).map(|it| (it.bytes / GIB, it.limited_by.0))
}

#[test]
fn a_pool_can_store_what_its_fullest_osd_has_left_beside_reservations() {
    let mut cluster = Cluster::on(&["a", "b", "c", "d"]);
    cluster.usage(4).free = 0;
    assert_eq!(available(&cluster), Some((396, 1)), "osd.4 has no PG of the pool");
    cluster.usage(2).unfilled = 300 * GIB;
    assert_eq!(available(&cluster), Some((99, 2)));
    let coding = Coding { code: "2+1".parse().unwrap(), positions: [].into(), is_salvaged: false };
    cluster.0.view.codings.insert(PG, coding);
    assert_eq!(available(&cluster), Some((195, 2)), "each OSD stores half of the data");
    cluster.usage(3).free = 8 << 20;
    assert_eq!(available(&cluster), Some((0, 3)));
    cluster.0.usage.remove(&OsdId(1));
    assert_eq!(available(&cluster), None, "osd.1 may be fuller still");
}

#[test]
fn an_osd_limits_a_pool_by_its_share_of_the_pgs_and_by_its_file_system() {
    let mut cluster = Cluster::on(&["a"; 6]);
    cluster.0.view.pools.get_mut(&POOL).unwrap().pg_count = 3;
    // PG 1 has not split yet, and gets as much data as the other two.
    for (index, members) in [(1, [4, 5, 6]), (2, [1, 2, 3])] {
        let pg = PgId { pool: POOL, index };
        let config = PgConfig { pg, members: members.map(OsdId).to_vec(), ..cluster.pg().clone() };
        cluster.0.view.pgs.insert(pg, config);
    }
    cluster.usage(5).free = 100 * GIB;
    assert_eq!(available(&cluster), Some((198, 5)));
    (1..=6).for_each(|osd| {
        cluster.usage(osd).host = Some(HostSpace { total: 90 * GIB, available: 30 * GIB, is_full: false })
    });
    assert_eq!(available(&cluster), Some((9, 1)), "three copies share 30 GiB");
}
