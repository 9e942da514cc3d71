//! The simulator is itself tested: each planted bug is found.
//!
//! A search takes minutes, so the seed that found a bug is tried first. A change to a core changes what seeds mean; the test then
//! searches again and keeps what it finds in the target directory, from where it can be copied to `chaos/seeds/plants.txt`.

use ashlar_chaos::{Plant, find_plant};
use std::collections::BTreeMap;
use std::path::Path;

#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;

const SEEDS_MAX: u64 = 5000;
const CODED_SEEDS_MAX: u64 = 1000;
const RECORDED: &str = include_str!("../seeds/plants.txt");

/// Reads lines of the form `NAME SEED`.
fn parse(text: &str) -> BTreeMap<&str, u64> {
    text.lines()
        .filter_map(|line| line.split_once(' ').and_then(|(name, seed)| Some((name, seed.parse().ok()?))))
        .collect()
}

#[test]
fn planted_bugs_are_found() {
    let jobs = std::thread::available_parallelism().map_or(2, usize::from);
    let local_file = Path::new(env!("CARGO_TARGET_TMPDIR")).join("plants.txt");
    let local_text = std::fs::read_to_string(&local_file).unwrap_or_default();
    let (recorded, mut local) = (parse(RECORDED), parse(&local_text));
    let mut missed = Vec::new();
    for plant in Plant::ALL {
        let seeds = 0..if plant.needs_code() { CODED_SEEDS_MAX } else { SEEDS_MAX };
        // A known seed only shortens the search: it counts under the same conditions as any other.
        let known = [recorded.get(plant.name()), local.get(plant.name())];
        let found = (known.into_iter().flatten().filter(|seed| seeds.contains(*seed)))
            .find_map(|seed| find_plant(*plant, *seed..seed + 1, 1))
            .or_else(|| find_plant(*plant, seeds, jobs));
        let Some((tried, report)) = found else {
            missed.push(plant.name());
            continue;
        };
        println!("{plant}: found after {tried} seeds; {report}");
        // Saved after each bug, so that an interrupted search loses little.
        local.insert(plant.name(), report.seed);
        let lines: String = local.iter().map(|(name, seed)| format!("{name} {seed}\n")).collect();
        std::fs::write(&local_file, lines).expect("the target directory is writable");
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
    if local != recorded {
        println!("NOTE some recorded seeds are outdated: cp {} chaos/seeds/plants.txt", local_file.display());
    }
}
