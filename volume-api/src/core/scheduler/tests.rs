use super::*;
use crate::core::state::Document;

fn pool(name: &str, total: u64, free: u64, promised: u64, over_commit: Option<u32>) -> Pool {
    let name = name.parse().expect("a name");
    Pool {
        name,
        total,
        free,
        promised,
        over_commit: over_commit.map(OverCommit),
        zones: vec![ZONE.into()],
        hosts: BTreeSet::new(),
        class: None,
        failure_domain: FailureDomain::Host,
        code: None,
        peers: Vec::new(),
        is_local: false,
        is_less_safe: false,
    }
}

fn volume_type(specs: &[(&str, &str)]) -> VolumeType {
    let mut volume_type = VolumeType::built_in().remove(0);
    volume_type.extra_specs = specs.iter().map(|(k, v)| ((*k).to_owned(), Some((*v).to_owned()))).collect();
    volume_type
}

fn chosen(pools: &[Pool], size: u64, specs: &[(&str, &str)]) -> Option<String> {
    let wish = Wish { volume_type: &volume_type(specs), size, hints: &Hints::default(), zone: None };
    choose(&State::new(), pools, &wish).map(|pool| pool.name.to_string())
}

#[test]
fn a_volume_goes_where_most_is_free() {
    let pools = [pool("a", 100, 40, 0, None), pool("b", 100, 60, 90, None), pool("c", 100, 60, 80, None)];
    assert_eq!(chosen(&pools, 1000, &[]).as_deref(), Some("c"));
}

fn default_and_scratch() -> [Pool; 2] {
    let class = Some("ssd".parse().expect("a name"));
    [pool("default", 100, 10, 0, None), Pool { is_less_safe: true, class, ..pool("scratch", 300, 300, 0, None) }]
}

#[test]
fn a_less_safe_pool_takes_only_the_types_that_ask_for_it() {
    let pools = default_and_scratch();
    assert_eq!(chosen(&pools, 1, &[]).as_deref(), Some("default"));
    assert_eq!(chosen(&pools, 1, &[("multiattach", "<is> True")]).as_deref(), Some("default"));
    assert_eq!(chosen(&pools, 1, &[("device_class", "ssd")]).as_deref(), Some("scratch"));
    assert_eq!(chosen(&pools, 1, &[("volume_backend_name", "<or> default <or> scratch")]).as_deref(), Some("scratch"));
}

#[test]
fn neither_a_full_default_pool_nor_a_tenants_zone_opens_a_less_safe_pool() {
    let mut pools = default_and_scratch();
    assert_eq!(chosen(&pools, 11, &[("ashlar:provision", "lazy")]), None);
    assert_eq!(chosen(&pools, 1, &[("free_capacity_gb", ">= 0.0000001")]), None);
    pools[1].zones = vec!["edge".into()];
    let wish = Wish { volume_type: &volume_type(&[]), size: 1, hints: &Hints::default(), zone: Some("edge") };
    assert_eq!(choose(&State::new(), &pools, &wish), None);
    assert_eq!(chosen(&pools, 1, &[("RESKEY:availability_zones", "edge")]).as_deref(), Some("scratch"));
}

#[test]
fn a_retype_or_clone_leaves_a_less_safe_pool_if_only_the_old_type_asked_for_it() {
    let (pools, plain, named) = (default_and_scratch(), volume_type(&[]), volume_type(&[("pool_name", "scratch")]));
    assert!(is_too_unsafe_for(&pools, "scratch", Some(&named), &plain));
    assert!(!is_too_unsafe_for(&pools, "scratch", Some(&plain), &plain), "an administrator has put it there");
    assert!(!is_too_unsafe_for(&pools, "scratch", Some(&named), &named));
}

#[test]
fn a_pool_promises_no_more_than_its_ratio_allows() {
    let pools = [pool("small", 100, 100, 190, Some(200)), pool("large", 100, 10, 0, Some(200))];
    assert_eq!(chosen(&pools, 10, &[]).as_deref(), Some("small"));
    assert_eq!(chosen(&pools, 11, &[]).as_deref(), Some("large"));
    assert_eq!(chosen(&pools, 201, &[]), None);
}

#[test]
fn reserved_volumes_need_space_that_is_free_now() {
    let pools = [pool("a", 100, 10, 0, None)];
    assert_eq!(chosen(&pools, 11, &[("ashlar:provision", "thin")]).as_deref(), Some("a"));
    assert_eq!(chosen(&pools, 11, &[("ashlar:provision", "lazy")]), None);
    assert_eq!(chosen(&pools, 10, &[("ashlar:provision", "eager")]).as_deref(), Some("a"));
}

#[test]
fn types_name_their_pool_and_what_it_can() {
    let pools = [pool("a", 100, 10, 0, None), pool("b", 100, 90, 0, None)];
    assert_eq!(chosen(&pools, 1, &[("pool_name", "a")]).as_deref(), Some("a"));
    assert_eq!(chosen(&pools, 1, &[("capabilities:volume_backend_name", "<or> x <or> a")]).as_deref(), Some("a"));
    assert_eq!(chosen(&pools, 1, &[("multiattach", "<is> True"), ("other:thing", "x")]).as_deref(), Some("b"));
    assert_eq!(chosen(&pools, 1, &[("colour", "red")]), None);
}

#[test]
fn volumes_stay_in_zones_that_exist_and_their_type_has() {
    let pools = [pool("a", 1, 1, 0, None)];
    let zoned = volume_type(&[("RESKEY:availability_zones", "far, nova")]);
    assert_eq!(zone(&pools, &zoned, None).as_deref(), Ok("nova"));
    assert_eq!(zone(&pools, &zoned, Some("far")).expect_err("no such zone").code, 400);
    assert_eq!(
        zone(&pools, &volume_type(&[("RESKEY:availability_zones", "far")]), None).expect_err("elsewhere").code,
        400
    );
}
