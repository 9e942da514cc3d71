//! Read leases, the granter's side (R5): what this OSD has promised to primaries, and until when it must not promise a newer epoch to others.
//! L1: a grant runs longer by this OSD's clock than its lease does by the holder's, for any drift the failure model allows.
//! L2: a grant is to one process (boot); the metadata service's word that a newer boot runs ends it.
//! L3: who names an epoch in a request serves no older one of that PG ever again, so that ends its grants for those, however late it arrives.
//!     A primary that hears of its successor gives its leases back in this way (docs/decisions/022-leases-name-their-pgs.md).
//! L4: a member that reads (pg/member_read.rs) holds up only an epoch in which it isn't in sync: any other needs its own promise, which ends its reading.
//! The holder's side is in `pg::read` and `renewals`.

use ashlar_types::view::ClusterView;
use ashlar_types::{BootId, Duration, Epoch, OsdId, PgId, Tick};
use std::collections::BTreeMap;

/// How long a lease lasts by the holder's clock, counted from when it asked.
pub(crate) const LEASE: Duration = Duration::from_millis(200);
/// How long the granter keeps its word by its own clock, counted from when it granted: 1.2 times the lease (R5).
pub(crate) const GRANT: Duration = Duration::from_millis(240);
/// A PG asks the same OSD for a lease at most once in this time while it has no answer.
pub(crate) const ASK_AGAIN: Duration = Duration::from_millis(50);
/// A lease that is in use is renewed when so much is left of it, so that readers don't wait.
pub(crate) const RENEW_BEFORE: Duration = Duration(LEASE.0 / 2);

/// As what a lease is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lessee {
    Primary,
    Member,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    lessee: Lessee,
    holder: OsdId,
    boot: BootId,
    epoch: Epoch,
    until: Tick,
}

#[derive(Debug)]
pub(crate) struct Grants {
    /// What an earlier process of this OSD may have granted has run out by then.
    started_until: Tick,
    by_pg: BTreeMap<PgId, Vec<Grant>>,
}

impl Grants {
    pub(crate) fn new(started: Tick) -> Grants {
        Grants { started_until: started + GRANT, by_pg: BTreeMap::new() }
    }

    pub(crate) fn grant(&mut self, pg: PgId, epoch: Epoch, (holder, boot): (OsdId, BootId), lessee: Lessee, now: Tick) {
        let grants = self.by_pg.entry(pg).or_default();
        grants.retain(|g| g.until > now && !(g.holder == holder && g.boot == boot));
        grants.push(Grant { lessee, holder, boot, epoch, until: now + GRANT });
    }

    /// L3. Returns whether a grant has ended.
    pub(crate) fn end_before(&mut self, pg: PgId, epoch: Epoch, holder: (OsdId, BootId)) -> bool {
        let Some(grants) = self.by_pg.get_mut(&pg) else { return false };
        let count = grants.len();
        grants.retain(|g| (g.holder, g.boot) != holder || g.epoch >= epoch);
        grants.len() < count
    }

    /// The holders may still read the child's chunks as the parent's.
    pub(crate) fn inherit(&mut self, parent: PgId, child: PgId) {
        if let Some(grants) = self.by_pg.get(&parent).cloned() {
            self.by_pg.insert(child, grants);
        }
    }

    /// Until when a promise of a new epoch with this `primary` and `in_sync` must be withheld; `None` if it need not be.
    pub(crate) fn withheld_until(
        &self,
        pg: PgId,
        primary: (OsdId, BootId),
        in_sync: &[OsdId],
        now: Tick,
        view: &ClusterView,
    ) -> Option<Tick> {
        let is_dead = |g: &Grant| view.osds.get(&g.holder).is_some_and(|info| info.boot != g.boot);
        let granted = self.by_pg.get(&pg).into_iter().flatten();
        let last = granted
            .filter(|g| (g.holder, g.boot) != primary && !is_dead(g))
            .filter(|g| g.lessee == Lessee::Primary || !in_sync.contains(&g.holder))
            .map(|g| g.until)
            .chain(std::iter::once(self.started_until))
            .max()?;
        (last > now).then_some(last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::view::OsdInfo;

    const OLD: (OsdId, BootId) = (OsdId(1), BootId(11));
    const NEW: (OsdId, BootId) = (OsdId(2), BootId(22));

    fn view_with(holder: OsdId, boot: BootId) -> ClusterView {
        let info = OsdInfo { id: holder, boot, up: true, address: String::new(), host: String::new(), capacity: 0 };
        ClusterView { osds: BTreeMap::from([(holder, info)]), ..ClusterView::default() }
    }

    #[test]
    fn a_promise_to_another_primary_waits_until_the_grant_has_run_out() {
        let (pg, view) = (PgId::default(), view_with(OLD.0, OLD.1));
        let mut grants = Grants::new(Tick(0));
        let now = Tick(1_000_000);
        grants.grant(pg, Epoch(1), OLD, Lessee::Primary, now);
        assert_eq!(grants.withheld_until(pg, NEW, &[], now, &view), Some(now + GRANT));
        assert_eq!(grants.withheld_until(pg, NEW, &[], now + GRANT, &view), None);
        assert_eq!(grants.withheld_until(pg, OLD, &[], now, &view), None, "the holder itself may go on at once");
    }

    #[test]
    fn a_newer_boot_of_the_holder_ends_its_grant() {
        let mut grants = Grants::new(Tick(0));
        let (pg, now) = (PgId::default(), Tick(1_000_000));
        grants.grant(pg, Epoch(1), OLD, Lessee::Primary, now);
        assert_eq!(grants.withheld_until(pg, NEW, &[], now, &view_with(OLD.0, BootId(12))), None);
    }

    #[test]
    fn only_the_holder_gives_a_lease_back_and_only_one_of_an_older_epoch() {
        let (pg, now, view) = (PgId::default(), Tick(1_000_000), view_with(OLD.0, OLD.1));
        let mut grants = Grants::new(Tick(0));
        grants.grant(pg, Epoch(3), OLD, Lessee::Primary, now);
        assert!(!grants.end_before(pg, Epoch(3), OLD), "it gave back what it had before it led again");
        assert!(!grants.end_before(pg, Epoch(4), NEW));
        assert_eq!(grants.withheld_until(pg, NEW, &[], now, &view), Some(now + GRANT));
        assert!(grants.end_before(pg, Epoch(4), OLD));
        assert_eq!(grants.withheld_until(pg, NEW, &[], now, &view), None);
    }

    #[test]
    fn a_member_that_reads_holds_up_only_an_epoch_without_it() {
        let (pg, now, view) = (PgId::default(), Tick(1_000_000), view_with(OLD.0, OLD.1));
        let mut grants = Grants::new(Tick(0));
        grants.grant(pg, Epoch(1), OLD, Lessee::Member, now);
        assert_eq!(grants.withheld_until(pg, NEW, &[OLD.0, NEW.0], now, &view), None);
        assert_eq!(grants.withheld_until(pg, NEW, &[NEW.0], now, &view), Some(now + GRANT));
    }

    #[test]
    fn after_a_restart_every_promise_waits_a_full_grant() {
        let grants = Grants::new(Tick(500));
        let view = ClusterView::default();
        assert_eq!(grants.withheld_until(PgId::default(), NEW, &[], Tick(600), &view), Some(Tick(500) + GRANT));
    }
}
