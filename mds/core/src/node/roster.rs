//! Which gateways are up and where, and which level each daemon supports: this node's memory, told again to each leader.
//! U2: the cluster's level rises only when no daemon is known to support less.

use super::MetadataNode;
use crate::state::check_text;
use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::daemon::{CLIENTS_REPORT_BYTES_MAX, GatewayInfo, LevelReport};
use ashlar_types::{BootId, Duration, Level, MdsId, OsdId, Tick};
use std::collections::BTreeMap;

/// A gateway is heard every other second, and a node that campaigns more often.
const SILENCE_MAX: Duration = Duration::from_millis(5000);
/// Daemons that a refusal names.
const NAMED_MAX: usize = 5;

#[derive(Default)]
pub(super) struct Roster {
    /// With the time of their last message.
    nodes: BTreeMap<MdsId, (Tick, Level)>,
    /// See [`NodeEvent::RaiseReported`](super::NodeEvent::RaiseReported).
    pub(super) is_raise_reported: bool,
    osds: BTreeMap<OsdId, (BootId, Level)>,
    gateways: BTreeMap<String, Gateway>,
    /// By gateway: when it last told of its clients, and what.
    clients: BTreeMap<String, (Tick, Vec<u8>)>,
}

struct Gateway {
    host: String,
    heard_at: Tick,
    level: Level,
}

impl MetadataNode {
    pub(super) fn on_peer_level(&mut self, peer: MdsId, level: Level) {
        self.roster.nodes.insert(peer, (self.now, level));
    }

    /// U4: the level that another node's program must support.
    fn peer_level_min(&self) -> Level {
        if self.needs_finish() && !self.roster.is_raise_reported { Level::EIGHT } else { Level::OLDEST }
    }

    /// The nodes with which this one exchanges no Raft messages, and the levels that their programs support.
    pub fn old_peers(&self) -> impl Iterator<Item = (MdsId, Level)> + '_ {
        let others = self.roster.nodes.iter().filter(|(peer, _)| **peer != self.config.id);
        others.map(|(peer, (_, level))| (*peer, *level)).filter(|(_, level)| *level < self.peer_level_min())
    }

    /// A peer that has not told its level is still sent messages, or no node would ever begin. Such a node gets only
    /// pre-votes, which change nothing, unless a majority of the nodes runs this version.
    pub(super) fn is_too_old(&self, peer: MdsId) -> bool {
        self.old_peers().any(|(old, _)| old == peer)
    }

    /// U4, for a message that has come from `peer`.
    pub(super) fn admits_program_of(&mut self, peer: MdsId) -> bool {
        let needed = self.peer_level_min();
        let Some((heard_at, level)) = self.roster.nodes.get_mut(&peer) else { return needed == Level::OLDEST };
        *heard_at = self.now;
        *level >= needed
    }

    pub(super) fn on_osd_level(&mut self, osd: OsdId, boot: BootId, level: Level) {
        if self.state.is_present(osd, boot) {
            self.roster.osds.insert(osd, (boot, level));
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
        self.roster.gateways.insert(gateway.to_owned(), Gateway { host: host.to_owned(), heard_at: now, level });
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
        self.roster.gateways.get(gateway).map_or(gateway, |heard| &heard.host)
    }

    pub(super) fn clients_of(&self, now: Tick, gateway: &str) -> Vec<u8> {
        let told = self.roster.clients.get(gateway).filter(|(at, _)| now < *at + SILENCE_MAX);
        told.map(|(_, report)| report.clone()).unwrap_or_default()
    }

    pub(super) fn gateways(&self, now: Tick) -> Result<Vec<GatewayInfo>, ControlError> {
        let mut gateways = self.state.gateway_list();
        for gateway in &mut gateways {
            gateway.up = self.gateway_level(now, &gateway.name).is_some();
            gateway.host = self.roster.gateways.get(&gateway.name).map(|heard| heard.host.clone()).unwrap_or_default();
        }
        // N3: a new leader takes nobody for down whom it had no time to hear.
        let is_early = self.detector.ran() < Tick(0) + SILENCE_MAX;
        if is_early && gateways.iter().any(|gateway| !gateway.up) { Err(ControlError::Busy) } else { Ok(gateways) }
    }

    fn gateway_level(&self, now: Tick, name: &str) -> Option<Level> {
        let gateway = self.roster.gateways.get(name)?;
        (now < gateway.heard_at + SILENCE_MAX).then_some(gateway.level)
    }

    pub(super) fn levels(&self, now: Tick) -> LevelReport {
        let (cluster, mut daemons) = (self.state.level(), Vec::new());
        for node in self.members().ids() {
            // Raft does not hear a node that is too old.
            let runs = |at: Tick| self.is_heard(node) || (self.is_too_old(node) && now < at + SILENCE_MAX);
            let told = self.roster.nodes.get(&node).filter(|(at, _)| runs(*at)).map(|(_, level)| *level);
            daemons.push((node.to_string(), if node == self.config.id { Some(Level::NEWEST) } else { told }));
        }
        // U3: no other daemon is served, and one that is too old is refused when it comes.
        if self.needs_finish() {
            return LevelReport { cluster, daemons };
        }
        for osd in self.state.osds_known() {
            let told = self.roster.osds.get(&osd.id).filter(|(boot, _)| osd.up && *boot == osd.boot);
            daemons.push((osd.id.to_string(), told.map(|(_, level)| *level)));
        }
        for gateway in self.state.gateway_list() {
            daemons.push((format!("gateway {}", gateway.name), self.gateway_level(now, &gateway.name)));
        }
        LevelReport { cluster, daemons }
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
