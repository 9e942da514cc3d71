//! Direct reads go to a member other than the primary. In an erasure-coded pool, a read of one block goes first to the
//! owner of its shard (docs/decisions/078-reads-at-members.md). In a replicated pool, `replicas` chooses the member.
//!
//! This is only an optimization. A part tries it once, and after any result except data it goes to the primary, which
//! alone is authoritative.

use super::Router;
use crate::core::ClientAction;
use crate::core::part::Part;
use crate::core::routes::Codings;
use ashlar_types::erasure::Coding;
use ashlar_types::{AttachmentId, BlockRange, OpNumber, OsdId, Tick};
use ashlar_wire::{IoKind, IoStatus};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct DirectReads {
    pub(super) codings: Codings,
    /// The members that refuse reads, by PG, and until when they are avoided.
    refusing: BTreeMap<(u32, OsdId), Tick>,
    /// The OSDs that timed out, and until when they are avoided. This covers all their PGs, because the cause is the
    /// disk or the network, which each PG would otherwise have to discover.
    late: BTreeMap<OsdId, Tick>,
}

impl DirectReads {
    /// Forgets the refusals from a PG's previous epoch.
    pub(super) fn on_epoch(&mut self, pg: u32) {
        self.refusing.retain(|(of, _), _| *of != pg);
    }
}

impl Router {
    /// The member to which a part can be sent now instead of the primary.
    pub(super) fn direct_read_target(
        &mut self,
        now: Tick,
        number: OpNumber,
        primary: OsdId,
        actions: &mut Vec<ClientAction>,
    ) -> Option<OsdId> {
        let part = self.window.get(number)?;
        // Members serve a clone's parent only in stretched pools.
        let needs_primary = self.grant.attachment == AttachmentId::FROZEN && self.replicas.is_in_site(primary);
        if part.kind != IoKind::Read || part.is_primary_only || needs_primary {
            return None;
        }
        let target = match self.direct_reads.codings.get(&part.lane.pg) {
            Some(coding) => self.shard_owner(part, coding, now)?,
            None => self.replica_for(part, number, primary, now)?,
        };
        self.open_link(now, target, actions).then_some(target)
    }

    fn shard_owner(&self, part: &Part, coding: &Coding, now: Tick) -> Option<OsdId> {
        let pg = part.lane.pg;
        let range = BlockRange::covering(part.offset, part.len).filter(|range| range.count() == 1)?;
        let (config, (_, position)) = (self.configs.get(&pg)?, coding.code.locate(range.first()));
        let target = config.in_sync.iter().copied().find(|member| coding.positions.get(member) == Some(&position))?;
        (config.primary != Some(target) && self.may_try_member(pg, target, now)).then_some(target)
    }

    /// Whether a member is up, and has neither refused nor been late recently.
    pub(super) fn may_try_member(&self, pg: u32, member: OsdId, now: Tick) -> bool {
        let avoided_until = self.direct_reads.refusing.get(&(pg, member)).max(self.direct_reads.late.get(&member));
        avoided_until.is_none_or(|until| *until <= now) && self.osds.get(&member).is_some_and(|info| info.up)
    }

    /// Redirects a direct read to the primary. `refusal` is `None` after a timeout.
    pub(super) fn fall_back_to_primary(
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
            None => self.direct_reads.late.insert(sent.osd, now + self.limits.late_keeper_pause),
            Some(IoStatus::WrongEpoch) => {
                self.direct_reads.refusing.insert((pg, sent.osd), now + self.limits.keeper_pause)
            }
            Some(_) => None,
        };
        let lane = self.requeue(number);
        self.pump(now, lane, actions);
    }
}
