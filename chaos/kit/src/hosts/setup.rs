//! Installs the cluster as docs/guide/install.md tells an operator to: `init` on the first host, `join` on the others.

use super::cluster::{Cluster, Daemon};
use super::network::Host;
use super::{Result, run, wait_until};
use std::path::PathBuf;

/// Its folder has the operator's credentials.
pub(crate) const FIRST: Host = Host::Storage(1);

impl Cluster {
    pub(crate) fn install(&mut self, disks: &[PathBuf]) -> Result<()> {
        self.enrol(FIRST, &format!("init --name {FIRST} --address {}", FIRST.ip()))?;
        self.start(Daemon::Mds(1))?;
        for (id, address) in (1..).zip(Cluster::mds_addresses()).skip(1) {
            let host = Host::Storage(id);
            self.join(host, "mds,osd,admin")?;
            run(&mut self.on_host(host, &format!("mds add {id} {address}")))?;
            self.start(Daemon::Mds(id))?;
        }
        self.wait_for("the new nodes vote", "mds list", |nodes| (0..3).all(|at| nodes[at]["votes"] == true))?;
        run(&mut self.on_host(FIRST, "host refresh"))?;
        for (osd, disk) in (1..=6).map(Daemon::Osd).zip(disks) {
            run(self.on_host(osd.host(), "osd create --disk").arg(disk))?;
            self.start(osd)?;
        }
        for id in 1..=2 {
            self.join(Host::Gateway(id), "gateway")?;
            self.start(Daemon::Gateway(id))?;
            let log = || self.last_words(Daemon::Gateway(id));
            wait_until("the gateway serves", || Ok(Some(log()).filter(|log| !log.contains("serving"))))?;
        }
        Ok(())
    }

    fn join(&self, host: Host, roles: &str) -> Result<()> {
        let token = run(&mut self.on_host(FIRST, &format!("host add {host} --roles {roles}")))?;
        self.enrol(host, &format!("join {}", token.trim()))
    }

    fn enrol(&self, host: Host, line: &str) -> Result<()> {
        let (Host::Storage(rack) | Host::Gateway(rack)) = host;
        run(self.on_host(host, &format!("{line} --rack rack{rack} --dir")).arg(self.folder_of(host))).map(drop)
    }

    pub(crate) fn config(&self, daemon: Daemon) -> PathBuf {
        self.folder_of(daemon.host()).join(match daemon {
            Daemon::Mds(_) => "mds.toml".to_owned(),
            Daemon::Osd(id) => format!("osd-{id}.toml"),
            Daemon::Gateway(_) => "gateway.toml".to_owned(),
        })
    }

    pub fn nbd_socket(&self, gateway: u8) -> PathBuf {
        self.folder_of(Host::Gateway(gateway)).join("nbd.sock")
    }

    /// The operator's.
    pub fn credentials(&self) -> PathBuf {
        self.folder_of(FIRST).join("credentials/admin.pem")
    }
}
