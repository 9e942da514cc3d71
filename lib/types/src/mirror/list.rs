//! Listing mirrors, whole or as the changes since an earlier list.

use super::{Mirror, MirrorId, MirrorRole};
use crate::tagged::is_default;
use crate::{Name, Revision};
use serde::{Deserialize, Serialize};

/// The default asks for all mirrors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorQuery {
    pub peer: Option<Name>,
    pub id: Option<MirrorId>,
    /// The name of a mirror or of one of its volumes.
    pub name: Option<Name>,
    /// Omits mirrors that have not changed after this revision.
    pub since: Revision,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorList {
    pub revision: Revision,
    pub mirrors: Vec<Mirror>,
    /// [`MirrorList::digest_of`] all matching mirrors. This and the following fields ignore `since`.
    pub digest: u64,
    /// The mirrors whose newest point is still being created, in ascending order.
    pub creating: Vec<MirrorId>,
    /// The primaries that may have been written since their newest point, in ascending order.
    pub changed: Vec<MirrorId>,
    /// `changed` may miss the writes of the last so many milliseconds.
    pub changed_delay_ms: u64,
    pub links: Vec<Link>,
    /// Always true. Release 0.4.0 mirrors the settings of members only if both sites say so.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_level_6: bool,
}

/// The connection to a peer that has mirrors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    pub peer: Name,
    pub reached_at: Option<u64>,
    /// Why the last attempt failed.
    pub trouble: Option<String>,
}

impl MirrorList {
    /// Lets a cache notice deleted mirrors, and a cluster that was restored to an earlier state.
    pub fn digest_of<'a>(mirrors: impl IntoIterator<Item = &'a Mirror>) -> u64 {
        let mix = |hash: u64, word: u64| (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
        let of = |mirror: &Mirror| {
            let newest = mirror.newest().map_or(0, |point| point.id.0);
            let role = u64::from(mirror.role.word().as_bytes()[0]);
            [mirror.id.0, mirror.revision.0, mirror.term, newest, role].into_iter().fold(1, mix)
        };
        mirrors.into_iter().map(of).fold(0, u64::wrapping_add)
    }

    /// Finds a mirror by its name, or else by one of its volumes. Names are unique only among mirrors that have volumes.
    pub fn find(&self, name: &Name) -> Option<&Mirror> {
        let named = self.mirrors.iter().filter(|mirror| mirror.answers_to(name));
        named.min_by_key(|mirror| (!mirror.has_volumes(), mirror.role == MirrorRole::Ended, mirror.name != *name))
    }

    pub fn link(&self, peer: &Name) -> Option<&Link> {
        self.links.iter().find(|link| link.peer == *peer)
    }
}
