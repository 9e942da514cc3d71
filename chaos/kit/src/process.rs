//! Child processes, and daemons by pid and start time, so that a reused pid is never signalled or accounted.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Resource, Rlimit, Signal, getrlimit, pidfd_open, pidfd_send_signal, setrlimit};
use std::ffi::OsStr;
use std::io;
use std::ops::{Deref, DerefMut};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// A child that is killed when it is dropped.
#[derive(Debug)]
pub struct Process(pub Child);

impl Process {
    /// The kernel kills it when the thread that started it ends. In a session of its own, as the daemons of `ashlar up` are.
    pub fn command(program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "setsid"]).arg(program).stdin(Stdio::null()).env("PATH", search_path());
        command
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A daemon, as its pid file names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Daemon {
    /// `osd.1`, `mds.1`, `gateway`.
    pub name: String,
    pub pid: i32,
    /// In clock ticks since the machine's start.
    pub start: u64,
}

impl Daemon {
    /// A handle to the process, if it still is the one that the pid file means.
    pub fn open(&self) -> Option<Handle> {
        let pid = Pid::from_raw(self.pid)?;
        let pidfd = pidfd_open(pid, PidfdFlags::empty()).ok()?;
        // After the pidfd was opened: it then is of this process, not of one that got the number later.
        (start_time(self.pid)? == self.start).then_some(Handle { pidfd })
    }
}

#[derive(Debug)]
pub struct Handle {
    pidfd: OwnedFd,
}

impl Handle {
    /// The caller must know that the pid has not been reused, as of a child that it has not waited for.
    pub fn of_pid(pid: u32) -> Option<Handle> {
        let pid = Pid::from_raw(i32::try_from(pid).ok()?)?;
        Some(Handle { pidfd: pidfd_open(pid, PidfdFlags::empty()).ok()? })
    }

    /// Kills it and waits until it is gone; it may be gone already.
    pub fn kill(&self) {
        self.signal(Signal::KILL);
        self.wait(Duration::from_secs(10));
    }

    pub fn signal(&self, signal: Signal) {
        // Only a process that has ended can't be signalled, and then all is well.
        let _ = pidfd_send_signal(&self.pidfd, signal);
    }

    /// Whether it ended in time.
    pub fn wait(&self, timeout: Duration) -> bool {
        let Ok(timeout) = Timespec::try_from(timeout) else { return false };
        let mut watched = [PollFd::new(&self.pidfd, PollFlags::IN)];
        poll(&mut watched, Some(&timeout)).is_ok_and(|ready| ready > 0)
    }
}

/// The name and the contents of each pid file in a cluster's directory, in the order of their names.
pub(crate) fn pid_files(directory: &Path) -> Vec<(String, String)> {
    let entries = std::fs::read_dir(directory.join("run")).into_iter().flatten().flatten();
    let files = entries.filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?.strip_suffix(".pid")?.to_owned();
        Some((name, std::fs::read_to_string(entry.path()).ok()?))
    });
    let mut files: Vec<(String, String)> = files.collect();
    files.sort();
    files
}

/// The daemons of a cluster's directory that run, in the order of their names.
pub fn daemons(directory: &Path) -> Vec<Daemon> {
    let named = pid_files(directory).into_iter().filter_map(|(name, text)| {
        let (pid, start) = text.trim().split_once(' ')?;
        Some(Daemon { name, pid: pid.parse().ok()?, start: start.parse().ok()? })
    });
    named.filter(|daemon| start_time(daemon.pid) == Some(daemon.start)).collect()
}

/// Every process that has this in its environment, so everything that was started with it, and what that has started.
pub fn marked(name: &str, value: &Path) -> Vec<Daemon> {
    let mark = [name.as_bytes(), b"=", value.as_os_str().as_encoded_bytes()].concat();
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let found = entries.filter_map(|entry| {
        let pid: i32 = entry.file_name().to_str()?.parse().ok()?;
        let start = start_time(pid)?;
        let environment = std::fs::read(entry.path().join("environ")).ok()?;
        let has_mark = environment.split(|byte| *byte == 0).any(|variable| variable == mark);
        has_mark.then(|| Daemon { name: name.to_owned(), pid, start })
    });
    found.collect()
}

/// `$PATH`, followed by the directories that only root usually has in it.
pub(crate) fn search_path() -> String {
    format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default())
}

/// Returns those of the programs that are not installed.
pub fn absent<'a>(programs: &[&'a str]) -> Vec<&'a str> {
    let path = search_path();
    let is_installed = |program: &str| std::env::split_paths(&path).any(|directory| directory.join(program).exists());
    programs.iter().copied().filter(|program| !is_installed(program)).collect()
}

/// Returns the last lines of a log, or nothing if it cannot be read.
pub fn tail(log: &Path, count: usize) -> String {
    let bytes = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

/// For this process and those that it starts.
pub fn raise_open_file_limit() -> io::Result<()> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).map_err(io::Error::from)
}

/// Resident memory of a process: now, and at most so far. Bytes.
pub fn resident(pid: i32) -> Option<(u64, u64)> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let field = |name: &str| -> Option<u64> {
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
        Some(kib * 1024)
    };
    Some((field("VmRSS:")?, field("VmHWM:")?))
}

/// Field 22 of proc(5)'s `stat`.
pub fn start_time(pid: i32) -> Option<u64> {
    stat_fields(pid)?.get(19)?.parse().ok()
}

/// The fields of `/proc/PID/stat` from the third on: the second, the name, may hold anything.
pub fn stat_fields(pid: i32) -> Option<Vec<String>> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, rest) = stat.rsplit_once(')')?;
    Some(rest.split_whitespace().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pid_file_of_another_process_names_nobody() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let run = folder.path().join("run");
        std::fs::create_dir(&run).expect("writable");
        let me = i32::try_from(std::process::id()).expect("a pid");
        let start = start_time(me).expect("this process runs");
        std::fs::write(run.join("osd.1.pid"), format!("{me} {start}\n")).expect("writable");
        std::fs::write(run.join("osd.2.pid"), format!("{me} {}\n", start + 1)).expect("writable");
        std::fs::write(run.join("osd.3.pid"), "").expect("writable");
        std::fs::write(run.join("lock"), format!("{me} {start}\n")).expect("writable");
        assert_eq!(daemons(folder.path()), [Daemon { name: "osd.1".into(), pid: me, start }]);
    }

    #[test]
    fn what_a_marked_process_has_started_is_marked() {
        let value = Path::new("/tmp/of-this-test");
        let mut command = Command::new("sh");
        command.args(["-c", "sleep 60 & wait"]).env("ASHLAR_KIT_TEST", value);
        let mut child = command.spawn().expect("sh runs");
        let begin = std::time::Instant::now();
        let found = loop {
            let found = marked("ASHLAR_KIT_TEST", value);
            if found.len() >= 2 || begin.elapsed() > Duration::from_secs(30) {
                break found;
            }
            std::thread::yield_now();
        };
        assert!(found.iter().any(|process| process.pid == i32::try_from(child.id()).expect("a pid")));
        found.iter().filter_map(Daemon::open).for_each(|handle| handle.kill());
        child.wait().expect("reaped");
        assert_eq!(found.len(), 2, "sh and sleep");
        assert_eq!(marked("ASHLAR_KIT_TEST", Path::new("/tmp/of-this")), []);
    }

    #[test]
    fn a_child_is_killed_by_its_handle() {
        let mut child = Command::new("sleep").arg("60").spawn().expect("sleep runs");
        let handle = Handle::of_pid(child.id()).expect("it runs");
        assert!(!handle.wait(Duration::ZERO));
        handle.kill();
        assert!(handle.wait(Duration::ZERO));
        child.wait().expect("reaped");
    }
}
