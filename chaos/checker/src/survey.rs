//! Looks at the cluster before a run, and refuses one that would be unsafe or pointless.

use crate::cluster::{Attempt, Cluster};
use crate::nbd::{Nbd, NbdError};
use crate::options::{Operation, Options, RunId};
use crate::plan::{Faults, Host, Targets};
use crate::{agents, refusal, unavailable};
use ashlar_deploy::DeployError;
use ashlar_deploy::faults::protocol::Report;
use ashlar_deploy::place::Place;
use ashlar_driver_nbd::protocol::spec::NBD_REP_ERR_TLS_REQD;
use ashlar_trust::hosts::host_name;
use ashlar_types::OsdId;
use ashlar_types::control::{ControlRequest, MdsNode};
use ashlar_types::daemon::GatewayInfo;
use ashlar_types::view::ClusterView;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

const GATEWAYS_MAX: usize = 6;
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Debug)]
pub struct Gateway {
    pub name: String,
    pub address: String,
}

impl Gateway {
    /// The options of `volume attach` that give a volume to this gateway, and admit this host.
    pub fn attach_options(&self) -> String {
        let source = |to: SocketAddr| {
            let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
            let socket = std::net::UdpSocket::bind(any).ok()?;
            socket.connect(to).and_then(|()| socket.local_addr()).ok()
        };
        let remote = resolve(&self.address).filter(|to| !to.ip().is_loopback()).filter_map(source);
        remote.fold(format!("--gateway {}", self.name), |options, own| format!("{options} --allow {}", own.ip()))
    }
}

#[derive(Debug, Default)]
pub struct Survey {
    pub gateways: Vec<Gateway>,
    /// Those that were up at first.
    pub osds: BTreeSet<OsdId>,
    pub targets: Targets,
    /// The process ids of the daemons on the hosts that get faults.
    pub daemons: BTreeMap<String, BTreeMap<String, i32>>,
    /// What the run will not cover, and why.
    pub notes: Vec<String>,
}

impl Survey {
    /// With `is_resumed`, the cluster may be damaged by the power cut that is to be judged.
    pub fn take(cluster: &Cluster, options: &Options, id: RunId, is_resumed: bool) -> Result<Survey, DeployError> {
        let view = cluster.view().map_err(unavailable)?;
        let osds = view.osds.values().filter(|osd| osd.up).map(|osd| osd.id).collect();
        let mut survey = Survey { osds, ..Survey::default() };
        if !is_resumed {
            require_unused(cluster, options, id).map_err(unavailable)?.map_err(refusal)?;
            check_pools(&view, options)?;
            check_journal_place(&view, options)?;
            let advice = |why| refusal(format!("the cluster is not ready to be checked: {why}; see `ashlar health`"));
            cluster.require_whole(&survey.osds).map_err(advice)?;
        }
        let gateways = cluster.gateways().map_err(unavailable)?;
        survey.choose_gateways(&gateways, options, id)?;
        if !options.faults.is_empty() {
            let nodes: Vec<MdsNode> = cluster.call(ControlRequest::MdsList).map_err(unavailable)?;
            let daemons = view.osds.values().map(|osd| &osd.address).chain(nodes.iter().map(|node| &node.address));
            let addresses = daemons.chain(gateways.iter().map(|it| &it.nbd_address)).flat_map(|it| resolve(it));
            survey.targets.addresses = addresses.map(|it| it.ip()).filter(|ip| !ip.is_loopback()).collect();
            let own = gateways.iter().map(|it| &it.nbd_address).chain(survey.gateways.iter().map(|it| &it.address));
            survey.targets.nbd_ports = own.flat_map(|it| resolve(it)).map(|it| it.port()).collect();
            survey.find_targets(cluster, options, &view)?;
        }
        if options.journal.is_none() && options.pools.len() < 2 && !options.skipped.contains(&Operation::Move) {
            survey.notes.push("No volume is moved to another pool; name two with --pool.".to_owned());
        }
        Ok(survey)
    }

    fn choose_gateways(&mut self, all: &[GatewayInfo], options: &Options, id: RunId) -> Result<(), DeployError> {
        for (name, address) in &options.gateways {
            let Some(gateway) = all.iter().find(|gateway| gateway.name == *name) else {
                return Err(refusal(format!("there is no gateway {name:?}; see `ashlar gateway list`")));
            };
            let reached = reach(gateway, address.as_ref(), options, id);
            self.gateways.push(reached.map_err(|why| refusal(format!("cannot use gateway {name}: {why}")))?);
        }
        if options.gateways.is_empty() {
            // The first gateway of each host comes before the second of any.
            let rank = |at: usize| all[..at].iter().filter(|other| other.host == all[at].host).count();
            let mut order: Vec<usize> = (0..all.len()).filter(|at| all[*at].up).collect();
            order.sort_by_key(|at| rank(*at));
            for gateway in order.into_iter().take(2 * GATEWAYS_MAX).map(|at| &all[at]) {
                match reach(gateway, None, options, id) {
                    Ok(reached) => self.gateways.push(reached),
                    Err(why) => self.notes.push(format!("Gateway {} is not used: {why}.", gateway.name)),
                }
            }
            self.gateways.truncate(GATEWAYS_MAX);
        }
        if self.gateways.is_empty() {
            let notes = self.notes.join(" ");
            return Err(refusal(format!("this machine can use no gateway; see `ashlar gateway list`. {notes}")));
        }
        Ok(())
    }

    fn find_targets(&mut self, cluster: &Cluster, options: &Options, view: &ClusterView) -> Result<(), DeployError> {
        let (hosts, begin) = (agents::offering_hosts(cluster).map_err(unavailable)?, Instant::now());
        let mut unknown: BTreeSet<&String> = options.spared.iter().collect();
        for (name, report) in agents::probe(cluster, hosts.iter(), &|| begin.elapsed() > PROBE_TIMEOUT) {
            match report {
                Ok(report) => {
                    unknown.retain(|spared| **spared != name && !report.daemons.contains_key(*spared));
                    self.add_host(name, report, options)?;
                }
                Err(why) => self.notes.push(format!("The agent of {name} injects no faults: {why}.")),
            }
        }
        let storage_hosts: BTreeSet<&String> = self.osds.iter().map(|osd| &view.osds[osd].host).collect();
        let left_out = Vec::from_iter(storage_hosts.into_iter().filter(|host| !hosts.contains(*host)).cloned());
        unknown.retain(|spared| !left_out.contains(*spared));
        let planned = Faults::new(0, &self.targets, &options.faults).round();
        if let Some(kind) = options.faults.iter().find(|kind| !planned.iter().any(|fault| fault.kind == **kind)) {
            return Err(refusal(format!(
                "no host offers a target for the fault {kind}; run `ashlar chaos allow` on the hosts, where `ashlar \
                 agent` must run, or leave it out of --faults. {}",
                self.notes.join(" ")
            )));
        }
        if let Some(name) = unknown.first() {
            return Err(refusal(format!("--spare {name} names no host that allows faults, and no daemon of one")));
        }
        if !left_out.is_empty() {
            self.notes.push(format!("These hosts have OSDs, but allow no faults: {}.", left_out.join(", ")));
        }
        Ok(())
    }

    fn add_host(&mut self, name: String, report: Report, options: &Options) -> Result<(), DeployError> {
        self.targets.addresses.extend(&report.addresses);
        if options.spared.contains(&name) {
            return Ok(());
        }
        // The last fault may begin at the very end.
        if report.seconds_left < (options.duration + options.timeout).as_secs() {
            return Err(refusal(format!(
                "{name} allows faults for only {} more minutes; run `ashlar chaos allow --for TIME` there, or shorten \
                 --duration",
                report.seconds_left / 60
            )));
        }
        for (kind, why) in report.obstacles.iter().filter(|(kind, _)| options.faults.contains(kind)) {
            self.notes.push(format!("The fault {kind} is not possible on {name}: {why}."));
        }
        let daemons = Vec::from_iter(report.daemons.keys().filter(|it| !options.spared.contains(*it)).cloned());
        let has_spared_daemons = daemons.len() < report.daemons.len();
        self.daemons.insert(name.clone(), report.daemons);
        let Report { zone, offered, addresses, .. } = report;
        self.targets.hosts.push(Host { name, zone, offered, daemons, has_spared_daemons, addresses });
        Ok(())
    }
}

/// The inner error is the refusal.
pub fn require_unused(cluster: &Cluster, options: &Options, id: RunId) -> Attempt<Result<(), String>> {
    if options.is_forced {
        return Ok(Ok(()));
    }
    let others = Vec::from_iter(cluster.attached_volumes()?.into_iter().filter(|name| !id.owns(name)));
    let Some(first) = others.first() else { return Ok(Ok(())) };
    let advice = match RunId::of_name(first) {
        Some(other) => format!("if that run has ended, delete its volumes with `ashlar chaos clean {other}`"),
        None => "detach all volumes, or accept that their guests pause with --force".to_owned(),
    };
    let more = if others.len() > 1 { format!(" and {} more are", others.len() - 1) } else { " is".to_owned() };
    Ok(Err(format!("the cluster is in use: volume {first}{more} attached; {advice}")))
}

fn check_pools(view: &ClusterView, options: &Options) -> Result<(), DeployError> {
    match options.pools.iter().find(|name| !view.pools.values().any(|pool| pool.name.as_str() == name.as_str())) {
        Some(name) => Err(refusal(format!("there is no pool {name:?}; choose one of `ashlar pool list` with --pool"))),
        None => Ok(()),
    }
}

fn check_journal_place(view: &ClusterView, options: &Options) -> Result<(), DeployError> {
    let is_storage_host = view.osds.values().any(|osd| is_this_machine(&osd.host, options));
    if options.journal.is_some() && is_storage_host && !options.is_journal_safe {
        return Err(refusal(
            "this machine has OSDs, so the power cut would take the journal too; run the command on another machine, \
             or add --same-machine if this one keeps its power",
        ));
    }
    Ok(())
}

fn is_this_machine(host: &str, options: &Options) -> bool {
    host == host_name()
        || matches!(&options.place, Place::Host(folder) if folder.load().is_ok_and(|own| own.name.as_str() == host))
}

fn resolve(address: &str) -> impl Iterator<Item = SocketAddr> + use<> {
    address.to_socket_addrs().into_iter().flatten()
}

fn reach(gateway: &GatewayInfo, chosen: Option<&String>, options: &Options, id: RunId) -> Attempt<Gateway> {
    let address = chosen.unwrap_or(&gateway.nbd_address).clone();
    // From here, that address would be another gateway's.
    if chosen.is_none() && resolve(&address).any(|it| it.ip().is_loopback()) && !is_this_machine(&gateway.host, options)
    {
        return Err(format!("it listens only on {address}; set nbd_listen in its gateway.toml"));
    }
    let begin = Instant::now();
    match Nbd::connect(&address, &id.name("probe"), &|| begin.elapsed() > PROBE_TIMEOUT) {
        Err(NbdError::Refused(code, _)) if code != NBD_REP_ERR_TLS_REQD => {}
        Err(error) => return Err(format!("{address}: {error}")),
        Ok(_) => {}
    }
    Ok(Gateway { name: gateway.name.clone(), address })
}
