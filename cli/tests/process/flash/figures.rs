//! The figures of a cache in `osd list`, the metrics and the administration API.

use crate::admin_api::client::{Client, Site};
use crate::disks::Loop;
use crate::metrics::{address_of, scrape};
use ashlar_test_kit::{MIB, eventually};
use serde_json::{Value, json};
use std::fs::{self, File};

const BLOCK: u64 = 4096;
const BLOCKS: u64 = 100;

/// Metrics without their prefix, each with its key in `osd list` and the factor between their units.
const METRICS: [(&str, &str, f64); 11] = [
    ("size_bytes", "size_bytes", 1.0),
    ("buffer_bytes", "buffer_bytes", 1.0),
    ("dirty_bytes", "dirty_bytes", 1.0),
    ("cached_bytes", "cached_bytes", 1.0),
    ("hit_blocks_total", "hit_blocks", 1.0),
    ("missed_blocks_total", "missed_blocks", 1.0),
    ("written_bytes_total", "written_bytes", 1.0),
    ("moved_bytes_total", "moved_bytes", 1.0),
    ("damaged_blocks_total", "damaged_blocks", 1.0),
    ("delayed_seconds_total", "delayed_micros", 1e6),
    ("wear_ratio", "wear_percent", 100.0),
];

struct Sources {
    site: Site,
    admin: Client,
    metrics: String,
}

impl Sources {
    fn listed(&self) -> Value {
        self.site.cli("osd list")[0]["cache"].clone()
    }

    fn api(&self) -> Value {
        self.admin.get("/topology")["hosts"][0]["osds"][0]["cache"].clone()
    }

    fn metric(&self, name: &str) -> Option<f64> {
        let (series, page) = (format!(r#"ashlar_osd_cache_{name}{{osd="osd.1""#), scrape(&self.metrics).ok()?);
        page.into_iter().find(|(found, _)| found.starts_with(&series)).map(|(_, value)| value)
    }

    /// Waits until all sources show the same figures, and `holds` accepts them. Returns those of `osd list`.
    fn agreed(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || {
            let (listed, api) = (self.listed(), self.api());
            if listed["size_bytes"].is_null() || !holds(&listed) {
                return Err(listed.to_string());
            }
            for (name, key, factor) in METRICS {
                let value = self.metric(name).map(|value| (value * factor).round());
                if value != listed[key].as_f64() {
                    return Err(format!("the metric {name} gives {value:?}, and the list has {listed}"));
                }
            }
            let expected = json!({
                "drives": listed["drives"],
                "size": listed["size_bytes"],
                "dirty": listed["dirty_bytes"],
                "hit_percent": listed["hit_percent"],
                "wear_percent": listed["wear_percent"],
            });
            if api == expected { Ok(listed) } else { Err(format!("the API has {api}, and the list has {listed}")) }
        })
    }
}

fn number(cache: &Value, key: &str) -> u64 {
    cache[key].as_u64().unwrap_or_else(|| panic!("{cache} lacks {key}"))
}

/// These are too far apart to be taken for a scan.
fn offsets() -> impl Iterator<Item = u64> {
    (0..BLOCKS).map(|block| block * 65536)
}

#[test]
fn hits_dirty_bytes_and_wear_are_reported_alike_everywhere() {
    let site = Site::up(&["--osds", "1", "--osd-size", "256MiB", "--cache-size", "32MiB"]);
    let sources = Sources { admin: site.admin(), metrics: address_of(&site.cluster, "mds"), site };
    let mut nbd = sources.site.cluster.volume("v", "16MiB").connect();

    // Writes stay dirty for only a moment, so they are repeated until each source has shown some.
    let mut seen = [false; 3];
    eventually("a source shows no dirty bytes", || {
        offsets().for_each(|at| nbd.must_write(at, &[7; BLOCK as usize]));
        let dirty =
            [sources.listed()["dirty_bytes"].as_f64(), sources.api()["dirty"].as_f64(), sources.metric("dirty_bytes")];
        seen = [0, 1, 2].map(|at| seen[at] || dirty[at].is_some_and(|bytes| bytes >= BLOCK as f64));
        if seen == [true; 3] { Ok(()) } else { Err(format!("{seen:?}")) }
    });
    let cold = sources.agreed("the writes are not moved", |cache| {
        cache["dirty_bytes"] == 0 && number(cache, "moved_bytes") >= BLOCKS * BLOCK
    });
    assert_eq!([&cold["size_bytes"], &cold["damaged_blocks"]], [32 * MIB, 0]);
    assert!((MIB..=4 * MIB).contains(&number(&cold, "buffer_bytes")), "{cold}");
    assert!(number(&cold, "written_bytes") >= BLOCKS * BLOCK, "{cold}");
    assert!(cold["wear_percent"].is_null(), "a file has no wear: {cold}");

    for at in (0..4).flat_map(|_| offsets()) {
        assert_eq!(nbd.read(at, BLOCK as u32).expect("connected"), Ok(vec![7; BLOCK as usize]));
    }
    nbd.disconnect();
    let counts = |cache: &Value| ["hit_blocks", "missed_blocks"].map(|key| number(cache, key));
    let since_cold = |cache: &Value| [0, 1].map(|at| counts(cache)[at] - counts(&cold)[at]);
    let warm = sources.agreed("the reads are not counted", |cache| since_cold(cache).iter().sum::<u64>() >= 4 * BLOCKS);
    // The first read of each block misses, and the second miss at the latest makes a copy.
    let [hits, misses] = since_cold(&warm);
    assert!(hits >= BLOCKS && misses >= BLOCKS, "{cold}, then {warm}");
    assert!(number(&warm, "cached_bytes") >= BLOCKS * BLOCK, "{warm}");
    let [hits, misses] = counts(&warm).map(|count| count as f64);
    assert!((warm["hit_percent"].as_f64().expect("a rate") - 100.0 * hits / (hits + misses)).abs() < 0.01, "{warm}");

    check_wear(&sources);
}

/// Moves the cache to a block device, since only such a device is asked for its SMART data.
fn check_wear(sources: &Sources) {
    let cluster = &sources.site.cluster;
    let backing = cluster.dir().join("backing");
    File::create(&backing).and_then(|file| file.set_len(33 * MIB)).expect("sparse");
    let Some(ssd) = Loop::over("the wear of a cache", &backing) else { return };
    let report = json!({"smart_status": {"passed": true}, "nvme_smart_health_information_log": {"percentage_used": 7}});
    fs::write(cluster.dir().join("smart.json"), report.to_string()).expect("written");
    let path = format!("{}/tests/process/setup:/usr/bin:/bin", env!("CARGO_MANIFEST_DIR"));
    let mut replace = cluster.command(&["osd", "cache", "replace", "1", "--cache", &ssd.0, "--force"]);
    let replaced = replace.env("PATH", path).output().expect("it runs");
    assert!(replaced.status.success(), "{replaced:?}");
    let worn = sources.agreed("the wear is not reported", |cache| cache["wear_percent"] == 7);
    assert_eq!((worn["smart_passed"].as_bool(), sources.metric("smart_passed")), (Some(true), Some(1.0)));
}
