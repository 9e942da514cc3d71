//! Runs and signals the programs of a test.

use crate::process::{Handle, absent, search_path};
use crate::wait_until;
use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// How a program ended.
#[derive(Debug)]
pub struct Ran {
    pub ok: bool,
    pub status: String,
    pub stdout: String,
    pub stderr: String,
}

/// Whether one of these programs is missing; says so where the test's reader sees it.
pub fn missing(test: &str, programs: &[&str]) -> bool {
    let absent = absent(programs);
    if absent.is_empty() {
        return false;
    }
    skipped(test, &format!("{absent:?} missing"));
    true
}

/// Past the test runner's capture.
pub fn skipped(test: &str, reason: &str) {
    let _ = writeln!(std::io::stderr().lock(), "SKIPPED {test}: {reason}");
}

/// How often the randomized tests repeat what they do.
pub fn rounds() -> u64 {
    std::env::var("ASHLAR_TEST_ROUNDS").ok().and_then(|text| text.parse().ok()).unwrap_or(1)
}

pub fn run(command: &mut Command) -> Ran {
    let described = format!("{command:?}");
    let output = command
        .env("PATH", search_path())
        .stdin(Stdio::null())
        .output()
        .unwrap_or_else(|error| panic!("{described}: {error}"));
    Ran {
        ok: output.status.success(),
        status: output.status.to_string(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Runs a program that must succeed; its standard output.
pub fn run_ok(command: &mut Command) -> String {
    let described = format!("{command:?}");
    let ran = run(command);
    assert!(ran.ok, "{described}: {}\n{}\n{}", ran.status, ran.stdout, ran.stderr);
    ran.stdout
}

/// Splits a command line at each space.
pub fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Daemons that a test has started by itself; killed when dropped.
#[derive(Debug, Default)]
pub struct Daemons(BTreeMap<String, Child>);

impl Daemons {
    pub fn start(&mut self, name: &str, command: &mut Command) {
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().expect("the program is built");
        self.0.insert(name.to_owned(), child);
    }

    pub fn kill(&mut self, name: &str) {
        let mut child = self.0.remove(name).expect("it was started");
        // It may have ended by itself, when its disk did.
        let _ = child.kill();
        child.wait().expect("our own child");
    }

    pub fn kill_all(&mut self) {
        let names: Vec<String> = self.0.keys().cloned().collect();
        names.iter().for_each(|name| self.kill(name));
    }
}

impl Drop for Daemons {
    fn drop(&mut self) {
        self.kill_all();
    }
}

pub fn signal(pid: i32, signal: rustix::process::Signal) {
    if let Some(pid) = rustix::process::Pid::from_raw(pid) {
        // It may have ended by itself.
        let _ = rustix::process::kill_process(pid, signal);
    }
}

/// SIGSTOP; returns when it has taken effect.
pub fn freeze(pid: i32) {
    signal(pid, rustix::process::Signal::STOP);
    wait_until("the process still runs", Duration::from_secs(60), || {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).map_err(|error| error.to_string())?;
        status.contains("State:\tT").then_some(()).ok_or(status)
    });
}

/// SIGKILL; returns when the process has ended, and given back what it held.
pub fn kill(pid: i32) {
    // It may have ended by itself.
    let Some(process) = Handle::of_pid(pid.cast_unsigned()) else { return };
    process.signal(rustix::process::Signal::KILL);
    while !process.wait(Duration::from_secs(60)) {}
}
