//! Seeds that once found a bug are replayed for ever: `chaos/seeds/NNN-name.toml`.

use ashlar_chaos::{Aim, Options, run_seed};
use std::fs;
use std::path::Path;

#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `seed = 4711` and `found = "what it was"`; optionally `aim = "joiner"`, `ec = true` and `hybrid = true`. A seed
/// of the aim `together` that was found with more than 19 features says how many there were: `features = 21`.
fn parse(text: &str) -> Result<(u64, Options), String> {
    let mut seed = None;
    let mut options =
        Options { is_hybrid: Some(false), keeps_features_apart: true, features: Some(19), ..Options::default() };
    for line in text.lines().map(str::trim).filter(|l| !l.is_empty() && !l.starts_with('#')) {
        let (key, value) = line.split_once('=').ok_or_else(|| format!("{line:?} is not key = value"))?;
        let value = value.trim().trim_matches('"');
        match key.trim() {
            "seed" => seed = Some(value.parse::<u64>().map_err(|e| e.to_string())?),
            "ec" => options.is_coded = value.parse::<bool>().map_err(|e| e.to_string())?,
            "aim" => options.aim = Some(value.parse::<Aim>().map_err(|e| e.to_string())?),
            "hybrid" => options.is_hybrid = Some(value.parse::<bool>().map_err(|e| e.to_string())?),
            "features" => options.features = Some(value.parse::<usize>().map_err(|e| e.to_string())?),
            "found" => {}
            other => return Err(format!("unknown key {other:?}")),
        }
    }
    seed.map(|seed| (seed, options)).ok_or_else(|| "no seed".to_owned())
}

/// The seeds are run in parts, so that they share the cores and no test comes near its timeout.
const PARTS: usize = 4;

#[test]
fn seeds_that_found_bugs_pass_1() {
    run_part(0);
}

#[test]
fn seeds_that_found_bugs_pass_2() {
    run_part(1);
}

#[test]
fn seeds_that_found_bugs_pass_3() {
    run_part(2);
}

#[test]
fn seeds_that_found_bugs_pass_4() {
    run_part(3);
}

fn run_part(part: usize) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("seeds");
    let mut files: Vec<_> = fs::read_dir(folder).expect("the folder is part of the source").flatten().collect();
    files.sort_by_key(fs::DirEntry::file_name);
    let mut failed = Vec::new();
    files.retain(|file| file.path().extension().is_some_and(|extension| extension == "toml"));
    for file in files.iter().skip(part).step_by(PARTS) {
        let text = fs::read_to_string(file.path()).expect("a readable file");
        let (seed, options) = parse(&text).unwrap_or_else(|e| panic!("{:?}: {e}", file.path()));
        let report = run_seed(seed, options);
        // Reads from replicas change a seed's course, and its bug may need the primary to serve them.
        let has_replica_reads = report.stats.local_reads + report.stats.spread_reads > 0;
        let at_primaries = has_replica_reads.then(|| run_seed(seed, Options { primary_reads: true, ..options }));
        for report in at_primaries.into_iter().chain([report]).filter(|report| report.failure.is_some()) {
            failed.push(format!("{:?}: {report}", file.file_name()));
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}
