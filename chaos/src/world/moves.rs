//! Volumes that move from gateway to gateway while they are written, and back, as a host makes them that comes by another path.
//!
//! What a gateway's process had of a volume before, and what it has after the volume came back to it, are two sessions, and something of the first may
//! still be on its way. So each is a process here, with the same boot id.

use super::World;
use super::client::{ClientState, volume_name};
use ashlar_types::control::ControlRequest;
use ashlar_types::rng::Rng;
use ashlar_types::{AttachmentId, BootId, DiskName};

/// Sessions of one simulation, those that are over among them.
const SESSIONS_MAX: usize = 30;

impl World {
    /// The gateways that have the volume itself, by the metadata service.
    pub(super) fn gateways_of(&self, volume: u32) -> Vec<String> {
        let alive = self.volumes_alive().into_iter().find(|info| info.name == volume_name(volume));
        let attachments = alive.into_iter().flat_map(|info| info.attachments);
        attachments.filter(|a| a.name.snapshot.is_none()).map(|a| a.gateway).collect()
    }

    /// Whether the gateway of this process has its volume.
    pub(super) fn is_holder(&self, id: u32) -> bool {
        let client = &self.clients[&id];
        client.snapshot.is_none() && self.gateways_of(client.volume).contains(&client.gateway)
    }

    /// A gateway that has the volume loses it to another one: mostly to one that has had it.
    pub fn move_volume(&mut self, volume: u32, rng: &mut Rng) {
        if !self.is_operator_idle() || self.clients.len() >= SESSIONS_MAX {
            return;
        }
        let holders = self.gateways_of(volume);
        let Some(from) = rng.choose(&holders).cloned() else { return };
        let has_had_it =
            |c: &&super::ClientProcess| c.volume == volume && c.snapshot.is_none() && !holders.contains(&c.gateway);
        let earlier: Vec<String> = self.clients.values().filter(has_had_it).map(|c| c.gateway.clone()).collect();
        let to = match rng.choose(&earlier) {
            Some(earlier) if rng.permille(750) => earlier.clone(),
            _ => self.operator.next_gateway(),
        };
        self.trace(|| format!("volume {volume} moves from {from} to {to}"));
        self.ask_as_operator(ControlRequest::MoveAttachment { name: volume_name(volume).into(), from, to });
    }

    pub(super) fn on_moved(&mut self, name: &DiskName, gateway: &str, attachment: AttachmentId) {
        let volume = (0..self.volume_count()).find(|v| volume_name(*v) == name.volume).expect("one of ours");
        let register = self.register_of(volume, attachment);
        let is_theirs = |c: &&super::ClientProcess| c.gateway == gateway && c.snapshot.is_none();
        let is_coming = |c: &super::ClientProcess| matches!(c.state, ClientState::Opening | ClientState::Down);
        if let Some(id) = self.clients.iter().find(|(_, c)| is_theirs(c) && is_coming(c)).map(|(id, _)| *id) {
            let client = self.clients.get_mut(&id).expect("just seen");
            (client.register, client.falls_back_to) = register;
            client.attachment = Some(attachment);
            return;
        }
        let boot = self.clients.values().rfind(is_theirs).map_or(BootId(0), |client| client.boot);
        let id = self.add_client(gateway.to_owned(), volume, None, Some(attachment), register);
        self.clients.get_mut(&id).expect("just added").boot = boot;
    }
}
