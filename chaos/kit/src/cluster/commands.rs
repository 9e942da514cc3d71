//! The operator's command line, and waits for what it shows.

use super::{Cluster, binary};
use crate::{Ran, run, says, wait_until, words};
use serde_json::Value;
use std::process::Command;
use std::time::Duration;

impl Cluster {
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.args(arguments).env("ASHLAR_CLUSTER", self.dir());
        command
    }

    pub fn run(&self, arguments: &[&str]) -> Ran {
        run(&mut self.command(arguments))
    }

    /// Its output; it must succeed.
    #[track_caller]
    pub fn ok(&self, arguments: &[&str]) -> String {
        let ran = self.run(arguments);
        assert!(ran.ok, "ashlar {arguments:?}: {}\n{}{}\n{}", ran.status, ran.stdout, ran.stderr, self.logs());
        ran.stdout
    }

    /// Its error; it must fail with one clear line and nothing on stdout.
    #[track_caller]
    pub fn fails(&self, arguments: &[&str]) -> String {
        let ran = self.run(arguments);
        assert!(!ran.ok, "ashlar {arguments:?} succeeded: {}", ran.stdout);
        assert_eq!(ran.stdout, "", "ashlar {arguments:?}");
        // Another test's cluster may have taken a port in between, which `up` tells.
        let is_of_a_port = |line: &str| line.contains("is taken by another program");
        let is_of_a_wait = |line: &str| !line.starts_with("ashlar: ") && line.to_lowercase().contains("interrupt");
        let lines: Vec<&str> = ran.stderr.lines().filter(|line| !is_of_a_port(line) && !is_of_a_wait(line)).collect();
        assert_eq!(lines.len(), 1, "ashlar {arguments:?}: {}", ran.stderr);
        assert!(lines[0].starts_with("ashlar: "), "{}", ran.stderr);
        assert!(!lines[0].contains("panicked"), "{}", ran.stderr);
        lines[0].to_owned()
    }

    #[track_caller]
    pub fn json(&self, arguments: &[&str]) -> Value {
        let mut all = arguments.to_vec();
        all.push("--json");
        let text = self.ok(&all);
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("ashlar {all:?}: {error}: {text}"))
    }

    /// Like [`Cluster::fails`], and the error must contain `reason`.
    #[track_caller]
    pub fn refuses(&self, arguments: &[&str], reason: &str) {
        says(&self.fails(arguments), reason);
    }

    #[track_caller]
    pub fn ok_line(&self, line: &str) -> String {
        self.ok(&words(line))
    }

    #[track_caller]
    pub fn json_line(&self, line: &str) -> Value {
        self.json(&words(line))
    }

    #[track_caller]
    pub fn refuses_line(&self, line: &str, reason: &str) {
        self.refuses(&words(line), reason);
    }

    pub fn status(&self) -> Value {
        self.json(&["status"])
    }

    /// Repeats a command until it succeeds, and returns its output.
    #[track_caller]
    pub fn wait_until_ok(&self, what: &str, timeout: Duration, arguments: &[&str]) -> String {
        wait_until(what, timeout, || {
            let ran = self.run(arguments);
            if ran.ok { Ok(ran.stdout) } else { Err(ran.stdout + &ran.stderr) }
        })
    }

    /// Repeats a command, which must succeed each time, until `holds` accepts its JSON, and returns that.
    #[track_caller]
    pub fn wait_for(&self, what: &str, timeout: Duration, arguments: &[&str], holds: impl Fn(&Value) -> bool) -> Value {
        wait_until(what, timeout, || {
            let shown = self.json(arguments);
            if holds(&shown) { Ok(shown) } else { Err(shown.to_string()) }
        })
    }

    /// Repeats a command, whatever its exit status, until one line of its output contains all of `parts`.
    #[track_caller]
    pub fn wait_for_line(&self, timeout: Duration, arguments: &[&str], parts: &[&str]) {
        wait_until(&format!("ashlar {arguments:?} prints no line with {parts:?}"), timeout, || {
            let ran = self.run(arguments);
            let is_printed = ran.stdout.lines().any(|line| parts.iter().all(|part| line.contains(part)));
            if is_printed { Ok(()) } else { Err(ran.stdout + &ran.stderr) }
        });
    }

    /// All placement groups have all their members in sync.
    #[track_caller]
    pub fn wait_in_sync(&self, timeout: Duration) {
        wait_until("not in sync", timeout, || {
            let status = self.status();
            let pgs = &status["pgs"];
            if pgs["active"] == pgs["total"] && pgs["total"] != 0 { Ok(()) } else { Err(pgs.to_string()) }
        });
    }

    /// The status, once it names no problem. On a busy machine an OSD may be found silent or slow, which is told for up to 36 s.
    #[track_caller]
    pub fn wait_healthy(&self) -> Value {
        wait_until("not healthy", Duration::from_secs(90), || {
            let status = self.status();
            if status["healthy"] == true { Ok(status) } else { Err(status["problems"].to_string()) }
        })
    }

    /// Of all OSDs. One that has just started says soon what it uses.
    pub fn used_bytes(&self) -> u64 {
        wait_until("every OSD says what it uses", Duration::from_secs(20), || {
            let osds = self.json(&["osd", "list"]);
            let each = osds.as_array().expect("a list").iter().map(|osd| osd["used"].as_u64().ok_or(osd));
            each.sum::<Result<u64, _>>().map_err(ToString::to_string)
        })
    }

    /// Every disk of the stopped cluster is without a fault.
    pub fn fsck_all(&self) {
        let text = self.read("cluster.toml");
        let disks =
            text.lines().filter_map(|line| line.strip_prefix("disk = \"")).map(|rest| rest.trim_end_matches('"'));
        let mut count = 0;
        for disk in disks {
            self.ok(&["osd", "fsck", disk]);
            count += 1;
        }
        assert!(count > 0, "{text}");
    }
}
