//! An erasure-coded pool loses a disk for good while other members are away, and the operator accepts the loss. From then on a read may fail, but never
//! gives anything wrong. In the end all that was written is read and discarded: then nothing of the loss must be left.

use super::World;
use crate::aim::Aim;
use crate::clock::{Instant, MS};
use ashlar_types::OsdId;
use ashlar_types::control::ControlRequest;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Loss {
    #[default]
    None,
    Lost {
        osd: OsdId,
        accepted_at: Instant,
    },
    Accepted,
    Discarded,
}

impl World {
    /// The OSD never starts again; the operator removes it after so long. Once for each seed.
    pub fn lose_disk(&mut self, osd: OsdId, span: Instant) {
        if self.loss == Loss::None {
            self.trace(|| format!("the disk of {osd} is lost for good"));
            self.loss = Loss::Lost { osd, accepted_at: self.now + span };
            self.crash_osd_for(osd, true, MS);
        }
    }

    pub fn has_lost_a_disk(&self) -> bool {
        self.loss != Loss::None
    }

    pub(super) fn is_lost(&self, osd: OsdId) -> bool {
        matches!(self.loss, Loss::Lost { osd: lost, .. } if lost == osd)
    }

    pub(super) fn drive_loss(&mut self) {
        if let Loss::Lost { osd, accepted_at } = self.loss
            && accepted_at <= self.now
            && self.truth.osds.get(&osd).is_none_or(|info| !info.up)
            && self.is_operator_idle()
        {
            self.ask_as_operator(ControlRequest::OsdAbandon { osd, accept_data_loss: true });
        }
    }

    pub(super) fn on_abandoned(&mut self, osd: OsdId) {
        self.stats.salvaged = self.truth.codings.values().filter(|coding| coding.is_salvaged).count() as u64;
        self.trace(|| format!("{osd} is removed"));
        self.osds.remove(&osd);
        self.loss = Loss::Accepted;
    }

    /// When the members have joined with whatever they could be given.
    pub(super) fn discard_the_loss(&mut self) {
        let is_whole = self.truth.pgs.values().all(|config| config.in_sync.len() >= self.shape.replicas.into());
        if self.loss != Loss::Accepted || !is_whole || self.unready_client().is_some() {
            return;
        }
        self.loss = Loss::Discarded;
        self.trace(|| "all that was written is read and discarded".to_owned());
        for id in self.clients.iter().filter(|(_, c)| c.is_running()).map(|(id, _)| *id).collect::<Vec<_>>() {
            let blocks: Vec<u64> = self.history.blocks_of(self.clients[&id].register).into_iter().collect();
            let client = self.clients.get_mut(&id).expect("it is running");
            (client.last_reads, client.discards) = (blocks.clone(), blocks);
            self.submit_in(id, 0);
        }
    }

    pub(super) fn unsalvaged(&self) -> Option<String> {
        let is_discarding = self.clients.values().any(|client| !client.discards.is_empty());
        let is_over = self.loss == Loss::None || (self.loss == Loss::Discarded && !is_discarding);
        (self.aim() == Some(Aim::LostShards) && !is_over).then(|| format!("the loss is not over: {:?}", self.loss))
    }
}
