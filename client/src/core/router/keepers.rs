//! In an erasure-coded pool a read of one block goes first to the member that keeps it (docs/decisions/078-reads-at-members.md). That is a short cut
//! and no more: a part tries it once, and after anything but data it goes to the primary, whose word alone counts.
//! The same holds for the copy that `replicas` chooses in a replicated pool.

use super::Router;
use crate::core::ClientAction;
use crate::core::part::Part;
use crate::core::routes::Codings;
use ashlar_types::erasure::Coding;
use ashlar_types::{AttachmentId, BlockRange, OpNumber, OsdId, Tick};
use ashlar_wire::{IoKind, IoStatus};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Keepers {
    pub(super) codings: Codings,
    /// Members of PGs that serve no reads, and until when they are left alone.
    refusing: BTreeMap<(u32, OsdId), Tick>,
    /// The same of OSDs that were late: that is their disk or the way to them, which each PG would find out anew.
    late: BTreeMap<OsdId, Tick>,
}

impl Keepers {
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
        primary: OsdId,
        actions: &mut Vec<ClientAction>,
    ) -> Option<OsdId> {
        let part = self.window.get(number)?;
        if part.kind != IoKind::Read || part.has_tried_keeper || self.grant.attachment == AttachmentId::FROZEN {
            return None;
        }
        let keeper = match self.keepers.codings.get(&part.lane.pg) {
            Some(coding) => self.keeper_of(part, coding, now)?,
            None => self.replica_for(part, number, primary, now)?,
        };
        self.open_link(now, keeper, actions).then_some(keeper)
    }

    fn keeper_of(&self, part: &Part, coding: &Coding, now: Tick) -> Option<OsdId> {
        let pg = part.lane.pg;
        let range = BlockRange::covering(part.offset, part.len).filter(|range| range.count() == 1)?;
        let (config, (_, position)) = (self.configs.get(&pg)?, coding.code.locate(range.first()));
        let keeper = config.in_sync.iter().copied().find(|member| coding.positions.get(member) == Some(&position))?;
        (config.primary != Some(keeper) && self.may_try_member(pg, keeper, now)).then_some(keeper)
    }

    /// Whether a member is up, and has neither refused nor been late recently.
    pub(super) fn may_try_member(&self, pg: u32, member: OsdId, now: Tick) -> bool {
        let avoided_until = self.keepers.refusing.get(&(pg, member)).max(self.keepers.late.get(&member));
        avoided_until.is_none_or(|until| *until <= now) && self.osds.get(&member).is_some_and(|info| info.up)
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
