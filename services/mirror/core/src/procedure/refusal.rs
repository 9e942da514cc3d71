//! Why a procedure cannot go on. Each caller words this for its own users.

use ashlar_types::mirror::PointId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Disabled,
    /// A side reports an error before the first copy has begun, or the peer cannot encrypt its replica.
    NotAccepted,
    /// The mirror's state carries no data until an operator acts.
    Broken,
    PromotedMeanwhile,
    DemotedMeanwhile,
    SyncOnReplica,
    ResyncOnPrimary,
    AlreadyPrimary,
    /// This side lacks the given point, or has none.
    NoPoint(Option<PointId>),
    /// The promotion needs force.
    WouldLoseWrites,
    /// This side has to finish its handover before it can claim the role back.
    Demoted,
    PeerDemoted,
    PeerNotPrimary,
    PeerLacksMirror,
    /// The peer has reported an error since the claim.
    ClaimRefused,
    ClaimExpired,
    /// A failback finds that the peer never took over, or has itself failed back.
    NotTakenOver,
    /// A failback runs on a primary whose replica has yet to resync.
    PeerBehind,
    /// A failback runs on the side that took over.
    TookOver,
    /// The terms do not show which side took over.
    SameTerm,
    /// The replica to be deleted may have writes that this side lacks.
    PeerMayHaveWrites,
    DeleteOnReplica,
    /// Disabling this side before the primary needs force.
    DisableOnReplica,
    FirstCopyIncomplete,
    /// The caller does not allow this side's volumes to be demoted.
    DemotionForbidden,
    Unreachable,
    /// The peer is lost, but this side may lack everything that the peer wrote as the primary.
    Outdated,
    TimedOut,
}

impl Refusal {
    /// Whether news from the peer could still lift it, such as the effect of a command that has just run there.
    pub fn is_provisional(self) -> bool {
        use Refusal as R;
        matches!(
            self,
            R::Broken
                | R::WouldLoseWrites
                | R::Demoted
                | R::PeerDemoted
                | R::PeerNotPrimary
                | R::PeerLacksMirror
                | R::PeerBehind
                | R::TookOver
                | R::SameTerm
                | R::PeerMayHaveWrites
                | R::DisableOnReplica
        )
    }
}
