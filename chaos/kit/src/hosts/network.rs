//! Hosts on one switch: a namespace each, with a veth pair to a bridge in a further namespace, from which the operator works.

use super::{Result, run, start, system};
use crate::process::Process;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt;
use std::io::Read;
use std::os::fd::AsFd;
use std::process::{Command, Stdio};

/// With the number of its rack, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
    Storage(u8),
    Gateway(u8),
}

impl Host {
    pub const ALL: [Host; 5] =
        [Host::Storage(1), Host::Storage(2), Host::Storage(3), Host::Gateway(1), Host::Gateway(2)];

    /// Of the range for documentation (RFC 5737).
    pub fn ip(self) -> String {
        match self {
            Host::Storage(rack) => format!("192.0.2.{rack}"),
            Host::Gateway(rack) => format!("192.0.2.{}", 10 + rack),
        }
    }

    pub fn others(self) -> Vec<Host> {
        Host::ALL.into_iter().filter(|other| *other != self).collect()
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Host::Storage(rack) => write!(f, "store{rack}"),
            Host::Gateway(rack) => write!(f, "gate{rack}"),
        }
    }
}

/// Has no name: it lasts as long as a process is in it.
#[derive(Debug)]
struct Namespace(Process);

impl Namespace {
    fn new() -> Result<Namespace> {
        let mut command = Process::command("unshare");
        command.args(["--net", "sh", "-c", "echo && exec sleep infinity"]).stdout(Stdio::piped());
        let mut holder = start(&mut command)?;
        // Before it has said so, its namespace is still the machine's.
        holder
            .0
            .stdout
            .take()
            .expect("piped above")
            .read_exact(&mut [0])
            .map_err(system("making a network namespace"))?;
        Ok(Namespace(holder))
    }

    fn pid(&self) -> u32 {
        self.0.0.id()
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Process::command("nsenter");
        command.args(["--net", "--target", &self.pid().to_string()]).arg(program);
        command
    }

    fn enter(&self) -> Result<()> {
        let path = format!("/proc/{}/ns/net", self.pid());
        let file = std::fs::File::open(&path).map_err(system(&path))?;
        rustix::thread::move_into_link_name_space(file.as_fd(), None).map_err(system(&path))
    }

    fn script(&self, lines: &str) -> Result<()> {
        run(self.command("sh").args(["-ec", lines])).map(drop)
    }
}

#[derive(Debug)]
pub struct Network {
    switch: Namespace,
    hosts: BTreeMap<Host, Namespace>,
}

impl Network {
    /// Fails where this user, this kernel or the installed tools can't do it.
    pub fn new() -> Result<Network> {
        let switch = Namespace::new()?;
        switch.script("ip link add name switch0 address 02:00:00:00:00:01 up type bridge; ip address add 192.0.2.254/24 dev switch0")?;
        let mut hosts = BTreeMap::new();
        for host in Host::ALL {
            let namespace = Namespace::new()?;
            let (pid, ip) = (namespace.pid(), host.ip());
            switch.script(&format!(
                "ip link add name {host} type veth peer name eth0 netns {pid}; ip link set dev {host} master switch0 up"
            ))?;
            namespace
                .script(&format!("ip link set dev lo up; ip address add {ip}/24 dev eth0; ip link set dev eth0 up"))?;
            namespace
                .script("nft 'add table ip cuts; add chain ip cuts input { type filter hook input priority 0; }'")?;
            hosts.insert(host, namespace);
        }
        Ok(Network { switch, hosts })
    }

    /// On a host, or at the switch.
    pub(crate) fn command(&self, host: Option<Host>, program: impl AsRef<OsStr>) -> Command {
        host.map_or(&self.switch, |host| &self.hosts[&host]).command(program)
    }

    /// From now on the sockets of the calling thread are at the switch.
    pub fn enter(&self) -> Result<()> {
        self.switch.enter()
    }

    /// Puts the calling thread's new sockets and child processes on a host.
    pub fn enter_host(&self, host: Host) -> Result<()> {
        self.hosts[&host].enter()
    }

    /// Packets from the first to the second vanish. At the receiver, so that the sender's kernel knows nothing of it.
    pub fn cut(&self, from: &[Host], to: &[Host]) -> Result<()> {
        let senders: Vec<String> = from.iter().map(|host| host.ip()).collect();
        let rule = format!("nft 'add rule ip cuts input ip saddr {{ {} }} drop'", senders.join(", "));
        to.iter().try_for_each(|host| self.hosts[host].script(&rule))
    }

    /// Gives all hosts jumbo frames. Only connections that are made later use them.
    pub fn use_jumbo_frames(&self) -> Result<()> {
        self.hosts.iter().try_for_each(|(host, namespace)| {
            self.switch.script(&format!("ip link set dev {host} mtu 9000"))?;
            namespace.script("ip link set dev eth0 mtu 9000")
        })
    }

    /// Like [`Network::cut`], for packets of more than 1,500 bytes.
    pub fn drop_large_packets(&self, from: Host, to: Host) -> Result<()> {
        self.hosts[&to].script(&format!("nft 'add rule ip cuts input ip saddr {} meta length > 1500 drop'", from.ip()))
    }

    /// Ends all cuts.
    pub fn heal(&self) -> Result<()> {
        self.hosts.values().try_for_each(|host| host.script("nft flush chain ip cuts input"))
    }

    /// Plugs a host's cable in, or pulls it.
    pub fn set_link(&self, host: Host, is_up: bool) -> Result<()> {
        self.switch.script(&format!("ip link set dev {host} {}", if is_up { "up" } else { "down" }))
    }
}
