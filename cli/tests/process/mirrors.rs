//! Mirrors between real clusters.

mod bad_input;
mod contents;
mod data;
mod flapping_link;
mod full_pools;
mod interruptions;
mod migrations;
mod roles;
mod runbook;
mod settings;

use ashlar_test_kit::nbd::CMD_TRIM;
use ashlar_test_kit::{Cluster, Nbd, names, text, wait_until, words};
use ashlar_types::rng::Rng;
use serde_json::Value;
use std::time::Duration;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(120);

/// Checks the error, which may follow notes about waiting, and returns all output.
#[track_caller]
fn refused(site: &Cluster, line: &str, expected: &str) -> String {
    let ran = site.run(&words(line));
    let error = ran.stderr.lines().last().unwrap_or_default();
    assert!(!ran.ok && error.starts_with("ashlar: ") && error.contains(expected), "{line}: {ran:?}");
    ran.stdout + &ran.stderr
}

fn status(site: &Cluster, name: &str) -> Value {
    site.json(&["mirror", "status", name])
}

fn wait_for(site: &Cluster, line: &str, holds: impl Fn(&Value) -> bool) -> Value {
    site.wait_for(line, TIMEOUT, &words(line), holds)
}

fn wait_for_state(site: &Cluster, name: &str, state: &str) {
    wait_for(site, &format!("mirror status {name}"), |mirror| mirror["state"] == state);
}

fn number(value: &Value) -> usize {
    value.as_u64().unwrap_or_else(|| panic!("{value} is not a number")) as usize
}

/// The contents that a volume should have. Each change attaches it only briefly.
#[derive(Clone)]
struct Model {
    name: &'static str,
    bytes: Vec<u8>,
    writes: u64,
}

impl Model {
    fn create(site: &Cluster, name: &'static str, size: usize) -> Model {
        site.ok_line(&format!("volume create {name} --size {size}"));
        Model { name, bytes: vec![0; size], writes: 0 }
    }

    /// Writes data that cannot be compressed.
    fn write(&mut self, site: &Cluster, offset: usize, len: usize) {
        self.writes += 1;
        let mut rng = Rng::new(self.writes << 40 | u64::from(self.name.as_bytes()[0]) << 32 | offset as u64);
        let mut nbd = site.open(self.name);
        for (at, piece) in (offset as u64..).step_by(MIB).zip(self.bytes[offset..][..len].chunks_mut(MIB)) {
            piece.fill_with(|| rng.below(256) as u8);
            nbd.must_write(at, piece);
        }
        site.ok(&["volume", "detach", self.name]);
    }

    fn trim(&mut self, site: &Cluster, offset: usize, len: usize) {
        self.bytes[offset..][..len].fill(0);
        let mut nbd = site.open(self.name);
        nbd.must_run(CMD_TRIM, offset as u64, len as u32);
        site.ok(&["volume", "detach", self.name]);
    }

    #[track_caller]
    fn check(&self, site: &Cluster) {
        self.check_disk(site, self.name);
    }

    #[track_caller]
    fn check_disk(&self, site: &Cluster, disk: &str) {
        let found = site.contents(disk);
        assert_eq!(found.len(), self.bytes.len(), "the size of {disk}");
        let first = || found.iter().zip(&self.bytes).position(|(found, expected)| found != expected);
        assert!(found == self.bytes, "{disk} differs at byte {:?}", first());
    }
}
