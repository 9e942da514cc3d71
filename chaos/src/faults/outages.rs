//! The members of a PG fail in turn, as when their batteries run out, and the last one stays away (R26 and R27).

use super::{Act, Faults};
use crate::clock::{Instant, MS, SECOND};
use crate::net::ProcId;
use crate::world::World;
use ashlar_types::OsdId;

/// The last outage of a seed begins so long before the load ends.
pub(super) const LAST_OUTAGE: Instant = 4 * SECOND;
/// Longer than an election, and a join that makes the PG writable again.
const AWAY: Instant = 7 * SECOND;

impl Faults {
    /// Returns the time until the last member is back.
    pub(super) fn outage(&mut self, world: &mut World, may_isolate: bool) -> Instant {
        let Some(config) = world.hot_config(&mut self.rng) else { return 50 * MS };
        let mut members = config.members;
        let last = members.swap_remove(self.rng.index(members.len()));
        let gap = self.rng.between(LAST_OUTAGE / 2, LAST_OUTAGE - 100 * MS) / members.len().max(1) as u64;
        let dark_after = gap * members.len() as u64;
        // Idle members have no undecided writes, so they are elected even if they have missed barriers.
        if self.rng.one_in(2) {
            for writer in world.clients.keys().copied().collect::<Vec<_>>() {
                if world.shape.reader != Some(writer) {
                    self.plan(world.now + dark_after - gap, Act::PauseClient { client: writer, span: gap });
                }
            }
        }
        for nth in 0..members.len() as u64 {
            let osd = members.swap_remove(self.rng.index(members.len()));
            let after = nth * gap + 200 * MS;
            let back = if self.rng.one_in(4) { AWAY } else { self.rng.between(50, 800) * MS };
            let (power, down) = (self.rng.one_in(2), dark_after.saturating_sub(after) + back);
            self.plan(world.now + after, Act::Crash { osd, power, down });
        }
        let act = match may_isolate && world.shape.reader.is_some() {
            true => Act::IsolateWithReader { osd: last, span: AWAY },
            false => Act::Crash { osd: last, power: self.rng.one_in(2), down: AWAY },
        };
        self.plan(world.now + dark_after, act);
        dark_after + AWAY
    }

    /// The OSD and the reader hear nothing of the election, and go on with each other.
    pub(super) fn isolate_with_reader(&mut self, world: &mut World, osd: OsdId, span: Instant) {
        for other in world.osds.keys().copied().filter(|other| *other != osd).collect::<Vec<_>>() {
            world.cut_both(ProcId::Osd(osd), ProcId::Osd(other), span);
        }
        self.cut_from_mds(world, ProcId::Osd(osd), span);
        if let Some(reader) = world.shape.reader.map(ProcId::Client) {
            world.blind(reader, span);
        }
    }
}
