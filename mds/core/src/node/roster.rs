//! Which gateways are up and where, and which level each daemon supports: this node's memory, told again to each leader.
//! U2: the cluster's level rises only when no daemon is known to support less.

use super::MetadataNode;
use crate::state::check_text;
use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::daemon::{CLIENTS_REPORT_BYTES_MAX, GatewayInfo, LevelReport};
use ashlar_types::{BootId, Duration, Level, MdsId, OsdId, Tick};
use std::collections::BTreeMap;

/// A gateway is heard every other second.
const GATEWAY_SILENCE_MAX: Duration = Duration::from_millis(5000);
/// Daemons that a refusal names.
const NAMED_MAX: usize = 5;

#[derive(Default)]
pub(super) struct Roster {
    nodes: BTreeMap<MdsId, Level>,
    osds: BTreeMap<OsdId, (BootId, Level)>,
    gateways: BTreeMap<String, Gateway>,
    /// By gateway: when it last told of its clients, and what.
    clients: BTreeMap<String, (Tick, Vec<u8>)>,
}

#[derive(Default)]
struct Gateway {
    host: String,
    /// Its last heartbeat, which programs of level 1 don't send.
    told: Option<(Tick, Level)>,
    /// All ask for jobs.
    asked: Option<Tick>,
}

impl MetadataNode {
    pub(super) fn on_peer_level(&mut self, peer: MdsId, level: Level) {
        self.roster.nodes.insert(peer, level);
    }

    pub(super) fn on_osd_level(&mut self, osd: OsdId, boot: BootId, level: Level) {
        if self.state.is_present(osd, boot) {
            self.roster.osds.insert(osd, (boot, level));
        }
    }

    pub(super) fn on_gateway_asks(&mut self, now: Tick, gateway: &str) {
        if self.state.has_gateway(gateway) {
            self.roster.gateways.entry(gateway.to_owned()).or_default().asked = Some(now);
        }
    }

    /// Called when a gateway is removed, or starts again, perhaps with another version.
    pub(super) fn forget_gateway_process(&mut self, gateway: &str) {
        self.roster.gateways.remove(gateway);
        self.roster.clients.remove(gateway);
    }

    pub(super) fn on_gateway_heartbeat(
        &mut self,
        now: Tick,
        gateway: &str,
        host: &str,
        level: Level,
    ) -> Result<ControlReply, ControlError> {
        check_text("the host's name", host, false)?;
        if !self.state.has_gateway(gateway) {
            return Err(ControlError::NotFound { what: "gateway".into(), name: gateway.to_owned() });
        }
        self.roster
            .gateways
            .insert(gateway.to_owned(), Gateway { host: host.to_owned(), told: Some((now, level)), asked: None });
        Ok(ControlReply::Done { revision: self.state.view_revision() })
    }

    pub(super) fn on_clients_report(
        &mut self,
        now: Tick,
        gateway: &str,
        report: &[u8],
    ) -> Result<ControlReply, ControlError> {
        if report.len() > CLIENTS_REPORT_BYTES_MAX {
            return Err(ControlError::Invalid(format!("a report can have at most {CLIENTS_REPORT_BYTES_MAX} bytes")));
        }
        if !self.state.has_gateway(gateway) {
            return Err(ControlError::NotFound { what: "gateway".into(), name: gateway.to_owned() });
        }
        self.roster.clients.insert(gateway.to_owned(), (now, report.to_vec()));
        Ok(ControlReply::Done { revision: self.state.view_revision() })
    }

    /// A gateway that this leader has not heard is assumed to have its host's name, as installed ones do.
    pub(super) fn host_of_gateway<'a>(&'a self, gateway: &'a str) -> &'a str {
        self.roster.gateways.get(gateway).filter(|heard| !heard.host.is_empty()).map_or(gateway, |heard| &heard.host)
    }

    pub(super) fn clients_of(&self, now: Tick, gateway: &str) -> Vec<u8> {
        let told = self.roster.clients.get(gateway).filter(|(at, _)| now < *at + GATEWAY_SILENCE_MAX);
        told.map(|(_, report)| report.clone()).unwrap_or_default()
    }

    pub(super) fn gateways(&self, now: Tick) -> Result<Vec<GatewayInfo>, ControlError> {
        let mut gateways = self.state.gateway_list();
        for gateway in &mut gateways {
            gateway.up = self.gateway_level(now, &gateway.name).is_some();
            gateway.host = self.roster.gateways.get(&gateway.name).map(|heard| heard.host.clone()).unwrap_or_default();
        }
        // N3: a new leader takes nobody for down whom it had no time to hear.
        let is_early = self.detector.ran() < Tick(0) + GATEWAY_SILENCE_MAX;
        if is_early && gateways.iter().any(|gateway| !gateway.up) { Err(ControlError::Busy) } else { Ok(gateways) }
    }

    fn gateway_level(&self, now: Tick, name: &str) -> Option<Level> {
        let Gateway { told, asked, .. } = self.roster.gateways.get(name)?;
        let (at, level) = told.or(asked.map(|at| (at, Level::ONE)))?;
        (now < at + GATEWAY_SILENCE_MAX).then_some(level)
    }

    pub(super) fn levels(&self, now: Tick) -> LevelReport {
        let mut daemons = Vec::new();
        for node in self.members().ids() {
            let told = self.roster.nodes.get(&node).copied().filter(|_| self.is_heard(node));
            daemons.push((node.to_string(), if node == self.config.id { Some(Level::NEWEST) } else { told }));
        }
        for osd in self.state.osds_known() {
            let told = self.roster.osds.get(&osd.id).filter(|(boot, _)| osd.up && *boot == osd.boot);
            daemons.push((osd.id.to_string(), told.map(|(_, level)| *level)));
        }
        for gateway in self.state.gateway_list() {
            daemons.push((format!("gateway {}", gateway.name), self.gateway_level(now, &gateway.name)));
        }
        LevelReport { cluster: self.state.level(), daemons }
    }

    /// U2.
    pub(super) fn check_raise(&self, now: Tick, level: Level, force: bool) -> Result<(), ControlError> {
        let daemons = self.levels(now).daemons;
        let refuse = |is_meant: &dyn Fn(Option<Level>) -> bool, why: &str| {
            let meant: Vec<&str> =
                daemons.iter().filter(|(_, own)| is_meant(*own)).map(|(name, _)| name.as_str()).collect();
            let more = if meant.len() > NAMED_MAX { " and more" } else { "" };
            match meant[..meant.len().min(NAMED_MAX)].join(", ") {
                names if names.is_empty() => Ok(()),
                names => Err(ControlError::WrongState(format!(
                    "the cluster stays at {}: {names}{more} {why}",
                    self.state.level()
                ))),
            }
        };
        refuse(&|own| own.is_some_and(|own| own < level), "must be restarted with the new binary first")?;
        refuse(
            &|own| own.is_none() && !force,
            "cannot be reached; start the daemons that are down, or use --force, after which they can start only \
             with the new binary",
        )
    }
}
