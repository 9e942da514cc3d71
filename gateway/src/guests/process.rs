//! Finds the process behind a local connection in /proc. These functions block.

use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The names of programs that reconnect by themselves begin with one of these.
const RECONNECTING: [&str; 3] = ["qemu", "kvm", "nbd"];
/// Where the unified hierarchy is mounted, alone or beside the old ones.
const CGROUP_ROOTS: [&str; 2] = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"];

/// Unique until the host reboots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    pub pid: i32,
    /// In clock ticks since the boot.
    pub started: u64,
}

/// Turns the errors of a process that has ended or is hidden into `None`. Others, such as a lack of descriptors, must
/// not make a fenced guest look like a new one.
fn if_visible<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) => match Errno::from_io_error(&error) {
            Some(Errno::NOENT | Errno::SRCH | Errno::ACCESS | Errno::PERM) => Ok(None),
            _ => Err(error),
        },
    }
}

fn read(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&if_visible(std::fs::read(path))?.unwrap_or_default()).into_owned())
}

/// The entries of a directory that are numbers, the highest first.
fn numbers(directory: &str) -> io::Result<Option<Vec<i32>>> {
    let Some(entries) = if_visible(std::fs::read_dir(directory))? else { return Ok(None) };
    let mut numbers: Vec<i32> =
        entries.map_while(Result::ok).filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    numbers.reverse();
    Ok(Some(numbers))
}

impl Process {
    pub fn of(pid: i32) -> io::Result<Option<Process>> {
        let stat = read(format!("/proc/{pid}/stat"))?;
        // The program's name may contain anything. The state follows it, and the start is the 20th field from there.
        let mut fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace();
        let started = fields.next().filter(|state| *state != "Z").and_then(|_| fields.nth(18)?.parse().ok());
        Ok(started.map(|started| Process { pid, started }))
    }

    pub fn has_ended(self) -> bool {
        Process::of(self.pid).is_ok_and(|now| now != Some(self))
    }

    /// Whether it is QEMU, or another program that reconnects by itself.
    pub fn reconnects(self) -> bool {
        reconnects(self.pid).unwrap_or(true)
    }

    pub fn arguments(self) -> Vec<String> {
        let line = read(format!("/proc/{}/cmdline", self.pid)).unwrap_or_default();
        line.split_terminator('\0').map(str::to_owned).collect()
    }

    /// Returns its age in seconds.
    pub fn age(self) -> Option<u64> {
        let uptime: u64 = read("/proc/uptime").ok()?.split('.').next()?.parse().ok()?;
        Some(uptime.saturating_sub(self.started / rustix::param::clock_ticks_per_second()))
    }
}

/// Returns the process that has a socket of `user`, trying `likely` first.
///
/// An unprivileged gateway cannot see the descriptors of other users. It then returns all processes that may have the
/// socket: the only one of that user in the socket's control group, as under libvirt, or else those that reconnect.
pub fn holders(user: u32, inode: u32, cgroup: Option<u64>, likely: Option<i32>) -> io::Result<Vec<Process>> {
    let link = format!("socket:[{inode}]");
    if let Some(pid) = likely
        && has_descriptor(pid, &link)? == Some(true)
    {
        return existing([pid]);
    }
    let (own, mut hidden) = (rustix::process::getpid().as_raw_nonzero().get(), Vec::new());
    for pid in numbers("/proc")?.unwrap_or_default().into_iter().filter(|pid| *pid != own) {
        // A process that has changed its user appears as root's.
        if !std::fs::metadata(format!("/proc/{pid}")).is_ok_and(|it| [user, 0].contains(&it.uid())) {
            continue;
        }
        match has_descriptor(pid, &link)? {
            Some(true) => return existing([pid]),
            Some(false) => {}
            None => hidden.push(pid),
        }
    }
    let members = match cgroup {
        Some(cgroup) => members(&hidden, cgroup)?,
        None => Vec::new(),
    };
    match members.len() {
        0 => existing(filter(&hidden, reconnects)?),
        1 => existing(members),
        _ => existing(filter(&members, reconnects)?),
    }
}

fn existing(pids: impl IntoIterator<Item = i32>) -> io::Result<Vec<Process>> {
    pids.into_iter().filter_map(|pid| Process::of(pid).transpose()).collect()
}

fn filter(pids: &[i32], is_wanted: impl Fn(i32) -> io::Result<bool>) -> io::Result<Vec<i32>> {
    pids.iter().filter_map(|pid| is_wanted(*pid).map(|wanted| wanted.then_some(*pid)).transpose()).collect()
}

/// `None` if its descriptors are hidden.
fn has_descriptor(pid: i32, link: &str) -> io::Result<Option<bool>> {
    let Some(descriptors) = numbers(&format!("/proc/{pid}/fd"))? else { return Ok(None) };
    for descriptor in descriptors {
        match std::fs::read_link(format!("/proc/{pid}/fd/{descriptor}")) {
            Ok(target) if target.as_os_str() == link => return Ok(Some(true)),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(None),
            _ => {}
        }
    }
    Ok(Some(false))
}

fn reconnects(pid: i32) -> io::Result<bool> {
    let name = read(format!("/proc/{pid}/comm"))?;
    let is_named_so = RECONNECTING.iter().any(|prefix| name.starts_with(prefix));
    // KVM's and NBD's kernel threads have such names too, but no arguments.
    Ok(is_named_so && !read(format!("/proc/{pid}/cmdline"))?.is_empty())
}

/// Returns the processes that have a thread in a control group.
fn members(pids: &[i32], cgroup: u64) -> io::Result<Vec<i32>> {
    let is_member = |task: String| {
        let groups = read(format!("{task}/cgroup"))?;
        let Some(path) = groups.lines().find_map(|line| line.strip_prefix("0::")) else { return Ok(false) };
        let directory = CGROUP_ROOTS.iter().find_map(|root| std::fs::metadata(format!("{root}{path}")).ok());
        Ok(directory.is_some_and(|directory| directory.ino() == cgroup))
    };
    let by_main_thread = filter(pids, |pid| is_member(format!("/proc/{pid}")))?;
    if !by_main_thread.is_empty() {
        return Ok(by_main_thread);
    }
    // libvirt gives each of QEMU's I/O threads a control group, and a reconnection starts there.
    filter(&filter(pids, reconnects)?, |pid| {
        let threads = numbers(&format!("/proc/{pid}/task"))?.unwrap_or_default();
        Ok(!filter(&threads, |thread| is_member(format!("/proc/{pid}/task/{thread}")))?.is_empty())
    })
}
