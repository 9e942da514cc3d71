//! What follows from a mirror's record. The metadata service, the protocol and all status output share these rules.

use super::{Mirror, MirrorRole, PeerState, PeerView, Point, PointId, Resync};
use crate::Name;

/// The relation between the two sides, as of the last contact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MirrorState {
    /// The peer has not answered since this side changed its role.
    WaitingForPeer,
    /// The replica has no point yet.
    FirstCopy,
    Mirroring,
    /// The final point of a demoted side is on its way.
    HandingOver,
    /// The replica has that point, and can be promoted without loss.
    HandedOver,
    /// Both sides have been promoted.
    SplitBrain,
    /// The replica has data that its source lacks, and waits for an operator's resync.
    Diverged,
    Resyncing,
    /// Neither side is or can become the primary without force.
    NoPrimary,
    /// The peer no longer has the mirror of this replica.
    Orphaned,
    /// The primary has asked for the replica to be deleted.
    Ending,
}

impl MirrorState {
    pub fn word(self) -> &'static str {
        match self {
            MirrorState::WaitingForPeer => "waiting-for-peer",
            MirrorState::FirstCopy => "first-copy",
            MirrorState::Mirroring => "mirroring",
            MirrorState::HandingOver => "handing-over",
            MirrorState::HandedOver => "handed-over",
            MirrorState::SplitBrain => "split-brain",
            MirrorState::Diverged => "diverged",
            MirrorState::Resyncing => "resyncing",
            MirrorState::NoPrimary => "no-primary",
            MirrorState::Orphaned => "orphaned",
            MirrorState::Ending => "ending",
        }
    }
}

impl Mirror {
    /// The note that holds the term in which the mirror was paused, so that a change of roles ends the pause.
    pub const PAUSE_NOTE: &str = "paused";

    /// Whether the primary takes points only on request.
    pub fn is_paused(&self) -> bool {
        self.settings.notes.get(Mirror::PAUSE_NOTE).is_some_and(|term| term.parse() == Ok(self.term))
    }

    pub fn newest(&self) -> Option<&Point> {
        self.points.last()
    }

    pub fn point(&self, id: PointId) -> Option<&Point> {
        self.points.iter().find(|point| point.id == id)
    }

    pub fn has_volumes(&self) -> bool {
        self.members.iter().all(|member| member.volume.is_some())
    }

    /// Whether a replica's volumes may hold data although it has no point, as they do after a restore of the metadata.
    /// Only a full copy in progress proves that they hold nothing else, because it has begun by emptying them.
    pub fn has_data_without_point(&self) -> bool {
        self.role == MirrorRole::Replica && self.has_volumes() && self.points.is_empty() && self.incoming.is_none()
    }

    /// Explains in a refusal why this side has no point.
    pub fn why_no_point(&self) -> String {
        if !self.has_data_without_point() {
            return "its first copy is not complete".to_owned();
        }
        format!(
            "it has no point, as after a restore of the metadata; to use the data in its volumes, run `ashlar mirror \
             disable {} --force`",
            self.name
        )
    }

    pub fn answers_to(&self, name: &Name) -> bool {
        self.name == *name || self.members.iter().any(|member| member.name == *name)
    }

    pub fn peer_state(&self) -> Option<&PeerState> {
        match &self.peer_view {
            PeerView::Known(state) => Some(state),
            PeerView::Unknown | PeerView::Missing => None,
        }
    }

    /// The newest point that both sides have.
    pub fn common_point(&self) -> Option<&Point> {
        let peer = self.peer_state()?;
        self.points.iter().rfind(|point| peer.points.contains(&point.id))
    }

    /// The point from which a replica's next transfer starts.
    pub fn next_base(&self) -> Option<PointId> {
        self.common_point().filter(|_| self.resync != Some(Resync::Full)).map(|point| point.id)
    }

    /// Whether points may travel from one side to the other.
    pub fn is_flowing(&self) -> bool {
        use MirrorState as S;
        self.peer_state().is_some()
            && matches!(self.state(), S::FirstCopy | S::Mirroring | S::HandingOver | S::Resyncing)
    }

    /// The achieved RPO: how many milliseconds of writes a forced failover could lose.
    pub fn lag_ms(&self, now: u64) -> Option<u64> {
        self.current_at.map(|at| now.saturating_sub(at))
    }

    pub fn state(&self) -> MirrorState {
        use MirrorRole::{Demoted, Ended, Primary, Replica};
        use MirrorState as S;
        let peer = match &self.peer_view {
            _ if self.role == Ended => return S::Ending,
            PeerView::Unknown => return S::WaitingForPeer,
            PeerView::Missing if self.role == Replica => return S::Orphaned,
            PeerView::Missing => return S::FirstCopy,
            PeerView::Known(peer) => peer,
        };
        let (own_newest, peer_newest) = (self.newest().map(|point| point.id), peer.points.last().copied());
        let (source, is_resyncing, descends) = match (self.role, peer.role) {
            (Ended, _) | (_, Ended) => return S::Ending,
            (Primary, Primary) => return S::SplitBrain,
            (Replica, Replica) => return S::NoPrimary,
            (Replica, _) if self.has_own_writes => return S::Diverged,
            (Replica, source) => (source, self.resync.is_some(), own_newest.map(|id| peer.points.contains(&id))),
            (source, Replica) => (source, peer.is_resyncing, peer_newest.map(|id| self.point(id).is_some())),
            // The peer becomes a replica as soon as it sees this term.
            (_, Demoted { .. }) if self.term > peer.term => return S::WaitingForPeer,
            (Demoted { .. }, Demoted { .. }) => return S::NoPrimary,
            (Primary, Demoted { .. }) | (Demoted { .. }, Primary) => return S::Diverged,
        };
        match descends {
            _ if is_resyncing => S::Resyncing,
            None => S::FirstCopy,
            Some(false) => S::Diverged,
            Some(true) if source == Primary => S::Mirroring,
            Some(true) if own_newest == peer_newest && self.term == peer.term => S::HandedOver,
            Some(true) => S::HandingOver,
        }
    }
}
