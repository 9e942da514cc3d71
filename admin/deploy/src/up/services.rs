//! Brings daemons of a folder up and waits until each serves. Used by `up`, `osd start` and the supervisor.
//! S1: a daemon counts as up when it answers *as itself* (its cluster, its new boot id, its own socket): somebody else may have
//! taken its port in between. One that finds its port taken ends with [`EXIT_ADDRESS_IN_USE`] and gets another port.
//! S2: a metadata node keeps its address as long as any daemon runs that was told it.

use super::{configs, inventory, ports, tls};
use crate::cluster::{self, Probe};
use crate::cluster_file::{ApiEntry, ClusterFile};
use crate::config;
use crate::error::DeployError;
use crate::layout::{Layout, Service};
use crate::process::{self, EXIT_ADDRESS_IN_USE};
use crate::progress::note;
use crate::setup::services::serves_api;
use ashlar_trust::Role;
use ashlar_types::control::{ControlReply, ControlRequest};
use ashlar_types::history::Rollback;
use ashlar_types::monitoring::{MonitorStatus, Startup};
use ashlar_types::nvme::Fabric;
use ashlar_types::view::ClusterView;
use ashlar_types::{BootId, OsdId, format_bytes};
use ashlar_wire_control::{ControlClient, FromReply, MetadataService};
use std::collections::BTreeMap;
use std::process::Child;
use std::time::{Duration, Instant};
use tokio::net::{TcpStream, UnixStream};

/// How long a daemon may take to serve. For an OSD this counts from the last progress of its mount.
const PATIENCE: Duration = Duration::from_secs(Startup::STUCK_AFTER);
const POLL: Duration = Duration::from_millis(10);
/// Once daemons have taken this long, they are polled less often, and mounts are reported at this interval.
const SLOW_AFTER: Duration = Duration::from_secs(5);
const SLOW_POLL: Duration = Duration::from_millis(200);
const PORTS_TRIED: u32 = 50;
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// An outdated disk is refused for about 3 s while the other copies take over.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(6);

/// The daemons of one folder, which this process alone is changing.
#[derive(Debug)]
pub struct Services<'a> {
    pub layout: &'a Layout,
    pub cluster: ClusterFile,
    /// Those that this process has started, for `--foreground`.
    pub children: BTreeMap<Service, Child>,
}

/// A daemon on its way up.
struct Waiting {
    service: Service,
    /// Present if this process has started it just now.
    is_new: bool,
    /// Of the OSD's process before this one.
    boot_before: Option<BootId>,
    restarts: u32,
    /// Since when the metadata service has been refusing the OSD's disk.
    refused_since: Option<Instant>,
    deadline: Instant,
    noted_at: Option<Instant>,
}

impl Waiting {
    fn new(service: Service, is_new: bool, boot_before: Option<BootId>) -> Waiting {
        let deadline = Instant::now() + PATIENCE;
        Waiting { service, is_new, boot_before, restarts: 0, refused_since: None, deadline, noted_at: None }
    }

    /// Extends the deadline of an OSD whose mount makes progress.
    fn follow_mount(&mut self, starting: &BTreeMap<OsdId, Startup>) {
        let Service::Osd(osd) = self.service else { return };
        let Some(startup) = starting.get(&osd).filter(|it| !it.is_stuck()) else { return };
        self.deadline = self.deadline.max(Instant::now() + PATIENCE - Duration::from_secs(startup.idle_seconds));
        if self.noted_at.is_none_or(|at| at.elapsed() >= SLOW_AFTER) {
            self.noted_at = Some(Instant::now());
            note(&format!("{osd} is starting: its mount has done {} of I/O", format_bytes(startup.io_bytes)));
        }
    }

    /// Fails once the disk has been refused for longer than [`REFUSAL_TIMEOUT`].
    fn check_refusal(&mut self, rollbacks: &[Rollback]) -> Result<(), DeployError> {
        let is_own = |found: &&Rollback| matches!(found, Rollback::DiskRefused { osd, .. } if Service::Osd(*osd) == self.service);
        let Some(refusal) = rollbacks.iter().find(is_own) else {
            self.refused_since = None;
            return Ok(());
        };
        if self.refused_since.get_or_insert_with(Instant::now).elapsed() > REFUSAL_TIMEOUT {
            return Err(DeployError::Precondition { what: refusal.to_string() });
        }
        Ok(())
    }
}

/// The metadata service's reply to a request for the view.
enum Reply {
    None,
    /// It runs, but serves only after `ashlar upgrade finish`.
    NeedsFinish,
    View(Box<ClusterView>),
}

impl<'a> Services<'a> {
    pub fn new(layout: &'a Layout, cluster: ClusterFile) -> Services<'a> {
        Services { layout, cluster, children: BTreeMap::new() }
    }

    pub fn control(&self) -> Result<ControlClient, DeployError> {
        let admin = self.cluster.keyring(self.layout).map(|keyring| keyring.path(Role::Admin));
        cluster::connect(self.cluster.mds_addresses(), admin.as_deref())
    }

    fn probe(&self) -> Result<Probe, DeployError> {
        Ok(Probe { client: self.control()?, timeout: PROBE_TIMEOUT })
    }

    /// Starts what does not run and waits until all serve. What fails is returned with its reason; the others are waited for.
    pub async fn bring_up(&mut self, services: &[Service]) -> Result<Vec<DeployError>, DeployError> {
        Ok(self.bring_up_each(services).await?.into_iter().map(|(_, failure)| failure).collect())
    }

    /// Starts a daemon that cannot serve yet. Returns once it holds its pid file, by which `down` finds it.
    pub(super) async fn start(&mut self, service: Service) -> Result<(), DeployError> {
        let begin = Instant::now();
        self.start_if_down(service)?;
        while process::running(&self.layout.pid_file(service))?.is_none() {
            if begin.elapsed() > PATIENCE {
                return Err(self.not_ready(service, begin));
            }
            if self.has_ended(service)? {
                self.start_if_down(service)?;
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Like [`Services::bring_up`], and names the daemon of each failure.
    pub async fn bring_up_each(&mut self, services: &[Service]) -> Result<Vec<(Service, DeployError)>, DeployError> {
        let control = self.control()?;
        let before = if services.iter().any(|s| matches!(s, Service::Osd(_))) {
            cluster::view(&control).await?
        } else {
            ClusterView::default()
        };
        let mut failures = Vec::new();
        let mut waiting = Vec::new();
        for service in services {
            tls::follow_host(self.layout, &control, &before, *service).await?;
            match self.start_if_down(*service) {
                Ok(is_new) => {
                    let boot_before = boot_of(&before, *service).filter(|_| is_new);
                    waiting.push(Waiting::new(*service, is_new, boot_before));
                }
                Err(error) => failures.push((*service, error)),
            }
        }
        let begin = Instant::now();
        while !waiting.is_empty() {
            let reply = self.view_if_needed(&waiting).await?;
            let rollbacks = self.rollbacks_if_needed(&waiting, begin).await?;
            let is_slow = begin.elapsed() > SLOW_AFTER;
            if is_slow && waiting.iter().any(|one| matches!(one.service, Service::Osd(_))) {
                let status = self.probe()?.request(ControlRequest::MonitorStatus).await;
                let starting = status.and_then(MonitorStatus::from_reply).unwrap_or_default().starting;
                waiting.iter_mut().for_each(|one| one.follow_mount(&starting));
            }
            let mut still = Vec::new();
            for mut one in waiting {
                match self.check(&mut one, &reply).await {
                    Ok(true) => {}
                    Ok(false) if Instant::now() > one.deadline => {
                        failures.push((one.service, self.not_ready(one.service, begin)))
                    }
                    Ok(false) => match rollbacks.as_deref().map_or(Ok(()), |found| one.check_refusal(found)) {
                        Ok(()) => still.push(one),
                        Err(error) => failures.push((one.service, error)),
                    },
                    Err(error) => failures.push((one.service, error)),
                }
            }
            waiting = still;
            if !waiting.is_empty() {
                tokio::time::sleep(if is_slow { SLOW_POLL } else { POLL }).await;
            }
        }
        Ok(failures)
    }

    /// Whether it serves. Restarts it on another port if its own is taken.
    async fn check(&mut self, one: &mut Waiting, reply: &Reply) -> Result<bool, DeployError> {
        if one.is_new && self.has_ended(one.service)? {
            one.restarts += 1;
            if one.restarts > PORTS_TRIED {
                return Err(DeployError::NoPort { service: one.service, first: self.first_port(one.service) });
            }
            // A gateway has several ports, and does not say which one was taken.
            if !self.replace_taken_portals(one.service)? {
                self.give_new_port(one.service)?;
            }
            self.spawn(one.service)?;
            return Ok(false);
        }
        let is_answered = !matches!(reply, Reply::None);
        Ok(match one.service {
            // The reply may have come from another node. A node listens only after it has accepted its data directory.
            Service::Mds(_) if self.cluster.mds_addresses().len() > 1 => {
                is_answered && TcpStream::connect(self.address(one.service)).await.is_ok()
            }
            Service::Mds(_) => is_answered,
            Service::Osd(id) => matches!(reply, Reply::View(view) if is_up(view, id, one.boot_before)),
            Service::Gateway(number) => UnixStream::connect(&self.cluster.gateway(number).nbd_socket).await.is_ok(),
            Service::Api => serves_api(self.address(Service::Api), &self.cluster.cluster, PROBE_TIMEOUT).await,
        })
    }

    async fn view_if_needed(&self, waiting: &[Waiting]) -> Result<Reply, DeployError> {
        if waiting.iter().all(|one| matches!(one.service, Service::Gateway(_) | Service::Api)) {
            return Ok(Reply::None);
        }
        let view = cluster::view(&self.probe()?).await;
        if view.as_ref().is_err_and(DeployError::needs_finish) {
            return Ok(Reply::NeedsFinish);
        }
        // Another cluster's node may have taken the port (S1).
        let own = fail_on_rollback(view)?.filter(|view| view.cluster.to_string() == self.cluster.cluster);
        Ok(own.map_or(Reply::None, |view| Reply::View(Box::new(view))))
    }

    /// Asks why daemons are late. Fails if the metadata is older than a disk; `None` if there is no answer.
    async fn rollbacks_if_needed(
        &self,
        waiting: &[Waiting],
        begin: Instant,
    ) -> Result<Option<Vec<Rollback>>, DeployError> {
        if begin.elapsed() < PROBE_TIMEOUT || waiting.iter().all(|one| matches!(one.service, Service::Mds(_))) {
            return Ok(None);
        }
        let control = self.probe()?;
        fail_on_rollback(cluster::pools(&control).await)?;
        Ok(match control.request(ControlRequest::ServiceStatus).await {
            Ok(ControlReply::Status(status)) => Some(status.rollbacks),
            _ => None,
        })
    }

    /// Whether a process that was started here has ended because its port was taken; any other end is an error.
    fn has_ended(&mut self, service: Service) -> Result<bool, DeployError> {
        let Some(child) = self.children.get_mut(&service) else { return Ok(false) };
        let ended = child.try_wait().map_err(|source| DeployError::Start { service, source })?;
        let Some(status) = ended else { return Ok(false) };
        self.children.remove(&service);
        if status.code() == Some(i32::from(EXIT_ADDRESS_IN_USE)) {
            return Ok(true);
        }
        let log = self.layout.log(service);
        Err(DeployError::Died { service, status: status.to_string(), last_line: process::last_line(&log), log })
    }

    /// Whether it had to be started.
    fn start_if_down(&mut self, service: Service) -> Result<bool, DeployError> {
        let stopped = self.layout.stopped_file(service);
        if let Err(source) = std::fs::remove_file(&stopped)
            && source.kind() != std::io::ErrorKind::NotFound
        {
            return Err(DeployError::File { action: "remove", path: stopped, source });
        }
        if process::running(&self.layout.pid_file(service))?.is_some() {
            return Ok(false);
        }
        if self.layout.config(service).exists()
            && let Some(lost) = process::holder_of_deleted(&self.layout.pid_file(service))
        {
            let what = format!(
                "{service} is running as process {}, but its pid file was deleted; run `ashlar down` first",
                lost.pid
            );
            return Err(DeployError::Precondition { what });
        }
        if !ports::is_free(self.address(service)) {
            self.give_new_port(service)?;
        }
        self.replace_taken_portals(service)?;
        self.spawn(service)?;
        Ok(true)
    }

    /// Writes the daemon's configuration, and at the first `up` creates a metadata node's data directory.
    fn prepare(&self, service: Service) -> Result<(), DeployError> {
        let write_config = || configs::write(self.layout, &self.cluster, service);
        match service {
            Service::Mds(_) if inventory::is_unused(self.layout, &self.cluster) => {
                write_config()?;
                Ok(ashlar_mds::create(&config::load(&self.layout.config(service))?)?)
            }
            Service::Mds(id) => {
                ashlar_mds::check_data_dir(&self.layout.mds_data(id))?;
                write_config()
            }
            _ => write_config(),
        }
    }

    fn spawn(&mut self, service: Service) -> Result<(), DeployError> {
        self.prepare(service)?;
        let (config, pid_file, log) =
            (self.layout.config(service), self.layout.pid_file(service), self.layout.log(service));
        let command = process::DaemonCommand {
            subcommand: service.subcommand(),
            config: &config,
            pid_file: &pid_file,
            log: &log,
        };
        let child = process::start(&command).map_err(|source| DeployError::Start { service, source })?;
        self.children.insert(service, child);
        Ok(())
    }

    fn address(&self, service: Service) -> &str {
        let found = match service {
            Service::Mds(id) => self.cluster.mds.iter().find(|m| m.id == id).map(|m| &m.address),
            Service::Osd(id) => self.cluster.osd.iter().find(|o| o.id == id).map(|o| &o.address),
            Service::Gateway(number) => Some(&self.cluster.gateway(number).nbd),
            Service::Api => self.cluster.api.as_ref().map(|api| &api.address),
        };
        found.expect("services come from the cluster's own list")
    }

    fn give_new_port(&mut self, service: Service) -> Result<(), DeployError> {
        let old = self.address(service).to_owned();
        self.check_movable(service, &old)?;
        let taken = all_addresses(&self.cluster);
        let new = ports::choose(service, self.first_port(service), &taken)?;
        note(&format!("{service}: {old} is taken by another program, using {new}"));
        match service {
            Service::Mds(id) => {
                self.cluster.mds.iter_mut().filter(|m| m.id == id).for_each(|m| m.address.clone_from(&new));
            }
            Service::Osd(id) => {
                self.cluster.osd.iter_mut().filter(|o| o.id == id).for_each(|o| o.address.clone_from(&new));
            }
            Service::Gateway(number) => self.cluster.gateway_mut(number).nbd = new,
            Service::Api => self.cluster.api = Some(ApiEntry { address: new }),
        }
        self.cluster.save(self.layout)
    }

    /// Replaces a gateway's iSCSI and NVMe/TCP ports if other programs have taken them. Returns whether it did.
    fn replace_taken_portals(&mut self, service: Service) -> Result<bool, DeployError> {
        let Service::Gateway(number) = service else { return Ok(false) };
        let mut is_replaced = false;
        for (fabric, first) in [(Fabric::Iscsi, ports::ISCSI_PORT), (Fabric::Nvme, ports::NVME_PORT)] {
            let taken = all_addresses(&self.cluster);
            let portal = self.cluster.gateway_mut(number).portal_mut(fabric).as_mut();
            let Some(address) = portal.filter(|address| !ports::is_free(address)) else { continue };
            let new = ports::choose(service, first, &taken)?;
            note(&format!("{service}: {address} is taken by another program, using {new}"));
            *address = new;
            self.cluster.save(self.layout)?;
            is_replaced = true;
        }
        Ok(is_replaced)
    }

    /// S2: OSDs, gateway and API read the metadata nodes' addresses at their start, and would look for it at the old one for ever. To start
    /// them anew cuts off every client, at a time that a person should choose: attached volumes go on working meanwhile.
    fn check_movable(&self, service: Service, address: &str) -> Result<(), DeployError> {
        if !matches!(service, Service::Mds(_)) {
            return Ok(());
        }
        let mut told = Vec::new();
        for other in self.cluster.services().into_iter().filter(|other| !matches!(other, Service::Mds(_))) {
            if process::running(&self.layout.pid_file(other))?.is_some() {
                told.push(other.to_string());
            }
        }
        if told.is_empty() {
            return Ok(());
        }
        Err(DeployError::AddressTaken { service, address: address.to_owned(), told: told.join(", ") })
    }

    /// Where the search for a free port begins.
    fn first_port(&self, service: Service) -> u16 {
        match service {
            Service::Mds(_) => ports::MDS_PORT,
            Service::Osd(_) => self.cluster.osd_port_first,
            Service::Gateway(_) => ports::NBD_PORT,
            Service::Api => ports::API_PORT,
        }
    }

    fn not_ready(&self, service: Service, begin: Instant) -> DeployError {
        let what = match service {
            Service::Mds(_) => format!("{service} does not answer"),
            Service::Osd(_) => format!("{service} has not registered with the metadata service"),
            Service::Gateway(_) => format!("{service} is not listening on its socket"),
            Service::Api => format!("{service} does not answer"),
        };
        DeployError::NotReady { what, waited: begin.elapsed(), log: self.layout.log(service) }
    }
}

/// Other errors may pass while daemons start, and become `None`.
fn fail_on_rollback<T>(result: Result<T, DeployError>) -> Result<Option<T>, DeployError> {
    match result {
        Err(error) if error.is_rollback() => Err(error),
        result => Ok(result.ok()),
    }
}

pub fn all_addresses(cluster: &ClusterFile) -> Vec<String> {
    let mds = cluster.mds_addresses().into_iter();
    let osds = cluster.osd.iter().map(|o| o.address.clone());
    let api = cluster.api.iter().map(|api| api.address.clone());
    let gateways =
        cluster.gateways().flat_map(|(_, entry)| [Some(entry.nbd.clone()), entry.iscsi.clone(), entry.nvme.clone()]);
    mds.chain(osds).chain(gateways.flatten()).chain(api).collect()
}

fn boot_of(view: &ClusterView, service: Service) -> Option<BootId> {
    match service {
        Service::Osd(id) => view.osds.get(&id).map(|osd| osd.boot),
        _ => None,
    }
}

fn is_up(view: &ClusterView, id: OsdId, boot_before: Option<BootId>) -> bool {
    view.osds.get(&id).is_some_and(|osd| osd.up && Some(osd.boot) != boot_before)
}
