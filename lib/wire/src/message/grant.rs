//! What a primary asks of its members in advance: leases for reads (R5), and credit of space for writes.

use ashlar_types::{Epoch, PgId, Tick};

/// R5. Asked by a primary for the PGs it serves, of one other OSD. It ends what the asker was granted for older epochs, so a primary that was
/// replaced gives its leases back by naming its successor's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRequest {
    /// The asker's clock; handed back, so that the lease counts from the time of asking.
    pub asked_at: Tick,
    pub pgs: Vec<(PgId, Epoch)>,
}

/// The PGs for which the grant holds: those whose promised epoch is the one asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseGrant {
    pub asked_at: Tick,
    pub pgs: Vec<(PgId, Epoch)>,
}

/// Space credit, cumulative in one epoch of one PG, in blocks; so a repeated message does no harm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreditRequest {
    pub pg: PgId,
    pub epoch: Epoch,
    pub wanted_total: u64,
    /// The primary is idle and gives back what lies beyond `wanted_total`. It has no other request of this line under way.
    pub is_return: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreditGrant {
    pub pg: PgId,
    pub epoch: Epoch,
    /// As in the request.
    pub wanted_total: u64,
    /// What was wanted (or what was granted before, if that is more), or less if space is short.
    pub granted_total: u64,
}

/// As [`CreditRequest`], for a write to a volume that has its space reserved: may be taken out of what is. In the same account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReservedRequest {
    pub pg: PgId,
    pub epoch: Epoch,
    /// Just what that write needs, and those behind it of such volumes.
    pub wanted_total: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReservedGrant {
    pub pg: PgId,
    pub epoch: Epoch,
    /// As in the request.
    pub wanted_total: u64,
    /// As in [`CreditGrant`].
    pub granted_total: u64,
    /// It is short, and more will be there in a moment: to be asked for again.
    pub is_reclaiming: bool,
}
