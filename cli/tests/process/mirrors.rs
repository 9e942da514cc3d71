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

use crate::support::Cluster;
use crate::support::nbd::{CMD_TRIM, Nbd};
use crate::support::tools::wait_until;
use ashlar_hosts::Dice;
use serde_json::Value;
use std::time::Duration;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(120);

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn ok(site: &Cluster, line: &str) -> String {
    site.ok(&words(line))
}

fn json(site: &Cluster, line: &str) -> Value {
    site.json(&words(line))
}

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
    let mut seen = Value::Null;
    wait_until(line, TIMEOUT, || {
        seen = json(site, line);
        if holds(&seen) { Ok(()) } else { Err(seen.to_string()) }
    });
    seen
}

fn wait_for_state(site: &Cluster, name: &str, state: &str) {
    wait_for(site, &format!("mirror status {name}"), |mirror| mirror["state"] == state);
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}

fn number(value: &Value) -> usize {
    value.as_u64().unwrap_or_else(|| panic!("{value} is not a number")) as usize
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array().expect("a list").iter().map(|item| text(&item["name"])).collect()
}

fn contents(site: &Cluster, disk: &str) -> Vec<u8> {
    let output = site.command(&["volume", "export", disk, "-"]).output().expect("the binary is built");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

fn connect(site: &Cluster, volume: &str) -> Nbd {
    Nbd::connect(&site.attach(&[volume]).address, volume).expect("attached")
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
        ok(site, &format!("volume create {name} --size {size}"));
        Model { name, bytes: vec![0; size], writes: 0 }
    }

    /// Writes data that cannot be compressed.
    fn write(&mut self, site: &Cluster, offset: usize, len: usize) {
        self.writes += 1;
        let mut dice = Dice(self.writes << 40 | u64::from(self.name.as_bytes()[0]) << 32 | offset as u64);
        let mut nbd = connect(site, self.name);
        for (at, piece) in (offset as u64..).step_by(MIB).zip(self.bytes[offset..][..len].chunks_mut(MIB)) {
            piece.fill_with(|| dice.below(256) as u8);
            nbd.write(at, piece).expect("answered").expect("written");
        }
        site.ok(&["volume", "detach", self.name]);
    }

    fn trim(&mut self, site: &Cluster, offset: usize, len: usize) {
        self.bytes[offset..][..len].fill(0);
        let mut nbd = connect(site, self.name);
        nbd.send(CMD_TRIM, 0, offset as u64, len as u32, &[]).expect("sent");
        assert_eq!(nbd.receive().expect("answered").1, 0);
        site.ok(&["volume", "detach", self.name]);
    }

    #[track_caller]
    fn check(&self, site: &Cluster) {
        self.check_disk(site, self.name);
    }

    #[track_caller]
    fn check_disk(&self, site: &Cluster, disk: &str) {
        let found = contents(site, disk);
        assert_eq!(found.len(), self.bytes.len(), "the size of {disk}");
        let first = || found.iter().zip(&self.bytes).position(|(found, expected)| found != expected);
        assert!(found == self.bytes, "{disk} differs at byte {:?}", first());
    }
}
