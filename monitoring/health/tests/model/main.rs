//! The health model on constructed evidence. cli/tests/process/health_faults.rs injects real faults.

mod advice;
mod data;
mod drives;
mod exposure;
mod fixture;
mod keys;
mod outages;
mod paths;
mod protection;
mod sites;
mod space;
mod upgrades;
mod upkeep;

#[test]
fn every_code_has_a_runbook_entry() {
    let manual = include_str!("../../../../docs/reference/health.md");
    let mut documented: Vec<ashlar_health::Code> =
        manual.lines().filter_map(|line| line.strip_prefix("### ")).map(|name| name.parse().expect("a code")).collect();
    documented.sort();
    assert_eq!(documented, ashlar_health::Code::ALL);
}
