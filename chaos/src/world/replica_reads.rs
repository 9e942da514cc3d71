//! R19: in half of the seeds, and in all with two sites, gateways and workers run on the OSDs' hosts and read from replicas.

use super::{Phase, Shape, World};
use crate::aim::Aim;
use crate::clock::{Instant, MS};
use crate::plant::Plant;
use crate::run::Options;
use ashlar_client::ReadPolicy;
use ashlar_types::OsdId;
use ashlar_types::rng::Rng;
use ashlar_types::view::PgConfig;
use ashlar_wire::{Message, OverReply, OverRequest};

/// Draws from a copy of the generator, so that the other seeds and the searches for other plants are unaffected.
pub(super) fn draw_host(rng: &Rng, options: Options, shape: &Shape) -> Option<u32> {
    let mut rng = rng.clone().fork(0x4c);
    let is_drawn =
        options.plant.or(options.aim_as_if).map_or(rng.one_in(2), Plant::needs_replica_reads) || shape.sites.is_some();
    let host = u32::try_from(rng.between(0, shape.osds.into())).expect("few hosts");
    (is_drawn && !options.primary_reads).then_some(host)
}

impl Shape {
    /// Each further gateway or worker is on the next host.
    fn host_of_reader(&self, id: u32) -> Option<u32> {
        if self.sites.is_some() {
            // Its number decides its site.
            return self.reader_host.map(|_| (id + self.osds - 1) % self.osds + 1);
        }
        self.reader_host.map(|first| (first + id + self.osds) % (self.osds + 1))
    }

    pub(super) fn read_policy(&self, id: u32) -> ReadPolicy {
        self.host_of_reader(id).map_or(ReadPolicy::Primary, |host| ReadPolicy::Local { host: format!("host-{host}") })
    }
}

impl World {
    /// The in-sync members that share a host with a running gateway.
    pub fn local_copies(&self, config: &PgConfig) -> Vec<OsdId> {
        let running = self.clients.iter().filter(|(_, client)| client.is_running());
        let hosts: Vec<u32> = running.filter_map(|(id, _)| self.shape.host_of_reader(*id)).collect();
        config.in_sync.iter().copied().filter(|osd| hosts.contains(&self.host_of(*osd))).collect()
    }

    /// The extra time of a disk read. Where the first gateway is on host 1, that host's disks are so busy that reads
    /// spread. Rollbacks are exempt, because their episodes count on evidence being recorded in time.
    pub(super) fn busy_read_delay(&self, osd: OsdId) -> Instant {
        let is_busy = self.shape.reader_host == Some(1)
            && self.host_of(osd) == 1
            && self.shape.code.is_none()
            && self.phase == Phase::Load
            && self.osds[&osd].is_mounted
            && !matches!(self.aim(), Some(Aim::Gentle | Aim::Rollbacks | Aim::Flash));
        if is_busy { 8 * MS } else { 0 }
    }

    /// Counts a message between a gateway and an OSD.
    pub(super) fn count_read(&mut self, client: u32, osd: OsdId, message: &Message) {
        let is_local = self.shape.host_of_reader(client) == Some(self.host_of(osd));
        match message {
            Message::IoRequest(request) | Message::OverRequest(OverRequest { request, .. }) => {
                let config = self.configs.get(&(request.pg, request.epoch));
                if config.is_some_and(|c| c.primary != Some(osd)) && !self.truth.codings.contains_key(&request.pg) {
                    self.stats.local_reads += u64::from(is_local);
                    self.stats.spread_reads += u64::from(!is_local);
                }
            }
            Message::IoReply(reply) | Message::OverReply(OverReply { reply, .. }) => {
                let bytes = reply.payload.len() as u64;
                self.stats.read_bytes += bytes;
                self.stats.remote_read_bytes += if is_local { 0 } else { bytes };
            }
            _ => {}
        }
    }
}
