//! Which of a cluster's mirrors a failback of the whole site applies to.

use super::stage::{Failback, is_peers_own};
use ashlar_types::Name;
use ashlar_types::mirror::{Mirror, MirrorRole};

/// Two sites can protect each other, and the peer's own volumes stay where they are. Fails with the mirrors that may
/// belong to the peer, if there are others that do not.
pub fn select_for_failback(mut mirrors: Vec<Mirror>, how: Failback) -> Result<Vec<Mirror>, Vec<Name>> {
    // Each of these is refused with its reason, which says more than an empty selection.
    if mirrors.iter().all(is_peers_own) {
        return Ok(mirrors);
    }
    mirrors.retain(|mirror| !is_peers_own(mirror));
    // Each promotion adds one to the term, so an odd one suggests that the primary is back where it began.
    let doubtful = mirrors.iter().filter(|mirror| mirror.role == MirrorRole::Replica && mirror.term % 2 == 1);
    let doubtful: Vec<Name> = doubtful.map(|mirror| mirror.name.clone()).collect();
    if how.claim && (1..mirrors.len()).contains(&doubtful.len()) { Err(doubtful) } else { Ok(mirrors) }
}
