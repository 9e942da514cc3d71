//! The next step of one side of a mirror, as a function of both sides' records.

use crate::catalog::Catalog;
use ashlar_types::Name;
use ashlar_types::mirror::{
    Incoming, Member, Mirror, MirrorAction, MirrorRole, MirrorState, NewPoint, PeerState, PeerView, Point, PointId,
    WORKER_PREFIX,
};

const TROUBLE_CHARS_MAX: usize = 500;
/// A point that did not fit is replaced when it is this many times as old as the attempt took, which spares the link.
const UNFIT_AGE_FACTOR: u64 = 4;

/// Makes any error text acceptable to the metadata service.
pub(crate) fn one_line(text: &str) -> String {
    text.chars().take(TROUBLE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

fn has_same_members(own: &Mirror, other: &Mirror) -> bool {
    own.members.iter().map(|member| &member.name).eq(other.members.iter().map(|member| &member.name))
}

/// Both clusters in one round. The peer was asked after this cluster, so its records are at least as recent.
pub(crate) struct Round<'a> {
    pub(crate) local: &'a Catalog,
    pub(crate) remote: &'a Catalog,
    /// This cluster's time before it asked, and the peer's time when it answered.
    pub(crate) now: u64,
    pub(crate) remote_now: u64,
    /// Overrides the pool that the peer asks for.
    pub(crate) pool: Option<&'a Name>,
}

impl Round<'_> {
    /// The step that stores the peer's state, if it has changed. All other steps rely on the stored state.
    pub(crate) fn observation(&self, own: &Mirror) -> Option<MirrorAction> {
        let other = self.remote.mirrors.get(&own.id);
        let view = other.map_or(PeerView::Missing, |other| {
            let own_writes = other.has_own_writes.then_some(PointId::UNKNOWN);
            PeerView::Known(PeerState {
                role: other.role,
                term: other.term,
                points: other.points.iter().map(|point| point.id).chain(own_writes).collect(),
                is_resyncing: other.resync.is_some(),
                incoming_bytes: other.incoming.as_ref().map(Incoming::staged_bytes),
                trouble: other.trouble.as_deref().map(one_line),
            })
        });
        let source = other.filter(|other| own.role == MirrorRole::Replica && other.role.is_source());
        // The limit of the notes depends on the number of members, so the settings wait for new ones.
        let source = source.filter(|source| source.members.len() <= own.members.len());
        let settings = source.map(|source| &source.settings).filter(|settings| **settings != own.settings).cloned();
        (view != own.peer_view || settings.is_some()).then_some(MirrorAction::Observe { view, settings })
    }

    pub(crate) fn step(&self, own: &Mirror, random: &mut dyn FnMut() -> u64) -> Option<MirrorAction> {
        let forget = MirrorAction::Disable { delete_replica: false };
        let Some(other) = self.remote.mirrors.get(&own.id) else {
            let is_unfinished_copy = own.role == MirrorRole::Replica
                && own.points.is_empty()
                && own.kept.is_empty()
                && !own.has_data_without_point();
            return (is_unfinished_copy || own.role == MirrorRole::Ended).then_some(forget);
        };
        if let Some(action) = self.membership(own, other).or_else(|| self.configuration(own, other)) {
            return Some(action);
        }
        match (own.role, other.role) {
            // That side has handed over, and becomes a replica when it sees this one.
            (MirrorRole::Ended, MirrorRole::Demoted { .. }) if other.term < own.term => None,
            (MirrorRole::Ended, role) => (role != MirrorRole::Replica).then_some(forget),
            (MirrorRole::Replica, MirrorRole::Ended) => Some(MirrorAction::DeleteReplica),
            (MirrorRole::Replica, MirrorRole::Demoted { hand_over: true })
                if own.state() == MirrorState::HandedOver =>
            {
                Some(MirrorAction::Promote { force: false, point: None })
            }
            (MirrorRole::Replica, _) => self.replica_step(own, other, random),
            _ => self.source_step(own, other, random),
        }
    }

    /// M9: a replica needs its source's members before it can receive the newest point.
    fn membership(&self, own: &Mirror, source: &Mirror) -> Option<MirrorAction> {
        let is_due = own.role == MirrorRole::Replica && own.is_flowing() && !has_same_members(own, source);
        let sizes = source.newest().filter(|_| is_due)?.sizes.iter().copied();
        let members = source.members.iter().cloned().zip(sizes).collect();
        Some(MirrorAction::Follow { members, pool: self.pool.cloned() })
    }

    /// Comes before a replica's other steps, so that its settings are never older than its data.
    fn configuration(&self, own: &Mirror, source: &Mirror) -> Option<MirrorAction> {
        let differs = |(own, other): (&Member, &Member)| {
            own.settings != other.settings || own.volume.is_some() && own.labels != other.labels
        };
        let is_due = own.role == MirrorRole::Replica
            && has_same_members(own, source)
            && own.members.iter().zip(&source.members).any(differs)
            && (own.is_flowing() || own.state() == MirrorState::HandedOver);
        is_due.then(|| MirrorAction::Configure {
            labels: source.members.iter().map(|member| member.labels.clone()).collect(),
            settings: source.members.iter().map(|member| member.settings).collect(),
        })
    }

    fn source_step(&self, own: &Mirror, replica: &Mirror, random: &mut dyn FnMut() -> u64) -> Option<MirrorAction> {
        use MirrorState::{HandedOver, HandingOver, Mirroring};
        // Only one point waits for the replica, which bounds the source's space while the peer is down.
        let is_delivered = own.newest().is_none_or(|newest| replica.point(newest.id).is_some());
        // A newer point may fit where this one did not.
        let is_of_newest = |incoming: &Incoming| own.newest().is_some_and(|newest| newest.id == incoming.point.id);
        let unfit = replica.incoming.as_ref().filter(|incoming| incoming.is_discarded && is_of_newest(incoming));
        // Half of the RPO is left for the transfer.
        let interval = (own.settings.rpo_seconds * 500)
            .max(unfit.map_or(0, |attempt| attempt.traffic.millis.saturating_mul(UNFIT_AGE_FACTOR)));
        let is_due = |newest: &Point| {
            !own.is_paused() && self.local.is_changed(own.id) && self.now.abs_diff(newest.taken_at) >= interval
        };
        let is_wanted =
            own.wants_point || replica.resync.is_some() && unfit.is_none() || own.newest().is_none_or(is_due);
        let is_claimed = replica.claim_until > self.remote_now
            && matches!(own.state(), Mirroring | HandingOver | HandedOver)
            && own.role != MirrorRole::Demoted { hand_over: true };
        let may_take = own.is_flowing() && (is_delivered || unfit.is_some());
        // Either step may be refused for a long time, so neither always comes first.
        if may_take && is_wanted && (!is_claimed || random().is_multiple_of(2)) {
            // M4: the replica may yet retry the newest point, but never the one before it.
            let is_surplus = |point: &&Point| {
                unfit.is_some()
                    && own.points.len() > own.settings.keep as usize + 1
                    && replica.point(point.id).is_none()
            };
            return Some(match own.points.iter().nth_back(1).filter(is_surplus) {
                Some(point) => MirrorAction::Skip { point: point.id },
                None => MirrorAction::Take { point: PointId(random()) },
            });
        }
        is_claimed.then(|| MirrorAction::Demote { point: PointId(random()), hand_over: true, force: false })
    }

    fn replica_step(&self, own: &Mirror, source: &Mirror, random: &mut dyn FnMut() -> u64) -> Option<MirrorAction> {
        if !own.is_flowing() {
            return None;
        }
        let base = own.next_base();
        let started = own.incoming.as_ref().filter(|incoming| incoming.base == base && !incoming.is_discarded);
        let newest =
            || source.newest().filter(|point| own.point(point.id).is_none() && !self.remote.is_creating(own.id));
        let point = started.and_then(|incoming| source.point(incoming.point.id)).or_else(newest)?;
        // Only the point's age crosses over, so the two clocks need not agree.
        let taken_at = self.now.saturating_sub(self.remote_now.saturating_sub(point.taken_at));
        let new = NewPoint {
            base,
            point: Point { taken_at, ..point.clone() },
            pool: self.pool.or(source.settings.pool.as_ref()).cloned(),
            labels: source.members.iter().map(|member| member.labels.clone()).collect(),
        };
        Some(MirrorAction::Begin { new, worker: format!("{WORKER_PREFIX}{:016x}", random()) })
    }

    /// Whether the replica has everything that the source had when it was asked.
    pub(crate) fn is_current(&self, own: &Mirror) -> bool {
        let Some(other) = self.remote.mirrors.get(&own.id) else { return false };
        let source = match (own.role, other.role) {
            (MirrorRole::Replica, role) if role.is_source() => self.remote,
            (role, MirrorRole::Replica) if role.is_source() => self.local,
            _ => return false,
        };
        // The stored view tells a later `Observe` which point was confirmed.
        let seen = own.peer_state().and_then(|peer| peer.points.last().copied());
        let is_at_seen = |side: &Mirror| side.newest().is_some_and(|newest| Some(newest.id) == seen);
        is_at_seen(own) && is_at_seen(other) && !source.is_changed(own.id)
    }
}
