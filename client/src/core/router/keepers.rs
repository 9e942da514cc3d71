//! In an erasure-coded pool a read of one block goes first to the member that keeps it (docs/decisions/078-reads-at-members.md). That is a short cut
//! and no more: a part tries it once, and after anything but data it goes to the primary, whose word alone counts.

use super::Router;
use crate::core::ClientAction;
use crate::core::part::Part;
use ashlar_types::erasure::Coding;
use ashlar_types::{AttachmentId, BlockRange, OpNumber, OsdId, Tick};
use ashlar_wire::{IoKind, IoStatus};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Keepers {
    /// Of the volume's pool, by the PG's index.
    codings: BTreeMap<u32, Coding>,
    /// Members of PGs that serve no reads, and until when they are left alone.
    refusing: BTreeMap<(u32, OsdId), Tick>,
    /// The same of OSDs that were late: that is their disk or the way to them, which each PG would find out anew.
    late: BTreeMap<OsdId, Tick>,
}

impl Keepers {
    pub(super) fn on_coding(&mut self, pg: u32, coding: &Coding) {
        self.codings.insert(pg, coding.clone());
    }

    /// What was found of its members in the epoch before says nothing any more.
    pub(super) fn on_epoch(&mut self, pg: u32) {
        self.refusing.retain(|(of, _), _| *of != pg);
    }
}

impl Router {
    /// The member to which a part can be sent now instead of the primary.
    pub(super) fn way_to_keeper(
        &mut self,
        now: Tick,
        number: OpNumber,
        actions: &mut Vec<ClientAction>,
    ) -> Option<OsdId> {
        let keeper = self.keeper_of(self.window.get(number)?, now)?;
        self.open_link(now, keeper, actions).then_some(keeper)
    }

    fn keeper_of(&self, part: &Part, now: Tick) -> Option<OsdId> {
        let pg = part.lane.pg;
        let coding = self.keepers.codings.get(&pg)?;
        let may = part.kind == IoKind::Read && !part.has_tried_keeper && self.grant.attachment != AttachmentId::FROZEN;
        let range = BlockRange::covering(part.offset, part.len).filter(|range| may && range.count() == 1)?;
        let (config, (_, position)) = (self.configs.get(&pg)?, coding.code.locate(range.first()));
        let keeper = config.in_sync.iter().copied().find(|member| coding.positions.get(member) == Some(&position))?;
        let is_avoided = self
            .keepers
            .refusing
            .get(&(pg, keeper))
            .max(self.keepers.late.get(&keeper))
            .is_some_and(|until| now < *until);
        let is_up = self.osds.get(&keeper).is_some_and(|info| info.up);
        (config.primary != Some(keeper) && is_up && !is_avoided).then_some(keeper)
    }

    /// A part that was sent to a keeper goes to the primary. `refusal`: `None` if it got no answer in time.
    pub(super) fn turn_to_primary(
        &mut self,
        now: Tick,
        number: OpNumber,
        refusal: Option<IoStatus>,
        actions: &mut Vec<ClientAction>,
    ) {
        let Some((pg, sent)) = self.window.get(number).and_then(|part| Some((part.lane.pg, part.sent?))) else {
            return;
        };
        match refusal {
            None => self.keepers.late.insert(sent.osd, now + self.limits.late_keeper_pause),
            Some(IoStatus::WrongEpoch) => self.keepers.refusing.insert((pg, sent.osd), now + self.limits.keeper_pause),
            Some(_) => None,
        };
        let lane = self.unsend(number);
        self.pump(now, lane, actions);
    }
}
